//! A node never redelivers a handled message to its component.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::message::{Group, MessageId};

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::Scenario;
use crate::simulated_mesh::event::{SimEvent, TimedEvent};

#[derive(Default)]
pub(super) struct MessagesOnce {
    findings: OracleFindings,
    /// The messages handled since each node started.
    handled: BTreeMap<usize, BTreeSet<(Group, MessageId)>>,
    /// The messages that each node has persisted as handled.
    kept: BTreeMap<usize, BTreeSet<(Group, MessageId)>>,
}

impl Oracle for MessagesOnce {
    fn name(&self) -> &'static str {
        "messages-once"
    }

    fn promise(&self, _: &Scenario) -> String {
        "no node handles the same message twice".into()
    }

    fn see(&mut self, event: &TimedEvent, scene: &mut Scene<'_>) {
        let node = event.node;
        match &event.what {
            SimEvent::Handled { group, id } => {
                self.findings.checked();
                let what = (group.clone(), *id);
                let known = self.kept.get(&node).is_some_and(|kept| kept.contains(&what));
                let again = !self.handled.entry(node).or_default().insert(what);
                if known || again {
                    let name = scene.mesh.name_of(node);
                    let text = format!("{name} handles message {} for {group} again", id.sequence);
                    let other = scene.mesh.number_of(id.publisher);
                    self.findings.breach(event.at, node, other, text);
                }
            }
            SimEvent::HandledKept { group, id } => {
                self.kept.entry(node).or_default().insert((group.clone(), *id));
            }
            SimEvent::Started => _ = self.handled.remove(&node),
            SimEvent::DiskReplaced => _ = self.kept.remove(&node),
            _ => {}
        }
    }

    fn findings(&self) -> &OracleFindings {
        &self.findings
    }
}
