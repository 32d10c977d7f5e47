//! Decides whether a certificate may become the HTTPS root. Another root means a visit to every device, and an earlier one
//! may have been stolen, so neither gets there by accident.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::Digest;
use wattle_contracts::record::{HttpsRoot, Record, SiteCertificate, SiteRecord as _};

/// The digests of the roots that a mesh has had.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootHistory {
    present: Option<Digest>,
    replaced: BTreeSet<Digest>,
}

/// The effect of declaring a root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RootChange {
    /// The mesh gets its first root.
    First,
    /// The root stays, and only its issuers change.
    Same,
    /// A new root takes the place of the present one.
    Replacement,
    /// A root that was replaced returns.
    Return,
}

impl RootHistory {
    /// The history in `records`. The root's record ends if its admin is revoked without retaining anything. Devices still
    /// have that root, and the certificates of sites still name it.
    pub fn of<'a>(records: impl IntoIterator<Item = &'a Record>) -> Self {
        let mut latest = None;
        for record in records {
            if let Some(root) = HttpsRoot::of(record) {
                return Self { present: Some(root.digest()), replaced: root.replaced };
            }
            let issued = SiteCertificate::of(record);
            latest = latest.max(issued.map(|(_, issued)| (record.version, issued.root)));
        }
        Self { present: latest.map(|(_, root)| root), replaced: BTreeSet::new() }
    }

    /// Whether devices may have installed a root of this mesh.
    pub fn has_root(&self) -> bool {
        self.present.is_some()
    }

    /// The effect of declaring `root`.
    pub fn change_to(&self, root: Digest) -> RootChange {
        match self.present {
            None => RootChange::First,
            Some(present) if present == root => RootChange::Same,
            Some(_) if self.replaced.contains(&root) => RootChange::Return,
            Some(_) => RootChange::Replacement,
        }
    }

    /// The earlier roots that the record of `root` must list. One that lists others was made from another history.
    pub fn replaced_by(&self, root: Digest) -> BTreeSet<Digest> {
        self.replaced.iter().copied().chain(self.present).filter(|it| *it != root).collect()
    }
}
