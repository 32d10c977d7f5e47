//! The changes of stores, for their followers at the other end: histories, read-only copies, and the office's copies.
//!
//! An inventory has the place of each follower. From there on, a section has the segments of the store's [log], or else the
//! pieces in which a [snapshot] differs. The two kinds of cargo only decide which nodes send and take a section.

mod log;
mod office_cargo;
mod office_copy;
mod segment_cargo;
mod snapshot;
mod take;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use wattle_contracts::bundle::Holding;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{CellName, Digest, NodeId};
use wattle_contracts::record::{StoreInstance, StoreSite};
use wattle_contracts::wire;
use wattle_mesh_core::authorization::senders::StoreSenders;
use wattle_mesh_core::following::{Point, Progress, Purpose};
use wattle_mesh_core::roster::closing::ReportDates;
use wattle_node_stores::data_access::{DataAccess, DataOrigin};
use wattle_node_stores::followers::FollowerHost;

pub(crate) use self::office_cargo::OfficeCopyCargo;
pub(crate) use self::segment_cargo::SegmentCargo;
use super::cargo::{Frames, Source, Turn};
use super::store_frames::produce;

/// The start of a frame. Its bytes follow. Wattle 0.3 has the first four.
#[derive(Debug, Serialize, Deserialize)]
enum Step {
    /// Begins a snapshot that was taken at this time, on the basis of an earlier one. Its bytes are a [`Preface`].
    Begin { taken_ms: u64, base: Option<Digest> },
    /// Appends a range of that one.
    Keep { start: u64, length: u64 },
    /// Appends the frame's bytes.
    Add,
    /// Ends the snapshot that has this id, and this number of keys, databases or objects.
    End { id: Digest, entries: u64 },
    /// Its bytes are a part of a segment.
    Segment { is_last: bool },
    /// Makes the state after the segments the office's copy. Its bytes are a [`Preface`].
    Reached(Reached),
}

/// A state that has all writes that were acknowledged when a section was begun.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Reached {
    point: Point,
    taken_ms: u64,
    /// Whether the store has passed through the follower's state.
    is_continuation: bool,
}

/// The facts about the data of a section, as JSON. Wattle 0.3 sends none.
#[derive(Default, Serialize, Deserialize)]
struct Preface {
    /// The identity of the store.
    origin: Option<DataOrigin>,
    /// The reports about the site's closing that the packing node had before it read the store.
    reports: ReportDates,
}

/// The data that a follower at the other end has, and so the kind of section that continues it.
enum Place {
    /// Its place in the log.
    Log {
        progress: Option<Progress>,
        /// The size of the changes beyond which all data is sent instead.
        max_bytes: Option<u64>,
        /// A state up to which none of the bases is of use to it.
        refused: Option<Point>,
    },
    /// The tag of its last snapshot.
    Snapshot(Option<u64>),
}

/// Packs and takes the sections of both kinds of cargo.
pub(crate) struct Carrier {
    data: DataAccess,
    host: Arc<FollowerHost>,
    /// The folder of all bundles' state.
    folder: PathBuf,
    /// Held while a section is taken. Several nodes of the office may have a stick.
    taking: Mutex<()>,
    /// For each follower, the end of the last changes that arrived without their base, until it has caught up.
    refused: Mutex<BTreeMap<(Purpose, StoreInstance), Point>>,
}

/// The packing of one section.
struct Packing {
    carrier: Arc<Carrier>,
    purpose: Purpose,
    instance: StoreInstance,
    /// The name of the files in which this node remembers what it has packed for that follower.
    note: String,
    preface: Preface,
    /// Whether the section renews the office's copy.
    renews_copy: bool,
    /// Whether all data follows the changes of the log.
    repeats_base: bool,
}

/// A frame, for those who must read a bundle.
pub(super) fn describe(frame: &[u8]) -> Option<Value> {
    let (step, bytes): (Step, _) = wire::decode_first(frame).ok()?;
    Some(json!({ "step": step, "bytes": bytes.escape_ascii().to_string() }))
}

/// The name of a store in a bundle: `APP/STORE`, and `LABEL=VALUE` for a store with `per`.
fn name_of(StoreInstance { store, site }: &StoreInstance) -> String {
    site.as_ref().map_or_else(|| store.to_string(), |site| format!("{store} {site}"))
}

fn parse_name(name: &str) -> Option<StoreInstance> {
    let (store, site) = name.split_once(' ').unwrap_or((name, ""));
    let site = site
        .split_once('=')
        .map(|(label, value)| StoreSite { label: label.into(), value: value.into() });
    Some(StoreInstance { store: store.parse().ok()?, site })
}

impl Carrier {
    pub(crate) fn new(data: DataAccess, host: Arc<FollowerHost>, folder: PathBuf) -> Arc<Self> {
        Arc::new(Self { data, host, folder, taking: Mutex::default(), refused: Mutex::default() })
    }

    /// The frames that bring a follower of `instance` from `place` to the present.
    fn pack(
        self: &Arc<Self>,
        turn: &Turn,
        purpose: Purpose,
        instance: StoreInstance,
        mut place: Place,
    ) -> Result<Frames> {
        // Without answers, this end would not learn that the follower has lost its place.
        let mut repeats_base = false;
        if turn.known.one_way.is_some() {
            match (purpose, &mut place) {
                (Purpose::OfficeCopy, Place::Log { progress, .. }) => *progress = None,
                // That snapshot never expires, and is part of a node's backup.
                (Purpose::OfficeCopy, Place::Snapshot(_)) => {}
                // A follower that still has its place continues there, without a gap.
                (_, Place::Log { .. }) => repeats_base = true,
                (_, Place::Snapshot(base)) => *base = None,
            }
        }

        let route = &turn.route;
        let follower = match purpose {
            Purpose::OfficeCopy => name_of(&instance),
            _ => format!("{} {} {}", route.site, purpose.word(), name_of(&instance)),
        };
        let records = self.data.state.mesh_started()?.records();
        let preface = Preface {
            origin: self.data.origin_of(&instance.store),
            reports: ReportDates::of(&route.site, records.iter()),
        };
        let packing = Packing {
            carrier: Arc::clone(self),
            purpose,
            note: Digest::of(follower.as_bytes()).hex(),
            preface,
            renews_copy: self.renewer_of_copy(turn, &instance) == Some(purpose),
            repeats_base,
            instance,
        };

        Ok(produce(move |out| async move {
            let base = match place {
                Place::Snapshot(base) => base,
                Place::Log { progress, max_bytes, refused } => {
                    match packing.send_log(progress, max_bytes, refused, &out).await {
                        // A base begins with a write, which a full disk prevents.
                        Err(error) if purpose == Purpose::OfficeCopy && !out.has_ended() => {
                            tracing::warn!(store = %packing.instance, "its log can't be packed, so a snapshot is: {error:#}");
                            None
                        }
                        outcome => return outcome,
                    }
                }
            };
            spawn_blocking(move || packing.send_snapshot(base, &out)).await?
        }))
    }

    /// The follower whose section renews the office's copy of `instance`, if it has one. The history of a site's own store
    /// does so too, and the changes then travel once.
    fn renewer_of_copy(&self, turn: &Turn, instance: &StoreInstance) -> Option<Purpose> {
        self.copied_contract(instance).ok().filter(|_| turn.route.is_at_site)?;
        let has_history = instance.site.as_ref().is_some_and(|site| site.label == CellName::LABEL)
            && self.data.state.published().offline_sites().contains(&turn.route.site)
            && self.host.has_log(Purpose::History, instance)
            && self.has_keeper(turn, instance);
        Some(if has_history { Purpose::History } else { Purpose::OfficeCopy })
    }

    /// Whether a node that has answered for the office's last inventory keeps the history of `instance` on its own disk. The
    /// copy must not wait for a dead keeper, or for a bucket.
    fn has_keeper(&self, turn: &Turn, instance: &StoreInstance) -> bool {
        let desired = self.data.state.published();
        let spec = Purpose::History.declaration(&desired, &instance.store);
        let mut present =
            turn.known.recipients.iter().filter(|node| !turn.known.away.contains(node));
        spec.and_then(|spec| spec.history()).is_some_and(|history| history.to.is_none())
            && present.any(|node| self.host.may_follow(*node, Purpose::History, instance))
    }

    /// Checks that the `node` of an offline site may state the data of `instance` at its office.
    fn check_source(
        &self,
        turn: &Turn,
        instance: &StoreInstance,
        node: NodeId,
    ) -> Result<(), CallError> {
        if turn.route.is_at_site {
            return Ok(());
        }
        if instance.is_of_other_cell(turn.route.site.as_str()) {
            let why = format!("{} can't send the data of {instance} (rule: site)", turn.route.site);
            return Err(CallError::new(ErrorKind::NotAllowed, why));
        }

        self.data.refresher.fresh_desired_state();
        self.data.state.check_sender(StoreSenders::Holders, node, instance)
    }

    /// For each store among the `holdings`, the best node to pack it. `serves` is `None` for a node without its data.
    fn sources(
        &self,
        holdings: &[Holding],
        serves: impl Fn(&Holding) -> Option<bool>,
    ) -> Vec<Source> {
        let mut all: Vec<&Holding> = holdings.iter().filter(|one| serves(one).is_some()).collect();
        all.sort_by_key(|one| {
            (&one.name, !self.is_reachable(one.node), serves(one) != Some(true), one.node)
        });
        all.dedup_by_key(|one| one.name.clone());
        all.into_iter().map(|one| Source { node: one.node, name: one.name.clone() }).collect()
    }

    fn is_reachable(&self, node: NodeId) -> bool {
        let view = self.data.state.view().unwrap_or_default();
        view.node(node).is_some_and(|node| node.is_self || node.is_reachable())
    }
}

impl Packing {
    /// Whether an unchanged store sends nothing. A history must learn up to which time it is complete, and a closing waits
    /// for a copy that follows the reports.
    fn may_skip(&self) -> bool {
        self.purpose == Purpose::OfficeCopy && self.preface.reports.is_empty()
    }
}
