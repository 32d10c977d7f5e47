//! Wire-encoded values in JSON and in text files: records, and the data needed to sign them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wattle_contracts::wire::{self, WireError};

/// A wire-encoded value in Base64.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Base64Wire(pub String);

/// A text that does not hold a value of the expected type.
#[derive(Debug, thiserror::Error)]
pub enum Base64WireError {
    /// The text is not Base64.
    #[error("not base64: {0}")]
    Base64(base64::DecodeError),
    /// The bytes are not the wire encoding of the type.
    #[error("{0}")]
    Wire(WireError),
}

impl Base64Wire {
    /// Encodes `value`.
    pub fn of(value: &impl Serialize) -> Result<Self, WireError> {
        Ok(Self(STANDARD.encode(wire::encode(value)?)))
    }

    /// Its size in a request, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.0.len()
    }

    /// Decodes the value.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, Base64WireError> {
        let bytes = STANDARD.decode(&self.0).map_err(Base64WireError::Base64)?;
        wire::decode(&bytes).map_err(Base64WireError::Wire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip_and_invalid_text_is_refused() {
        let wired = Base64Wire::of(&("carts".to_string(), 7_u64)).unwrap();
        assert_eq!(wired.read::<(String, u64)>().unwrap(), ("carts".to_string(), 7_u64));
        assert!(
            Base64Wire("carts".into())
                .read::<u64>()
                .unwrap_err()
                .to_string()
                .contains("not base64")
        );
        assert!(Base64Wire(String::new()).read::<u64>().is_err());
    }
}
