//! A configuration override: a separate record for one `wasi:config` value of one component.
//!
//! An override takes precedence over the app's value of the same name, or adds a new value. When it
//! is deleted, the app's value applies again. Each value is its own record, so changes to different
//! values on two sides of a network partition both survive.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::BoundsError;
use crate::id::{ComponentId, ConfigName, IdError};

/// The key of a configuration value. Written `app/component/name`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConfigKey {
    /// The component that reads it.
    pub component: ComponentId,
    /// The name of the value.
    pub name: ConfigName,
}

impl fmt::Display for ConfigKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.component, self.name)
    }
}

impl FromStr for ConfigKey {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let error = || {
            let expected = "a configuration value (app/component/name)";
            IdError::new(text, expected, "expected three parts with `/` between them")
        };
        let (app, rest) = text.split_once('/').ok_or_else(error)?;
        let (component, name) = rest.split_once('/').ok_or_else(error)?;
        let component = ComponentId::new(app.parse()?, component.parse()?);
        Ok(Self { component, name: name.parse()? })
    }
}

/// A configuration value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigRecord {
    /// The text.
    pub value: String,
}

impl ConfigRecord {
    /// The longest value, in bytes.
    pub const MAX_VALUE: usize = 64 * 1024;

    /// Checks the length of a value.
    pub fn check(value: &str) -> Result<(), BoundsError> {
        if value.len() > Self::MAX_VALUE {
            return Err(BoundsError::ConfigTooLong(value.len()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_with_any_name_round_trips_through_text() {
        for text in ["shop/basket/currency", "shop/basket/a/b", "shop/basket/naïve name"] {
            assert_eq!(text.parse::<ConfigKey>().unwrap().to_string(), text);
        }
        for bad in ["", "shop", "shop/basket", "shop/basket/", "shop/basket/a=b"] {
            assert!(bad.parse::<ConfigKey>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_value_is_bounded() {
        ConfigRecord::check(&"x".repeat(ConfigRecord::MAX_VALUE)).unwrap();
        let why =
            ConfigRecord::check(&"x".repeat(ConfigRecord::MAX_VALUE + 1)).unwrap_err().to_string();
        assert!(why.contains("65537") && why.contains("65536"), "{why}");
    }
}
