//! This node's keys for opening secrets, and the secrets that other nodes have re-sealed to it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{ConfigKey, Secret, Version};
use wattle_contracts::secret::{self, SecretError};
use zeroize::Zeroizing;

/// Maximum number of re-sealed secrets that are cached. They stay sealed, and in memory only.
const MAX_RESEALED: usize = 1024;

/// Opens secrets on this node.
pub(crate) struct Secrets {
    /// The node's current and previous keys.
    keys: Vec<Arc<SigningKey>>,
    /// Those that others sealed to this node, by name and version.
    resealed: Mutex<BTreeMap<ConfigKey, (Version, Secret)>>,
}

impl Secrets {
    pub(crate) fn new(keys: Vec<Arc<SigningKey>>) -> Self {
        Self { keys, resealed: Mutex::default() }
    }

    /// The cached re-sealed secret, if it has this version.
    pub(crate) fn resealed(&self, about: &ConfigKey, version: Version) -> Option<Secret> {
        let resealed = self.resealed.lock().unwrap_or_else(PoisonError::into_inner);
        resealed.get(about).filter(|(of, _)| *of == version).map(|(_, secret)| secret.clone())
    }

    pub(crate) fn keep(&self, about: ConfigKey, version: Version, secret: Secret) {
        let mut resealed = self.resealed.lock().unwrap_or_else(PoisonError::into_inner);
        if resealed.len() >= MAX_RESEALED && !resealed.contains_key(&about) {
            resealed.pop_first();
        }
        resealed.insert(about, (version, secret));
    }

    pub(crate) fn open(
        &self,
        about: &ConfigKey,
        secret: &Secret,
    ) -> Result<Zeroizing<Vec<u8>>, SecretError> {
        self.with_own(|key| secret::open(about, secret, key))
    }

    /// Re-seals a secret to `node`.
    pub(crate) fn seal_on(
        &self,
        about: &ConfigKey,
        secret: &Secret,
        node: NodeId,
    ) -> Result<Secret, SecretError> {
        self.with_own(|key| secret::seal_on(about, secret, key, &[node]))
    }

    /// The result of `attempt` with the first of this node's keys that opens the secret. A forged entry for one key
    /// must not hide the genuine one for another.
    fn with_own<T>(
        &self,
        attempt: impl Fn(&SigningKey) -> Result<T, SecretError>,
    ) -> Result<T, SecretError> {
        let mut failure = SecretError::NotForUs;
        for key in &self.keys {
            match attempt(key) {
                Ok(result) => return Ok(result),
                Err(SecretError::NotForUs) => {}
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::record::Hlc;

    use super::*;

    fn key(seed: u8) -> Arc<SigningKey> {
        Arc::new(SigningKey::from_seed([seed; 32]).unwrap())
    }

    fn node(seed: u8) -> NodeId {
        NodeId::from_bytes(key(seed).public())
    }

    #[test]
    fn a_node_opens_and_reseals_secrets_that_were_sealed_to_its_previous_key() {
        let about: ConfigKey = "shop/basket/token".parse().unwrap();
        let secret = secret::seal(&about, b"hush", &[node(2)]).unwrap();
        let secrets = Secrets::new(vec![key(1), key(2)]);
        assert_eq!(**secrets.open(&about, &secret).unwrap(), *b"hush");
        let other = secrets.seal_on(&about, &secret, node(3)).unwrap();
        assert_eq!(**Secrets::new(vec![key(3)]).open(&about, &other).unwrap(), *b"hush");
        assert_eq!(secrets.open(&about, &other), Err(SecretError::NotForUs));
    }

    #[test]
    fn resealed_secrets_are_cached_per_version_within_a_bound() {
        let secrets = Secrets::new(Vec::new());
        let about = |name: usize| -> ConfigKey { format!("shop/basket/t{name}").parse().unwrap() };
        let secret = Secret { sealed: Vec::new(), keys: Vec::new() };
        let later = Version { at: Hlc { millis: 1, counter: 0 }, ..Version::LEAST };
        for name in 0..=MAX_RESEALED {
            secrets.keep(about(name), Version::LEAST, secret.clone());
        }
        assert_eq!(secrets.resealed(&about(MAX_RESEALED), Version::LEAST), Some(secret));
        assert_eq!(secrets.resealed(&about(MAX_RESEALED), later), None);
        assert_eq!(secrets.resealed.lock().unwrap().len(), MAX_RESEALED);
    }
}
