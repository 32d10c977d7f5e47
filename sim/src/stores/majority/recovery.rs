//! The oracles for the time after the faults: the store serves again, gets its replicas back, and falls silent.

use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::consensus::Lineage;
use wattle_mesh_core::consensus::{KnownNode, Replica, Standing};
use wattle_mesh_core::deployment::{MemberData, holds_only_copy};
use wattle_mesh_core::stores::Candidates;
use wattle_mesh_core::time::Time;

use super::data::{COLD, Data};
use super::node::{Input, Node, number_of};
use super::operator::ROLE;
use super::{Checked, NODES, Schedule, World};

/// The time that each stage of the recovery may take.
const LIMIT: Duration = Duration::from_secs(90);

/// The interval at which its progress is checked.
const STEP: Duration = Duration::from_secs(2);

/// The time without messages and writes from which a store counts as silent.
const SILENCE: Duration = Duration::from_secs(40);

/// The time in which a leader whose disk hangs is replaced.
const HANG_LIMIT: Duration = Duration::from_secs(10);

/// The maximum number of commands with which the operator brings the store back.
const MAX_REMEDIES: usize = 4;

const FOUNDED_ANEW: &str = "stores that have lost all copies";

impl World {
    /// Whether the faults end early, so that the recovery begins with a voter that is copying the data.
    pub(super) fn ends_during_copy(&mut self) -> bool {
        let is_copying = |node: &Node| matches!(node.saved.meta.standing, Standing::Copying { .. });
        self.operator.is_settled
            && self.nodes.iter().any(is_copying)
            && self.rng.random_ratio(1, 10)
    }

    pub(super) fn recover(&mut self) -> Checked {
        (self.conditions.kinds, self.conditions.loss) = (0, 0);
        self.conditions.partitions.clear();
        self.conditions.pause_millis = 2000;
        self.operator
            .declare((self.wanted(false).max(1) as u32, self.wanted(true) > 0), self.operator.on);
        // The operator repeats a deletion whose record was destroyed before it had spread.
        let incarnation = self.operator.incarnation();
        self.nodes.iter_mut().for_each(|node| node.records.incarnation = incarnation);
        self.nodes.iter_mut().for_each(|node| node.full_until = Time::ZERO);
        if self.schedule == Schedule::Faults {
            self.serve_with_a_majority()?;
        }
        (0..NODES).try_for_each(|node| self.start(node))?;
        if self.schedule == Schedule::Administration {
            // A late message may still fence a store that looks settled. Then the operator lists it, which wakes it.
            self.run_for(3 * STEP)?;
            (0..NODES).try_for_each(|node| self.handle(node, Input::Wake))?;
        }
        // Repairs must not depend on requests.
        if self.rng.random() {
            self.clients.clear();
        }
        let is_settled = |world: &mut Self| {
            world.spread_news();
            world.settled_members().is_some()
        };
        let mut remedies = 0..MAX_REMEDIES;
        while !self.wait(is_settled)? {
            let remedy = remedies.next().and_then(|_| self.follow_advice());
            self.count(remedy.ok_or("the store does not get its replicas back")?);
        }
        self.start_clients();
        self.await_write("after the faults")?;
        self.clients.clear();
        self.outlast_a_hung_disk()?;
        if !self.wait(|world| world.now.since(world.last_activity) >= SILENCE)? {
            return Err("the idle store is not silent".into());
        }
        self.check_data()
    }

    /// Requires that a store of three voters or more serves without one of them.
    fn serve_with_a_majority(&mut self) -> Checked {
        let holders = (0..NODES).filter(|node| {
            !self.nodes[*node].is_off && self.nodes[*node].saved.meta.standing.owns_data()
        });
        let holders: Vec<usize> = holders.collect();
        let Some(node) = self.pick(&holders) else { return Ok(()) };
        if !self.operator.is_settled || self.operator.shape.0 < 2 || holders.len() < 3 {
            return Ok(());
        }
        self.nodes[node].is_off = true;
        for other in holders {
            if other == node || self.rng.random() {
                self.cut_power(other, Duration::ZERO);
            }
        }
        self.await_write("while a minority is down")?;
        self.nodes[node].is_off = false;
        Ok(())
    }

    /// Requires that another replica leads soon after the leader's disk has begun to hang, if there are three voters.
    fn outlast_a_hung_disk(&mut self) -> Checked {
        self.wait(|world| world.now.since(world.last_activity) >= STEP)?;
        let voters = self.settled_members().into_iter().flatten().filter(|it| it.is_voter).count();
        let leader = (0..NODES).find(|node| self.nodes[*node].is_serving());
        let Some(leader) = leader.filter(|_| voters >= 3 && self.rng.random_ratio(1, 4)) else {
            return Ok(());
        };

        self.nodes[leader].hung_until = self.now.plus(HANG_LIMIT);
        while self.nodes[leader].is_serving() {
            if self.now >= self.nodes[leader].hung_until {
                return Err("a leader whose disk hangs keeps the lead".into());
            }
            self.handle(leader, Input::Wake)?;
            self.run_for(Duration::from_millis(500))?;
        }
        Ok(())
    }

    /// Does what Wattle advises for a store that does not settle, and returns its name; `None` if no command may be needed.
    fn follow_advice(&mut self) -> Option<&'static str> {
        let sound = (0..NODES).filter(|node| !self.nodes[*node].data.is_damaged);
        // The list of stores shows a leader as fenced if any replica outranks it, also within one epoch.
        let lineages = self.nodes.iter().filter_map(|it| Some(it.replica()?.status()?.lineage));
        let greatest = Lineage::greatest(lineages);
        let leads_greatest = |node: &usize| {
            let led = self.nodes[*node].replica().and_then(Replica::led_lineage);
            led.is_some() && led == greatest
        };
        if let Some(leader) = sound.filter(leads_greatest).max() {
            let own = self.nodes[leader].replica()?.status()?;
            if self.with_facts(leader, |facts| facts.outgrows(&own)) {
                self.with_replica(leader, Replica::leave);
                return Some("tiebreakers that made way for a replica");
            }
            let has_image = self.counts.contains_key("restored disk images");
            let mut others = (0..NODES).filter(|node| has_image && *node != leader);
            if others.any(|node| self.with_replica(node, Replica::make_way) == Some(true)) {
                return Some("disk images that made way after a repair");
            }
            // The other nodes refuse a leader that was relabelled, or that took over while `on` changed.
            let is_relabelled =
                self.counts.contains_key("swaps of labels") || !self.ledger.choices.is_empty();
            let is_refused = is_relabelled && !self.fits(leader, false);
            (is_refused || self.is_shown_as_stranded(leader, own.lineage)).then_some(())?;
            self.nodes[leader].labels.insert(ROLE.into(), self.operator.on[0].into());
            let shape = (self.wanted(false) as u32, self.wanted(true) > 0);
            self.operator.declare(shape, self.operator.on);
            return Some("leaders that got their labels back");
        }

        let may_stop = match self.schedule {
            Schedule::Faults => self.operator.is_reckless,
            Schedule::Administration => {
                self.ledger.has_loss || self.counts.contains_key("returns to a copy")
            }
        };
        may_stop.then_some(())?;
        self.take_over_for_good()
    }

    /// Whether the list of stores tells the operator to give the `leader` of `lineage` its labels back.
    fn is_shown_as_stranded(&self, leader: usize, lineage: Lineage) -> bool {
        let Some(spec) = self.operator.spec() else { return false };
        let known = self.nodes.iter().map(|node| KnownNode {
            id: node.id,
            labels: &node.labels,
            is_alive: node.process.is_some(),
        });
        let status = |node| self.nodes[number_of(node)].replica().and_then(Replica::status);
        Candidates::new(&self.operator.instance, &spec, known.collect()).is_stranded(
            &self.nodes[leader].labels,
            |node| status(node).is_some(),
            |node| status(node).is_some_and(|it| lineage.fences(&it.lineage)),
            || self.operator.earlier.clone(),
        )
    }

    /// Continues with the newest sound replica, or else the newest copy that was set aside, or else without data.
    fn take_over_for_good(&mut self) -> Option<&'static str> {
        let mut nodes: Vec<usize> = (0..NODES).collect();
        nodes.sort_by_key(|node| {
            let status = self.nodes[*node].replica().and_then(Replica::status);
            status.map(|status| (status.lineage.epoch(), status.last))
        });
        if nodes.iter().rev().any(|it| !self.nodes[*it].data.is_damaged && self.take_over(*it)) {
            return Some("take-overs");
        }

        let mut copies = Vec::new();
        for (number, node) in self.nodes.iter().enumerate() {
            let ranks = node.kept.iter().map(|(it, _)| (it.lineage.map(|it| it.epoch()), it.last));
            copies.extend(ranks.enumerate().map(|(copy, rank)| (rank, number, copy)));
        }
        copies.sort();
        if copies.into_iter().rev().any(|(_, node, copy)| self.resume(node, copy)) {
            return Some("returns to a copy");
        }

        if let Some(step) = self.repair_only_voter() {
            return Some(step);
        }

        let now = self.now;
        let found = |replica: &mut Replica, choice| replica.found_anew(now, choice);
        let node = (0..NODES).find(|node| self.fits(*node, false))?;
        if self.choose(node, found) {
            return Some(FOUNDED_ANEW);
        }
        self.with_replica(node, Replica::leave).map(|()| "useless replicas that made way")
    }

    /// Takes the next step that `wattle store repair` asks for if the only voter is damaged, and its learners have no data.
    fn repair_only_voter(&mut self) -> Option<&'static str> {
        let node = (0..NODES).find(|number| {
            let node = &self.nodes[*number];
            let has_only_copy =
                |it: &Replica| it.is_leader() && holds_only_copy(node.id, self.member_data(it));
            node.data.is_damaged
                && node.replica().is_some_and(has_only_copy)
                && self.fits(*number, false)
        })?;
        if self.nodes[node].replica()?.membership().members.len() > 1 {
            self.operator.shape_after_repair.get_or_insert(self.operator.shape);
            self.operator.declare((1, false), self.operator.on);
            return Some("learners that made way for a repair");
        }

        // The repair closes the replica, and discards the damaged data. In this model, that is all of it.
        let shape = self.operator.shape_after_repair.take()?;
        self.end(node, usize::MAX, Duration::ZERO);
        self.nodes[node].data = Data::default();
        self.start(node).ok()?;
        let now = self.now;
        self.choose(node, |replica, choice| replica.accept_files(now, choice)).then_some(())?;
        self.operator.declare(shape, self.operator.on);
        Some(FOUNDED_ANEW)
    }

    /// The status of each member of `leader`, as its node would report it.
    fn member_data(&self, leader: &Replica) -> Vec<MemberData> {
        let has_data = |replica: &Replica| replica.status().is_some_and(|it| it.has_data);
        let members = leader.membership().members.iter().map(|one| MemberData {
            node: one.node,
            is_voter: one.is_voter,
            has_data: self.nodes[number_of(one.node)].replica().map(has_data),
        });
        members.collect()
    }

    fn await_write(&mut self, when: &str) -> Checked {
        let before = self.counts.get("writes").copied();
        let has_written = self.wait(|world| world.counts.get("writes").copied() > before)?;
        has_written.then_some(()).ok_or_else(|| format!("no write succeeds {when}"))
    }

    /// Runs until `is_done`. Returns false after the limit.
    fn wait(&mut self, is_done: impl Fn(&mut Self) -> bool) -> Result<bool, String> {
        let end = self.now.plus(LIMIT);
        while !is_done(self) {
            if self.now >= end {
                return Ok(false);
            }
            self.run_for(STEP)?;
        }
        Ok(true)
    }

    fn check_data(&self) -> Checked {
        let members = self.settled_members().ok_or("the idle store has lost a replica")?;
        let mut nodes = members.iter().map(|member| &self.nodes[number_of(member.node)]);
        let first = nodes.clone().next().ok_or("the store has no replica")?;
        let values = &first.data.values;
        if let Some(other) = nodes.find(|node| node.data.flushed != *values) {
            return Err(format!("the replicas differ: {values:?} and {:?}", other.data.flushed));
        }
        if self.schedule == Schedule::Administration {
            return self.check_ledger(first.saved.meta.lineage, values);
        }
        // A reckless operator may have destroyed all copies, or chosen an empty one.
        let mut kept = self.nodes.iter().flat_map(|node| &node.kept);
        let is_given_up = self.operator.is_reckless
            && !self.ledger.choices.is_empty()
            && (self.counts.contains_key(FOUNDED_ANEW)
                || kept.any(|(_, it)| it.contains_key(&COLD)));
        if !values.contains_key(&COLD) && !is_given_up {
            return Err("the data from before the replicas is lost".into());
        }
        self.history.check_kept(first.saved.meta.lineage.id, values, !self.operator.is_reckless)
    }
}
