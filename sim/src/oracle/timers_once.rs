//! A timer runs once per scheduled time, unless its app lets each side of a partition run it.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::record::DuringPartition;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::time::Time;
use wattle_mesh_core::timers::TimerId;

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::Scenario;
use crate::simulated_mesh::event::{SimEvent, TimedEvent};

/// Time after a fault by which all nodes know of each other's timer runs.
const KNOWN_AFTER: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct TimersOnce {
    findings: OracleFindings,
    /// The node and time of the last run of each firing, at each site.
    ran: BTreeMap<(TimerId, UnixMillis, Option<String>), (usize, Time)>,
}

impl Oracle for TimersOnce {
    fn name(&self) -> &'static str {
        "timers-once"
    }

    fn promise(&self, _: &Scenario) -> String {
        let promise = "while nodes see each other, a timer runs once per scheduled time";
        format!("{promise}; with `majority`, always")
    }

    fn see(&mut self, event: &TimedEvent, scene: &mut Scene<'_>) {
        let SimEvent::TimerBegan { timer, planned } = &event.what else { return };
        self.findings.checked();
        let apps = scene.scenario.apps.iter().filter(|declared| declared.app.name == timer.app);
        let per = apps.clone().find_map(|declared| {
            let spec = declared.app.timers.iter().find(|spec| spec.name == timer.name)?;
            declared.app.components.get(&spec.component)?.per.as_deref()
        });
        let firing = (timer.clone(), *planned, scene.site_of(event.node, per));
        let Some((node, at)) = self.ran.insert(firing, (event.node, event.at)) else { return };
        let mut specs = apps.flat_map(|declared| &declared.app.timers);
        let needs_majority = specs.any(|spec| {
            spec.name == timer.name && spec.during_partition == DuringPartition::Majority
        });
        if needs_majority || scene.whole.is_some_and(|since| at >= since.plus(KNOWN_AFTER)) {
            let (one, other) = (scene.mesh.name_of(node), scene.mesh.name_of(event.node));
            let text = format!("{timer} ran on {one} and on {other} for the same time");
            self.findings.breach(event.at, event.node, Some(node), text);
        }
    }

    fn findings(&self) -> &OracleFindings {
        &self.findings
    }
}
