//! Tracks the active faults, and the time since the last one ended.

use std::collections::BTreeMap;

use wattle_mesh_core::time::Time;

use crate::scenario::{Fault, FaultKind};
use crate::simulated_mesh::SimulatedMesh;
use crate::simulated_mesh::fabric::NetworkLink;

#[derive(Debug)]
pub(super) struct ActiveFaults {
    /// The ids of the link changes to undo for each active fault.
    active: BTreeMap<usize, Vec<u64>>,
    /// For each fault, whether it causes delays, and whether it can make live nodes appear dead.
    kinds: Vec<(bool, bool)>,
    pub(super) calm: Option<Time>,
    pub(super) whole: Option<Time>,
}

impl ActiveFaults {
    pub(super) fn new(faults: &[Fault], loss_ppm: u32) -> Self {
        let kind = |fault: &Fault| (fault.what.delays(), fault.what.is_hard(loss_ppm));
        let (calm, whole) = (Some(Time::ZERO), Some(Time::ZERO));
        let kinds = faults.iter().map(kind).collect();
        Self { active: BTreeMap::new(), kinds, calm, whole }
    }

    pub(super) fn begins(&mut self, mesh: &mut SimulatedMesh, index: usize, fault: &Fault) {
        let first = fault.on.iter().next().unwrap_or(0);
        mesh.note_fault(first, fault.text.clone(), true);
        let undo = match &fault.what {
            FaultKind::Cut { .. } => close(mesh, fault),
            FaultKind::BlockUdp { others } => vec![
                mesh.block_udp(fault.on.clone(), others.clone()),
                mesh.block_udp(others.clone(), fault.on.clone()),
            ],
            FaultKind::Degrade { others, quality } => {
                let (one, other) = (fault.on.clone(), others.clone());
                // Links among the affected nodes stay unchanged, unless there are no other nodes.
                let other = if other.is_empty() { one.clone() } else { other };
                vec![mesh.set_links(NetworkLink { one, other, quality: *quality })]
            }
            _ => {
                fault.on.iter().for_each(|number| set(mesh, number, &fault.what, true));
                Vec::new()
            }
        };
        self.active.insert(index, undo);
        self.look(mesh.now());
    }

    pub(super) fn ends(&mut self, mesh: &mut SimulatedMesh, index: usize, fault: &Fault) {
        let Some(undo) = self.active.remove(&index) else { return };
        let first = fault.on.iter().next().unwrap_or(0);
        mesh.note_fault(first, fault.text.clone(), false);
        undo.into_iter().for_each(|id| mesh.undo(id));
        fault.on.iter().for_each(|number| set(mesh, number, &fault.what, false));
        self.look(mesh.now());
    }

    /// Toggles a flapping partition.
    pub(super) fn flaps(
        &mut self,
        mesh: &mut SimulatedMesh,
        index: usize,
        fault: &Fault,
        closes: bool,
    ) {
        let Some(undo) = self.active.get_mut(&index) else { return };
        if closes {
            *undo = close(mesh, fault);
        } else {
            std::mem::take(undo).into_iter().for_each(|id| mesh.undo(id));
        }
    }

    /// Takes a node down for a fault.
    pub(super) fn takes_down(&self, mesh: &mut SimulatedMesh, fault: &Fault, number: usize) {
        match fault.what {
            FaultKind::Crash { wipe, .. } => {
                mesh.kill(number);
                if wipe {
                    mesh.wipe(number);
                    mesh.note_new_disk(number);
                }
            }
            FaultKind::Leave { upgrade, .. } => {
                mesh.leave(number);
                if upgrade {
                    mesh.upgrade(number);
                }
            }
            _ => {}
        }
    }

    fn look(&mut self, now: Time) {
        let kinds = || self.active.keys().filter_map(|index| self.kinds.get(*index));
        let (delays, hard) = (kinds().any(|kind| kind.0), kinds().any(|kind| kind.1));
        self.calm = if delays { None } else { Some(self.calm.unwrap_or(now)) };
        self.whole = if hard { None } else { Some(self.whole.unwrap_or(now)) };
    }
}

fn close(mesh: &mut SimulatedMesh, fault: &Fault) -> Vec<u64> {
    let FaultKind::Cut { others, out, inward, .. } = &fault.what else { return Vec::new() };
    let mut undo = Vec::new();
    if *out {
        undo.push(mesh.block(fault.on.clone(), others.clone()));
    }
    if *inward {
        undo.push(mesh.block(others.clone(), fault.on.clone()));
    }
    undo
}

fn set(mesh: &mut SimulatedMesh, number: usize, what: &FaultKind, begins: bool) {
    use std::time::Duration;
    match what {
        FaultKind::Slow(by) => {
            mesh.set_slow(number, if begins { *by } else { Duration::ZERO });
        }
        FaultKind::SlowDisk(by) => {
            mesh.set_disk_time(number, if begins { *by } else { Duration::from_millis(2) });
        }
        FaultKind::FullDisk => mesh.set_disk_full(number, begins),
        FaultKind::Clock { offset_millis, drift_ppm } => {
            if begins {
                mesh.set_clock(number, *offset_millis, *drift_ppm)
            } else {
                mesh.set_clock(number, 0, 0)
            }
        }
        FaultKind::Hostile => mesh.set_hostile(number, begins),
        FaultKind::Outage { .. } => mesh.review_brokers(number),
        FaultKind::Cut { .. }
        | FaultKind::BlockUdp { .. }
        | FaultKind::Degrade { .. }
        | FaultKind::Crash { .. }
        | FaultKind::Leave { .. }
        | FaultKind::LoseStick => {}
    }
}
