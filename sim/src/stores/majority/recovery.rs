//! The oracles for the time after the faults: the store serves again, gets its replicas back, and falls silent.

use std::time::Duration;

use rand::Rng as _;
use wattle_mesh_core::consensus::Standing;
use wattle_mesh_core::time::Time;

use super::data::COLD;
use super::node::{Node, number_of};
use super::{Checked, NODES, World};

/// The time that each stage of the recovery may take.
const LIMIT: Duration = Duration::from_secs(90);

/// The interval at which its progress is checked.
const STEP: Duration = Duration::from_secs(2);

/// The time without messages and writes from which a store counts as silent.
const SILENCE: Duration = Duration::from_secs(40);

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
        self.operator.shape.0 = self.operator.shape.0.max(1);
        self.nodes.iter_mut().for_each(|node| node.full_until = Time::ZERO);
        self.serve_with_a_majority()?;
        (0..NODES).try_for_each(|node| self.start(node))?;
        // Repairs must not depend on requests.
        if self.rng.random() {
            self.clients.clear();
        }
        let is_settled = |world: &mut Self| {
            world.spread_news();
            world.settled_members().is_some()
        };
        if !self.wait(is_settled)? {
            if !self.operator.is_reckless {
                return Err("the store does not get its replicas back".into());
            }
            if !self.take_over_for_good()? {
                self.count("stores that have lost all replicas");
                return Ok(());
            }
            if !self.wait(is_settled)? {
                return Err("the store does not recover after a take-over".into());
            }
        }
        self.start_clients();
        self.await_write("after the faults")?;
        self.clients.clear();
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

    /// Takes over on a sound replica of the newest generation, if one is left.
    fn take_over_for_good(&mut self) -> Result<bool, String> {
        let known = |number: &usize| {
            let meta = &self.nodes[*number].saved.meta;
            meta.fenced_by.unwrap_or(meta.lineage).generation
        };
        let mut nodes: Vec<usize> = (0..NODES).filter(|node| !self.nodes[*node].is_off).collect();
        let newest = nodes.iter().map(known).max();
        nodes.retain(|node| Some(known(node)) == newest && !self.nodes[*node].data.is_damaged);
        let Some(node) = nodes.into_iter().find(|node| self.take_over(*node)) else {
            return Ok(false);
        };
        self.count("take-overs");
        self.poll(node).map(|()| true)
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
        if !values.contains_key(&COLD) {
            return Err("the data from before the replicas is lost".into());
        }
        self.history.check_kept(first.saved.meta.lineage.id, values, !self.operator.is_reckless)
    }
}
