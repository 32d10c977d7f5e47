//! Drives the [`Replica`]s of stores in `majority` mode. Their logs are real, and work on their data takes no time.

use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::consensus::{Body, Lineage, Message, ReplicaStatus};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{ReplicationMode, StoreInstance};
use wattle_mesh_core::consensus::{KnownNode, Output, Placement, Replica, Standing, Work, Worked};
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::rights::BoundLabels;
use wattle_mesh_core::stores::{
    FoundingWait, LISTEN_TIME, Sender, StoreFacts, Surroundings, declaration, earlier_declarations,
};
use wattle_mesh_core::time::Time;

use super::FrameBody;
use super::requests::Tenure;
use crate::machine::{Cx, Effect, Machine, Then, Wake};
use crate::simulated_mesh::disk::Op;

/// The pause before a replica is loaded again after a write has failed.
const RELOAD_DELAY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Group {
    /// `None` until it is loaded, at `wakes`.
    pub(super) replica: Option<Box<Replica>>,
    /// Counts its loads, so that the writes of an earlier one are ignored.
    load: u64,
    wakes: Time,
    pub(super) standing: Standing,
    pub(super) is_announced: bool,
    /// Its lineage, if it has been the leader of that.
    pub(super) led_lineage: Option<Lineage>,
    pub(super) tenure: Option<Tenure>,
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.standing.fmt(f)
    }
}

impl Machine {
    pub(in crate::machine) fn load_groups(&mut self, cx: &mut Cx<'_>) {
        let disk = cx.disk;
        disk.replicas().keys().for_each(|instance| self.add_group(instance, cx));
    }

    /// Whether a replica leads a store that another one could lead.
    pub(in crate::machine) fn can_hand_over(&self) -> bool {
        let mut replicas = self.replicas.groups.values().filter_map(|it| it.replica.as_ref());
        replicas.any(|replica| {
            replica.is_leader()
                && replica
                    .membership()
                    .voters()
                    .any(|one| one.node != self.me && !one.is_tiebreaker)
        })
    }

    /// Tells the replicas that the node is about to stop.
    pub(in crate::machine) fn stop_groups(&mut self, cx: &mut Cx<'_>) {
        for instance in self.replicas.groups.keys().cloned().collect::<Vec<_>>() {
            self.with_replica(&instance, cx, Replica::stop);
        }
    }

    pub(super) fn reconcile_groups(&mut self, cx: &mut Cx<'_>) {
        for instance in self.declared_instances(ReplicationMode::Majority) {
            self.found_if_home(&instance, cx);
        }
        for instance in self.replicas.groups.keys().cloned().collect::<Vec<_>>() {
            let status = self.replica_status(&instance);
            let placement = self.placement(&instance, status.as_ref());
            let announcers = self.announcers(&instance);
            let successor = status.as_ref().and_then(|own| {
                self.store_facts(&instance)
                    .successor(&own.lineage, |node| self.as_sender(node, Some(own)))
            });
            self.with_replica(&instance, cx, |replica, now| {
                successor.into_iter().for_each(|lineage| replica.handle_lineage(lineage));
                replica.set_placement(now, placement);
                announcers.into_iter().for_each(|node| replica.probe(now, node));
            });
        }
    }

    pub(super) fn on_consensus(
        &mut self,
        from: NodeId,
        instance: &StoreInstance,
        message: Message,
        cx: &mut Cx<'_>,
    ) {
        let status = self.replica_status(instance);
        if !status.as_ref().is_some_and(|own| Sender::is_routine(own, from, &message)) {
            let facts = self.store_facts(instance);
            let earlier = || earlier_declarations(instance, |key| self.record_of(key));
            if facts.admit(self.as_sender(from, status.as_ref()), &message, earlier).is_err() {
                // It may be a former member that has not heard of its removal.
                return self.with_replica(instance, cx, |replica, now| replica.probe(now, from));
            }
            let is_invited = matches!(message.body, Body::Invite { .. });
            if is_invited && self.is_stopping() && !facts.standing.owns_data() {
                return;
            }
        }

        self.add_group(instance, cx);
        self.with_replica(instance, cx, |replica, now| replica.handle_message(now, from, message));
    }

    pub(super) fn replica_status(&self, instance: &StoreInstance) -> Option<ReplicaStatus> {
        self.replicas.groups.get(instance)?.replica.as_ref()?.status()
    }

    pub(in crate::machine) fn log_written(
        &mut self,
        instance: &StoreInstance,
        (load, number): (u64, u64),
        is_done: bool,
        cx: &mut Cx<'_>,
    ) {
        let Some(group) = self.replicas.groups.get_mut(instance).filter(|it| it.load == load)
        else {
            return;
        };
        if is_done {
            return self.with_replica(instance, cx, |replica, _| replica.handle_written(number));
        }
        (group.replica, group.load, group.wakes) = (None, load + 1, cx.now.plus(RELOAD_DELAY));
        cx.wake(group.wakes, Wake::Replica(Box::new(instance.clone())));
        self.end_tenure(instance, cx);
    }

    /// Loads or polls a replica, if that is due.
    pub(super) fn advance_group(&mut self, instance: &StoreInstance, cx: &mut Cx<'_>) {
        let is_stopping = self.is_stopping();
        let Some(group) = self.replicas.groups.get_mut(instance).filter(|it| it.wakes <= cx.now)
        else {
            return;
        };
        group.wakes = Time::NEVER;
        if group.replica.is_none() {
            let saved = cx.disk.replicas().get(instance).cloned().unwrap_or_default();
            group.standing = saved.meta.standing.clone();
            group.replica =
                Replica::new(cx.now, self.me, saved, cx.rng.random()).ok().map(Box::new);
            group.replica.iter_mut().filter(|_| is_stopping).for_each(|it| it.stop(cx.now));
            self.changed = true;
        }
        self.with_replica(instance, cx, |_, _| {});
    }

    /// Gives a replica an input, and executes the outputs.
    pub(super) fn with_replica(
        &mut self,
        instance: &StoreInstance,
        cx: &mut Cx<'_>,
        input: impl FnOnce(&mut Replica, Time),
    ) {
        let mut input = Some(input);
        while let Some(group) = self.replicas.groups.get_mut(instance)
            && let Some(replica) = &mut group.replica
        {
            input.take().into_iter().for_each(|input| input(replica, cx.now));
            let drained_at = group.tenure.as_ref().and_then(Tenure::drained_at);
            if drained_at.is_some_and(|at| at <= cx.now) {
                replica.handle_drained();
            }
            let (outputs, meta) = (replica.poll(cx.now), replica.meta());
            let is_announced = meta.standing.owns_data() && !meta.is_tiebreaker;
            self.changed |=
                std::mem::replace(&mut group.is_announced, is_announced) != is_announced;
            let still_led =
                group.led_lineage.filter(|it| meta.standing.owns_data() && *it == meta.lineage);
            let led = replica.led_lineage().or(still_led);
            self.changed |= std::mem::replace(&mut group.led_lineage, led) != led;
            if meta.standing == Standing::Member {
                self.replicas.lineages.note(meta.lineage);
            }
            group.standing.clone_from(&meta.standing);
            if outputs.is_empty() {
                let drained_at = drained_at.filter(|at| *at > cx.now).unwrap_or(Time::NEVER);
                let due = replica.next_deadline().min(drained_at).max(cx.now);
                if due < group.wakes {
                    group.wakes = due;
                    cx.wake(due, Wake::Replica(Box::new(instance.clone())));
                }
                return;
            }
            let load = group.load;
            outputs.into_iter().for_each(|it| self.perform_replica_output(instance, load, it, cx));
        }
    }

    fn perform_replica_output(
        &mut self,
        instance: &StoreInstance,
        load: u64,
        output: Output,
        cx: &mut Cx<'_>,
    ) {
        match output {
            Output::Send(to, message) => {
                self.send_frame(to, instance, FrameBody::Consensus(message), cx);
            }
            Output::Write(write) => {
                let then = Then::Logged(Box::new(instance.clone()), load, write.number);
                cx.out.push(Effect::Write {
                    ops: vec![Op::Log(Box::new(instance.clone()), write)],
                    then,
                });
            }
            Output::Work(work) => {
                let result = match work {
                    Work::Flush => Worked::Flushed(None),
                    Work::Read(..) => Worked::Piece(Default::default(), None),
                    Work::Checksum(..) => Worked::Checksum(0, None),
                    _ => Worked::Done,
                };
                if let Work::Lead(_) = work {
                    self.begin_tenure(instance, cx);
                }
                let group = self.replicas.groups.get_mut(instance);
                if let Some(replica) = group.and_then(|group| group.replica.as_mut()) {
                    replica.handle_worked(cx.now, result);
                }
            }
            Output::Done(ticket) => self.ticket_done(instance, ticket, cx),
            Output::Drain => self.drain_tenure(instance, cx.now),
            Output::Deposed => self.end_tenure(instance, cx),
        }
    }

    fn add_group(&mut self, instance: &StoreInstance, cx: &mut Cx<'_>) {
        if !self.replicas.groups.contains_key(instance) {
            self.replicas.groups.insert(instance.clone(), Group::default());
            self.advance_group(instance, cx);
        }
    }

    /// Makes the data of the store's home the first replica, unless another node may have one.
    fn found_if_home(&mut self, instance: &StoreInstance, cx: &mut Cx<'_>) {
        let facts = self.store_facts(instance);
        if !facts.is_founder() {
            return;
        }
        let around = Surroundings {
            uptime: cx.now.elapsed(),
            has_heard: self.is_only_member(cx.now) || self.node.peers().next().is_some(),
            is_announced: !self.announcers(instance).is_empty(),
        };
        let epoch = match facts.founding(around, cx.wall) {
            Ok(epoch) => epoch,
            Err(FoundingWait::Listening) => {
                return cx.wake(Time::since_start(LISTEN_TIME), Wake::Reconcile);
            }
            Err(FoundingWait::Exists) => return,
        };

        self.add_group(instance, cx);
        let (wall, lineages, disk) = (cx.wall, self.replicas.lineages.clone(), cx.disk);
        self.with_replica(instance, cx, |replica, now| {
            replica.found(now, wall, epoch);
            lineages.found(replica.meta().lineage, &instance.store, disk.stores());
        });
    }

    fn placement(
        &self,
        instance: &StoreInstance,
        own: Option<&ReplicaStatus>,
    ) -> Option<Placement> {
        let spec = declaration(&self.desired, instance)
            .filter(|spec| spec.replication_mode() != Some(ReplicationMode::EachSide))?;
        let known = self.node.everybody().map(|id| KnownNode {
            id,
            labels: self.node.labels(id),
            is_alive: self.node.status(id) == Some(NodeStatus::Alive)
                && !self.node.is_across_gap(id),
        });
        let members = own.into_iter().flat_map(|own| &own.members);
        let members: Vec<NodeId> = members.map(|one| one.member.node).collect();
        let home = self.instance_home(instance);
        let placement = Placement::new(instance, (spec, home), known, &members, |_| false);
        let is_outside =
            |node| BoundLabels::default().is_outside(instance, Some(self.node.labels(node)));
        Some(placement.within_site(&members, is_outside))
    }

    fn store_facts<'a>(&'a self, instance: &'a StoreInstance) -> StoreFacts<'a> {
        static ABSENT: Standing = Standing::Absent;
        StoreFacts {
            instance,
            spec: declaration(&self.desired, instance),
            histories: self.replicas.epochs.of(instance, self.desired.deletions()),
            labels: &self.labels,
            is_home: self.instance_home(instance) == Some(self.me),
            standing: self.replicas.groups.get(instance).map_or(&ABSENT, |it| &it.standing),
        }
    }

    /// This node's view of the sender `node`. `own` is the status of the local replica.
    fn as_sender(&self, node: NodeId, own: Option<&ReplicaStatus>) -> Sender<'_> {
        Sender {
            is_member: own.is_some_and(|own| own.members.iter().any(|one| one.member.node == node)),
            labels: self.node.status(node).map(|_| self.node.labels(node)),
            knows_deletions: true,
        }
    }

    /// The home of `instance`, if this node's site uses that.
    fn instance_home(&self, instance: &StoreInstance) -> Option<NodeId> {
        self.store_spec(&instance.store)?.node.filter(|_| instance.is_used_by(&self.labels))
    }
}
