//! Completes moves that a crash or partition interrupted: publishes pending records, and deletes unneeded copies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_node_api::Base64Wire;
use wattle_node_base::state::NodeState;
use wattle_node_storage::state::{Handoff, Outside, Sender};

use super::StoreAdmin;
use super::move_steps::Mover;
use super::move_task::Move;
use super::transfer_protocol::{Answer, Transfer, ask_node};

/// Interval between checks for unfinished moves.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Number of attempts to delete a store that has just moved, and the delay between them.
const MAX_DELETE_ATTEMPTS: u32 = 10;
const DELETE_ATTEMPT_INTERVAL: Duration = Duration::from_millis(100);

/// Completes the moves that are recorded on this node's disk, until `stop`.
pub async fn recover_moves(stores: Arc<StoreAdmin>, stop: CancellationToken) {
    let mut interval = tokio::time::interval(CHECK_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    // Stores that have moved away and are deleted here. Their rows stay, but need no further work.
    let mut settled = BTreeSet::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = interval.tick() => {}
        }
        if stores.state.check_has_all_apps().is_err() {
            continue;
        }

        let handoffs = stores.keyvalue.handoffs().unwrap_or_default();
        settled.retain(|(store, attempt)| {
            matches!(handoffs.get(store), Some(Handoff::Moved { attempt: last, .. }) if last == attempt)
        });
        for (name, handoff) in handoffs {
            if let Some(store) = Outside::named(&name) {
                forget_if_unused(&stores, &store).await;
                continue;
            }
            let key = match &handoff {
                Handoff::Moved { attempt, .. } => Some((name.clone(), *attempt)),
                _ => None,
            };
            let is_settled = key.as_ref().is_some_and(|key| settled.contains(key));
            let Ok(store) = name.parse::<ComponentId>() else { continue };
            let is_home = stores.home_of(&stores.refresher.fresh_desired_state(), &store)
                == Some(stores.state.id());
            if (is_settled && !is_home)
                || stores.keyvalue.is_leaving(&name)
                || stores.state.hold_of(&store).is_some()
            {
                continue;
            }
            match recover_move(&stores, &store, handoff, is_home).await {
                Ok(true) => settled.extend(key),
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(%store, "postponed the cleanup of a move: {error:#}");
                }
            }
        }
    }
}

/// Forgets that a store outside of the mesh was switched, once no call comes to it any more: other nodes may serve it later.
async fn forget_if_unused(stores: &StoreAdmin, store: &ComponentId) {
    let desired = stores.refresher.fresh_desired_state();
    if desired.links_to(store) == 0
        && desired.is_called_until(store, stores.state.now()).is_none()
        && let Err(error) = stores.keyvalue.forget(&Outside::name(store)).await
    {
        tracing::debug!(%store, "postponed the cleanup of a switch: {error:#}");
    }
}

/// Deletes a store that has moved away, as soon as the new home knows that it is the home.
pub(super) fn delete_soon<'a>(
    stores: &'a Arc<StoreAdmin>,
    store: &'a ComponentId,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        for _ in 0..MAX_DELETE_ATTEMPTS {
            let Ok(Some(handoff)) = stores.keyvalue.handoff(&store.to_string()) else { return };
            if matches!(recover_move(stores, store, handoff, false).await, Ok(true)) {
                return;
            }
            tokio::time::sleep(DELETE_ATTEMPT_INTERVAL).await;
        }
    })
}

/// Advances the cleanup of one store. Returns whether it is finished.
async fn recover_move(
    stores: &Arc<StoreAdmin>,
    store: &ComponentId,
    handoff: Handoff,
    is_home: bool,
) -> Result<bool> {
    let (tables, name) = (&stores.keyvalue, store.to_string());
    // The note of a move outlasts it. If the node has since got a replica, the files under this name are that replica's.
    let is_replica = || stores.providers.replicas().has(store);
    match handoff {
        Handoff::Moved { to, attempt, record: Some(record) } => {
            let (status, _) = mpsc::channel(1);
            // The move of an elected store has no record of its app.
            let record = (!record.is_empty()).then(|| Base64Wire(record).read()).transpose()?;
            let to = (to, attempt);
            let publish = Move::new(Arc::clone(stores), store.clone(), to, record, status);
            publish.run(Mover::resumed(false)).await;
            Ok(false)
        }
        Handoff::Moved { to, attempt, record: None } if is_home => {
            // A concurrent change of the app has won. The store returns here if the other node has not served it yet.
            let to = present(&stores.state, to)?;
            if ask_node(&stores.state, to, store, &Transfer::GiveBack { attempt }).await?
                == Answer::Done
            {
                tables.stay(&name).await?;
            }
            Ok(false)
        }
        Handoff::Moved { to, .. } => {
            let to = present(&stores.state, to)?;
            let serves =
                ask_node(&stores.state, to, store, &Transfer::Serves).await? == Answer::Is(true);
            if serves && !is_replica() {
                tables.clear(&name).await?;
            }
            Ok(serves)
        }
        // A switched store keeps forwarding for as long as it has callers.
        Handoff::Switched { .. } => Ok(true),
        Handoff::Received { .. } if is_home => tables.adopt(&name).await.map(|()| false),
        // A repetition of the move resumes with this copy.
        Handoff::Receiving { from }
            if tables.keeps_copy(&name)
                && stores.home_of(&stores.state.desired(), store) == Some(from.node) =>
        {
            Ok(false)
        }
        Handoff::Receiving { from } | Handoff::Received { from } => {
            let Sender { node: sender, attempt } = from;
            let sends = Transfer::Sends { attempt };
            match ask_node(&stores.state, present(&stores.state, sender)?, store, &sends).await? {
                Answer::Is(false) if !is_replica() => {
                    tables.discard(&name, from).await.map(|()| false)
                }
                Answer::Is(_) => Ok(false),
                other => bail!("unexpected response: {other:?}"),
            }
        }
        Handoff::Discarding { .. } if is_replica() => Ok(false),
        Handoff::Discarding { from } => tables.discard(&name, from).await.map(|()| false),
    }
}

/// A node under the key that it has now.
fn present(state: &NodeState, other: NodeId) -> Result<NodeId> {
    Ok(state.mesh_started()?.present(other))
}
