//! The signatures that `wattle deploy` adds to an app's files.
//!
//! A signature changes a file's digest, which a publisher's rule may pin. So the rules decide about a file that is signed
//! already.

use std::path::Path;

use anyhow::Result;
use wattle_contracts::artifact;
use wattle_contracts::id::{ComponentId, Digest, PublisherKey};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{SignedComponent, Version};
use wattle_mesh_core::publishers::Publishers;
use wattle_node_api::{Client, OperatorsReply, PublishersReply};

use crate::apply::SignedApp;
use crate::sign;

/// The rules of the publishers that are not revoked.
pub(crate) struct SigningRules {
    publishers: Publishers,
    /// The publishers that the connected node trusts by its own settings.
    own: Vec<PublisherKey>,
}

/// The reason why a file got no new signature.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum NotSignedAgain {
    #[error("a rule of {0} pins its digest")]
    Pinned(PublisherKey),
    #[error("the mesh trusts {0} for it, and not your key")]
    Untrusted(PublisherKey),
}

impl SigningRules {
    pub(crate) async fn fetch(client: &Client) -> Result<Self> {
        let known: PublishersReply = client.get("/v1/publishers").await?;
        let keys: OperatorsReply = client.get("/v1/operators").await?;
        let revoked: Vec<PublisherKey> =
            keys.revoked.iter().filter_map(|one| one.key.parse().ok()).collect();

        let valid = known.publishers.iter().filter(|one| !revoked.contains(&one.key));
        Ok(Self {
            publishers: Publishers::new(valid.map(|one| (one.key, &one.publisher, Version::LEAST))),
            own: known.own.into_iter().filter(|key| !revoked.contains(key)).collect(),
        })
    }

    /// Reads and signs an app. `signs_all` includes the files that were built and signed elsewhere.
    pub(crate) fn read(
        &self,
        manifest: &Path,
        key: &SigningKey,
        signs_all: bool,
    ) -> Result<SignedApp> {
        SignedApp::read(manifest, |part, is_built_here, file| {
            if !signs_all && !is_built_here && !is_unsigned(&file)? {
                return Ok(file);
            }

            let (file, unchanged) = self.sign(part, is_built_here, file, key)?;
            if let Some(why) = unchanged {
                eprintln!(
                    "wattle: a file of {part} is not signed again, since {why}; see: wattle access publisher ls"
                );
            }
            Ok(file)
        })
    }

    /// Signs a file of `part`, so that it no longer depends on its earlier signers, unless the rules prevent that.
    fn sign(
        &self,
        part: &ComponentId,
        is_built_here: bool,
        file: Vec<u8>,
        key: &SigningKey,
    ) -> Result<(Vec<u8>, Option<NotSignedAgain>)> {
        let signed = signed(&file, key)?;
        if is_unsigned(&file)? {
            return Ok((signed, None));
        }
        let signers = match artifact::verify_all(&file, &artifact::signers(&file)?) {
            Ok(signers) => signers,
            Err(_) if is_built_here => return Ok((signed, None)),
            // A new signature would hide that the file was changed after its publisher had signed it.
            Err(error) => return Err(error.into()),
        };
        if signed == file || self.pinned_by(part, &signed)?.is_some() {
            return Ok((signed, None));
        }

        // `wattle component sign` puts the new signature last, and so did earlier releases of this command.
        let appended = artifact::sign(&file, key)?;
        if self.pinned_by(part, &appended)?.is_some() {
            return Ok((appended, None));
        }
        if let Some(publisher) = self.pinned_by(part, &file)? {
            return Ok((file, Some(NotSignedAgain::Pinned(publisher))));
        }

        let key = PublisherKey::from_bytes(key.public());
        Ok(match self.trusted_instead(key, &signers, &component(part, &signed)) {
            Some(publisher) => (file, Some(NotSignedAgain::Untrusted(publisher))),
            None => (signed, None),
        })
    }

    /// The signer of `file` whose rule allows it by its digest.
    fn pinned_by(&self, part: &ComponentId, file: &[u8]) -> Result<Option<PublisherKey>> {
        let signers = artifact::signers(file)?;
        let file = component(part, file);
        let found = self.publishers.iter().find(|(key, rule, _)| {
            signers.contains(key)
                && rule.digests.contains(&file.digest)
                && self.publishers.check(&[], **key, &file).is_ok()
        });
        Ok(found.map(|(key, ..)| *key))
    }

    /// One of `signers` that may sign `file` where `key` may not: on the connected node, or on one without its settings.
    fn trusted_instead(
        &self,
        key: PublisherKey,
        signers: &[PublisherKey],
        file: &SignedComponent<'_>,
    ) -> Option<PublisherKey> {
        [self.own.as_slice(), &[]].into_iter().find_map(|own| {
            let may_sign = |key: PublisherKey| self.publishers.check(own, key, file).is_ok();
            signers.iter().copied().find(|signer| may_sign(*signer) && !may_sign(key))
        })
    }
}

/// Signs a component. A module for WASI preview 1 is converted first.
pub(crate) fn signed(file: &[u8], key: &SigningKey) -> Result<Vec<u8>> {
    Ok(artifact::sign_first(&sign::component_of(file)?, key)?)
}

/// Whether a component or a module has no signature.
pub(crate) fn is_unsigned(file: &[u8]) -> Result<bool> {
    Ok(artifact::signers(&sign::component_of(file)?)?.is_empty())
}

fn component<'a>(id: &'a ComponentId, file: &[u8]) -> SignedComponent<'a> {
    SignedComponent { id, digest: Digest::of(file), contracts: None }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::record::Publisher;

    use super::*;

    fn rule(app: &str, pinned: Option<&Vec<u8>>) -> Publisher {
        Publisher {
            name: "acme".parse().unwrap(),
            apps: vec![app.into()],
            components: Vec::new(),
            digests: pinned.into_iter().map(|file| Digest::of(file)).collect(),
            contracts: Vec::new(),
            exclusive: false,
        }
    }

    #[test]
    fn a_vendors_file_is_signed_again_unless_the_rules_need_it_unchanged() {
        let keys = [1, 2].map(|seed| SigningKey::from_seed([seed; 32]).unwrap());
        let [vendor, deployer] = keys.each_ref().map(|key| PublisherKey::from_bytes(key.public()));
        let file = signed(&artifact::of_program(b"#!/bin/sh\n").unwrap(), &keys[0]).unwrap();
        let first = signed(&file, &keys[1]).unwrap();
        let last = artifact::sign(&file, &keys[1]).unwrap();
        let pinning = |file| rule("shop", Some(file));
        let any = || rule("shop", None);

        for (of_vendor, of_deployer, expected, why) in [
            (any(), any(), &first, None),
            (pinning(&file), any(), &file, Some(NotSignedAgain::Pinned(vendor))),
            (rule("bank", Some(&file)), any(), &first, None),
            (pinning(&file), pinning(&first), &first, None),
            (pinning(&file), pinning(&last), &last, None),
            (any(), rule("bank", None), &file, Some(NotSignedAgain::Untrusted(vendor))),
        ] {
            let all =
                [(vendor, &of_vendor, Version::LEAST), (deployer, &of_deployer, Version::LEAST)];
            let rules = SigningRules { publishers: Publishers::new(all), own: Vec::new() };
            let outcome = rules.sign(&"shop/till".parse().unwrap(), false, file.clone(), &keys[1]);
            assert_eq!(outcome.unwrap(), (expected.clone(), why));
        }
    }
}
