//! Each site's share of the space, so that an absent site does not block the others.
//!
//! While there is room, one site may use all of it. Once a message does not fit, the space is divided equally among the
//! queues that use it or that the message is for. A site is *full* if one of its queues exceeds that share, and holds at
//! least twice as much as the recipient that is least behind. The oldest messages of full sites then expire to make room
//! (push-out from the longest queue; Irland, "Buffer Management in a Packet Switch", 1978).
//!
//! If all recipients are about as far behind as the others, no site is full by this rule, and the message is refused.
//! The publisher learns of that, so it is the better loss.
//!
//! All queues share one copy of a message, which frees its space only when the last one lets go. So a message gives way
//! only if all that wait for it are at full sites. A copy of a database's row never does.
//!
//! Neither does a message that is kept until it is handled. If such messages fill a site, new ones for that site are
//! refused, and each other queue gets its share on top of the limit.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::message::{Group, GroupSite};
use wattle_contracts::record::Retention;

use super::{Account, Shortage, Usage, overhead};
use crate::outbox::log::lacks_subscription;
use crate::outbox::{Action, Outbox, Queue, QueueKey, Settled};
use crate::time::Time;

/// Maximum number of a queue's messages that have given way and are not yet deleted from the disk.
const MAX_UNSETTLED: usize = 16_384;

/// The messages that have given way. Their space is free at once, and the disk follows with the next step.
#[derive(Debug, Default)]
pub(super) struct GivenUp {
    /// The actions for the next step.
    actions: BTreeMap<QueueKey, Vec<Action>>,
    /// The queues that have given up messages since they were last empty.
    pub(super) queues: BTreeSet<Group>,
}

/// The messages that are to give way, each with the queues that hold it.
type Victims = BTreeMap<u64, Vec<QueueKey>>;

impl Outbox {
    /// Makes up for all `shortages` of a message for `groups`, or changes nothing and returns the one that remains.
    pub(super) fn push_out<'s>(
        &mut self,
        account: u32,
        groups: &BTreeSet<Group>,
        shortages: &'s [Shortage],
        uncounted: Usage,
    ) -> Result<(), &'s Shortage> {
        let mut victims = Victims::new();
        for shortage in shortages {
            match self.victims(account, groups, shortage) {
                Some(found) => victims.extend(found),
                None if self.may_exceed(account, groups, shortage, uncounted) => {}
                None => return Err(shortage),
            }
        }

        for (sequence, holders) in victims {
            for key in holders {
                let queue = self.queues.get_mut(&key);
                let action = queue.and_then(|queue| queue.give_up(&key.group, sequence));
                // The release ends the link to its row, which would otherwise wait again.
                self.log_settled(sequence, &key.group, &Settled::Expired);
                self.release(sequence, &key.group);
                self.space.given_up.queues.insert(key.group.clone());
                self.space.given_up.actions.entry(key).or_default().extend(action);
            }
            self.next_check = Time::ZERO;
        }
        Ok(())
    }

    /// Asks the driver to store that messages have given way.
    pub(in crate::outbox) fn settle_given_up(&mut self, actions: &mut Vec<Action>) {
        for (key, expired) in std::mem::take(&mut self.space.given_up.actions) {
            self.carried.drop_unconfirmed(&key, expired, actions);
        }
    }

    /// Adds to the `problem` of a queue that its messages give way, if they do.
    pub(in crate::outbox) fn with_space_problem(
        &self,
        group: &Group,
        problem: Option<String>,
    ) -> Option<String> {
        if !self.space.given_up.queues.contains(group) {
            return problem;
        }
        let why = "its site holds more than its share of a full queue, so its oldest messages expire \
                   to make room for other recipients: raise `max_messages` or `max_size` of their provider";
        Some(problem.map_or_else(|| why.into(), |problem| format!("{problem}; {why}")))
    }

    /// The oldest messages of full sites that together make up for `shortage`, if there are enough.
    fn victims(
        &self,
        account: u32,
        groups: &BTreeSet<Group>,
        shortage: &Shortage,
    ) -> Option<Victims> {
        let weights = self.weights(account, shortage, |_| true);
        let full_sites = full_sites(&weights, groups, shortage);
        let at_full_sites = weights.iter().filter_map(|(group, weight)| {
            // Messages that have lost their subscriber wait for as long as `keep` says.
            group
                .site
                .as_ref()
                .filter(|site| full_sites.contains(site) && !lacks_subscription(group))?;
            let (key, queue) = self.queues.get_key_value(&QueueKey::own((*group).clone()))?;
            let unsettled = queue.len().saturating_sub(queue.held(|_| true));
            (unsettled < MAX_UNSETTLED).then_some((*weight, key, queue))
        });
        let mut yielding: Vec<(u64, &QueueKey, &Queue)> = at_full_sites.collect();
        yielding.sort_by_key(|(weight, ..)| Reverse(*weight));

        let mut victims = Victims::new();
        let mut freed = 0;
        for (_, _, queue) in yielding.iter().filter(|(_, key, _)| shortage.concerns(&key.group)) {
            let accounts = self.space.sharing(account).filter(|(_, one)| !one.never_expires());
            for sequence in oldest_first(accounts.map(|(index, _)| queue.held_in(index))) {
                let Some(held) = self.messages.get(sequence) else { continue };
                let is_in_database =
                    self.copies.id_of(sequence).is_some() && self.node_log_of(sequence).is_none();
                if is_in_database || victims.contains_key(&sequence) {
                    continue;
                }
                let holders = yielding.iter().filter(|(.., queue)| queue.can_give_up(sequence));
                let holders: Vec<QueueKey> = holders.map(|(_, key, _)| (*key).clone()).collect();
                if holders.len() != held.queues as usize {
                    continue;
                }

                let counted =
                    holders.iter().map(|key| &key.group).filter(|one| shortage.concerns(one));
                let bytes = u64::from(held.size) + overhead(counted);
                freed += shortage.unit.of(Usage { messages: 1, bytes });
                victims.insert(sequence, holders);
                if freed >= shortage.amount {
                    return Some(victims);
                }
            }
        }
        None
    }

    /// Whether a message is accepted despite `shortage`: a full site holds messages that must stay, and each of `groups` is
    /// elsewhere, with less than an equal share of as many. The `uncounted` messages may all be for it.
    fn may_exceed(
        &self,
        account: u32,
        groups: &BTreeSet<Group>,
        shortage: &Shortage,
        uncounted: Usage,
    ) -> bool {
        let weights = self.weights(account, shortage, |_| true);
        let full_sites = full_sites(&weights, groups, shortage);
        let is_full =
            |group: &Group| group.site.as_ref().is_some_and(|site| full_sites.contains(site));

        let mut kept = self.weights(account, shortage, Account::never_expires);
        kept.retain(|group, _| is_full(group) && shortage.concerns(group));
        let most = kept.into_values().max().unwrap_or(0);

        let newcomers = groups.iter().filter(|group| !weights.contains_key(*group)).count();
        let queues = (weights.len() + newcomers) as u64;
        groups.iter().all(|group| {
            let weight = weights.get(group).copied().unwrap_or(0) + shortage.unit.of(uncounted);
            !is_full(group) && weight.saturating_mul(queues) < most
        })
    }

    /// What each queue holds in the space of `account`, of the accounts that `counts` selects.
    fn weights(
        &self,
        account: u32,
        shortage: &Shortage,
        counts: impl Fn(&Account) -> bool,
    ) -> BTreeMap<&Group, u64> {
        let mut weights = BTreeMap::<&Group, u64>::new();
        for (_, sharing) in self.space.sharing(account).filter(|(_, one)| counts(one)) {
            for (group, usage) in &sharing.queues {
                *weights.entry(group).or_default() += shortage.unit.of(*usage);
            }
        }
        weights
    }
}

impl Account {
    fn never_expires(&self) -> bool {
        self.limits.keep == Some(Retention::UntilHandled)
    }
}

impl Shortage {
    /// Whether the messages of `group` count against the limit that is reached.
    fn concerns(&self, group: &Group) -> bool {
        self.app.as_ref().is_none_or(|app| *app == group.app)
    }
}

/// The sites that must give way to a message for `recipients`, given what each queue holds.
fn full_sites<'a>(
    weights: &BTreeMap<&'a Group, u64>,
    recipients: &BTreeSet<Group>,
    shortage: &Shortage,
) -> BTreeSet<&'a GroupSite> {
    let mut longest = BTreeMap::<&GroupSite, u64>::new();
    for (group, weight) in weights {
        if let Some(site) = &group.site {
            let most = longest.entry(site).or_default();
            *most = (*most).max(*weight);
        }
    }

    // One subscriber of a site does not push out the messages of another one there.
    let behind = |recipient: &Group| match &recipient.site {
        Some(site) => longest.get(site).copied().unwrap_or(0),
        None => weights.get(recipient).copied().unwrap_or(0),
    };
    let least_behind = recipients.iter().map(behind).min().unwrap_or(0);

    // A recipient in another app counts too: the message is refused for it if this app has no room.
    let users = weights.keys().filter(|group| shortage.concerns(group)).count();
    let is_user = |group: &Group| shortage.concerns(group) && weights.contains_key(group);
    let newcomers = recipients.iter().filter(|group| !is_user(group)).count();
    let share = shortage.unit.of(shortage.used) / (users + newcomers).max(1) as u64;

    longest.retain(|_, weight| *weight > share && *weight >= least_behind.saturating_mul(2));
    longest.into_keys().collect()
}

/// Merges ascending runs of sequences.
fn oldest_first<I: Iterator<Item = u64>>(
    runs: impl Iterator<Item = I>,
) -> impl Iterator<Item = u64> {
    let mut runs: Vec<_> = runs.map(Iterator::peekable).collect();
    std::iter::from_fn(move || {
        let heads = runs.iter_mut().filter_map(|run| Some((*run.peek()?, run)));
        heads.min_by_key(|(head, _)| *head)?.1.next()
    })
}
