//! The dissemination of new records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rand::Rng;
use rand::seq::index;
use wattle_contracts::control::{ElementId, RecordMessage};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::Record;

use super::batch::batches;
use super::hand_over::Pushed;
use super::ranges::{Element, Kind};
use super::reconcile::LINE_BYTES;
use super::{
    BULK_UPDATE_THRESHOLD, EAGER_SYNC_PEERS, FRESH_BYTES, Output, RUMOUR_BATCH_DELAY, RUMOUR_BYTES,
    RUMOUR_FANOUT, RUMOUR_FANOUT_AFTER_PARTITION, Records, rumours, set,
};
use crate::rights::Rights;
use crate::time::Time;

/// Up to `count` different peers, without `except`, each as likely as the others.
pub(super) fn sample(
    peers: &BTreeSet<NodeId>,
    except: Option<NodeId>,
    count: usize,
    rng: &mut impl Rng,
) -> Vec<NodeId> {
    let except = except.filter(|peer| peers.contains(peer));
    let place = except.map(|except| peers.range(..except).count());
    let others = peers.len() - usize::from(place.is_some());
    index::sample(rng, others, count.min(others))
        .into_iter()
        .map(|at| if place.is_some_and(|place| place <= at) { at + 1 } else { at })
        .filter_map(|at| peers.iter().nth(at).copied())
        .collect()
}

impl Records {
    /// Forwards new records to peers that are not known to have them.
    pub(super) fn spread(
        &mut self,
        now: Time,
        news: &[ElementId],
        from: Option<NodeId>,
        rng: &mut impl Rng,
        out: &mut Vec<Output>,
    ) {
        if !news.is_empty() {
            self.changed = now;
        }
        self.offer_to_leaves(now, news, out);
        self.offer_to_addressees(news, out);
        self.offer_to_metered(news, from, out);
        let (summaries, news): (Vec<ElementId>, Vec<ElementId>) =
            news.iter().copied().partition(|id| self.is_summary(id));
        self.offer(&summaries, from, rng, out);
        if news.is_empty() {
            return;
        }
        self.unproductive_rounds = 0;
        let bytes = self.bytes_of(news.iter());
        if bytes > RUMOUR_BYTES && news.len() > 1 {
            return;
        }
        // Many records at once were held up by a partition, and arrive from all sides anyway. Most
        // nodes derive the superseded writes themselves when they receive the winning ones.
        let is_urgent = |id| self.set.ranges.get(id).is_some_and(|e| e.kind == Kind::Current);
        let times = if !news.iter().any(is_urgent)
            || self.bytes_of(self.rumours.told()) + bytes > RUMOUR_BYTES.max(bytes)
        {
            0
        } else if news.len() > BULK_UPDATE_THRESHOLD {
            1
        } else if self.is_settled() {
            RUMOUR_FANOUT
        } else {
            RUMOUR_FANOUT_AFTER_PARTITION
        };
        let wait = if self.is_settled() { Duration::ZERO } else { RUMOUR_BATCH_DELAY };
        self.rumours.hear(now, &news, times, wait);
        if let Some(from) = from {
            self.rumours.exchange(now, from, &news);
        }
        self.tell(now, from, rng, out);
    }

    /// Sends rumours, to as many peers as the budget allows now.
    pub(super) fn tell(
        &mut self,
        now: Time,
        except: Option<NodeId>,
        rng: &mut impl Rng,
        out: &mut Vec<Output>,
    ) {
        self.rumours.among_few(self.peers.len() + self.remote_peers.len() <= EAGER_SYNC_PEERS);
        // Pick as many peers in other cells as in this one.
        let mut peers = sample(&self.peers, except, rumours::RUMOUR_BURST as usize, rng);
        let mut remote_peers =
            sample(&self.remote_peers, except, rumours::RUMOUR_BURST as usize, rng);
        let most = peers.len().max(remote_peers.len());
        if most == 0 {
            return self.rumours.stop_rumours();
        }
        let (count, told) = self.rumours.tell(now, most);
        peers.truncate(count as usize);
        remote_peers.truncate(count as usize);
        for to in peers.into_iter().chain(remote_peers) {
            let news = self.rumours.exchange(now, to, &told);
            self.send_unasked(to, news, out);
        }
    }

    /// Sends the recently received records to a peer whose hash differs, since they are the likely
    /// difference.
    pub(super) fn send_fresh(&mut self, now: Time, to: NodeId, out: &mut Vec<Output>) {
        let mut bytes = 0;
        let fresh = self.rumours.fresh(now, to).filter(|id| self.set.compared().get(id).is_some());
        let fresh = fresh.copied().take_while(|id| {
            bytes += self.set.ranges.get(id).map_or(0, |element| self.cost(element));
            bytes <= FRESH_BYTES
        });
        let fresh: Vec<_> = fresh.collect();
        let news = self.rumours.exchange(now, to, &fresh);
        self.send_unasked(to, news, out);
    }

    /// Pushes or offers elements that the peer may have already.
    fn send_unasked(&self, to: NodeId, ids: Vec<ElementId>, out: &mut Vec<Output>) {
        let (pushed, offered) = self.push_or_offer(to, ids);
        self.send(to, pushed, out);
        for lines in self.batches(offered, |_| LINE_BYTES) {
            out.push(Output::Send { to, message: RecordMessage::Have(lines) });
        }
    }

    fn bytes_of<'a>(&self, ids: impl Iterator<Item = &'a ElementId>) -> usize {
        ids.filter_map(|id| self.set.ranges.get(id)).map(|element| self.cost(element)).sum()
    }

    /// The encoded size of an element's record, in bytes.
    pub(super) fn cost(&self, element: &Element) -> usize {
        match element.kind {
            Kind::Current => self.set.size_of(&element.record.key).unwrap_or(0),
            Kind::Lost => set::size(&element.record).unwrap_or(0),
        }
    }

    /// Whether `peer` may be sent `record`.
    pub(super) fn may_have(&self, peer: NodeId, record: &Record) -> bool {
        self.may_send(peer, &record.key) && !self.is_withheld_from(peer, record)
    }

    /// Sends these elements to a peer, as many as fit into one answer.
    pub(super) fn send(
        &self,
        to: NodeId,
        ids: impl IntoIterator<Item = ElementId>,
        out: &mut Vec<Output>,
    ) {
        let elements = ids.into_iter().filter_map(|id| self.set.ranges.get(&id));
        let elements = elements.filter(|element| self.may_have(to, &element.record));
        // Records that grant rights go first, or those that need them would be refused until the next round.
        let mut elements: Vec<&Element> = elements.collect();
        elements.sort_by_key(|element| Rights::rank(&element.record.key));
        let lists = self.batches(elements, |element| self.cost(element));
        for list in lists {
            let of = |kind| {
                let of_kind = list.iter().filter(move |element| element.kind == kind);
                of_kind.map(|element| Record::clone(&element.record)).collect()
            };
            let message = RecordMessage::Push { current: of(Kind::Current), lost: of(Kind::Lost) };
            out.push(Output::Send { to, message });
        }
    }

    pub(super) fn pushed(
        &mut self,
        moment: super::Moment,
        from: NodeId,
        mut current: Vec<Record>,
        lost: Vec<Record>,
        rng: &mut impl Rng,
        out: &mut Vec<Output>,
    ) {
        // Records that grant rights come before the records that need them.
        current.sort_by_key(|record| Rights::rank(&record.key));
        let (mut news, mut newer_here) = (Vec::new(), Vec::new());
        // After a partition, the same records arrive from all sides. Each duplicate means one peer
        // fewer to forward to.
        if !self.is_settled() {
            let holds = |r: &&Record| self.set.version(&r.key) == Some(r.version);
            let known = current.iter().filter(holds).filter_map(|r| set::current_id(&r.key).ok());
            self.rumours.is_known(known.collect::<Vec<_>>());
        }
        let addressed = Pushed::addressed(&current, &lost);
        for record in current {
            match self.take(moment, record, &mut newer_here, out) {
                Ok(taken) => news.extend(taken),
                Err(reason) => out.push(Output::Refused { from: Some(from), reason }),
            }
        }
        for record in lost {
            if let Ok(id) = set::lost_id(&record.key, record.version) {
                newer_here.retain(|newer| *newer != id);
            }
            match self.take_lost(moment.1, Arc::new(record), out) {
                Ok(taken) => news.extend(taken),
                Err(reason) => out.push(Output::Refused { from: Some(from), reason }),
            }
        }
        newer_here.sort();
        newer_here.dedup();
        self.announce_withheld(from, &newer_here, out);
        self.send(from, newer_here, out);
        self.send_receipts(from, addressed, out);
        // As a rumour, a record that is being handed over would return to the nodes that have dropped it.
        news.retain(|id| self.set.ranges.get(id).is_none_or(|new| !self.is_misplaced(&new.record)));
        self.spread(moment.0, &news, Some(from), rng, out);
    }

    pub(super) fn batches<T>(
        &self,
        items: impl IntoIterator<Item = T>,
        cost: impl Fn(&T) -> usize,
    ) -> Vec<Vec<T>> {
        batches(items, cost, self.limits.message_bytes, self.limits.answer_bytes)
    }
}
