//! The changes of stores for the histories and the read-only copies at the other end.
//!
//! An inventory has the place of each follower, and a section the segments from the newest of those places on.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use wattle_contracts::bundle::{CargoKind, Holding, Section};
use wattle_contracts::id::{CellName, Digest, Labels, NodeId};
use wattle_contracts::record::{StoreInstance, StoreSite};
use wattle_contracts::wire;
use wattle_mesh_core::bundles::Route;
use wattle_mesh_core::following::{Point, Progress, Purpose, Segment};
use wattle_mesh_core::routing::carries;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::state::NodeState;
use wattle_node_local::data_dir::{make_private_folder, replace_file};
use wattle_node_stores::followers::{FollowerHost, Holder, MAX_SEGMENT_BYTES, Packer};

use super::cargo::{Cargo, Frames, Source, Taken, Turn, Work};
use super::store_frames::{FRAME_BYTES, FrameSender, produce, receive, work};

/// The folder of the states with which the last bases were packed. A node's backup omits it.
const PACKED: &str = ".tmp-packed-bases";

/// The number of those states for each store. Any of them may be the last that has arrived.
const REMEMBERED_BASES: usize = 8;

const NO_LEADER: &str = "the store has no leader now: pack the bundle again";

/// Carries segments in both directions. A frame has a part of one, after a flag that marks its last part.
pub(crate) struct SegmentCargo {
    pub(crate) state: Arc<NodeState>,
    pub(crate) refresher: Arc<StateRefresher>,
    pub(crate) host: Arc<FollowerHost>,
    /// The folder of all bundles' state.
    pub(crate) folder: PathBuf,
}

/// A frame, for those who must read a bundle.
pub(super) fn describe(frame: &[u8]) -> Option<Value> {
    let (is_last, bytes): (bool, _) = wire::decode_first(frame).ok()?;
    Some(json!({ "ends_segment": is_last, "bytes": bytes.escape_ascii().to_string() }))
}

/// The name of a section: `history` or `copy`, `APP/STORE`, and `LABEL=VALUE` for a store with `per`.
fn name_of(purpose: Purpose, instance: &StoreInstance) -> String {
    format!("{} {}", purpose.word(), super::store_copy::name_of(instance))
}

fn parse_name(name: &str) -> Option<(Purpose, StoreInstance)> {
    let (word, rest) = name.split_once(' ')?;
    let purpose = Purpose::ALL.into_iter().find(|purpose| purpose.word() == word)?;
    let (store, site) = rest.split_once(' ').unwrap_or((rest, ""));
    let site = site
        .split_once('=')
        .map(|(label, value)| StoreSite { label: label.into(), value: value.into() });
    Some((purpose, StoreInstance { store: store.parse().ok()?, site }))
}

/// The follower of `name` that has got furthest among those that are present, and its place.
fn furthest(
    all: &[Holding],
    name: &str,
    is_present: impl Fn(NodeId) -> bool,
) -> Option<(NodeId, Progress)> {
    let all = all.iter().filter(|one| one.name == name && is_present(one.node));
    let places = all.filter_map(|one| match wire::decode(&one.position) {
        Ok(Holder::Follower(place)) => Some((one.node, place?)),
        _ => None,
    });
    places.max_by_key(|(node, place)| (place.last.rank(), place.is_whole(), *node))
}

impl SegmentCargo {
    fn is_reachable(&self, node: NodeId) -> bool {
        let view = self.state.view().unwrap_or_default();
        view.node(node).is_some_and(|node| node.is_self || node.is_reachable())
    }

    /// The labels of the nodes at the other end, also of those that are only invited so far.
    fn other_end(&self, route: &Route) -> Vec<Labels> {
        let desired = self.refresher.fresh_desired_state();
        let Some(site) = desired.offline_sites().offline_or_online(&route.site) else {
            return Vec::new();
        };
        let cell: &CellName = if route.is_at_site { &site.via } else { &route.site };

        let view = self.state.view().unwrap_or_default();
        let known = view
            .nodes
            .values()
            .filter(|node| node.cell == *cell)
            .map(|node| node.about.labels.clone());
        let invited =
            site.invitations.iter().filter(|_| !route.is_at_site).map(|one| one.labels.clone());
        known.chain(invited).collect()
    }

    /// Whether the other end follows the store of the section `name`.
    fn is_wanted(&self, route: &Route, name: &str) -> bool {
        let Some((purpose, instance)) = parse_name(name) else { return false };
        let desired = self.refresher.fresh_desired_state();
        purpose.declaration(&desired, &instance.store).is_some_and(|spec| {
            self.other_end(route).iter().any(|labels| purpose.selects(spec, &instance, labels))
        })
    }

    /// Whether the other end may have `instance`, so that its segments count. A site can't write another's history.
    fn may_send(&self, route: &Route, purpose: Purpose, instance: &StoreInstance) -> bool {
        let desired = self.refresher.fresh_desired_state();
        let Some(spec) = purpose.declaration(&desired, &instance.store) else { return false };
        let has_store = |labels: &Labels| instance.is_used_by(labels) && carries(labels, &spec.on);

        // The office has its own replicas of a store that all sites share.
        let view = self.state.view().unwrap_or_default();
        let is_connected = view.nodes.values().any(|node| {
            node.cell != route.site && !view.is_across_gap(node) && has_store(&node.about.labels)
        });
        route.is_at_site || (!is_connected && self.other_end(route).iter().any(has_store))
    }
}

impl Cargo for SegmentCargo {
    fn kind(&self) -> CargoKind {
        CargoKind::SEGMENTS
    }

    fn is_divisible(&self) -> bool {
        true
    }

    fn holdings<'a>(&'a self, route: &'a Route) -> Work<'a, Vec<(String, Vec<u8>)>> {
        work(async move {
            let is_relevant =
                |purpose, instance: &StoreInstance| self.may_send(route, purpose, instance);
            let mut holdings = Vec::new();
            for (purpose, instance, holder) in self.host.holders(&is_relevant).await {
                holdings.push((name_of(purpose, &instance), wire::encode(&holder)?));
            }
            Ok(holdings)
        })
    }

    fn sources<'a>(&'a self, turn: &'a Turn) -> Work<'a, Vec<Source>> {
        let serves = |one: &Holding| match wire::decode(&one.position) {
            Ok(Holder::Store { serves }) => Some(serves),
            _ => None,
        };
        let has_store = |name: &str| {
            turn.known.theirs.iter().any(|one| one.name == name && serves(one).is_some())
        };
        let mut all: Vec<&Holding> =
            turn.known.ours.iter().filter(|one| serves(one).is_some()).collect();
        all.sort_by_key(|one| {
            (&one.name, !self.is_reachable(one.node), serves(one) != Some(true), one.node)
        });
        all.dedup_by_key(|one| one.name.clone());
        all.retain(|one| !has_store(&one.name) && self.is_wanted(&turn.route, &one.name));

        let sources = all.into_iter().map(|one| Source { node: one.node, name: one.name.clone() });
        work(std::future::ready(Ok(sources.collect())))
    }

    fn pack<'a>(&'a self, turn: &'a Turn, name: &'a str) -> Work<'a, Frames> {
        work(async move {
            let wanted = parse_name(name).filter(|_| self.is_wanted(&turn.route, name));
            let (purpose, instance) = wanted.context("the other end does not follow this store")?;
            let theirs =
                furthest(&turn.known.theirs, name, |node| !turn.known.away.contains(&node));
            let folder = self.folder.join(PACKED);
            let note =
                folder.join(Digest::of(format!("{} {name}", turn.route.site).as_bytes()).hex());
            let host = Arc::clone(&self.host);

            Ok(produce(move |out| async move {
                let from = |place| host.packer(purpose, &instance, place);
                if let Some((_, place)) = theirs
                    && send(from(Some(place)), &out).await?.is_some()
                {
                    return Ok(());
                }

                // An earlier base may have arrived without an answer. The changes since then keep a gap out of its history.
                let mut base = from(None);
                let first = base.next().await?.context(NO_LEADER)?;
                let saved = tokio::fs::read(&note).await.unwrap_or_default();
                let mut earlier: Vec<Point> = wire::decode(&saved).unwrap_or_default();
                for &last in earlier
                    .iter()
                    .filter(|_| purpose == Purpose::History && !first.from.is_snapshot)
                {
                    if send(from(Some(Progress { last, ..Progress::default() })), &out)
                        .await?
                        .is_some()
                    {
                        break;
                    }
                }

                send_one(&first, &out).await?;
                earlier.push(send(base, &out).await?.context(NO_LEADER)?);
                let reached = wire::encode(
                    &earlier.split_off(earlier.len().saturating_sub(REMEMBERED_BASES)),
                )?;
                let remember = move || {
                    make_private_folder(&folder)?;
                    replace_file(&note, &reached)
                };
                spawn_blocking(remember).await?
            }))
        })
    }

    fn destination<'a>(&'a self, turn: &'a Turn, section: &'a Section) -> Work<'a, Option<NodeId>> {
        let known = furthest(&turn.known.ours, &section.name, |node| self.is_reachable(node));
        let any = || {
            let (purpose, instance) = parse_name(&section.name)?;
            let view = self.state.view().ok()?;
            let cell = self.state.cell();
            let near = view.alive().filter(|node| {
                node.cell == cell && self.host.may_follow(node.id, purpose, &instance)
            });
            // This node has the bundle's records for certain.
            near.max_by_key(|node| node.is_self).map(|node| node.id)
        };
        work(std::future::ready(Ok(known.map(|(node, _)| node).or_else(any))))
    }

    fn take<'a>(
        &'a self,
        turn: &'a Turn,
        section: &'a Section,
        mut frames: Frames,
    ) -> Work<'a, Taken> {
        work(async move {
            let (purpose, instance) = parse_name(&section.name).context("its name is invalid")?;
            let may_send = self.may_send(&turn.route, purpose, &instance);
            let taker = may_send.then(|| self.host.taker(purpose, &instance)).flatten();
            let Some(mut taker) = taker else {
                let warning = format!(
                    "the {} of {instance} was not kept: no running node of this site takes it from there",
                    purpose.word()
                );
                return Ok(Taken { warnings: vec![warning], ..Taken::default() });
            };

            let mut taken = Taken::default();
            let mut segment = Vec::new();
            while let Some((is_last, part)) = receive::<bool>(&mut frames).await? {
                ensure!(segment.len() + part.len() <= MAX_SEGMENT_BYTES, "a segment is too large");
                segment.extend_from_slice(&part);
                if is_last {
                    taken.items += u64::from(taker.take(wire::decode_large(&segment)?).await?);
                    segment.clear();
                }
            }
            taker.finish().await?;
            Ok(taken)
        })
    }
}

/// Sends the segments of `packer`. Returns the store's newest state, if they have led to it.
async fn send(mut packer: Packer, out: &FrameSender) -> Result<Option<Point>> {
    while let Some(segment) = packer.next().await? {
        send_one(&segment, out).await?;
    }
    Ok(packer.reached())
}

async fn send_one(segment: &Segment, out: &FrameSender) -> Result<()> {
    let has_data = segment.from.piece.is_some() || !segment.changes().is_empty();
    let bytes = wire::encode(segment)?;
    let mut parts = bytes.chunks(FRAME_BYTES).peekable();
    while let Some(part) = parts.next() {
        let is_last = parts.peek().is_none();
        out.send((is_last && has_data).into(), &is_last, part).await?;
    }
    Ok(())
}
