//! The deliveries between the nodes, and what a sender knows of the others.

use std::collections::BTreeSet;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use wattle_contracts::id::{NodeId, Subject};
use wattle_contracts::message::{Delivery, DeliveryReply, Group, GroupSite};
use wattle_mesh_core::outbox::{
    Gap, Handling, MessageRouter, OutboxTime, PublishedFrom, Reach, Routes, SendOutcome, Sending,
    SitePublishError,
};
use wattle_sim::rng::Seeded;

use crate::air_gap::{CARRIER, ship};
use crate::app::Declared;
use crate::{Mutant, Run};

pub(crate) const RECEIVER: NodeId = NodeId::from_bytes([9; 32]);

/// A node that makes the logs use copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OlderNode {
    /// The receiver runs 0.3.
    Receiver,
    /// The senders are on trial.
    Senders,
    /// Another node runs 0.3.
    Bystander,
}

/// A delivery that is under way.
pub(crate) struct Flight {
    /// The sender, unless it has crashed or given up.
    pub(crate) sender: Option<usize>,
    pub(crate) sending: Sending,
    pub(crate) stage: Stage,
}

pub(crate) enum Stage {
    /// The sender has yet to find the bodies.
    Planned,
    Sent(Box<Delivery>),
    Handling(Box<Handling>),
    Ended(SendOutcome),
}

/// What one sender knows of the mesh.
pub(crate) struct View<'a> {
    pub(crate) me: NodeId,
    pub(crate) declared: &'a Declared,
    pub(crate) is_connected: bool,
    pub(crate) is_on_ship: bool,
    pub(crate) older: Option<OlderNode>,
}

impl OlderNode {
    pub(crate) fn draw(rng: &mut Seeded) -> Option<Self> {
        [Self::Receiver, Self::Senders, Self::Bystander].get(rng.random_range(0..10)).copied()
    }
}

impl Reach for View<'_> {
    fn connected(&self, _: NodeId) -> bool {
        self.is_connected
    }

    fn serving(&self, group: &Group) -> Vec<NodeId> {
        let runs = group.site.is_none() && self.declared.subscriptions.component(group).is_some();
        Vec::from_iter((runs && self.is_connected).then_some(RECEIVER))
    }

    fn vacated(&self, _: &GroupSite) -> Option<OutboxTime> {
        None
    }

    fn has_handler(&self, group: &Group, subject: &Subject) -> bool {
        self.router().has_handler(group, subject)
    }

    fn gap(&self, group: &Group) -> Option<Gap> {
        let runs = group.site.is_none() && self.declared.subscriptions.component(group).is_some();
        (runs && self.is_on_ship).then(|| Gap {
            site: ship(),
            peer: "hq".parse().unwrap(),
            expect: None,
        })
    }

    fn all_read_envelopes(&self) -> bool {
        self.older.is_none()
    }

    fn reads_envelopes(&self, _: NodeId) -> bool {
        matches!(self.older, None | Some(OlderNode::Bystander))
    }
}

impl Routes for View<'_> {
    fn router(&self) -> MessageRouter<'_> {
        self.declared.router(self.me)
    }

    fn recipients(
        &self,
        from: &PublishedFrom,
        subject: &Subject,
    ) -> Result<BTreeSet<Group>, SitePublishError> {
        Ok(self.declared.subscriptions.recipients(&from.origin, subject).into_iter().collect())
    }
}

impl Declared {
    pub(crate) fn router(&self, me: NodeId) -> MessageRouter<'_> {
        MessageRouter { me, subscriptions: &self.subscriptions, sites: &self.sites }
    }
}

impl Run {
    /// Lets some deliveries advance by one stage, or by one message.
    pub(crate) fn turn_flights(&mut self) {
        let mut flights = std::mem::take(&mut self.flights);
        flights.shuffle(&mut self.rng);
        for flight in flights {
            let flight = if self.advances() { self.advance(flight) } else { Some(flight) };
            self.flights.extend(flight);
        }
    }

    fn advance(&mut self, Flight { sender, sending, stage }: Flight) -> Option<Flight> {
        let lost = || SendOutcome::Lost("timeout".into());
        let is_cut = self.fails() || (!self.receiver.is_connected && sender != Some(CARRIER));
        let stage = match stage {
            Stage::Planned => self.load_bodies(sender?, &sending),
            Stage::Sent(_) if is_cut && self.is(Mutant::AcknowledgesLostDelivery) => {
                Stage::Ended(SendOutcome::Answered(DeliveryReply { handled: 1, stopped: None }))
            }
            Stage::Sent(_) if is_cut => Stage::Ended(lost()),
            Stage::Sent(delivery) => self.begin_handling(*delivery),
            // The sender gives up, and the handler goes on with its message.
            Stage::Handling(handling) if is_cut && sender.is_some() && self.fails() => {
                self.report(sender?, &sending, lost());
                return Some(Flight { sender: None, sending, stage: Stage::Handling(handling) });
            }
            Stage::Handling(handling) => self.handle_next(handling),
            Stage::Ended(outcome) => {
                self.report(sender?, &sending, if is_cut { lost() } else { outcome });
                return None;
            }
        };
        Some(Flight { sender, sending, stage })
    }
}
