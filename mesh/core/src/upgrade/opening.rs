//! The maintenance window of an upgrade, at one site.

use std::time::Duration;

use wattle_contracts::id::CellName;
use wattle_contracts::record::{Hlc, Upgrade, WindowWaiver};
use wattle_contracts::schedule::ScheduleError;
use wattle_contracts::trust::UnixMillis;

use super::reports::Reports;

/// The time from which a site may switch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Opening {
    /// Its window is open or waived, or the upgrade has none.
    #[default]
    Now,
    /// Its window opens at this time.
    At(UnixMillis),
    /// Its window does not open again.
    Never,
    /// It has no time zone, or that has not reached this node yet. A window in UTC could open at its noon.
    NoZone,
    /// Its window can't be computed.
    Invalid(ScheduleError),
}

impl Opening {
    /// The opening of the upgrade `id` at the site `cell`, whose value `zone` is its time zone.
    pub fn of(
        id: Hlc,
        upgrade: &Upgrade,
        reports: &Reports,
        waiver: Option<&WindowWaiver>,
        cell: &CellName,
        zone: Option<&str>,
        wall: UnixMillis,
    ) -> Self {
        let Some(window) = &upgrade.window else { return Self::Now };
        if waiver.is_some_and(|waiver| waiver.covers(id, cell)) {
            return Self::Now;
        }

        let admitted = reports.admitted_at(id, upgrade, cell, wall);
        if zone.is_none() && window.zone.is_none() {
            let latest = window.latest_seconds.map(|it| admitted.plus(Duration::from_secs(it)));
            return if latest.is_some_and(|at| at <= wall) { Self::Now } else { Self::NoZone };
        }

        match window.next_switch(zone, admitted, wall) {
            Ok(Some(at)) if at <= wall => Self::Now,
            Ok(Some(at)) => Self::At(at),
            Ok(None) => Self::Never,
            Err(error) => Self::Invalid(error),
        }
    }
}
