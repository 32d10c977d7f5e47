//! What the audit logs and the components' logs have in common: each node of a site sends its own, and one node of the
//! office keeps the copy.
//!
//! A holding is named after the site's node. Its position begins with a `u64` that grows with the log.

use anyhow::Result;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;
use wattle_contracts::bundle::Holding;
use wattle_contracts::call::CallError;
use wattle_contracts::id::NodeId;
use wattle_contracts::wire;
use wattle_mesh_net::{NodeStatus, NodeView, WallClock};
use wattle_node_base::state::NodeState;

use super::cargo::{Frame, Frames, Source, Turn};
use super::protocol::internal;

/// The reachable nodes of this cell, if it is the site.
pub(super) fn sources(state: &NodeState, turn: &Turn) -> Result<Vec<Source>, CallError> {
    let (view, route) = (state.view()?, &turn.route);
    let nodes = view
        .nodes
        .values()
        .filter(|node| route.is_at_site && node.cell == route.site && is_up(node));
    Ok(nodes.map(|node| Source { node: node.id, name: String::new() }).collect())
}

/// The reachable node of the office that has most of the log of `source`, or else other logs of the site.
pub(super) fn keeper(
    state: &NodeState,
    turn: &Turn,
    source: NodeId,
) -> Result<Option<NodeId>, CallError> {
    let (view, name) = (state.view()?, source.to_string());
    let holdings = turn.known.ours.iter().filter(|one| view.node(one.node).is_some_and(is_up));
    let length =
        |one: &Holding| wire::decode_first::<u64>(&one.position).map_or(0, |(length, _)| length);
    Ok(holdings.max_by_key(|one| (one.name == name, length(one))).map(|one| one.node))
}

/// Refuses logs that come from the office.
pub(super) fn check_is_office(turn: &Turn) -> Result<(), CallError> {
    if turn.route.is_at_site {
        Err(internal("logs only travel from a site to its office"))
    } else {
        Ok(())
    }
}

/// The positions of the copies of the log of `node`.
pub(super) fn positions<T: DeserializeOwned>(holdings: &[Holding], node: NodeId) -> Vec<T> {
    let name = node.to_string();
    let of_node = holdings.iter().filter(|one| one.name == name);
    of_node.filter_map(|one| wire::decode(&one.position).ok()).collect()
}

/// The time from which on everything is sent again, in milliseconds since the Unix epoch, if no answer can come back.
pub(super) fn window_start(turn: &Turn) -> Option<u64> {
    let age = u64::try_from(turn.known.one_way?.as_millis()).unwrap_or(u64::MAX);
    Some(WallClock::default().now().0.saturating_sub(age))
}

/// Runs `work` on a blocking thread.
pub(super) async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T, CallError> {
    spawn_blocking(work).await.map_err(internal)?.map_err(|error| internal(format!("{error:#}")))
}

/// Streams an iterator that reads the disk.
pub(super) fn from_disk<T: Send + 'static>(
    items: Box<dyn Iterator<Item = Result<T>> + Send>,
) -> BoxStream<'static, Result<T, CallError>> {
    let next = |mut items: Box<dyn Iterator<Item = Result<T>> + Send>| {
        on_disk(move || Ok(items.next().transpose()?.map(|item| (item, items))))
    };
    stream::try_unfold(items, next).boxed()
}

/// Passes each frame to `add` on a blocking thread, and returns `copy` afterwards.
pub(super) async fn add_frames<C: Send + 'static>(
    mut copy: C,
    mut frames: Frames,
    add: fn(&mut C, &[u8]) -> Result<()>,
) -> Result<C, CallError> {
    while let Some(frame) = frames.try_next().await? {
        copy = on_disk(move || add(&mut copy, &frame.bytes).map(|()| copy)).await?;
    }
    Ok(copy)
}

pub(super) fn frame(items: usize, contents: &impl Serialize) -> Result<Frame> {
    Ok(Frame { items: items.try_into()?, bytes: wire::encode(contents)?.into() })
}

/// The name and position of a copy. One that can't be read is left out, so that the other cargo still travels.
pub(super) fn holding(
    node: NodeId,
    position: Result<Option<impl Serialize>>,
) -> Option<(String, Vec<u8>)> {
    let position = position
        .inspect_err(|error| tracing::warn!(%node, "can't read the copy of a log: {error:#}"));
    Some((node.to_string(), wire::encode(&position.ok()??).ok()?))
}

fn is_up(node: &NodeView) -> bool {
    node.is_self || (node.is_reachable() && node.status != NodeStatus::Left)
}
