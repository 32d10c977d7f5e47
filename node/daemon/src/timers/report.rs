//! Reports about timers, for the log and for `wattle app ls`.

use std::collections::BTreeMap;

use wattle_contracts::id::NodeId;
use wattle_contracts::record::{Record, RecordKey, TimerRun, TimerRuns};
use wattle_mesh_core::timers::{Firing, Output, TimerId, is_from_wrong_clock};
use wattle_mesh_net::{Mesh, WallClock};
use wattle_node_local::timestamp::rfc3339;

/// The last run of a timer, on whichever node that was.
pub(crate) struct LastRun {
    pub(crate) node: NodeId,
    pub(crate) run: TimerRun,
}

/// The last run of each timer, by what the nodes have written.
pub(crate) fn last_runs(mesh: &Mesh) -> BTreeMap<TimerId, LastRun> {
    let records = mesh.records();
    let rights = mesh.rights();
    let view = mesh.view();
    let mut last: BTreeMap<TimerId, LastRun> = BTreeMap::new();
    let now = WallClock::default().now();
    // One site's success must not hide another's failure.
    let order = |run: &TimerRun| {
        (!is_from_wrong_clock(run.planned, now), run.planned, run.failure.is_some())
    };
    for record in records.iter() {
        let Some(mut runs) = TimerRuns::of(record) else { continue };
        if let Some(notes) = view.node(record.version.writer).and_then(|node| node.timers.as_ref())
        {
            runs = notes.continuing(runs);
        }
        let declared = records.get(&RecordKey::App(runs.app.clone())).and_then(Record::app);
        rights.confine_runs(record.version.writer, &mut runs, declared);

        let TimerRuns { app, timers, .. } = runs;
        for (name, run) in timers {
            let id = TimerId { app: app.clone(), name };
            if last.get(&id).is_none_or(|known| order(&known.run) < order(&run)) {
                last.insert(id, LastRun { node: record.version.writer, run });
            }
        }
    }
    last
}

/// Logs the state machine's reports. Its commands are not logged.
pub(super) fn log(output: &Output) {
    match output {
        Output::Failed { firing, why, again } => {
            let Firing { timer, planned, attempt, .. } = firing;
            let planned = rfc3339(planned.0);
            match again {
                Some(delay) => {
                    tracing::warn!(%timer, planned, attempt, why, "a timer has failed; trying again in {delay:?}");
                }
                None => {
                    tracing::error!(%timer, planned, attempt, why, "a timer has failed, and is not tried again")
                }
            }
        }
        Output::RanTwice { timer, here, node, there } => tracing::warn!(
            %timer, here = row(here), %node, there = row(there),
            "a timer ran both here and on another node for the same scheduled times, because the \
             nodes could not reach each other"
        ),
        Output::HeldBack { timer, alive, members } => tracing::warn!(
            %timer,
            "a timer is not run here: this node sees {alive} of {members} members, and its app \
             requires a majority; if some will not come back, revoke them with: wattle access revoke NODE"
        ),
        Output::RanElsewhere { timer, node, there } => tracing::info!(
            %timer, %node, there = row(there),
            "a timer ran on another node while it was held back here"
        ),
        Output::Relieved { timer, node } => {
            tracing::info!(%timer, %node, "a timer that failed here succeeds on another node");
        }
        Output::Unknown { timer, why } => {
            tracing::warn!(%timer, why, "this node can't run a timer; update the node");
        }
        Output::Write(_) | Output::Note(_) | Output::Fire(_) => {}
    }
}

/// Describes a series of runs.
fn row(run: &TimerRun) -> String {
    let last = rfc3339(run.planned.0);
    match run.count {
        1 => format!("once, for {last}"),
        count => format!("{count} times, from {} to {last}", rfc3339(run.first.0)),
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::trust::UnixMillis;

    use super::*;

    #[test]
    fn a_row_shows_the_run_count_and_the_planned_times() {
        let at = UnixMillis(1_000);
        let run = TimerRun {
            planned: at,
            first: at,
            count: 1,
            began: at,
            ended: None,
            interrupted: false,
            failure: None,
            failed: 0,
        };
        assert_eq!(row(&run), "once, for 1970-01-01T00:00:01Z");
        let run = TimerRun { planned: UnixMillis(3_000), count: 3, ..run };
        assert_eq!(row(&run), "3 times, from 1970-01-01T00:00:01Z to 1970-01-01T00:00:03Z");
    }
}
