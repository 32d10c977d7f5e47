//! Shares a subscriber among the sites that deliver to it, so that one site's backlog does not hold up another's new message.
//!
//! A subscriber works on a limited number of deliveries at once. The others wait here for a *turn*, instead of being refused:
//! a refused sender backs off, while one that has got through sends its next delivery at once, and so keeps its place.
//!
//! The order is that of fair queuing, with messages as the unit. Each site has a position, which advances by the messages of
//! each delivery that it queues. The delivery that ends at the lowest position goes next. A site that was quiet starts where
//! the earliest waiting delivery does, so its few messages pass all full deliveries. It gains nothing by sending many small
//! ones, or by using many subjects, since they all advance the same position.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{CellName, ComponentId};
use wattle_contracts::message::Delivery;
use wattle_contracts::record::StoreInstance;

use super::inbox_entry::inbox_of;
use super::{Provenance, Refused};
use crate::desired_state::{DesiredState, Target};

/// Maximum number of a subscriber's deliveries in progress, unless its component declares a lower concurrency.
const MAX_TURNS: usize = 256;

/// The same with an inbox. Its transactions run one at a time, so further ones would only wait for the write lock, in their
/// order of arrival and until they time out. This many are enough to share a sync.
const MAX_INBOX_TURNS: usize = 32;

/// Size of the waiting deliveries of a node, in bytes, above which each site may have only one waiting for a subscriber.
const MAX_WAITING_BYTES: usize = 64 << 20;

/// Estimated memory of a waiting message besides its body, in bytes.
const BYTES_PER_MESSAGE: usize = 1024;

/// The deliveries that a node's subscribers work on, and those that wait. The driver knows a waiting one by its `T`.
///
/// It must call [`Turns::leave`] once for each delivery that has got its turn.
#[derive(Debug)]
pub struct Turns<T> {
    /// The subscribers with a delivery in progress.
    lines: BTreeMap<Subscriber, Line<T>>,
    waiting_bytes: usize,
}

/// A delivery that needs a turn.
#[derive(Debug, Clone)]
pub struct TurnRequest {
    subscriber: Subscriber,
    limit: usize,
    /// Messages of unknown origin count as one site.
    site: Option<CellName>,
    messages: u64,
    bytes: usize,
}

/// The response to a [`TurnRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// The delivery begins.
    Now,
    /// It waits until [`Turns::leave`] returns it.
    Later,
}

/// Each inbox of a component has its own turns, so that the outage of one database does not stop the others.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Subscriber {
    component: ComponentId,
    inbox: Option<StoreInstance>,
}

/// The deliveries of one subscriber.
#[derive(Debug)]
struct Line<T> {
    limit: usize,
    running: usize,
    /// By the position at which each ends, and then by arrival.
    waiting: BTreeMap<(u64, u64), Waiting<T>>,
    /// The position at which each of them starts, with its arrival.
    starts: BTreeSet<(u64, u64)>,
    arrivals: u64,
    /// The sites that have had to wait since the last moment at which none did.
    sites: BTreeMap<Option<CellName>, Share>,
}

#[derive(Debug)]
struct Waiting<T> {
    waiter: T,
    site: Option<CellName>,
    start: u64,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Share {
    /// The end of the site's last delivery.
    position: u64,
    waiting: usize,
}

impl TurnRequest {
    /// The request of a verified delivery for `component`. The question of a log needs no turn: it runs no handler, and has a
    /// short timeout. Nor does an empty delivery, which would wait without counting towards the limit of memory.
    pub fn of(
        desired: &DesiredState,
        component: &ComponentId,
        delivery: &Delivery,
        origins: &BTreeMap<u64, Provenance>,
    ) -> Option<Self> {
        if delivery.is_question() || delivery.messages.is_empty() {
            return None;
        }

        let inbox = inbox_of(desired, component, &delivery.group);
        let most = if inbox.is_some() { MAX_INBOX_TURNS } else { MAX_TURNS };
        let declared = match desired.target(component) {
            Ok(Target::Component(spec)) => spec.limits.concurrency,
            _ => None,
        };
        Some(Self {
            subscriber: Subscriber { component: component.clone(), inbox },
            limit: declared.map_or(most, |count| (count as usize).clamp(1, most)),
            site: origins.values().next().and_then(|origin| origin.site.clone()),
            messages: delivery.messages.len() as u64,
            bytes: delivery.messages.iter().map(|(_, body)| body.len() + BYTES_PER_MESSAGE).sum(),
        })
    }
}

impl<T> Default for Turns<T> {
    fn default() -> Self {
        Self { lines: BTreeMap::new(), waiting_bytes: 0 }
    }
}

impl<T> Turns<T> {
    /// Asks for a turn. A refused delivery has none to leave.
    pub fn enter(&mut self, request: &TurnRequest, waiter: T) -> Result<Turn, Refused> {
        let line = self.lines.entry(request.subscriber.clone()).or_insert_with(Line::new);
        line.limit = request.limit;
        if line.waiting.is_empty() && line.running < line.limit {
            line.running += 1;
            return Ok(Turn::Now);
        }

        // Otherwise the sites with a backlog could fill the memory, and leave no room for the others.
        let is_waiting = line.sites.get(&request.site).is_some_and(|share| share.waiting > 0);
        if is_waiting && self.waiting_bytes + request.bytes > MAX_WAITING_BYTES {
            return Err(Refused::Crowded);
        }
        self.waiting_bytes += request.bytes;
        line.push(request, waiter);
        Ok(Turn::Later)
    }

    /// Ends the turn of a delivery, and returns those that begin instead.
    pub fn leave(&mut self, request: &TurnRequest) -> Vec<T> {
        let Some(line) = self.lines.get_mut(&request.subscriber) else { return Vec::new() };
        line.running = line.running.saturating_sub(1);

        let mut begun = Vec::new();
        while line.running < line.limit
            && let Some(next) = line.pop()
        {
            line.running += 1;
            self.waiting_bytes -= next.bytes;
            begun.push(next.waiter);
        }
        if line.running == 0 {
            self.lines.remove(&request.subscriber);
        }
        begun
    }
}

impl<T> Line<T> {
    fn new() -> Self {
        Self {
            limit: 0,
            running: 0,
            waiting: BTreeMap::new(),
            starts: BTreeSet::new(),
            arrivals: 0,
            sites: BTreeMap::new(),
        }
    }

    fn push(&mut self, request: &TurnRequest, waiter: T) {
        let earliest = self.starts.first().map_or(0, |(start, _)| *start);
        let share = self.sites.entry(request.site.clone()).or_default();
        let start = share.position.max(earliest);
        share.position = start + request.messages;
        share.waiting += 1;

        self.arrivals += 1;
        self.starts.insert((start, self.arrivals));
        let waiting = Waiting { waiter, site: request.site.clone(), start, bytes: request.bytes };
        self.waiting.insert((share.position, self.arrivals), waiting);
    }

    fn pop(&mut self) -> Option<Waiting<T>> {
        let ((_, arrival), next) = self.waiting.pop_first()?;
        self.starts.remove(&(next.start, arrival));
        if let Some(share) = self.sites.get_mut(&next.site) {
            share.waiting -= 1;
        }
        // What a site has got while nobody else wanted it must not count against it later.
        if self.waiting.is_empty() {
            self.sites.clear();
        }
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;

    fn request(limit: usize, site: usize, messages: u64) -> TurnRequest {
        TurnRequest {
            subscriber: Subscriber { component: "chain/office".parse().unwrap(), inbox: None },
            limit,
            site: Some(format!("shop-{site}").parse().unwrap()),
            messages,
            bytes: 1 << 10,
        }
    }

    proptest! {
        /// Each site has some subjects, and replaces each delivery that begins with another of the same size.
        #[test]
        fn sites_with_a_backlog_get_equal_shares_whatever_their_subjects_and_deliveries(
            sites in prop::collection::vec((2..=16usize, 1..=64u64), 2..6),
            limit in 1..4usize,
        ) {
            let of = |site: usize| request(limit, site, sites[site].1);
            let mut turns = Turns::default();
            let mut running = VecDeque::new();
            for _ in 0..limit {
                prop_assert_eq!(turns.enter(&of(0), 0), Ok(Turn::Now));
                running.push_back(0);
            }
            for (site, (subjects, _)) in sites.iter().enumerate() {
                for _ in 0..*subjects {
                    prop_assert_eq!(turns.enter(&of(site), site), Ok(Turn::Later));
                }
            }

            let mut handled = vec![0; sites.len()];
            for _ in 0..500 {
                let begun = turns.leave(&of(running.pop_front().unwrap()));
                prop_assert_eq!(begun.len(), 1);
                let site = begun[0];
                running.push_back(site);
                handled[site] += sites[site].1;
                prop_assert_eq!(turns.enter(&of(site), site), Ok(Turn::Later));

                let spread = handled.iter().max().unwrap() - handled.iter().min().unwrap();
                prop_assert!(spread <= 64, "{handled:?}");
            }

            while let Some(site) = running.pop_front() {
                running.extend(turns.leave(&of(site)));
            }
            prop_assert!(turns.lines.is_empty() && turns.waiting_bytes == 0);
        }
    }

    #[test]
    fn a_single_message_passes_the_backlogs_of_a_thousand_sites_in_every_round() {
        let backlog = |site| request(1, site, 64);
        let mut turns = Turns::default();
        (0..1000).for_each(|site| _ = turns.enter(&backlog(site), site).unwrap());

        for step in 0..3000 {
            let site = turns.leave(&backlog(0))[0];
            turns.enter(&backlog(site), site).unwrap();
            if step % 100 == 0 {
                turns.enter(&request(1, 1000, 1), 1000).unwrap();
                assert_eq!(turns.leave(&backlog(site)), [1000], "step {step}");
            }
        }
    }

    #[test]
    fn a_full_queue_refuses_only_the_sites_that_are_in_it() {
        let large = TurnRequest { bytes: MAX_WAITING_BYTES, ..request(1, 0, 64) };
        let mut turns = Turns::default();
        assert_eq!(turns.enter(&large, "first"), Ok(Turn::Now));
        assert_eq!(turns.enter(&large, "second"), Ok(Turn::Later));
        assert_eq!(turns.enter(&large, "third"), Err(Refused::Crowded));
        assert_eq!(turns.enter(&request(1, 1, 1), "sale"), Ok(Turn::Later));
        assert_eq!(turns.leave(&large), ["sale"]);
    }
}
