//! Argon2 with a node's fixed limits. New hashes have the lowest cost, because tests run without optimisation.

use std::fmt::Display;
use std::hash::{BuildHasher as _, RandomState};

use argon2::password_hash::Error as HashError;
use argon2::{Argon2, Params, PasswordHash, PasswordHasher as _, PasswordVerifier as _, Version};

use crate::{Error, ErrorKind, Result};

/// Maximum length of a password, in bytes.
const MAX_BYTES: u64 = 64 << 10;

/// Maximum of the memory times the passes, in KiB.
const MAX_WORK_KIB: u64 = 4 << 20;

/// Maximum number of lanes.
const MAX_LANES: u64 = 255;

pub(crate) fn hash(password: &[u8]) -> Result<String> {
    check("the password's length", password.len() as u64, MAX_BYTES)?;
    let salt = [0, 1].map(|half| RandomState::new().hash_one(half).to_le_bytes()).concat();
    let params = Params::new(Params::MIN_M_COST, 1, 1, None).map_err(Error::other)?;
    let hash = Argon2::from(params).hash_password_with_salt(password, &salt);
    Ok(hash.map_err(Error::other)?.to_string())
}

pub(crate) fn verify(password: &[u8], hash: &str) -> Result<bool> {
    check("the password's length", password.len() as u64, MAX_BYTES)?;
    let mut hash = PasswordHash::new(hash).map_err(malformed)?;
    if hash.hash.is_none() || hash.params.get("keyid").is_some() {
        return Err(malformed("it has no output, or was made with a secret key"));
    }
    let cost = |name: &str| {
        let last = hash.params.iter().filter(|(own, _)| own.as_str() == name).last();
        let value = last.and_then(|(_, value)| value.decimal().ok());
        value.map(u64::from).ok_or_else(|| malformed(format!("it has no number `{name}`")))
    };
    check("the hash's memory times its passes", cost("m")? * cost("t")?, MAX_WORK_KIB)?;
    check("the hash's number of lanes", cost("p")?, MAX_LANES)?;
    // Only the first version of Argon2 leaves out its number.
    hash.version.get_or_insert(Version::V0x10.into());
    match Argon2::default().verify_password(password, &hash) {
        Ok(()) => Ok(true),
        Err(HashError::PasswordInvalid) => Ok(false),
        Err(error) => Err(malformed(error)),
    }
}

fn check(what: &str, value: u64, limit: u64) -> Result<()> {
    if value <= limit {
        return Ok(());
    }
    Err(Error::new(ErrorKind::TooLarge, format!("{what} is {value}, and the limit is {limit}")))
}

fn malformed(why: impl Display) -> Error {
    Error::invalid(format!("the hash is not a PHC string of Argon2 that can be verified: {why}"))
}
