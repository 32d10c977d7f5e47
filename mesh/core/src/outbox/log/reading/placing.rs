//! Gives a row its places in the queues that it waits for, with or without a copy on the node's disk.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{CellName, ComponentId, Subject};
use wattle_contracts::message::{Formers, Group, IdOwner, MessageId, Stamp};

use super::ALL;
use super::routing::{Checked, formerly};
use crate::outbox::carried::is_parked_across_gap;
use crate::outbox::copies::partial_id;
use crate::outbox::log::links::{Link, LinkDetails};
use crate::outbox::log::store::{Progress, Row, State};
use crate::outbox::log::{Log, LogContext, LogOutput, RETRY_DELAY, lacks_subscription};
use crate::outbox::transactional::{is_node_writer, outbox_of};
use crate::outbox::{Outbox, OutboxTime, PublishedThrough, QueueKey};

/// A message that is also stored on the node's disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopiedMessage {
    /// Its sequence in the outbox.
    pub sequence: u64,
    /// Its subject.
    pub subject: Subject,
    /// Its stamped body.
    pub body: Vec<u8>,
    /// The time from which its age counts.
    pub taken: OutboxTime,
    /// Its provider, with its stable id.
    pub through: Option<PublishedThrough>,
    /// Its queues.
    pub groups: BTreeSet<Group>,
}

/// The queues that can share one message in the outbox have the same of this.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Kind {
    is_copied: bool,
    /// Whether the copy lacks a queue that needs the row.
    is_partial: bool,
    is_first: bool,
    is_again: bool,
    formerly: Vec<Group>,
    since: u64,
}

impl Outbox {
    /// Finds the open queues of a row that lack it and have room, and leaves it out of the others.
    pub(super) fn sort_queues(
        &mut self,
        log: &mut Log,
        row: &Row,
        checked: &Checked,
        (is_recorded, is_unsent): (bool, bool),
        cx: LogContext<'_>,
    ) -> BTreeMap<Kind, Vec<Group>> {
        let limit = checked.from.through.as_ref().and_then(|through| through.limits.max_messages);
        let limit = limit.map_or(self.config.max_messages, |most| most as usize);
        // A log on the node is within the limits of its queues, which can count only the messages that they hold.
        let limit = if log.is_on_node() { ALL } else { limit };
        let position = row.key.position;
        let is_counted = position <= log.reading.counted;

        let (mut taking, mut is_whole) = (Vec::new(), true);
        for (queue, progress) in row.progress.iter().filter(|(_, one)| one.state.is_open()) {
            if self.holds_row(log.id, &row.key, queue) {
                is_whole = false;
                continue;
            }
            let loading = &mut self.subscriber(log, queue).loading;
            loading.limit = limit;
            loading.has_lacked = true;
            if lacks_subscription(queue) {
                loading.sample = Some((checked.from.clone(), checked.subject.clone()));
            }
            let needs_copy = *loading.needs_copies.get_or_insert_with(|| needs_copies(queue, cx));
            let is_parked = is_parked_here(progress);
            if is_parked
                || (loading.takes_rows() && (needs_copy || self.has_room(queue, loading, 1)))
            {
                is_whole &= !is_parked && !lacks_subscription(queue);
                taking.push((queue, progress, needs_copy && !is_parked));
            } else {
                is_whole = false;
                loading.leave_out(position);
                loading.left_out += usize::from(!is_counted);
            }
        }

        // Without recorded recipients, the next reader takes the queues that a copy lacks for handled.
        // It also needs the stored subscriptions, to find the successor of a group that the copy has.
        let copies_all = !is_recorded
            && is_whole
            && log.has_stored_history()
            && taking.iter().any(|(.., needs_copy)| *needs_copy);
        let mut sorted: BTreeMap<Kind, Vec<Group>> = BTreeMap::new();
        for (queue, progress, needs_copy) in taking {
            if needs_copy && !is_recorded && !copies_all {
                let loading = &mut self.subscriber(log, queue).loading;
                loading.leave_out(position);
                loading.left_out += usize::from(!is_counted);
                continue;
            }
            let is_copied = (needs_copy || copies_all) && row.has_body();
            // An app that writes rows by itself may use an id again.
            let writer = &row.key.writer.name;
            let is_of_node = log.is_on_node() || is_node_writer(writer);
            let formerly =
                if is_unsent { Vec::new() } else { log.stand_ins(row, &checked.subject, queue) };
            let kind = Kind {
                is_copied,
                is_partial: false,
                is_first: progress.state == State::Waiting && is_of_node && !is_copied,
                is_again: (is_again(progress) && log.may_share_inbox(row, queue))
                    || log.may_mislead((row, &checked.subject), queue, &formerly),
                formerly,
                since: if copies_all { 0 } else { progress.since },
            };
            sorted.entry(kind).or_default().push(queue.clone());
        }

        let open = row.progress.values().filter(|one| one.state.is_open()).count();
        let marked = |(kind, queues): (Kind, Vec<Group>)| {
            (Kind { is_partial: queues.len() < open, ..kind }, queues)
        };
        sorted.into_iter().map(marked).collect()
    }

    /// Gives a row one place in `queues`.
    pub(super) fn place(
        &mut self,
        log: &mut Log,
        (row, checked): (&Row, &Checked),
        (kind, is_unsent): (Kind, bool),
        queues: Vec<Group>,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) {
        let Some(first) = queues.first().and_then(|queue| row.progress.get(queue)) else { return };
        let age = log.clock(cx.time).saturating_sub(first.since);
        let taken = OutboxTime(cx.time.0.saturating_sub(age));
        let groups: BTreeSet<Group> = queues.iter().cloned().collect();
        let link = link_of(log, row, checked, first, cx);
        let Kind { is_copied, is_first, is_again, .. } = kind;
        let mut link = Link { is_copied, is_first, is_again, is_unsent, ..link };
        if !kind.formerly.is_empty() {
            link.details.get_or_insert_default().formerly = kind.formerly;
        }

        let (subject, through) = (&checked.subject, checked.from.through.as_ref());
        let sequence = if kind.is_copied {
            let mut formers = Formers::default();
            if cx.routes.all_read_envelopes() {
                formers.groups = link.formerly().to_vec();
                formers.inherited = log.inherited.about([row.key.id()]);
                // Usually the id names the outbox already.
                let owner = IdOwner::of(row.key.id().publisher);
                formers.outbox = log.outbox.filter(|own| {
                    owner != Some(IdOwner::Store(*own)) && cx.desired.hardening().is_some()
                });
            }
            let body = Stamp::wrap_formers(&formers, link.stamp().wrap(&row.body));
            self.copy((row.key.id(), kind.is_partial), (body, checked), taken, groups, out)
        } else {
            // Only a first delivery from the node's disk takes room from new messages.
            let account = if log.is_on_node() && first.state != State::Again {
                self.space.account(through)
            } else {
                self.space.carried_account(through)
            };
            let size = usize::try_from(row.size).unwrap_or(usize::MAX);
            Some(self.accept(taken, account, subject, size, groups))
        };

        let is_counted = row.key.position <= log.reading.counted;
        for queue in &queues {
            let loading = &mut self.subscriber(log, queue).loading;
            if sequence.is_none() {
                loading.leave_out(row.key.position);
                loading.left_out += usize::from(!is_counted);
                loading.not_before = Some(cx.now.plus(RETRY_DELAY));
            } else if loading.is_refilling {
                loading.resume = Some(row.key.position);
                loading.left_out = loading.left_out.saturating_sub(is_counted.into());
            }
            loading.has_uncopied |= !kind.is_copied;
            loading.last_placed = sequence.unwrap_or(loading.last_placed);
        }
        let Some(sequence) = sequence else { return };

        log.deadlines.extend(link.stamp().deadline.map(|deadline| (deadline, sequence)));
        let body = (!kind.is_copied && row.has_body()).then_some(&row.body);
        self.logs.links.insert(sequence, link, body);
        if !kind.is_copied {
            self.written(sequence, true);
        }
        for (group, progress) in queues.into_iter().filter_map(|it| row.progress.get_key_value(&it))
        {
            let Some(queue) = self.queues.get_mut(&QueueKey::own(group.clone())) else { continue };
            if is_parked_here(progress) {
                queue.forget(sequence, self.next);
                queue.park(sequence, subject.clone(), progress.note.clone());
            } else {
                // It may have been in flight when this node stopped.
                let doubt = if log.reading.has_caught_up { 0 } else { self.config.window };
                queue.resume(sequence, progress.attempts, doubt);
            }
        }
    }

    /// Accepts a copy, if the node's disk has room for it.
    fn copy(
        &mut self,
        (id, is_partial): (MessageId, bool),
        (body, checked): (Vec<u8>, &Checked),
        taken: OutboxTime,
        groups: BTreeSet<Group>,
        out: &mut LogOutput,
    ) -> Option<u64> {
        let through = checked.from.through.clone();
        let relayed = Some(if is_partial { partial_id(id) } else { id });
        let through = through.map(|through| PublishedThrough { relayed, ..through });
        let subject = checked.subject.clone();
        let sequence = self.publish(taken, &subject, body.len(), &groups, through.as_ref()).ok()?;
        out.copies.push(CopiedMessage { sequence, subject, body, taken, through, groups });
        Some(sequence)
    }

    /// Links the copies of a row that an earlier run has left on the node's disk. Returns whether it has had a whole one.
    pub(super) fn link_copies(
        &mut self,
        log: &mut Log,
        row: &mut Row,
        checked: &Checked,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) -> bool {
        let id = row.key.id();
        let was_copied = self.copies.is_whole(id);
        let is_new = row.progress.is_empty();
        self.copies.forget(id);
        for sequence in self.copies.sequences_of(id) {
            if self.logs.links.get(sequence).is_some() {
                continue;
            }
            let waiting = log.progress(State::Waiting, row, cx);
            let mut link = Link { is_copied: true, ..link_of(log, row, checked, &waiting, cx) };
            let holders = self.holders_of(sequence);
            // The envelope is the same for all of them.
            let mut each =
                holders.iter().map(|(queue, _)| log.stand_ins(row, &checked.subject, queue));
            let mut formerly = each.next().unwrap_or_default();
            each.for_each(|others| formerly.retain(|group| others.contains(group)));
            if !formerly.is_empty() {
                link.details.get_or_insert_default().formerly = formerly;
            }
            log.deadlines.extend(link.stamp().deadline.map(|deadline| (deadline, sequence)));
            self.logs.links.insert(sequence, link, None);

            for (queue, parked) in holders {
                // It would overtake an earlier row, or the log has missed its reply. An inbox recognizes it in its new place.
                let held = self.queues.get(&QueueKey::own(queue.clone()));
                let has_ended = held.is_some_and(|held| held.attempts(sequence).is_none());
                let is_replaced = (self.subscriber(log, &queue).loading.has_lacked || has_ended)
                    && parked.is_none()
                    && log.knows_inbox(&queue);
                let known = row.progress.get(&queue).map(|progress| progress.state);
                let held = self.queues.get_mut(&QueueKey::own(queue.clone()));
                if let Some((held, progress)) = held.zip(row.progress.get(&queue)) {
                    held.resume(sequence, progress.attempts, 0);
                }
                let waits = matches!(known, Some(State::Waiting | State::Again));
                if is_new || (waits && parked.is_some()) {
                    let progress = match parked {
                        Some(note) => Progress { state: State::Parked, note, ..waiting.clone() },
                        None => waiting.clone(),
                    };
                    log.record(row, &queue, Some(progress));
                }
                // Another leader may have settled it meanwhile, or handed it over.
                if is_replaced || row.progress.get(&queue).is_none_or(|one| !one.state.is_open()) {
                    self.withdraw(sequence, &queue, out);
                }
            }
        }
        was_copied
    }

    /// Deletes the copies that have neither a row nor a subscriber, which would use up their queue's space for good. Another
    /// leader has settled such a row, or a restore has taken it back.
    pub(super) fn withdraw_orphans(&mut self, log: &Log, cx: LogContext<'_>, out: &mut LogOutput) {
        // A copy does not name its log.
        if self.logs.open.values().any(|other| !other.reading.has_caught_up) {
            return;
        }

        let logs = self.logs.open.values().chain([log]);
        let stores: BTreeSet<&ComponentId> = logs.map(|log| &log.name.store).collect();
        let is_own = |sequence: &u64| {
            let held = self.messages.get(*sequence);
            let through = held.and_then(|held| self.space.through(held.account));
            let store = through.and_then(|through| outbox_of(cx.desired, &through.provider));
            store.is_some_and(|store| stores.contains(&store))
        };
        let unlinked = self.copies.sequences().filter(|it| self.logs.links.get(*it).is_none());
        let subscriptions = cx.routes.router().subscriptions;
        for sequence in unlinked.filter(is_own).collect::<Vec<_>>() {
            for (queue, _) in self.holders_of(sequence) {
                let held = self.queues.get(&QueueKey::own(queue.clone()));
                let subject = held.and_then(|held| held.subject(sequence));
                let is_refused = subject.is_some_and(|it| !subscriptions.takes(&queue, &it));
                if is_refused && !is_carried(&queue, cx) {
                    self.withdraw(sequence, &queue, out);
                }
            }
        }
    }

    /// Follows the queues that have begun to need copies, and those whose group may have returned.
    pub(in crate::outbox::log) fn review_loading(
        &mut self,
        log: &mut Log,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) {
        self.logs.links.bookmarks.begin(cx.routes.router().me, self.next);

        let mut uncopied = Vec::new();
        for (queue, subscriber) in &mut log.subscribers {
            let loading = &mut subscriber.loading;
            let held = self.queues.get(&QueueKey::own(queue.clone()));
            let count = held.map_or(0, |held| held.len()) + loading.left_out;

            loading.needs_copies = (count > 0).then(|| needs_copies(queue, cx));
            // After a restart, later copies would leave before the rows without one are read.
            if loading.has_uncopied && loading.needs_copies == Some(true) {
                loading.has_uncopied = false;
                uncopied.push(queue.clone());
            }

            // A site that rolls back subscribes again without any change of the declaration.
            if let Some((from, subject)) = loading.sample.as_ref().filter(|_| count > 0) {
                let recipients = cx.routes.recipients(from, subject).unwrap_or_default();
                if recipients.iter().any(|recipient| queue.declared().includes(recipient)) {
                    loading.sample = None;
                    log.reading.read_again_after(0);
                }
            }
        }
        for queue in uncopied {
            // A later row may have a copy already, for the sake of another queue, and must stay behind them.
            let mut has_begun = false;
            let is_meant = |link: &Link| {
                has_begun |= !link.is_copied;
                has_begun
            };
            self.withdraw_waiting(log, &queue, is_meant, out);
        }
    }
}

/// Whether a message waits for an operator at this log. Only the node that has packed it can follow it across an air gap.
pub(super) fn is_parked_here(progress: &Progress) -> bool {
    progress.state == State::Parked && !is_parked_across_gap(&progress.note)
}

/// See [`Stamp::is_again`]. A message from another group has never been sent to this one.
fn is_again(progress: &Progress) -> bool {
    progress.state != State::Waiting && formerly(progress).is_empty()
}

/// Whether a node of 0.3 or a bundle may be involved in the messages of `queue`.
fn needs_copies(queue: &Group, cx: LogContext<'_>) -> bool {
    (!lacks_subscription(queue) && !cx.routes.all_read_envelopes()) || is_carried(queue, cx)
}

/// Whether a bundle may carry the messages of `queue`.
pub(in crate::outbox::log) fn is_carried(queue: &Group, cx: LogContext<'_>) -> bool {
    let mut online = cx.routes.router().subscriptions.online_sites().keys();
    cx.routes.gap(queue).is_some() || online.any(|site| cx.routes.needs_line_of(site, queue))
}

fn link_of(
    log: &Log,
    row: &Row,
    checked: &Checked,
    progress: &Progress,
    cx: LogContext<'_>,
) -> Link {
    let site = checked.from.site.as_ref().filter(|site| site.label() == CellName::LABEL);
    let site = site.filter(|site| !site.contains(cx.desired.labels()));
    let details = LinkDetails {
        deadline: checked.from.to.as_ref().and_then(|to| to.deadline),
        site: site.and_then(|site| site.value().parse().ok()),
        formerly: Vec::new(),
    };
    // An inbox of 0.3 takes all below the floor for handled, also after its upgrade. A retained message may yet go to it.
    let retained_from = log.usage.lowest.get(&row.key.id().publisher).copied().unwrap_or(0);
    let floor =
        if cx.routes.all_read_envelopes() { row.floor } else { row.floor.min(retained_from) };
    Link {
        log: log.id,
        key: row.key.clone(),
        floor,
        since: progress.since,
        seen: progress.seen,
        is_on_node: log.is_on_node(),
        is_copied: false,
        is_first: false,
        is_again: false,
        is_unsent: false,
        was_sent: false,
        is_first_copy: false,
        details: (details != LinkDetails::default()).then(|| Box::new(details)),
    }
}
