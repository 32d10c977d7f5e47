//! Decides which nodes pack and take the sections for the office's copies of an offline site's stores.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, stream};
use tokio::task::spawn_blocking;
use wattle_contracts::bundle::{CargoKind, Holding, Section};
use wattle_contracts::id::{CellName, ComponentId, Digest, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_contracts::wire;
use wattle_mesh_core::bundles::{Route, Senders};
use wattle_mesh_core::following::{Point, Progress, Purpose};
use wattle_node_providers::blobstore;
use wattle_node_stores::followers::snapshot_tag;
use wattle_node_stores::office_copies::OfficeCopies;

use super::{Carrier, Place, name_of, parse_name};
use crate::bundles::cargo::{Cargo, Frames, Source, Taken, Turn, Work};
use crate::bundles::store_frames::work;

/// The holding of an office's node that was built without blobs, and so can't keep segments.
const ONLY_SNAPSHOTS: &str = "only-snapshots";

/// The size of the changes that are sent even to a smaller copy, in bytes.
const MIN_BACKLOG_BYTES: u64 = 1 << 20;

/// The cargo for stores with `office_copy`.
///
/// At the site, a position is whether the node serves the store. At the office, it is a [`Position`].
pub(crate) struct OfficeCopyCargo(pub(crate) Arc<Carrier>);

/// The state of a copy at the office.
struct Position {
    taken_ms: u64,
    id: Digest,
    /// The end of its archive, if it has one, and its size in bytes. Wattle 0.3 neither writes nor reads it.
    log: Option<(Point, u64)>,
}

impl Position {
    fn encode(&self) -> Result<Vec<u8>> {
        Ok(wire::encode(&(self.taken_ms, self.id, self.log))?)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let ((taken_ms, id), rest) = wire::decode_first(bytes).ok()?;
        Some(Self { taken_ms, id, log: wire::decode_first(rest).ok().and_then(|(log, _)| log) })
    }
}

/// The node with the newest copy of `name` among those that are present, and the state of that copy.
fn newest(
    all: &[Holding],
    name: &str,
    is_present: impl Fn(NodeId) -> bool,
) -> Option<(NodeId, Position)> {
    let all = all.iter().filter(|one| one.name == name && is_present(one.node));
    let all = all.filter_map(|one| Some((one.node, Position::decode(&one.position)?)));
    all.max_by_key(|(node, position)| (position.taken_ms, position.id, *node))
}

/// The holdings of an office's node for `site`. Blocks.
fn positions(copies: &OfficeCopies, site: &CellName) -> Result<Vec<(String, Vec<u8>)>> {
    let mut holdings = Vec::new();
    for (name, copy) in copies.all().filter(|(_, copy)| copy.about.cell == *site) {
        let point = copy.about.point.filter(|_| copies.archive(&name).exists());
        let log = point.map(|point| (point, copy.records.size()));
        let position = Position { taken_ms: copy.about.taken_ms, id: copy.about.id, log };
        holdings.push((name_of(&copy.about.instance), position.encode()?));
    }
    if !blobstore::HAS_EMBEDDED {
        holdings.push((ONLY_SNAPSHOTS.into(), Vec::new()));
    }
    Ok(holdings)
}

impl OfficeCopyCargo {
    /// The stores with `office_copy` whose data this node has, each with whether it serves them.
    fn stores_here(&self) -> Vec<(StoreInstance, bool)> {
        let desired = self.0.data.refresher.fresh_desired_state();
        let providers = &self.0.data.providers;
        let mut stores = Vec::new();
        for app in desired.apps() {
            for (name, spec) in app.providers.iter().filter(|(_, spec)| spec.office_copy) {
                let store = ComponentId::new(app.name.clone(), name.clone());
                let serves = providers.serves_store(&store, spec);
                if serves || providers.replicas().has(&store) {
                    let instance = StoreInstance::of(store, spec.per.as_deref(), desired.labels());
                    stores.extend(instance.map(|instance| (instance, serves)));
                }
            }
        }
        stores
    }
}

impl Cargo for OfficeCopyCargo {
    fn kind(&self) -> CargoKind {
        CargoKind::STORE_COPY
    }

    fn senders(&self) -> Senders {
        Senders::Site
    }

    fn is_divisible(&self, _: &str) -> bool {
        false
    }

    fn holdings<'a>(&'a self, route: &'a Route) -> Work<'a, Vec<(String, Vec<u8>)>> {
        work(async move {
            if route.is_at_site {
                let stores = self.stores_here().into_iter();
                return Ok(stores
                    .map(|(instance, serves)| (name_of(&instance), vec![serves.into()]))
                    .collect());
            }
            let copies = self.0.data.copies.clone();
            let site = route.site.clone();
            spawn_blocking(move || positions(&copies, &site)).await?
        })
    }

    fn sources<'a>(&'a self, turn: &'a Turn) -> Work<'a, Vec<Source>> {
        let serves = |one: &Holding| turn.route.is_at_site.then(|| one.position == [1]);
        work(std::future::ready(Ok(self.0.sources(&turn.known.ours, serves))))
    }

    fn pack<'a>(&'a self, turn: &'a Turn, name: &'a str) -> Work<'a, Frames> {
        work(async move {
            ensure!(turn.route.is_at_site, "only an offline site sends copies of its stores");
            let instance = parse_name(name).context("its name is invalid")?;
            self.0.copied_contract(&instance)?;
            if self.0.renewer_of_copy(turn, &instance) == Some(Purpose::History) {
                return Ok(stream::empty().boxed());
            }

            let theirs = newest(&turn.known.theirs, name, |node| !turn.known.away.contains(&node));
            let takes_segments = turn.known.theirs.iter().all(|one| one.name != ONLY_SNAPSHOTS);
            let place = if takes_segments && self.0.host.has_log(Purpose::OfficeCopy, &instance) {
                let log = theirs.and_then(|(_, position)| position.log);
                Place::Log {
                    progress: log.map(|(last, _)| Progress { last, ..Progress::default() }),
                    max_bytes: log.map(|(_, size)| size.max(MIN_BACKLOG_BYTES)),
                    refused: None,
                }
            } else {
                Place::Snapshot(theirs.map(|(_, position)| snapshot_tag(position.id.as_bytes())))
            };
            self.0.pack(turn, Purpose::OfficeCopy, instance, place)
        })
    }

    fn check_signer<'a>(&'a self, turn: &'a Turn, section: &'a Section, _: NodeId) -> Work<'a, ()> {
        let checked = parse_name(&section.name)
            .map_or(Ok(()), |instance| self.0.check_source(turn, &instance, section.node));
        Box::pin(std::future::ready(checked))
    }

    fn destination<'a>(&'a self, turn: &'a Turn, section: &'a Section) -> Work<'a, Option<NodeId>> {
        let holder = newest(&turn.known.ours, &section.name, |node| self.0.is_reachable(node));
        work(std::future::ready(Ok(holder.map(|(node, _)| node))))
    }

    fn take<'a>(&'a self, turn: &'a Turn, section: &'a Section, frames: Frames) -> Work<'a, Taken> {
        work(async move {
            let instance = parse_name(&section.name).context("its name is invalid")?;
            self.0.take_for_copy(turn, &instance, frames).await
        })
    }
}
