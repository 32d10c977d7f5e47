//! The trips of couriers.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::seq::IteratorRandom as _;
use serde::Serialize;
use wattle_contracts::id::CellName;
use wattle_contracts::record::OfflineSite;
use wattle_mesh_core::time::Time;

use crate::scenario::{Courier, Fault, FaultKind};
use crate::simulated_mesh::nodes::NodeSet;
use crate::simulated_mesh::{Bundle, SimulatedMesh};
use crate::trace::micros;

/// The time between the records of a bundle and its cargo, in which the stores and handlers that they declare start.
const CARGO_DELAY: Duration = Duration::from_secs(5);
/// The interval at which the declaration of an offline site is checked, until it is on a disk.
const DECLARE_INTERVAL: Duration = Duration::from_secs(5);

/// One bundle's journey.
#[derive(Debug, Clone, Serialize)]
pub struct Journey {
    /// The cell that has packed it.
    pub from: CellName,
    /// The cell that it is for.
    pub to: CellName,
    /// The time of packing, in virtual microseconds since the run began.
    pub packed_micros: u64,
    /// The time of arrival.
    pub arrives_micros: u64,
    /// Its contents, such as `3 records, 12 messages`.
    pub contents: String,
    /// `taken`, `lost`, `under way`, or the reason why it was not taken.
    pub outcome: String,
}

impl Journey {
    /// Whether the bundle was taken.
    pub fn is_taken(&self) -> bool {
        self.outcome == TAKEN
    }
}

const TAKEN: &str = "taken";

/// A step of a courier. `out` is true on the way to the site.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Declare,
    Depart { out: bool },
    Arrive { out: bool },
    Unload { number: usize },
}

/// The journeys so far, and the bundles that couriers carry.
#[derive(Debug, Default)]
pub(super) struct Couriers {
    pub(super) journeys: Vec<Journey>,
    /// By site: the bundle, and the index of its journey.
    carried: BTreeMap<CellName, (Bundle, usize)>,
}

impl Couriers {
    /// Cuts the courier's site off from the network. Returns the first steps.
    pub(super) fn begin(mesh: &mut SimulatedMesh, courier: &Courier) -> [(Duration, Step); 2] {
        let others = NodeSet::of((0..mesh.len()).filter(|number| !courier.nodes.has(*number)));
        mesh.block(courier.nodes.clone(), others.clone());
        mesh.block(others, courier.nodes.clone());
        [(DECLARE_INTERVAL, Step::Declare), (courier.start, Step::Depart { out: true })]
    }

    /// Performs a step. Returns those that follow from it, each with its delay.
    pub(super) fn step(
        &mut self,
        mesh: &mut SimulatedMesh,
        courier: &Courier,
        faults: &[Fault],
        step: Step,
    ) -> Vec<(Duration, Step)> {
        let ends = |out| match out {
            true => (&courier.via, &courier.site),
            false => (&courier.site, &courier.via),
        };
        let mut next = Vec::new();
        match step {
            Step::Declare if !declare(mesh, courier) => next.push((DECLARE_INTERVAL, step)),
            Step::Declare => {}
            Step::Depart { out } => {
                self.depart(mesh, courier, ends(out));
                next.push((courier.travel, Step::Arrive { out }));
                next.extend(out.then_some((courier.every, step)));
            }
            Step::Arrive { out } => {
                let departed = mesh.now().elapsed().saturating_sub(courier.travel);
                let is_lost = faults.iter().any(|it| loses(it, courier, departed, mesh.now()));
                let number = self.arrive(mesh, courier, ends(out).1, is_lost);
                next.extend(number.map(|number| (CARGO_DELAY, Step::Unload { number })));
                next.extend(out.then_some((courier.stay, Step::Depart { out: false })));
            }
            Step::Unload { number } => {
                let Some((bundle, _)) = self.carried.get(&courier.site) else { return next };
                let outcome = mesh.take_cargo(number, bundle).map(|()| TAKEN.to_owned());
                self.end(mesh, courier, number, outcome.unwrap_or_else(|why| why.to_string()));
            }
        }
        next
    }

    fn depart(
        &mut self,
        mesh: &mut SimulatedMesh,
        courier: &Courier,
        (from, to): (&CellName, &CellName),
    ) {
        let packed = any_node(mesh, from).and_then(|it| Some((it, mesh.pack_bundle(it, to)?)));
        let Some((number, bundle)) = packed else { return };
        let contents = bundle.contents();
        mesh.note_bundle(number, format!("packs a bundle for {to}: {contents}"));
        self.carried.insert(courier.site.clone(), (bundle, self.journeys.len()));
        self.journeys.push(Journey {
            from: from.clone(),
            to: to.clone(),
            packed_micros: micros(mesh.now()),
            arrives_micros: micros(mesh.now().plus(courier.travel)),
            contents,
            outcome: "under way".into(),
        });
    }

    /// Hands the bundle to a node of `to`, and returns that node if it has accepted the records.
    fn arrive(
        &mut self,
        mesh: &mut SimulatedMesh,
        courier: &Courier,
        to: &CellName,
        is_lost: bool,
    ) -> Option<usize> {
        let (bundle, _) = self.carried.get(&courier.site)?;
        let number = any_node(mesh, to);
        let why = match number {
            _ if is_lost => "lost".to_owned(),
            None => format!("no node of {to} is up"),
            Some(number) => match mesh.take_records(number, bundle) {
                Ok(()) => return Some(number),
                Err(why) => why.to_string(),
            },
        };
        self.end(mesh, courier, number.or(courier.nodes.iter().next())?, why);
        None
    }

    fn end(&mut self, mesh: &mut SimulatedMesh, courier: &Courier, number: usize, outcome: String) {
        let carried = self.carried.remove(&courier.site);
        if let Some(journey) = carried.and_then(|(_, index)| self.journeys.get_mut(index)) {
            mesh.note_bundle(number, format!("expects a bundle from {}: {outcome}", journey.from));
            journey.outcome = outcome;
        }
    }
}

/// Declares the site offline, unless a node of the office holds the declaration already. Returns whether one does.
fn declare(mesh: &mut SimulatedMesh, courier: &Courier) -> bool {
    let key = OfflineSite::key(&courier.site);
    let Some(number) = any_node(mesh, &courier.via) else { return false };
    if mesh.record(number, &key).is_some() {
        return true;
    }
    mesh.edit(number, key, OfflineSite::new(courier.via.clone()).to_body());
    false
}

/// Draws one of the running nodes of `cell`.
fn any_node(mesh: &mut SimulatedMesh, cell: &CellName) -> Option<usize> {
    let is_there = |number: &usize| mesh.cell_of(*number).as_ref() == Some(cell);
    let nodes = (0..mesh.len()).filter(is_there).filter(|it| mesh.accepts_requests(*it));
    nodes.collect::<Vec<usize>>().into_iter().choose(mesh.rng())
}

/// Whether `fault` loses the bundle that `courier` has carried since `departed`.
fn loses(fault: &Fault, courier: &Courier, departed: Duration, now: Time) -> bool {
    fault.what == FaultKind::LoseStick
        && fault.on.iter().any(|number| courier.nodes.has(number))
        && fault.at <= now.elapsed()
        && fault.ends().is_none_or(|ends| ends > departed)
}
