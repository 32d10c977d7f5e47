//! No acknowledged durable message is lost, and without faults each is handled in time.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::message::{Group, MessageId};
use wattle_mesh_core::time::Time;

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::{Scenario, WorkName};
use crate::simulated_mesh::event::{SimEvent, TimedEvent};

#[derive(Default)]
pub(super) struct MessagesKept {
    findings: OracleFindings,
    /// The unhandled messages, each with the time since which it waits, and its node.
    open: BTreeMap<(Group, MessageId), (Time, usize)>,
    /// The handled rows of logs. The next leader of a database may read one again.
    rows: BTreeSet<(Group, MessageId)>,
}

impl Oracle for MessagesKept {
    fn name(&self) -> &'static str {
        "messages-kept"
    }

    fn promise(&self, scenario: &Scenario) -> String {
        let within = scenario.expect.deliver;
        format!("every message that was published is handled {within:?} after the last fault")
    }

    fn see(&mut self, event: &TimedEvent, scene: &mut Scene<'_>) {
        match &event.what {
            SimEvent::Published { id, groups } => {
                for group in groups.iter().filter(|it| !self.rows.contains(&((*it).clone(), *id))) {
                    self.findings.checked();
                    self.open.insert((group.clone(), *id), (event.at, event.node));
                }
            }
            SimEvent::Handled { group, id } => _ = self.open.remove(&(group.clone(), *id)),
            SimEvent::RowHandled { group, id, .. } => {
                self.open.remove(&(group.clone(), *id));
                self.rows.insert((group.clone(), *id));
            }
            SimEvent::Settled { group, id, how } => {
                let was_open = self.open.remove(&(group.clone(), *id)).is_some();
                if was_open && *how == "handled" {
                    let name = scene.mesh.name_of(event.node);
                    let text = format!(
                        "{name} settled message {} for {group}, which nobody has handled",
                        id.sequence
                    );
                    self.findings.breach(event.at, event.node, None, text);
                }
            }
            SimEvent::DiskReplaced => {
                self.open.retain(|_, (_, publisher)| *publisher != event.node);
            }
            _ => {}
        }
    }

    fn end(&mut self, scene: &mut Scene<'_>) {
        let within = scene.scenario.expect.deliver;
        let (now, calm) = (scene.mesh.now(), scene.calm);
        for ((group, id), (at, publisher)) in &self.open {
            let up = scene.up.get(*publisher).copied().flatten();
            let name = scene.mesh.name_of(*publisher);
            // The row of a database has no node as its publisher, and can only be late.
            let is_of_node = scene.mesh.number_of(id.publisher).is_some();
            if is_of_node && !scene.mesh.is_kept(*id, group) {
                let text = format!("{name} has lost message {} for {group}", id.sequence);
                self.findings.breach(now, *publisher, None, text);
            } else if let (Some(up), Some(calm)) = (up, calm)
                && now >= calm.max(up).max(*at).plus(within)
                && !scene.scenario.expect.expects(&WorkName::subscription(group))
            {
                let why =
                    scene.mesh.machine(*publisher).and_then(|node| node.delivery_problem(group));
                let why = why.map(|why| format!(": {why}")).unwrap_or_default();
                let text = format!(
                    "message {} of {name} for {group} is not handled {within:?} after the last fault{why}",
                    id.sequence
                );
                self.findings.breach(now, *publisher, None, text);
            }
        }
    }

    fn findings(&self) -> &OracleFindings {
        &self.findings
    }
}
