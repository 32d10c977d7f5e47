//! The things that depend on a key, for the preview of its revocation.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, ComponentId, LocalName};

use crate::Base64Wire;

/// The uses of a publisher's signatures.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PublisherUses {
    /// Whether the mesh is hardened.
    pub hardened: bool,
    /// The apps that have a version which needs the publisher.
    pub apps: Vec<DependentApp>,
    /// The apps with a provider whose file the responding node lacks, so that its signers are unknown.
    pub unchecked: Vec<AppName>,
    /// The providers whose programs have another signer too. Their nodes may allow processes of this publisher only.
    pub programs: BTreeSet<ComponentId>,
}

/// An app that needs a publisher.
#[derive(Debug, Serialize, Deserialize)]
pub struct DependentApp {
    /// The name of the app.
    pub app: AppName,
    /// The components and providers of the declared version that need it.
    pub declared: BTreeSet<LocalName>,
    /// Those of the version to which its update rolls back.
    pub previous: BTreeSet<LocalName>,
    /// The numbers of the kept earlier versions that need it.
    pub earlier: BTreeSet<u64>,
    /// The numbers of the versions that are known not to need it.
    pub independent: BTreeSet<u64>,
}

/// The current declarations that one key has signed.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SignedRecords {
    /// The encoded records that harden the mesh, or bind members to labels.
    pub safeguards: Vec<Base64Wire>,
    /// The encoded revocations, if the mesh is hardened.
    pub revocations: Vec<Base64Wire>,
    /// The keys of the other records, as text.
    pub others: Vec<String>,
}
