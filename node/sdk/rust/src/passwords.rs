//! Password hashing with Argon2id. The node computes each hash at native speed.
//!
//! ```
//! use wattle_sdk::passwords;
//!
//! let hash = passwords::hash("correct horse")?;
//! assert!(passwords::verify("correct horse", &hash)?);
//! # wattle_sdk::Result::<()>::Ok(())
//! ```

use crate::Result;
use crate::backend::passwords as backend;

/// Hashes a password with a random salt. Store the result, a PHC string that contains the salt and the cost.
///
/// The hash needs 19 MiB of the component's `limits.memory`. With less, the error is `TooLarge`.
pub fn hash(password: impl AsRef<[u8]>) -> Result<String> {
    backend::hash(password.as_ref())
}

/// Whether a password matches `hash`, a PHC string of Argon2id, Argon2i or Argon2d.
///
/// The error is `Invalid` if the hash is malformed, and `TooLarge` if its cost exceeds a limit.
pub fn verify(password: impl AsRef<[u8]>, hash: &str) -> Result<bool> {
    backend::verify(password.as_ref(), hash)
}
