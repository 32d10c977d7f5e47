//! The declaration that a cell exchanges [bundles](crate::bundle), because it has no network, or not always.

use serde::{Deserialize, Serialize};

use super::{Kept, Open, OtherKey, Record, RecordBody, RecordKey, Right};
use crate::id::{CellName, InviteKey, Labels, LocalName, NodeId};
use crate::trust::{InvitationBody, UnixMillis};

/// The name of this kind of record.
const KIND: &str = "offline-site";

/// The settings of an offline site. The record's key names its cell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfflineSite {
    /// The connected cell that exchanges bundles with it, on behalf of all others.
    pub via: CellName,
    /// The expected maximum time between two bundles, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect_seconds: Option<u64>,
    /// The invitations with which machines are set up there, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub invitations: Vec<SiteInvitation>,
    /// When it has a line beside its bundles.
    #[serde(default, skip_serializing_if = "SiteLine::is_never")]
    pub line: SiteLine,
    /// The join addresses that it dials, beside those that the nodes of the hubs announce.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
}

/// When a site that exchanges bundles has a line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SiteLine {
    /// It is offline, and sends no packet.
    #[default]
    Never,
    /// It is offline, but dials the hubs and uses a line while it has one, as a ship does in port.
    Sometimes,
    /// It is online, and uses bundles only while its line is down.
    Always,
}

impl SiteLine {
    /// Whether the site must stay silent.
    pub fn is_never(&self) -> bool {
        *self == Self::Never
    }
}

/// The payload of the record. That of an online site is nested: Wattle 0.3 then finds no declaration in it, and treats the
/// site as connected, which it is.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Payload {
    Online { online: OfflineSite },
    Offline(OfflineSite),
}

/// The public part of an invitation to an offline site. Its key stands in for nodes that the office doesn't know yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteInvitation {
    /// Its key.
    pub key: InviteKey,
    /// The labels that it binds, including `cell`.
    pub labels: Labels,
    /// The number of nodes that may join with it.
    pub uses: u32,
    /// The time after which no node can join with it.
    pub expires: UnixMillis,
}

impl SiteInvitation {
    /// The public part of `invitation`.
    pub fn of(invitation: &InvitationBody) -> Self {
        let InvitationBody { key, uses, expires, .. } = *invitation;
        Self { key, labels: invitation.labels.clone(), uses, expires }
    }

    /// Its key, in the form to which bundles and secrets are sealed.
    pub fn recipient(&self) -> NodeId {
        NodeId::from_bytes(*self.key.as_bytes())
    }
}

impl OfflineSite {
    /// Maximum number of [`Self::addresses`].
    pub const MAX_ADDRESSES: usize = 8;

    /// A site that exchanges bundles with the cell `via`, at no particular interval.
    pub fn new(via: CellName) -> Self {
        Self {
            via,
            expect_seconds: None,
            invitations: Vec::new(),
            line: SiteLine::Never,
            addresses: Vec::new(),
        }
    }

    /// Whether the site counts as connected, so that no air gap lies before it.
    pub fn is_online(&self) -> bool {
        self.line == SiteLine::Always
    }

    /// The key of the record about `cell`.
    pub fn key(cell: &CellName) -> RecordKey {
        let (kind, name) = (LocalName::fixed(KIND), cell.to_string());
        RecordKey::Other(Box::new(OtherKey { kind, right: Right::Mesh, kept: Kept::History, name }))
    }

    /// The cell that `key` is about, if it is of this kind.
    pub fn cell_of(key: &RecordKey) -> Option<CellName> {
        let RecordKey::Other(key) = key else { return None };
        let is_it =
            key.kind.as_str() == KIND && key.right == Right::Mesh && key.kept == Kept::History;
        is_it.then(|| key.name.parse().ok())?
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        let site = self.clone();
        let payload = if self.is_online() {
            Payload::Online { online: site }
        } else {
            Payload::Offline(site)
        };
        RecordBody::Open(Box::new(Open::new(LocalName::fixed(KIND), &payload)))
    }

    /// The cell and its settings, if `record` declares an offline site.
    pub fn of(record: &Record) -> Option<(CellName, Self)> {
        Self::offline_or_online(record).filter(|(_, site)| !site.is_online())
    }

    /// The cell and its settings, if `record` lets a site exchange bundles.
    pub fn offline_or_online(record: &Record) -> Option<(CellName, Self)> {
        let (cell, RecordBody::Open(open)) = (Self::cell_of(&record.key)?, &record.body) else {
            return None;
        };
        let (Payload::Online { online: site } | Payload::Offline(site)) =
            serde_json::from_slice(&open.bytes).ok()?;
        (site.via != cell).then_some((cell, site))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::SigningKey;
    use crate::record::Hlc;

    #[test]
    fn release_0_3_reads_a_dialling_site_as_offline_and_an_online_one_as_connected() {
        #[derive(Deserialize)]
        struct Released {
            via: CellName,
        }

        let ship: CellName = "ship".parse().unwrap();
        let key = SigningKey::from_seed([1; 32]).unwrap();
        for line in [SiteLine::Never, SiteLine::Sometimes, SiteLine::Always] {
            let site = OfflineSite { line, ..OfflineSite::new("hq".parse().unwrap()) };
            let record =
                Record::sign(&key, OfflineSite::key(&ship), Hlc::default(), site.to_body())
                    .unwrap();
            let RecordBody::Open(open) = &record.body else { unreachable!() };
            let released = serde_json::from_slice::<Released>(&open.bytes).ok();

            assert_eq!(released.map(|it| it.via), OfflineSite::of(&record).map(|it| it.1.via));
            assert_eq!(OfflineSite::of(&record).is_none(), line == SiteLine::Always);
            assert_eq!(open.bytes == br#"{"via":"hq"}"#, line == SiteLine::Never);
            assert_eq!(OfflineSite::offline_or_online(&record), Some((ship.clone(), site)));
        }
    }
}
