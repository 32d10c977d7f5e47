//! The rules that decide which copy of a store is the store. See `docs/internals/decisions/0067`.
//!
//! Raft keeps one history consistent. These rules are about everything before and between histories: whether a group may be
//! founded, whose messages it listens to, and which data is no longer needed. A driver collects the [`StoreFacts`] of its
//! node, and does what they answer.

mod admission;
mod candidates;
mod copies;
mod deletions;
mod epochs;
mod founding;
mod handover;
mod holds;
mod implied;
mod known_files;
mod leader_call;
mod leader_search;
mod placed;
mod reports;
mod restored_mesh;
#[cfg(test)]
mod tests;
mod writers;

use wattle_contracts::id::Labels;
use wattle_contracts::record::{App, AppVersion, ProviderSpec, Record, RecordKey, StoreInstance};

pub use self::admission::{Refusal, Sender};
pub use self::candidates::Candidates;
pub use self::copies::{CopiedSite, CopyAge, CopyNeeded, newest_copy};
pub use self::deletions::{Deletions, is_site_unselected, may_merge_back};
pub use self::epochs::{EpochDirectory, Histories, next_record};
pub use self::founding::{FoundingWait, LISTEN_TIME, Surroundings};
pub use self::handover::{Handover, LeavingReplica};
pub use self::holds::{DataLedger, StoreHold};
pub use self::implied::keep_groups;
pub use self::known_files::{KnownFiles, KnownFolder, OtherHome};
pub use self::leader_call::{AttemptFailure, LeaderCall};
pub use self::leader_search::{Leader, LeaderSearch};
pub use self::placed::DeclaredPlace;
pub use self::reports::has_lost_entries;
pub use self::restored_mesh::{RestoredMesh, RestoredPeer};
pub use self::writers::{Writers, is_open_to_sites, lacks_writers};
use crate::consensus::{Placement, Seat, Standing};
use crate::desired_state::DesiredState;

/// One node's view of one store.
#[derive(Debug, Clone, Copy)]
pub struct StoreFacts<'a> {
    /// The store.
    pub instance: &'a StoreInstance,
    /// Its [`declaration`].
    pub spec: Option<&'a ProviderSpec>,
    /// The store's recorded histories.
    pub histories: Histories<'a>,
    /// The node's labels.
    pub labels: &'a Labels,
    /// Whether the records name the node as the store's home.
    pub is_home: bool,
    /// The standing of the node's replica.
    pub standing: &'a Standing,
}

/// The declaration of `instance` for all sites: in the version that is in force on this node, or else in the newest.
pub fn declaration<'d>(
    desired: &'d DesiredState,
    instance: &StoreInstance,
) -> Option<&'d ProviderSpec> {
    let app = &instance.store.app;
    let newest = desired.update(app).map(|update| &update.declared);
    desired.unlocalized(app).into_iter().chain(newest).find_map(|app| declaration_in(app, instance))
}

/// The declarations of `instance` in the earlier versions of its app that the records keep. `get` looks up a record.
pub fn earlier_declarations<'a>(
    instance: &StoreInstance,
    get: impl Fn(&RecordKey) -> Option<&'a Record>,
) -> Vec<ProviderSpec> {
    let kept = earlier_records(instance, get);
    kept.iter().filter_map(|record| declaration_in(record.app()?, instance).cloned()).collect()
}

/// Whether a node with `labels` may have a replica that serves `instance`, in either mode.
pub fn may_serve(instance: &StoreInstance, spec: &ProviderSpec, labels: &Labels) -> bool {
    Placement::role(instance, spec, labels) == Some(Seat::Replica)
}

/// The records that have declared the kept versions of the app of `instance`.
fn earlier_records<'a>(
    instance: &StoreInstance,
    get: impl Fn(&RecordKey) -> Option<&'a Record>,
) -> Vec<Record> {
    let kept = (0..AppVersion::EARLIER).filter_map(|slot| {
        let record = get(&AppVersion::key(&instance.store.app, slot))?;
        let (_, version) = AppVersion::read(&record.key, &record.body)?;
        version.record.map(|record| *record)
    });
    kept.collect()
}

fn declaration_in<'a>(app: &'a App, instance: &StoreInstance) -> Option<&'a ProviderSpec> {
    let per = instance.site.as_ref().map(|site| &site.label);
    let spec = app.providers.get(&instance.store.name)?;
    (spec.kind.is_stateful() && spec.per.as_ref() == per).then_some(spec)
}
