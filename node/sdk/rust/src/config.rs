//! The component's `config` from the manifest, with its overrides.

use std::fmt::Display;
use std::str::FromStr;

use crate::{Error, ErrorKind, Result, backend};

/// Parses an optional setting.
pub fn get<T: FromStr<Err: Display>>(name: &str) -> Result<Option<T>> {
    let Some(text) = backend::config(name)? else { return Ok(None) };
    text.parse().map(Some).map_err(|why| {
        Error::invalid(format!("the setting `{name}` has the invalid value `{text}`: {why}"))
    })
}

/// Parses a setting that must exist.
pub fn require<T: FromStr<Err: Display>>(name: &str) -> Result<T> {
    get(name)?.ok_or_else(|| {
        let why = format!("the setting `{name}` is missing: add it to the component's `config`");
        Error::new(ErrorKind::NotFound, why)
    })
}
