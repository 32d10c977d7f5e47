//! The component's secrets. Read a secret for each use, so that a rotation takes effect.

use crate::{Error, ErrorKind, Result, backend};

/// The bytes of an optional secret.
pub fn get(name: &str) -> Result<Option<Vec<u8>>> {
    backend::secret(name)
}

/// The text of a secret that must exist.
pub fn require(name: &str) -> Result<String> {
    let bytes = get(name)?.ok_or_else(|| {
        let why = format!("the secret `{name}` is missing: set it with `wattle secret put`");
        Error::new(ErrorKind::NotFound, why)
    })?;
    String::from_utf8(bytes).map_err(|_| {
        Error::invalid(format!("the secret `{name}` is not UTF-8: read it with `secrets::get`"))
    })
}
