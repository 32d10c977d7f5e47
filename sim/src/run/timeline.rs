//! The timeline of external actions on the mesh.

use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::record::{ConfigRecord, RecordBody, RecordKey};
use wattle_mesh_core::time::Time;

use super::couriers::Step;
use super::work::Awaited;
use crate::queue::Queue;
use crate::rng::Seeded;
use crate::scenario::{Fault, FaultKind, LoadKind, Scenario, ScheduledLoad};
use crate::simulated_mesh::{CallPlan, SimulatedMesh, StepRefusal};

/// The interval between the oracles' inspections. A long run stretches it to fit `MIN_CHECKS` of them.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MIN_CHECKS: u32 = 2000;

/// A scheduled action.
#[derive(Debug, Clone, Copy)]
pub(super) enum Act {
    Start(usize),
    Declare(usize),
    Load(usize),
    Begin(usize),
    End(usize),
    Flap { index: usize, closes: bool },
    Down { index: usize, number: usize },
    Up { number: usize },
    Courier(usize, Step),
    Look,
}

#[derive(Debug)]
pub(super) struct Timeline {
    queue: Queue<Act>,
    look: Duration,
    end: Time,
}

impl Timeline {
    pub(super) fn new(scenario: &Scenario, faults: &[Fault], rng: &mut Seeded) -> Self {
        let end = Time::since_start(scenario.run);
        let look = MAX_CHECK_INTERVAL.max(scenario.run / MIN_CHECKS);
        let mut timeline = Self { queue: Queue::default(), look, end };
        for (number, start) in scenario.starts.iter().enumerate() {
            timeline.put(Time::since_start(*start), Act::Start(number));
        }
        for (index, declared) in scenario.apps.iter().enumerate() {
            timeline.put(Time::since_start(declared.at), Act::Declare(index));
        }
        for (index, load) in scenario.load.iter().enumerate() {
            let start = Time::since_start(load.start);
            let first = load.every.map_or(start, |every| next_load(start, every, rng));
            if first.elapsed() < load.until {
                timeline.put(first, Act::Load(index));
            }
        }
        for (index, fault) in faults.iter().enumerate() {
            timeline.fault(index, fault, scenario.run);
        }
        timeline.put(Time::since_start(look), Act::Look);
        timeline
    }

    fn fault(&mut self, index: usize, fault: &Fault, run: Duration) {
        let at = Time::since_start;
        self.put(at(fault.at), Act::Begin(index));
        if let Some(ends) = fault.ends() {
            self.put(at(ends), Act::End(index));
        }
        match fault.what {
            FaultKind::Crash { each, .. } | FaultKind::Leave { each, .. } => {
                let mut begins = fault.at;
                for number in fault.on.iter() {
                    self.put(at(begins), Act::Down { index, number });
                    if let Some(lasts) = fault.lasts {
                        self.put(at(begins + lasts), Act::Up { number });
                    }
                    begins += each;
                }
            }
            FaultKind::Cut { flap: Some((closed, open)), .. } => {
                let ends = fault.ends().unwrap_or(run);
                let mut next = fault.at + closed;
                while next < ends {
                    self.put(at(next), Act::Flap { index, closes: false });
                    next += open;
                    if next < ends {
                        self.put(at(next), Act::Flap { index, closes: true });
                    }
                    next += closed;
                }
            }
            _ => {}
        }
    }

    pub(super) fn put(&mut self, at: Time, act: Act) {
        self.queue.put(at, act);
    }

    pub(super) fn next(&mut self) -> Option<(Time, Act)> {
        let (at, act) = self.queue.take(self.end)?;
        if matches!(act, Act::Look) {
            self.put(at.plus(self.look), Act::Look);
        }
        Some((at, act))
    }
}

/// The time of a load's next action: after 0.5 to 1.5 times its average interval.
pub(super) fn next_load(now: Time, every: Duration, rng: &mut Seeded) -> Time {
    let micros = u64::try_from(every.as_micros()).unwrap_or(u64::MAX / 4).max(2);
    now.plus(Duration::from_micros(rng.random_range(micros / 2..=micros + micros / 2)))
}

/// Chooses the node for one action of a load, or tells why there is none.
pub(super) fn node_for(
    mesh: &mut SimulatedMesh,
    load: &ScheduledLoad,
) -> Result<usize, StepRefusal> {
    let honest = load.on.iter().filter(|number| mesh.is_up(*number) && !mesh.is_hostile(*number));
    let mut nodes: Vec<usize> = honest.collect();
    if nodes.is_empty() {
        return Err(StepRefusal::NodesDown);
    }

    let lack = match &load.what {
        LoadKind::Call(CallPlan { from: Some(from), .. }) => {
            nodes.retain(|number| mesh.running(*number).contains(from));
            nodes.is_empty().then(|| StepRefusal::NoCaller(from.clone()))
        }
        LoadKind::Publish { broker: Some(broker), .. } => {
            nodes.retain(|number| {
                mesh.machine(*number).is_some_and(|it| it.is_connected_to(broker))
            });
            nodes.is_empty().then(|| StepRefusal::NoSession(broker.clone()))
        }
        _ => None,
    };
    match lack {
        Some(why) => Err(why),
        None => Ok(nodes.swap_remove(mesh.rng().random_range(0..nodes.len()))),
    }
}

/// Begins one action of a load on a running node, or tells why that is refused.
pub(super) fn do_load(
    mesh: &mut SimulatedMesh,
    number: usize,
    what: &LoadKind,
) -> Result<Awaited, StepRefusal> {
    let call = Awaited::Call(mesh.next_call_number());
    let begun = |is_made: bool| is_made.then_some(call).ok_or(StepRefusal::Stopping);
    match what {
        LoadKind::Call(plan) => begun(mesh.call(number, plan)),
        LoadKind::Request(plan) => begun(mesh.request(number, plan)),
        LoadKind::Publish { subject, size, text, broker } => {
            let body = text.as_ref().map(|text| text.as_bytes().into());
            mesh.publish(number, (broker.as_ref(), subject), *size, body).map(Awaited::Message)
        }
        LoadKind::Edit { keys, deletes_ppm } => {
            let key = mesh.rng().random_range(0..*keys);
            let deletes = mesh.rng().random_range(0..1_000_000u32) < *deletes_ppm;
            let value = format!("{}", mesh.rng().random::<u64>());
            let config = format!("rehearsal/load/k{key}").parse();
            let key = RecordKey::Config(config.map_err(|_| StepRefusal::InvalidKey)?);
            let body = if deletes {
                RecordBody::Tombstone
            } else {
                RecordBody::Config(ConfigRecord { value })
            };
            mesh.edit(number, key.clone(), body);
            Ok(Awaited::Record(number, key))
        }
    }
}
