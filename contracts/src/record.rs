//! The replicated records that hold operators' declarations. Each is signed by its writer and
//! carries a version, so any node can verify it and all nodes agree on which of two is newer.

mod adapter;
mod addressed;
mod alerts;
mod ancestry;
mod app;
mod app_version;
mod backend;
mod bounds_error;
mod bridge;
mod causal_context;
mod clock_correction;
mod config;
mod drain_report;
mod followers;
mod from_node;
mod gateway;
mod grant;
mod handler;
mod hardening;
mod home_claims;
mod https;
mod in_text;
mod key;
mod key_rotation;
mod link;
mod member_binding;
mod migrations;
mod node_key_rotation;
mod offline_site;
mod open;
mod open_app;
mod operator;
mod path_pattern;
mod probation;
mod publisher;
mod queue_limits;
mod replica_range;
mod replication;
mod report_kind;
mod resealed_keys;
mod restore_order;
mod retries;
mod revocation;
mod route;
mod secret;
mod site;
mod site_inputs;
mod site_operator;
mod site_rebuild;
mod site_update;
mod site_values;
mod store_deletion;
mod store_epochs;
mod summary;
mod timer;
mod timer_runs;
mod update;
mod update_verdicts;
mod upgrade;
mod value_revisions;
mod window;

pub use adapter::AdapterSpec;
pub use alerts::{AlertDestination, AlertFormat, AlertSilence};
pub use ancestry::Ancestry;
pub use app::{
    App, ComponentSpec, ImportSpec, LimitSpec, LinkSpec, ProviderKind, ProviderSpec,
    SubscriptionSpec,
};
pub use app_version::{AppVersion, VersionHealth};
pub use backend::Backend;
pub use bounds_error::BoundsError;
pub use bridge::{BridgeDirection, BridgeSpec, Outlet};
pub use causal_context::CausalContext;
pub use clock_correction::ClockCorrection;
pub use config::{ConfigKey, ConfigRecord};
pub use drain_report::DrainReport;
pub use followers::{FollowerSpec, HistorySpec};
pub use from_node::FromNode;
pub use gateway::{GatewayHost, GatewaySpec};
pub use grant::{
    AccessRequest, Denial, Grant, GrantError, ResolvesToLocalHost, Rule, SocketProtocol,
    allowed_addresses, check_socket_pattern, host_matches, hosts_allow, hosts_allow_socket,
    is_local_address, is_loopback_target, plain, socket_matches,
};
pub use handler::{ComponentHandlers, Handler, HandlerKey, Work};
pub use hardening::Hardening;
pub use home_claims::{HomeClaims, HomeRole, StoreInstance, StoreSite};
pub use https::{HttpsRoot, SiteCertificate};
pub use key::{RecordKey, RecordKeyError};
pub use key_rotation::KeyRotationRecord;
pub use link::{Link, LinkKey, LinkOptions};
pub use member_binding::MemberBinding;
pub use migrations::{Migration, MigrationConflict, Migrations};
pub use node_key_rotation::NodeKeyRotationRecord;
pub use offline_site::{OfflineSite, SiteInvitation, SiteLine};
pub use open::{Kept, Open, OtherKey, Right};
pub use operator::{Accepted, Admin, MembershipRecord, Operator, OperatorsOnlyPolicy};
pub use path_pattern::PathPattern;
pub use probation::{Doubt, Probation};
pub use publisher::{Publisher, PublisherRule, SignedComponent};
pub use queue_limits::{QueueLimits, Retention};
pub use replica_range::ReplicaRange;
pub use replication::{Replication, ReplicationMode};
pub use report_kind::ReportKind;
pub use resealed_keys::{ResealedKey, ResealedKeys};
pub use restore_order::{
    RestoreAction, RestoreOrder, RestorePreview, RestoreReport, RestoreReports, RestoreState,
    RestoreWarning,
};
pub use retries::Retries;
pub use revocation::{Revocation, Revoked};
pub use route::{HttpRoute, internal_host_name};
pub use secret::{SealedKey, Secret};
pub use site::{Site, SiteClosing, SiteHandover, SiteRecord};
pub use site_inputs::{InvalidValue, SiteInputs, ValueKind, ValuePlace, ValueUse};
pub use site_operator::SiteOperator;
pub use site_rebuild::{RebuildSource, SiteRebuild, StoreRebuild};
pub use site_update::{
    FailedVersion, PilotVerdict, PilotVerdicts, RolloutUnit, SitePlan, SiteVerdict, SiteVersion,
};
pub use site_values::SiteValues;
pub use store_deletion::StoreDeletion;
pub use store_epochs::{StoreEpochs, StoreEvent, StoreEventKind};
pub use summary::{CellMember, Declaration, Summary};
pub use timer::{CatchUp, DuringPartition, TimerSpec};
pub use timer_runs::{TimerRun, TimerRuns};
pub use update::{Update, UpdatePolicy};
pub use update_verdicts::{UpdateFailure, UpdateVerdict, UpdateVerdicts};
pub use upgrade::{
    ReleaseFile, ReleaseVersion, Upgrade, UpgradeOutcome, UpgradePlace, UpgradeReport,
    UpgradeState, WindowWaiver,
};
pub use value_revisions::{TrialSubject, ValueRevisions};
pub use window::{Window, WindowOverrides, WindowWait};

use open_app::ReadApp;
use serde::{Deserialize, Serialize};

use crate::id::{Digest, Fingerprint, NodeId};
use crate::key::{Purpose, Signature, SigningKey};
use crate::trust::{Delegation, NodeCertificate, UnixMillis};
use crate::wire::{self, WireError};

/// A hybrid logical clock reading (Kulkarni et al., "Logical Physical Clocks", 2014): close to
/// the wall clock, and always after everything its writer had seen.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Hlc {
    /// Milliseconds since the Unix epoch.
    pub millis: u64,
    /// Orders readings within one millisecond. In a record that replaces one dated in the future, it holds the
    /// writer's wall clock, in seconds since the Unix epoch.
    pub counter: u32,
}

impl Hlc {
    /// The lowest counter that is a time (September 2001) and not a count.
    const MIN_TIME_IN_COUNTER: u32 = 1_000_000_000;

    /// Whether the counter holds the time of writing.
    pub fn has_time_in_counter(self) -> bool {
        self.counter >= Self::MIN_TIME_IN_COUNTER
    }

    /// The time of writing, by the writer's clock.
    pub fn written(self) -> UnixMillis {
        if self.has_time_in_counter() {
            UnixMillis(self.millis.min(u64::from(self.counter) * 1000))
        } else {
            UnixMillis(self.millis)
        }
    }
}

/// The version of a record. The later clock is newer, with the higher writer id breaking ties. The
/// order is total, so every node decides the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version {
    /// The time of writing, by the writer's clock.
    pub at: Hlc,
    /// The writer.
    pub writer: NodeId,
}

impl Version {
    /// The lowest version.
    pub const LEAST: Self =
        Self { at: Hlc { millis: 0, counter: 0 }, writer: NodeId::from_bytes([0; 32]) };
    /// The highest version.
    pub const GREATEST: Self = Self {
        at: Hlc { millis: u64::MAX, counter: u32::MAX },
        writer: NodeId::from_bytes([0xFF; 32]),
    };
}

/// The contents of a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RecordBody {
    /// An app to run.
    App(Box<App>),
    /// A deletion. It is kept forever, so that no node can resurrect the key.
    Tombstone,
    /// A link override.
    Link(Box<Link>),
    /// A configuration value.
    Config(ConfigRecord),
    /// The summary of a cell's nodes.
    Cell(Summary),
    /// A sealed secret.
    Secret(Box<Secret>),
    /// This publisher's components may run.
    Publisher(Box<Publisher>),
    /// This node is a member of the mesh by this certificate.
    #[serde(rename = "Admitted")]
    Membership(Box<MembershipRecord>),
    /// This key may declare some apps.
    Operator(Operator),
    /// This key may declare everything.
    Admin(Admin),
    /// The operators-only policy.
    #[serde(rename = "Charter")]
    OperatorsOnly(OperatorsOnlyPolicy),
    /// This key is no longer valid.
    Revocation(Revocation),
    /// This node may renew certificates.
    Renewer(Box<Delegation>),
    /// The node's renewed certificate.
    Renewed(Box<NodeCertificate>),
    /// A rotation of the node's key.
    #[serde(rename = "Succession")]
    NodeKeyRotation(Box<NodeKeyRotationRecord>),
    /// A rotation of the authority's key.
    #[serde(rename = "Handover")]
    KeyRotation(Box<KeyRotationRecord>),
    /// A body in the extensible format, for kinds that later versions add. This is the last variant of the encoding.
    Open(Box<Open>),
}

/// A signed, versioned statement about one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The record's key.
    pub key: RecordKey,
    /// The time of writing and the writer.
    pub version: Version,
    /// The earlier versions of this key that the writer had seen.
    pub ancestry: Ancestry,
    /// The contents of a record.
    pub body: RecordBody,
    signature: Signature,
    #[serde(skip)]
    read: ReadApp,
}

/// The reason that a record is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordError {
    /// Its writer did not sign it.
    #[error("the record of {0} is not signed by the writer that it names")]
    BadSignature(RecordKey),
    /// Its key and its body don't match.
    #[error("the record of {0} has a body that does not match its key")]
    Mismatched(RecordKey),
    /// Its ancestry is impossible.
    #[error("the record of {key} {why}")]
    Inconsistent {
        /// The record's key.
        key: RecordKey,
        /// A description of the inconsistency.
        why: &'static str,
    },
    /// Its contents exceed a limit.
    #[error("the record of {key}: {why}")]
    OutOfBounds {
        /// The record's key.
        key: RecordKey,
        /// The bound that it exceeds.
        why: BoundsError,
    },
    /// It exceeds the maximum record size.
    #[error("the record of {key} has {size} bytes, where at most {limit} are allowed")]
    TooLarge {
        /// The record's key.
        key: RecordKey,
        /// Its size, in bytes.
        size: usize,
        /// The largest allowed, in bytes.
        limit: usize,
    },
    /// It can't be encoded.
    #[error(transparent)]
    Wire(#[from] WireError),
}

impl Record {
    /// The maximum encoded size of a record, in bytes.
    pub const MAX_SIZE: usize = 256 * 1024;

    /// Signs the first record of a key, with the holder of `key` as its writer.
    pub fn sign(
        key: &SigningKey,
        about: RecordKey,
        at: Hlc,
        body: RecordBody,
    ) -> Result<Self, RecordError> {
        Self::sign_after(key, about, at, None, body)
    }

    /// Signs a record that replaces `previous`.
    pub fn sign_after(
        key: &SigningKey,
        about: RecordKey,
        at: Hlc,
        previous: Option<&Record>,
        body: RecordBody,
    ) -> Result<Self, RecordError> {
        let previous = previous.map(|record| (record.version, &record.ancestry));
        Self::sign_knowing(key, about, at, previous, body)
    }

    /// Like [`Record::sign_after`], for a signer that has only the version and ancestry of the previous record.
    fn sign_knowing(
        key: &SigningKey,
        about: RecordKey,
        at: Hlc,
        previous: Option<(Version, &Ancestry)>,
        body: RecordBody,
    ) -> Result<Self, RecordError> {
        let version = Version { at, writer: NodeId::from_bytes(key.public()) };
        let ancestry = Ancestry::after(previous, version);
        let bytes = signed_bytes(&about, &version, &ancestry, &body)?;
        let signature = key.sign(Purpose::Record, &bytes);
        let read = ReadApp::default();
        let record = Self { key: about, version, ancestry, body, signature, read };
        record.check_shape(bytes.len())?;
        Ok(record)
    }

    /// Checks the writer's signature, the record's consistency and its size.
    pub fn verify(&self) -> Result<(), RecordError> {
        let bytes = self.signed_bytes()?;
        self.check_shape(bytes.len())?;
        if self.signature.verifies(self.version.writer.as_bytes(), Purpose::Record, &bytes) {
            Ok(())
        } else {
            Err(RecordError::BadSignature(self.key.clone()))
        }
    }

    fn check_shape(&self, size: usize) -> Result<(), RecordError> {
        let in_bounds = match (&self.key, &self.body) {
            (RecordKey::App(name), RecordBody::App(app)) if *name == app.name => app.check_plain(),
            (RecordKey::Link(_), RecordBody::Link(link)) => link.options.check(),
            (RecordKey::Config(_), RecordBody::Config(config)) => {
                ConfigRecord::check(&config.value)
            }
            (RecordKey::Secret(_), RecordBody::Secret(secret)) => secret.check(),
            (RecordKey::Cell(_), RecordBody::Cell(summary)) => summary.check(self.version.writer),
            (RecordKey::Publisher(_), RecordBody::Publisher(publisher)) => publisher.check(),
            (RecordKey::Membership(node), RecordBody::Membership(admitted))
                if admitted.is_of(*node) =>
            {
                Ok(())
            }
            (RecordKey::Admin(_), RecordBody::Admin(admin)) => admin.check(),
            (RecordKey::Operator(_), RecordBody::Operator(operator)) => operator.check(),
            (RecordKey::OperatorsOnly, RecordBody::OperatorsOnly(_)) => Ok(()),
            (RecordKey::Renewer(node), RecordBody::Renewer(delegation))
                if delegation.body.renewer == *node =>
            {
                Ok(())
            }
            (RecordKey::Renewed(node), RecordBody::Renewed(certificate))
                if certificate.node() == *node =>
            {
                Ok(())
            }
            (RecordKey::NodeKeyRotation(node), RecordBody::NodeKeyRotation(rotated))
                if rotated.is_of(*node, self.version.writer) =>
            {
                rotated.check()
            }
            (RecordKey::KeyRotation(former), RecordBody::KeyRotation(rotated))
                if rotated.is_of(*former, self.version.writer) =>
            {
                rotated.check()
            }
            (RecordKey::Revocation(_), RecordBody::Revocation(revocation)) => revocation.check(),
            (RecordKey::Other(key), RecordBody::Open(open)) => key.check(open),
            (key, RecordBody::Open(open)) if key.is_declared() => open.check(),
            (key, RecordBody::Tombstone) if key.is_for_good() => Err(BoundsError::Permanent),
            (_, RecordBody::Tombstone) => Ok(()),
            _ => return Err(RecordError::Mismatched(self.key.clone())),
        };
        if let Err(why) = in_bounds {
            return Err(RecordError::OutOfBounds { key: self.key.clone(), why });
        }
        if let Err(why) = self.ancestry.check(self.version) {
            return Err(RecordError::Inconsistent { key: self.key.clone(), why });
        }
        if size > Self::MAX_SIZE {
            let (key, limit) = (self.key.clone(), Self::MAX_SIZE);
            return Err(RecordError::TooLarge { key, size, limit });
        }
        Ok(())
    }

    /// Whether its writer had seen `other`, a record of the same key, or a later one of the same
    /// writer. Two records of which neither knew the other are concurrent.
    pub fn knew(&self, other: Version) -> bool {
        self.version == other || self.ancestry.covers(self.version, other)
    }

    /// A hash of all that its writer signed: equal on two nodes exactly when they hold the same
    /// record.
    pub fn digest(&self) -> Result<Digest, WireError> {
        Ok(Digest::of(&self.signed_bytes()?))
    }

    fn signed_bytes(&self) -> Result<Vec<u8>, WireError> {
        signed_bytes(&self.key, &self.version, &self.ancestry, &self.body)
    }

    /// Whether this is a node's report about nodes rather than an edit. Superseded reports are not kept.
    pub fn is_node_report(&self) -> bool {
        use RecordBody::{Cell, Membership, Renewed};
        let is_other = matches!(&self.key, RecordKey::Other(key) if key.kept == Kept::Latest);
        is_other || matches!(self.body, Cell(_) | Membership(_) | Renewed(_))
    }

    /// The fingerprint of the signed contents, which identifies the record in a revocation's retained list.
    pub fn fingerprint(&self) -> Result<Fingerprint, WireError> {
        self.digest().map(|digest| Fingerprint::of(&digest))
    }

    /// The version of the wire that a node must speak to read it.
    pub fn needs(&self) -> u16 {
        match (&self.key, &self.body) {
            (_, RecordBody::Open(_)) if self.app().is_some_and(App::needs_release_0_4) => {
                wire::RELEASE_0_4
            }
            // An earlier release would run a withdrawn migration.
            (key, _) if RestoreOrder::is_key(key) => wire::RELEASE_0_4,
            // An earlier release would make none of its checks.
            (key, _) if Hardening::is_key(key) => wire::RELEASE_0_4,
            // An earlier release would keep a wider right that this one replaces.
            _ if SiteOperator::of(self).is_some() => wire::RELEASE_0_4,
            // An earlier release would send it to every site.
            (key, _) if key.addressee().is_some() => wire::RELEASE_0_4,
            (_, RecordBody::Open(_)) if self.app().is_some_and(App::needs_release_0_3) => {
                wire::RELEASE_0_3
            }
            (key, _) if OfflineSite::cell_of(key).is_some() => wire::RELEASE_0_3,
            (key, _) if Upgrade::is_key(key) => wire::RELEASE_0_3,
            (RecordKey::Other(_), _) | (_, RecordBody::Open(_)) => wire::OPEN_RECORDS,
            _ => wire::VERSION,
        }
    }

    /// Whether the record is a deletion.
    pub fn is_tombstone(&self) -> bool {
        matches!(self.body, RecordBody::Tombstone)
    }
}

fn signed_bytes(
    key: &RecordKey,
    version: &Version,
    ancestry: &Ancestry,
    body: &RecordBody,
) -> Result<Vec<u8>, WireError> {
    wire::encode(&(key, version, ancestry, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> SigningKey {
        SigningKey::from_seed([6; 32]).unwrap()
    }

    fn about() -> RecordKey {
        RecordKey::App("counter".parse().unwrap())
    }

    const AT: Hlc = Hlc { millis: 5, counter: 0 };

    #[test]
    fn a_changed_record_is_refused() {
        let record = Record::sign(&key(), about(), AT, RecordBody::Tombstone).unwrap();
        record.verify().unwrap();
        let mut later = record.clone();
        later.version.at.millis += 1;
        assert!(matches!(later.verify(), Err(RecordError::BadSignature(_))));
        let mut stolen = record;
        stolen.version.writer = NodeId::from_bytes([1; 32]);
        assert!(stolen.verify().is_err());
    }

    #[test]
    fn a_record_round_trips_through_the_wire_format() {
        let record = Record::sign(&key(), about(), AT, RecordBody::Tombstone).unwrap();
        let read: Record = wire::decode(&wire::encode(&record).unwrap()).unwrap();
        assert_eq!(read, record);
        read.verify().unwrap();
    }

    #[test]
    fn an_app_can_not_hide_under_another_key() {
        let app = App::new("other".parse().unwrap());
        let made = Record::sign(&key(), about(), AT, RecordBody::App(Box::new(app)));
        assert!(matches!(made, Err(RecordError::Mismatched(_))));
    }

    #[test]
    fn a_link_and_a_value_are_records_and_are_checked_as_such() {
        let link_key = "shop/basket/example:shop/pricing/canary".parse().unwrap();
        let link_key = RecordKey::Link(Box::new(link_key));
        let config_key = RecordKey::Config("shop/basket/currency".parse().unwrap());
        assert_eq!(link_key.to_string(), "link/shop/basket/example:shop/pricing/canary");
        assert_eq!(config_key.to_string(), "config/shop/basket/currency");
        let link = |weight| {
            let options = LinkOptions { weight, ..LinkOptions::default() };
            RecordBody::Link(Box::new(Link { to: "shop/pricing".parse().unwrap(), options }))
        };
        let config = |length| RecordBody::Config(ConfigRecord { value: "x".repeat(length) });
        for (about, body) in [(&link_key, link(5)), (&config_key, config(10))] {
            let record = Record::sign(&key(), about.clone(), AT, body).unwrap();
            let read: Record = wire::decode(&wire::encode(&record).unwrap()).unwrap();
            assert_eq!(read, record);
            read.verify().unwrap();
            Record::sign(&key(), about.clone(), AT, RecordBody::Tombstone).unwrap();
        }
        for (about, body) in [(&link_key, config(1)), (&config_key, link(1)), (&about(), link(1))] {
            let made = Record::sign(&key(), about.clone(), AT, body);
            assert!(matches!(made, Err(RecordError::Mismatched(_))), "{made:?}");
        }
        for (about, body) in [(&link_key, link(u32::MAX)), (&config_key, config(70_000))] {
            let made = Record::sign(&key(), about.clone(), AT, body);
            assert!(matches!(made, Err(RecordError::OutOfBounds { .. })), "{made:?}");
        }
    }

    #[test]
    fn versions_are_ordered_by_clock_then_writer() {
        let version = |millis, counter, writer| Version {
            at: Hlc { millis, counter },
            writer: NodeId::from_bytes([writer; 32]),
        };
        let mut sorted = [version(2, 0, 1), version(1, 9, 9), version(2, 0, 2), version(2, 1, 0)];
        sorted.sort();
        let expected = [version(1, 9, 9), version(2, 0, 1), version(2, 0, 2), version(2, 1, 0)];
        assert_eq!(sorted, expected);
    }
}
