//! Drives the node's [`StoreServer`](crate::wasm::StoreServer): its flushes, delays and responses.

use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::id::NodeId;
use wattle_mesh_core::membership::NodeStatus;

use super::{Cx, Effect, Machine, Then, Wake};
use crate::simulated_mesh::disk::Op;
use crate::wasm::{StoreContext, StoreStep};

impl Machine {
    pub(super) fn perform_store_step(&mut self, serve: u64, step: StoreStep, cx: &mut Cx<'_>) {
        match step {
            StoreStep::Execute => self.resume_store(serve, false, cx),
            StoreStep::Flush => {
                cx.out.push(Effect::Write { ops: vec![Op::Store], then: Then::Stored(serve) });
            }
            StoreStep::Resume(delay) => cx.wake(cx.now.plus(delay), Wake::Store(serve)),
            StoreStep::Respond(delay, result) => {
                self.set_result(serve, result);
                cx.wake(cx.now.plus(delay), Wake::Serve(serve));
            }
        }
    }

    /// Continues a request after its flush or its delay.
    pub(super) fn resume_store(&mut self, serve: u64, is_disk_full: bool, cx: &mut Cx<'_>) {
        let is_gone = |node| {
            matches!(self.node.status(node), Some(NodeStatus::Unreachable | NodeStatus::Left))
        };
        let context = StoreContext { is_gone: &is_gone, ..own_context(self.me, cx) };
        let provider = self.stores.provider_of(serve);
        let is_replicated_commit = self.stores.is_replicated_commit(serve);
        if let Some(step) = self.stores.resume(serve, is_disk_full, context) {
            self.perform_store_step(serve, step, cx);
        }
        // The commits of other stores wake the relays when their flush ends.
        if is_replicated_commit {
            self.wake_relays_after_commit(cx);
        }
        if self.stores.has_scheduled() {
            self.step_later(cx);
        }
        self.spread_writes(cx);
        if let Some(provider) = provider {
            self.offer_state(&provider, cx);
        }
    }
}

/// The context of work on a store that involves no other node.
pub(super) fn own_context(node: NodeId, cx: &mut Cx<'_>) -> StoreContext<'static> {
    StoreContext {
        node,
        now: cx.now,
        wall: Duration::from_millis(cx.wall.0),
        waited: Duration::ZERO,
        time_left: Duration::ZERO,
        seed: cx.rng.random(),
        is_gone: &|_| false,
    }
}
