//! Drives the election of store homes of `mesh::core`.

use std::collections::BTreeSet;

use serde::Serialize;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{Record, Version};
use wattle_mesh_core::homes::{
    ElectionInputs, ElectionOutput, HomeElection, Introduction, LocalStores, ROUND_TIMEOUT,
};
use wattle_mesh_core::placement::Candidate;
use wattle_mesh_core::routing::carries;
use wattle_mesh_core::time::Time;

use super::{Cx, Effect, Machine, Payload, Wake};
use crate::mutant::Mutant;

/// A node's part in elections.
#[derive(Debug)]
pub(super) struct Homes {
    election: HomeElection,
    wakes: Time,
}

/// A message between a candidate and a witness. Real nodes exchange it as a call.
#[derive(Debug, Clone, Serialize)]
pub(crate) enum WitnessMessage {
    Request(Introduction, Box<Record>),
    Response(u64, Vec<Record>),
}

impl Homes {
    pub(super) fn new(me: NodeId) -> Self {
        Self { election: HomeElection::new(me), wakes: Time::NEVER }
    }
}

impl Machine {
    /// The elected stores that need an operator, each with the reason.
    pub(super) fn home_problems(&self) -> Vec<(ComponentId, String)> {
        self.homes.election.problems().to_vec()
    }

    /// Executes the election's due actions.
    pub(super) fn step_homes(&mut self, cx: &mut Cx<'_>) {
        if self.homes.wakes <= cx.now {
            self.homes.wakes = Time::NEVER;
        }
        if self.homes.election.is_idle(&self.desired) || self.records().is_none() {
            return;
        }
        // A simulated node keeps its labels and never moves a store, so it has no data of a store without a home.
        let empty: BTreeSet<_> = self.homes.election.stores_to_inspect(&self.desired);
        let is_open = self
            .desired
            .elected_stores()
            .any(|one| one.home.is_none() && carries(&self.labels, &one.on));
        let is_alone = self.is_broken(Mutant::ElectAlone);
        let is_open = is_open && !is_alone;
        let known = self.node.everybody().take_while(|_| is_open);
        let known: Vec<_> =
            known.map(|node| Candidate { node, labels: self.node.labels(node) }).collect();
        let peers: Vec<_> = self.node.record_peers().take_while(|_| is_open).collect();
        let timeouts = peers.iter().map(|(peer, _)| self.node.timeout(*peer, ROUND_TIMEOUT));
        let inputs = ElectionInputs {
            desired: &self.desired,
            known: &known,
            peers: &peers,
            round_timeout: timeouts.max().unwrap_or(ROUND_TIMEOUT),
            is_only_member: self.is_only_member(cx.now) || is_alone,
            local: &LocalStores { empty, ..LocalStores::default() },
        };
        let (problems, mut out) = (self.home_problems(), Vec::new());
        self.homes.election.advance((cx.now, cx.wall), &inputs, &mut out);
        if problems != self.homes.election.problems() {
            self.changed = true;
        }
        let due = self.homes.election.next_deadline();
        if due < self.homes.wakes {
            self.homes.wakes = due;
            cx.wake(due, Wake::Homes);
        }
        for output in out {
            match output {
                ElectionOutput::Write(claims) => {
                    let (key, body) = claims.to_record(self.me);
                    self.put_record(key, body, cx);
                }
                ElectionOutput::Introduce(to, request) => {
                    let get = |key: &_| self.records()?.get(key).map(|record| &**record);
                    if let Some(own) = self.desired.homes().record_of(self.me, get) {
                        let request = WitnessMessage::Request(request, Box::new(own.clone()));
                        self.send_to_witness(to, request, cx);
                    }
                }
            }
        }
    }

    /// Handles a message of a candidate or of a witness.
    pub(super) fn on_witness_message(
        &mut self,
        from: NodeId,
        message: WitnessMessage,
        cx: &mut Cx<'_>,
    ) {
        match message {
            // The response does not wait for the disk, so only the candidate's next round finds its record.
            WitnessMessage::Request(request, record) => {
                self.take_records(from, vec![*record], cx);
                let get = |key: &_| self.records()?.get(key).map(|record| &**record);
                let records = request.answer(self.desired.homes(), get);
                self.send_to_witness(from, WitnessMessage::Response(request.round, records), cx);
            }
            WitnessMessage::Response(round, records) => {
                let versions: Vec<Version> = records.iter().map(|record| record.version).collect();
                self.take_records(from, records, cx);
                self.homes.election.handle_response(cx.now, from, round, &versions);
                self.step_homes(cx);
            }
        }
    }

    fn take_records(&mut self, from: NodeId, current: Vec<Record>, cx: &mut Cx<'_>) {
        let push = wattle_contracts::control::RecordMessage::Push { current, lost: Vec::new() };
        self.records_from(from, push, cx);
    }

    fn send_to_witness(&self, peer: NodeId, message: WitnessMessage, cx: &mut Cx<'_>) {
        if let Some(connection) = self.node.connection(peer) {
            cx.out.push(Effect::Send { connection, payload: Payload::Witness(Box::new(message)) });
        }
    }
}
