//! The read-only copies of an offline site's stores that have `office_copy`.
//!
//! A copy is the backup of its store. The office's inventory names the one that it has, the site remembers the pieces of
//! those that it has packed, and a bundle has only the pieces that are new.

mod pack;
mod take;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use wattle_contracts::bundle::{CargoKind, Holding, Section};
use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_contracts::record::{ProviderSpec, StoreInstance};
use wattle_contracts::wire;
use wattle_mesh_core::bundles::Route;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::roster::closing::ReportDates;
use wattle_node_base::state::NodeState;
use wattle_node_stores::data_access::{DataAccess, DataOrigin};

use super::cargo::{Cargo, Frames, Source, Taken, Turn, Work};
use super::store_frames::{produce, work};

/// The folder of the remembered pieces. A node's backup omits it.
const PIECES: &str = ".tmp-store-pieces";

/// The start of a frame. Its bytes follow.
#[derive(Debug, Serialize, Deserialize)]
enum Step {
    /// Begins a copy that was taken at this time, on the basis of an earlier one. Its bytes are a [`Preface`].
    Begin { taken_ms: u64, base: Option<Digest> },
    /// Appends a range of that one.
    Keep { start: u64, length: u64 },
    /// Appends the frame's bytes.
    Add,
    /// Ends the copy that has this id, and this number of keys, databases or objects.
    End { id: Digest, entries: u64 },
}

/// The facts about a copy that precede its data, as JSON. Wattle 0.3 sends none.
#[derive(Default, Serialize, Deserialize)]
struct Preface {
    /// The identity of the store.
    origin: Option<DataOrigin>,
    /// The reports about the site's closing that the packing node had before it read the store.
    reports: ReportDates,
}

/// Carries copies of stores from a site to its office.
///
/// At the site, a position is whether the node serves the store. At the office, it is the time and the id of a copy.
pub(crate) struct StoreCopyCargo {
    pub(crate) state: Arc<NodeState>,
    pub(crate) data: DataAccess,
    /// The folder of all bundles' state.
    pub(crate) folder: PathBuf,
}

/// A frame, for those who must read a bundle.
pub(super) fn describe(frame: &[u8]) -> Option<Value> {
    let (step, bytes): (Step, _) = wire::decode_first(frame).ok()?;
    Some(json!({ "step": step, "bytes": bytes.escape_ascii().to_string() }))
}

/// The name of a section: `APP/STORE`, and `LABEL=VALUE` for a store with `per`.
pub(super) fn name_of(StoreInstance { store, site }: &StoreInstance) -> String {
    site.as_ref().map_or_else(|| store.to_string(), |site| format!("{store} {site}"))
}

/// The store of the section `name`, and its declaration if that asks for a copy.
fn declared<'a>(
    desired: &'a DesiredState,
    name: &str,
) -> anyhow::Result<(StoreInstance, &'a ProviderSpec)> {
    let (store, site) = name.split_once(' ').unwrap_or((name, ""));
    let store: ComponentId = store.parse()?;
    let spec = match desired.target(&store) {
        Ok(Target::Provider(spec)) => Some(spec).filter(|spec| spec.office_copy),
        _ => None,
    };
    let spec =
        spec.with_context(|| format!("no app declares `{store}` with office_copy = true"))?;
    let labels = site.split_once('=').map(|(label, value)| (label.into(), value.into()));
    let instance = StoreInstance::of(store, spec.per.as_deref(), &labels.into_iter().collect());
    let instance = instance.filter(|instance| name_of(instance) == name);
    Ok((instance.context("its `per` has changed")?, spec))
}

/// The node with the newest copy of `name` among those that are present, and the id of that copy.
fn newest(
    all: &[Holding],
    name: &str,
    is_present: impl Fn(NodeId) -> bool,
) -> Option<(NodeId, Digest)> {
    let all = all.iter().filter(|one| one.name == name && is_present(one.node));
    let all = all.filter_map(|one| {
        Some((wire::decode_first::<(u64, Digest)>(&one.position).ok()?.0, one.node))
    });
    all.max().map(|((_, id), node)| (node, id))
}

impl StoreCopyCargo {
    fn is_reachable(&self, node: NodeId) -> bool {
        let view = self.state.view().unwrap_or_default();
        view.node(node).is_some_and(|node| node.is_self || node.is_reachable())
    }

    /// The stores with `office_copy` whose data this node has, each with whether it serves them.
    fn stores_here(&self) -> Vec<(StoreInstance, bool)> {
        let (desired, providers) =
            (self.data.refresher.fresh_desired_state(), &self.data.providers);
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

impl Cargo for StoreCopyCargo {
    fn kind(&self) -> CargoKind {
        CargoKind::STORE_COPY
    }

    fn is_divisible(&self) -> bool {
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
            let (copies, mut holdings) = (self.data.copies.clone(), Vec::new());
            let list = move || Vec::from_iter(copies.all().map(|(_, current)| current.about));
            for about in spawn_blocking(list).await? {
                if about.cell == route.site {
                    holdings.push((
                        name_of(&about.instance),
                        wire::encode(&(about.taken_ms, about.id))?,
                    ));
                }
            }
            Ok(holdings)
        })
    }

    fn sources<'a>(&'a self, turn: &'a Turn) -> Work<'a, Vec<Source>> {
        let mut all: Vec<&Holding> =
            turn.known.ours.iter().filter(|_| turn.route.is_at_site).collect();
        all.sort_by_key(|one| {
            (&one.name, !self.is_reachable(one.node), one.position != [1], one.node)
        });
        all.dedup_by_key(|one| one.name.clone());
        let sources = all.into_iter().map(|one| Source { node: one.node, name: one.name.clone() });
        work(std::future::ready(Ok(sources.collect())))
    }

    fn pack<'a>(&'a self, turn: &'a Turn, name: &'a str) -> Work<'a, Frames> {
        work(async move {
            ensure!(turn.route.is_at_site, "only an offline site sends copies of its stores");
            let store = declared(&self.data.refresher.fresh_desired_state(), name)?.0.store;
            let base = newest(&turn.known.theirs, name, |node| !turn.known.away.contains(&node));
            let folder = self.folder.join(PIECES).join(Digest::of(name.as_bytes()).hex());
            let records = self.state.mesh_started()?.records();
            let reports = ReportDates::of(&turn.route.site, records.iter());

            let packer = pack::Packer {
                data: self.data.clone(),
                store,
                folder,
                base: base.map(|(_, id)| id),
                reports,
            };
            Ok(produce(move |out| async move { spawn_blocking(move || packer.pack(&out)).await? }))
        })
    }

    fn destination<'a>(&'a self, turn: &'a Turn, section: &'a Section) -> Work<'a, Option<NodeId>> {
        let holder = newest(&turn.known.ours, &section.name, |node| self.is_reachable(node));
        work(std::future::ready(Ok(holder.map(|(node, _)| node))))
    }

    fn take<'a>(&'a self, turn: &'a Turn, section: &'a Section, frames: Frames) -> Work<'a, Taken> {
        work(async move {
            ensure!(!turn.route.is_at_site, "only an office keeps copies of stores");
            let desired = self.data.refresher.fresh_desired_state();
            let (instance, contract) = match declared(&desired, &section.name) {
                Ok((instance, spec)) => (instance, spec.kind.contract().to_owned()),
                // The site had an earlier version of the app.
                Err(why) => {
                    let warning = format!("the copy of {} was not kept: {why}", section.name);
                    return Ok(Taken { warnings: vec![warning], ..Taken::default() });
                }
            };
            let (copies, cell) = (self.data.copies.clone(), turn.route.site.clone());
            let (origin, is_one_way) = ((instance, cell, contract), turn.known.one_way.is_some());
            let state = Arc::clone(&self.state);
            spawn_blocking(move || take::take(&state, &copies, origin, is_one_way, frames)).await?
        })
    }
}
