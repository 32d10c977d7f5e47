//! Decides which nodes pack and take the sections for histories and read-only copies, in both directions.

use std::sync::Arc;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use wattle_contracts::bundle::{CargoKind, Holding, Section};
use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::record::{ReplicationMode, StoreInstance};
use wattle_contracts::wire;
use wattle_mesh_core::bundles::{Route, Senders};
use wattle_mesh_core::following::{Point, Progress, Purpose};
use wattle_mesh_core::routing::carries;
use wattle_mesh_core::stores::Writers;
use wattle_node_stores::followers::Holder;

use super::{Carrier, Place};
use crate::bundles::cargo::{Cargo, Frames, Source, Taken, Turn, Work};
use crate::bundles::store_frames::work;

/// The cargo for the followers that labels select.
pub(crate) struct SegmentCargo(pub(crate) Arc<Carrier>);

/// The entry of a node in an inventory.
#[derive(Serialize, Deserialize)]
struct Position {
    holder: Holder,
    /// Whether it has the office's copy, which should stay on one node.
    has_office_copy: bool,
    /// The end of the last changes that it got without their base.
    refused: Option<Point>,
}

/// The name of a section: `history` or `copy`, and that of the store.
fn name_of(purpose: Purpose, instance: &StoreInstance) -> String {
    format!("{} {}", purpose.word(), super::name_of(instance))
}

fn parse_name(name: &str) -> Option<(Purpose, StoreInstance)> {
    let (word, store) = name.split_once(' ')?;
    Purpose::ALL.into_iter().find(|purpose| purpose.word() == word).zip(super::parse_name(store))
}

/// The follower of `name` that has got furthest among those that are present, and its place.
fn furthest(
    all: &[Holding],
    name: &str,
    is_present: impl Fn(NodeId) -> bool,
) -> Option<(NodeId, Progress)> {
    let all = all.iter().filter(|one| one.name == name && is_present(one.node));
    let places = all.filter_map(|one| match wire::decode(&one.position) {
        Ok(Position { holder: Holder::Follower(place), has_office_copy, .. }) => {
            Some((one.node, place?, has_office_copy))
        }
        _ => None,
    });
    let best = places.max_by_key(|(node, place, has_copy)| {
        (place.last.rank(), place.is_whole(), *has_copy, *node)
    });
    best.map(|(node, place, _)| (node, place))
}

impl SegmentCargo {
    /// The follower of the section `name`, if the other end has it.
    fn wanted(&self, route: &Route, name: &str) -> Option<(Purpose, StoreInstance)> {
        let (purpose, instance) = parse_name(name)?;
        let desired = self.0.data.refresher.fresh_desired_state();
        let spec = purpose.declaration(&desired, &instance.store)?;
        let is_wanted =
            self.other_end(route).iter().any(|labels| purpose.selects(spec, &instance, labels));
        is_wanted.then_some((purpose, instance))
    }

    /// The labels of the nodes at the other end, also of those that are only invited so far.
    fn other_end(&self, route: &Route) -> Vec<Labels> {
        let desired = self.0.data.refresher.fresh_desired_state();
        let Some(site) = desired.offline_sites().offline_or_online(&route.site) else {
            return Vec::new();
        };
        let cell: &CellName = if route.is_at_site { &site.via } else { &route.site };

        let view = self.0.data.state.view().unwrap_or_default();
        let known = view
            .nodes
            .values()
            .filter(|node| node.cell == *cell)
            .map(|node| node.about.labels.clone());
        let invited =
            site.invitations.iter().filter(|_| !route.is_at_site).map(|one| one.labels.clone());
        known.chain(invited).collect()
    }

    /// Whether the other end may have `instance`, so that its segments count. A site can't write another's history.
    fn may_send(&self, route: &Route, purpose: Purpose, instance: &StoreInstance) -> bool {
        let desired = self.0.data.refresher.fresh_desired_state();
        let Some(spec) = purpose.declaration(&desired, &instance.store) else { return false };
        let writers = Writers::of(&desired, &instance.store);
        let has_store = |labels: &Labels| {
            instance.is_used_by(labels) && carries(labels, &spec.on) && writers.include(labels)
        };

        // The office has its own replicas of a store that all sites share.
        let view = self.0.data.state.view().unwrap_or_default();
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

    fn senders(&self) -> Senders {
        Senders::EitherEnd
    }

    /// A part of a snapshot is of no use.
    fn is_divisible(&self, name: &str) -> bool {
        let desired = self.0.data.state.published();
        let spec = parse_name(name)
            .and_then(|(purpose, instance)| purpose.declaration(&desired, &instance.store));
        spec.is_none_or(|spec| spec.replication_mode() != Some(ReplicationMode::EachSide))
    }

    fn holdings<'a>(&'a self, route: &'a Route) -> Work<'a, Vec<(String, Vec<u8>)>> {
        work(async move {
            let is_relevant =
                |purpose, instance: &StoreInstance| self.may_send(route, purpose, instance);
            let mut holdings = Vec::new();
            for (purpose, instance, holder) in self.0.host.holders(&is_relevant).await {
                let has_office_copy = self.0.has_copy(&instance, &route.site).await?;
                let refused =
                    self.0.refused.lock().await.get(&(purpose, instance.clone())).copied();
                let position = wire::encode(&Position { holder, has_office_copy, refused })?;
                holdings.push((name_of(purpose, &instance), position));
            }
            Ok(holdings)
        })
    }

    fn sources<'a>(&'a self, turn: &'a Turn) -> Work<'a, Vec<Source>> {
        let serves = |one: &Holding| match wire::decode(&one.position) {
            Ok(Position { holder: Holder::Store { serves }, .. }) => Some(serves),
            _ => None,
        };
        let has_store = |name: &str| {
            turn.known.theirs.iter().any(|one| one.name == name && serves(one).is_some())
        };
        let mut sources = self.0.sources(&turn.known.ours, serves);
        sources
            .retain(|one| !has_store(&one.name) && self.wanted(&turn.route, &one.name).is_some());
        work(std::future::ready(Ok(sources)))
    }

    fn pack<'a>(&'a self, turn: &'a Turn, name: &'a str) -> Work<'a, Frames> {
        work(async move {
            let wanted = self.wanted(&turn.route, name);
            let (purpose, instance) = wanted.context("the other end does not follow this store")?;
            let theirs =
                furthest(&turn.known.theirs, name, |node| !turn.known.away.contains(&node));
            let progress = theirs.map(|(_, progress)| progress);

            let place = if self.0.host.takes_snapshots(&instance) {
                let snapshot = progress.filter(|it| it.is_snapshot && it.is_whole());
                Place::Snapshot(snapshot.map(|it| it.last.stamp.tenure))
            } else {
                let holdings = turn.known.theirs.iter().filter(|one| one.name == name);
                let refused = holdings
                    .filter_map(|one| wire::decode::<Position>(&one.position).ok()?.refused)
                    .max_by_key(|end| end.rank());
                Place::Log { progress, max_bytes: None, refused }
            };
            self.0.pack(turn, purpose, instance, place)
        })
    }

    fn check_signer<'a>(&'a self, turn: &'a Turn, section: &'a Section, _: NodeId) -> Work<'a, ()> {
        let checked = parse_name(&section.name)
            .map_or(Ok(()), |(_, instance)| self.0.check_source(turn, &instance, section.node));
        Box::pin(std::future::ready(checked))
    }

    fn destination<'a>(&'a self, turn: &'a Turn, section: &'a Section) -> Work<'a, Option<NodeId>> {
        let known = furthest(&turn.known.ours, &section.name, |node| self.0.is_reachable(node));
        let any = || {
            let (purpose, instance) = parse_name(&section.name)?;
            let view = self.0.data.state.view().ok()?;
            let cell = self.0.data.state.cell();
            let near = view.alive().filter(|node| {
                node.cell == cell && self.0.host.may_follow(node.id, purpose, &instance)
            });
            // This node has the bundle's records for certain.
            near.max_by_key(|node| node.is_self).map(|node| node.id)
        };
        work(std::future::ready(Ok(known.map(|(node, _)| node).or_else(any))))
    }

    fn take<'a>(&'a self, turn: &'a Turn, section: &'a Section, frames: Frames) -> Work<'a, Taken> {
        work(async move {
            let (purpose, instance) = parse_name(&section.name).context("its name is invalid")?;
            let may_send = self.may_send(&turn.route, purpose, &instance);
            let taker = may_send.then(|| self.0.host.taker(purpose, &instance)).flatten();
            let Some(taker) = taker else {
                let warning = format!(
                    "the {} of {instance} was not kept: no running node of this site takes it from there",
                    purpose.word()
                );
                return Ok(Taken { warnings: vec![warning], ..Taken::default() });
            };

            self.0.take_for_follower(turn, purpose, &instance, taker, frames).await
        })
    }
}
