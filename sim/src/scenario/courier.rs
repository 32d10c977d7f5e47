//! Offline sites, and the couriers that carry their bundles.

use std::time::Duration;

use toml::Spanned;
use wattle_contracts::id::CellName;
use wattle_contracts::manifest::Text;

use super::ScenarioError;
use super::nodes::Nodes;
use super::quantity::{time, time_or};
use super::raw::RawCourier;
use crate::simulated_mesh::nodes::NodeSet;

/// The default time of the first departure. The apps are declared by then.
const FIRST_DEPARTURE: Duration = Duration::from_secs(20);
/// The default and shortest stay at the site, in which the bundle is taken.
const SHORTEST_STAY: Duration = Duration::from_secs(10);

/// A courier, who carries a bundle from a connected cell to an offline site, and the answer back.
#[derive(Debug, Clone)]
pub struct Courier {
    /// The offline cell.
    pub site: CellName,
    /// Its nodes.
    pub nodes: NodeSet,
    /// The cell that serves it.
    pub via: CellName,
    /// The time of the first departure.
    pub start: Duration,
    /// The interval between two departures.
    pub every: Duration,
    /// The travel time in each direction.
    pub travel: Duration,
    /// The time between the arrival at the site and the packing of the answer.
    pub stay: Duration,
}

impl Courier {
    /// The time after which, from any moment, two round trips are complete.
    pub(super) fn two_round_trips(&self) -> Duration {
        self.start.max(self.every) + self.every + self.round_trip()
    }

    fn round_trip(&self) -> Duration {
        self.travel * 2 + self.stay
    }
}

/// Reads the couriers, and removes the addresses that would cross their gaps from `nodes`.
pub(super) fn read(
    at: Text<'_>,
    raw: &[RawCourier],
    nodes: &mut Nodes,
) -> Result<Vec<Courier>, ScenarioError> {
    let mut couriers: Vec<Courier> = Vec::new();
    for one in raw {
        let ((site, inside), (via, _)) = (cell(at, &one.site, nodes)?, cell(at, &one.via, nodes)?);
        let courier = Courier {
            site,
            nodes: inside,
            via,
            start: time_or(at, &one.start, FIRST_DEPARTURE)?,
            every: time(at, &one.every)?,
            travel: time(at, &one.travel)?,
            stay: time_or(at, &one.stay, SHORTEST_STAY)?,
        };
        let problem = if raw.iter().any(|other| other.site.get_ref() == one.via.get_ref()) {
            Some((&one.via, "expected a connected site: this one is an offline site".into()))
        } else if couriers.iter().any(|other| other.site == courier.site) {
            Some((&one.site, "this site has a courier already".into()))
        } else if nodes.plans.iter().any(|it| it.reads.is_some() || it.known_peers.is_some()) {
            Some((&one.site, "a courier can't be combined with `version` or `known-peers`".into()))
        } else if let Some(stay) = one.stay.as_ref().filter(|_| courier.stay < SHORTEST_STAY) {
            Some((stay, format!("expected at least {SHORTEST_STAY:?}, to take the bundle")))
        } else if courier.every < courier.round_trip() + SHORTEST_STAY {
            let least = courier.round_trip() + SHORTEST_STAY;
            Some((&one.every, format!("expected at least {least:?}, for the round trip")))
        } else {
            None
        };
        if let Some((text, message)) = problem {
            return Err(at.error(text.span(), message));
        }
        for (number, plan) in nodes.plans.iter_mut().enumerate() {
            plan.join.retain(|other| courier.nodes.has(*other) == courier.nodes.has(number));
        }
        couriers.push(courier);
    }
    Ok(couriers)
}

/// The cell that `text` names, and its nodes.
fn cell(
    at: Text<'_>,
    text: &Spanned<String>,
    nodes: &Nodes,
) -> Result<(CellName, NodeSet), ScenarioError> {
    let (name, cells) = (text.get_ref(), nodes.plans.iter().map(|plan| plan.cell()));
    let inside = cells.enumerate().filter(|(_, cell)| cell.as_str() == name);
    let (numbers, cells): (Vec<usize>, Vec<CellName>) = inside.unzip();
    let Some(cell) = cells.into_iter().next() else {
        let message = format!("no node is at the site `{name}`: set the label `cell` of a group");
        return Err(at.error(text.span(), message));
    };
    Ok((cell, NodeSet::of(numbers)))
}
