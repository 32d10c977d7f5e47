//! The reasons why a bundle is not packed or not taken.

use std::io;

use wattle_contracts::bundle::IndexError;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{CellName, NodeId, SiteName};
use wattle_contracts::quantity::format_size;
use wattle_contracts::record::OfflineSite;
use wattle_contracts::secret::SecretError;
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::WireError;
use wattle_mesh_core::bundles::BundleRefusal;
use wattle_mesh_core::rights::NotAMember;
use wattle_mesh_core::roster::{SiteTitles, quoted};
use wattle_mesh_net::{PutError, RecordSnapshot};
use wattle_node_bundle::{FrameError, ReadError};
use wattle_node_local::timestamp::rfc3339;

/// A failure of a whole bundle.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BundleError {
    #[error("this node is starting or stopping; run the command again")]
    NotRunning,
    #[error(
        "{site} is not an offline site; to declare it: wattle bundle offline {word}. If only its line is \
         down: wattle bundle online {word}",
        word = quoted(.site)
    )]
    NotOffline { site: SiteName },
    #[error("the offline site {site} exchanges bundles only with {via}, and this node is at {own}")]
    OtherEnd { site: SiteName, via: SiteName, own: SiteName },
    #[error("this machine's clock says {}: set it, and run the command again", rfc3339(.0.0))]
    ClockUnset(UnixMillis),
    #[error(
        "this machine's clock says {}, but the bundle was packed later, at {} by the clock of {from}: \
         correct the clock that is wrong",
        rfc3339(.now.0), rfc3339(.packed.0)
    )]
    Clocks { now: UnixMillis, packed: UnixMillis, from: SiteName },
    #[error(
        "its signer {0} is not a member: its invitation is used up, as after a stick was copied. To admit that machine \
         with its data, invite it with its labels (wattle invite --labels cell=ID,…), and run there: wattle node leave, \
         then wattle up -d --invite TOKEN"
    )]
    InvitationUsedUp(NodeId),
    #[error(
        "--max-size is too small for the inventory and the records about members, which every bundle needs"
    )]
    TooSmall,
    #[error("it needs {} of free space on this node's disk, which has {}: {remedy}", format_size(*.needed), format_size(*.free))]
    NoRoom { needed: u64, free: u64, remedy: &'static str },
    #[error(
        "its data is encrypted for {0}, and this node reaches none of them; start one, or send a bundle back first \
         (wattle bundle pack), so that the next one is encrypted for this node too"
    )]
    NotSealedToUs(String),
    #[error(
        "in a hardened mesh, only an admin may turn encryption off: leave out --clear, or add --operator-key FILE"
    )]
    ClearNeedsAdmin,
    #[error("the command has stopped reading or sending the bundle")]
    ClientGone,
    #[error("can't use this node's folder for bundles: {0}")]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Refused(BundleRefusal),
    #[error(transparent)]
    Index(#[from] IndexError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error(transparent)]
    Key(#[from] SecretError),
    #[error("can't store its records: {0}")]
    Records(#[from] PutError),
    #[error("it has stopped responding")]
    SourceStalled,
    #[error("its site has used up one shop's share of a bundle; the rest follows with later ones")]
    ShareUsedUp,
    #[error("{}", .0.message)]
    Call(CallError),
}

impl BundleError {
    /// The reason why no route leads from the cell `own` to `peer`.
    pub(super) fn undeclared(
        own: &CellName,
        peer: &CellName,
        records: &RecordSnapshot,
        titles: &SiteTitles,
    ) -> Self {
        let declared =
            |cell| records.get(&OfflineSite::key(cell)).and_then(OfflineSite::offline_or_online);
        match declared(own).or_else(|| declared(peer)) {
            Some((site, declared)) => Self::OtherEnd {
                site: titles.of(&site),
                via: titles.of(&declared.via),
                own: titles.of(own),
            },
            None => Self::NotOffline { site: titles.of(peer) },
        }
    }

    /// The refusal of a bundle that the site `from` has packed.
    pub(super) fn refused(why: BundleRefusal, from: SiteName) -> Self {
        match why {
            BundleRefusal::Clocks { now, packed } => Self::Clocks { now, packed, from },
            BundleRefusal::NotAMember(signer, NotAMember::InvitationUsedUp { .. }) => {
                Self::InvitationUsedUp(signer)
            }
            other => Self::Refused(other),
        }
    }
}

impl From<CallError> for BundleError {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

impl From<BundleError> for CallError {
    fn from(error: BundleError) -> Self {
        match error {
            BundleError::Call(error) => error,
            other => Self::new(ErrorKind::Internal, other.to_string()),
        }
    }
}
