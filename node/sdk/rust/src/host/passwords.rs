//! `wattle:passwords`.

use self::wattle::passwords::hashing;
use crate::{Error, ErrorKind, Result};

wit_bindgen::generate!({ path: "wit/wattle-passwords-0.1.0", world: "imports" });

pub(crate) fn hash(password: &[u8]) -> Result<String> {
    hashing::hash(password).map_err(convert)
}

pub(crate) fn verify(password: &[u8], hash: &str) -> Result<bool> {
    hashing::verify(password, hash).map_err(convert)
}

fn convert(error: hashing::Error) -> Error {
    match error {
        hashing::Error::Invalid(why) => Error::invalid(why),
        hashing::Error::TooCostly(why) => Error::new(ErrorKind::TooLarge, why),
    }
}
