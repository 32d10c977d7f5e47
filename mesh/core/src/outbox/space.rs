//! The outbox's space, and each app's share of it.
//!
//! A message counts against every app that it waits for. An app's limit is a multiple of the space
//! that is still free (Choudhury and Hahne's dynamic queue length threshold), so an app that never
//! takes its messages leaves room for the others, however many apps there are.
//!
//! A provider that sets the size of its queue has that space to itself, and does not count here.
//! So does one whose messages cross an air gap, since they wait for weeks.
//!
//! Within either space, a site that holds too much gives way to the others ([`sites`]).

mod sites;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, ComponentId};
use wattle_contracts::message::{Group, MessageId};
use wattle_contracts::record::QueueLimits;

use self::sites::GivenUp;
use super::{MessageRouter, Outbox, OutboxTime};

/// The overhead of a message in the queue of one site, in bytes. It bounds the memory of messages
/// that wait for many sites.
const BYTES_PER_SITE: u64 = 64;

/// An app's limit as a multiple of the free space. Alone, it can fill three quarters.
const SHARE_OF_FREE_SPACE: u64 = 3;

/// Whether an app that holds `held` units of a shared resource may take more while `free` are left.
pub fn is_within_share(held: u64, free: u64) -> bool {
    held < free.saturating_mul(SHARE_OF_FREE_SPACE)
}

/// The provider that accepted a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedThrough {
    /// The provider.
    pub provider: ComponentId,
    /// Its limits at that time. They apply if it is no longer declared.
    pub limits: QueueLimits,
    /// The stable id of a message from the provider's outbox in a database. Its body is stamped.
    pub relayed: Option<MessageId>,
}

/// A message that is held; its body is on disk.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) taken: OutboxTime,
    /// Its size with the overhead, in bytes.
    pub(super) size: u32,
    /// The index of its provider's [`Account`].
    pub(super) account: u32,
    /// Number of queues that have not settled it.
    pub(super) queues: u32,
}

/// A number of messages and their size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Usage {
    messages: usize,
    bytes: u64,
}

impl Usage {
    fn plus(self, other: Self) -> Self {
        let bytes = self.bytes.saturating_add(other.bytes);
        Self { messages: self.messages + other.messages, bytes }
    }

    /// Subtracts a queue's overhead, and the message itself if that queue `is_last`.
    fn release(&mut self, held: &Held, group: &Group, is_last: bool) {
        let size = if is_last { held.size.into() } else { 0 };
        self.messages = self.messages.saturating_sub(is_last.into());
        self.bytes = self.bytes.saturating_sub(size + overhead([group]));
    }
}

/// One of the two measures of a [`Usage`].
#[derive(Debug, Clone, Copy)]
enum Unit {
    Messages,
    Bytes,
}

impl Unit {
    const ALL: [Self; 2] = [Self::Messages, Self::Bytes];

    fn of(self, usage: Usage) -> u64 {
        match self {
            Self::Messages => usage.messages as u64,
            Self::Bytes => usage.bytes,
        }
    }
}

/// A limit that leaves no room for a new message.
#[derive(Debug)]
struct Shortage {
    /// The app that has used up its share; `None` if the whole space is full.
    app: Option<AppName>,
    unit: Unit,
    /// The messages that count against the limit.
    used: Usage,
    /// The space that must be freed, in `unit`.
    amount: u64,
}

fn overhead<'a>(groups: impl IntoIterator<Item = &'a Group>) -> u64 {
    groups.into_iter().filter(|group| group.site.is_some()).count() as u64 * BYTES_PER_SITE
}

/// The messages of one provider, in total, and by the app and the queue that they wait for.
#[derive(Debug, Default)]
struct Account {
    provider: Option<ComponentId>,
    limits: QueueLimits,
    total: Usage,
    apps: BTreeMap<AppName, Usage>,
    queues: BTreeMap<Group, Usage>,
    /// Whether they came in bundles.
    is_carried: bool,
    /// Whether some are in a queue that crosses an air gap.
    is_crossing: bool,
}

impl Account {
    fn has_own_space(&self) -> bool {
        self.limits.has_own_space() || self.is_carried || self.is_crossing
    }
}

/// The space in use.
#[derive(Debug, Default)]
pub(super) struct Space {
    /// An account without messages is reused.
    accounts: Vec<Account>,
    /// The number of queues by app, for the messages that were published for several apps.
    shared: BTreeMap<u64, BTreeMap<AppName, usize>>,
    given_up: GivenUp,
}

impl Space {
    /// Finds or opens the account of a provider, and sets its limits.
    pub(super) fn account(&mut self, through: Option<&PublishedThrough>) -> u32 {
        self.open(through, false)
    }

    /// Like [`Space::account`], for the provider's messages that came in bundles.
    pub(super) fn carried_account(&mut self, through: Option<&PublishedThrough>) -> u32 {
        self.open(through, true)
    }

    fn open(&mut self, through: Option<&PublishedThrough>, is_carried: bool) -> u32 {
        let provider = through.map(|through| &through.provider);
        let is_own =
            |one: &Account| one.provider.as_ref() == provider && one.is_carried == is_carried;
        let own = self.accounts.iter().position(is_own);
        let unused = || self.accounts.iter().position(|account| account.total.messages == 0);
        let index = own.or_else(unused).unwrap_or(self.accounts.len());
        if index == self.accounts.len() {
            self.accounts.push(Account::default());
        }
        if let Some(account) = self.accounts.get_mut(index) {
            account.provider = provider.cloned();
            account.is_carried = is_carried;
            account.is_crossing &= own.is_some();
            account.limits = through.map(|through| through.limits).unwrap_or_default();
        }
        u32::try_from(index).unwrap_or(u32::MAX)
    }

    /// Sets the accounts with messages that cross an air gap.
    pub(super) fn set_crossing(&mut self, crossing: impl Iterator<Item = u32>) {
        let crossing: BTreeSet<u32> = crossing.collect();
        (0..)
            .zip(&mut self.accounts)
            .for_each(|(at, one)| one.is_crossing = crossing.contains(&at));
    }

    /// The provider of an account, with its limits.
    pub(super) fn through(&self, account: u32) -> Option<PublishedThrough> {
        let Account { provider, limits, .. } = self.accounts.get(account as usize)?;
        Some(PublishedThrough { provider: provider.clone()?, limits: *limits, relayed: None })
    }

    pub(super) fn limits(&self, account: u32) -> QueueLimits {
        self.accounts.get(account as usize).map(|account| account.limits).unwrap_or_default()
    }

    pub(super) fn is_empty(&self) -> bool {
        let is_unused = |account: &Account| {
            account.total == Usage::default()
                && account.apps.is_empty()
                && account.queues.is_empty()
        };
        self.shared.is_empty() && self.accounts.iter().all(is_unused)
    }

    /// Counts a message, once for each app among `groups`.
    pub(super) fn add(&mut self, sequence: u64, held: &Held, groups: &BTreeSet<Group>) {
        let Some(account) = self.accounts.get_mut(held.account as usize) else { return };
        let usage = |overhead| Usage { messages: 1, bytes: u64::from(held.size) + overhead };
        account.total = account.total.plus(usage(overhead(groups)));
        for group in groups {
            let counted = account.queues.entry(group.clone()).or_default();
            *counted = counted.plus(usage(overhead([group])));
        }
        let groups: Vec<&Group> = groups.iter().collect();
        let mut queues = BTreeMap::new();
        for of_app in groups.chunk_by(|one, next| one.app == next.app) {
            let Some(Group { app, .. }) = of_app.first() else { continue };
            let counted = account.apps.entry(app.clone()).or_default();
            *counted = counted.plus(usage(overhead(of_app.iter().copied())));
            if of_app.len() < groups.len() {
                queues.insert(app.clone(), of_app.len());
            }
        }
        if !queues.is_empty() {
            self.shared.insert(sequence, queues);
        }
    }

    /// Releases a message for `group`, which `held` no longer counts.
    pub(super) fn remove(&mut self, sequence: u64, held: &Held, group: &Group) {
        let Some(account) = self.accounts.get_mut(held.account as usize) else { return };
        let is_last = held.queues == 0;
        account.total.release(held, group, is_last);
        let of_app = self.shared.get_mut(&sequence).and_then(|queues| queues.get_mut(&group.app));
        let is_last_of_app = of_app.map_or(is_last, |queues| {
            *queues = queues.saturating_sub(1);
            *queues == 0
        });
        if let Some(usage) = account.apps.get_mut(&group.app) {
            usage.release(held, group, is_last_of_app);
            if usage.messages == 0 {
                account.apps.remove(&group.app);
            }
        }
        if is_last {
            self.shared.remove(&sequence);
        }

        let Some(usage) = account.queues.get_mut(group) else { return };
        usage.release(held, group, true);
        if usage.messages == 0 {
            account.queues.remove(group);
            if !self.accounts.iter().any(|account| account.queues.contains_key(group)) {
                self.given_up.queues.remove(group);
            }
        }
    }

    /// The account with this index, if it has space of its own.
    fn own(&self, account: u32) -> Option<&Account> {
        self.accounts.get(account as usize).filter(|own| own.has_own_space())
    }

    /// The accounts that use the same space as `account`, including itself.
    fn sharing(&self, account: u32) -> impl Iterator<Item = (u32, &Account)> {
        let is_alone = self.own(account).is_some();
        (0..).zip(&self.accounts).filter(move |(index, other)| {
            if is_alone { *index == account } else { !other.has_own_space() }
        })
    }

    /// The sum of `usage` over the accounts in the space that all apps share.
    fn common(&self, usage: impl Fn(&Account) -> Option<Usage>) -> Usage {
        let common = self.accounts.iter().filter(|account| !account.has_own_space());
        common.filter_map(usage).fold(Usage::default(), Usage::plus)
    }
}

impl Outbox {
    /// Applies the declared limits to the waiting messages. A provider that is no longer declared
    /// keeps its last ones.
    pub fn set_limits(&mut self, router: MessageRouter<'_>) {
        for account in &mut self.space.accounts {
            let declared = account.provider.as_ref().and_then(|id| router.limits(id, &self.config));
            account.limits = declared.unwrap_or(account.limits);
        }
    }

    /// Finds room for a message of `size` bytes: in its provider's own space, or else in the outbox
    /// and in the share of each app among `groups`. Full sites give way to it, unless it `can_wait`
    /// in its database or at its broker instead, which loses nothing.
    pub(super) fn make_room(
        &mut self,
        account: u32,
        size: u64,
        groups: &BTreeSet<Group>,
        can_wait: bool,
    ) -> Result<(), Full> {
        self.make_room_beside(account, size, groups, can_wait, (0, 0))
    }

    /// Like [`Outbox::make_room`], if as many `messages` and `bytes` are accepted that no queue counts yet.
    pub(super) fn make_room_beside(
        &mut self,
        account: u32,
        size: u64,
        groups: &BTreeSet<Group>,
        can_wait: bool,
        (messages, bytes): (usize, u64),
    ) -> Result<(), Full> {
        let limit = self.limit(account);
        let uncounted = Usage { messages, bytes };
        let wanted =
            uncounted.plus(Usage { messages: 1, bytes: size.saturating_add(overhead(groups)) });
        let shortages = self.shortages(account, limit, wanted, groups);
        let Some(first) = shortages.first() else { return Ok(()) };

        let remaining = if can_wait || wanted.bytes > limit.bytes {
            Err(first)
        } else {
            self.push_out(account, groups, &shortages, uncounted)
        };
        remaining.map_err(|Shortage { app, used, .. }| {
            let own = self.space.own(account);
            Full {
                app: app.clone(),
                provider: own.and_then(|own| own.provider.clone()).map(Box::new),
                messages: used.messages,
                bytes: used.bytes,
                max_messages: limit.messages,
                max_bytes: limit.bytes,
                most: self.longest_queue(app.as_ref(), own.map(|_| account)),
            }
        })
    }

    /// The size of the space that `account` uses.
    fn limit(&self, account: u32) -> Usage {
        let limits = self.space.own(account).map(|own| own.limits).unwrap_or_default();
        Usage {
            messages: limits.max_messages.map_or(self.config.max_messages, |most| most as usize),
            bytes: limits.max_bytes.unwrap_or(self.config.max_bytes),
        }
    }

    /// The limits that leave no room for the `wanted` space. Those of the whole space come first.
    fn shortages(
        &self,
        account: u32,
        limit: Usage,
        wanted: Usage,
        groups: &BTreeSet<Group>,
    ) -> Vec<Shortage> {
        let own = self.space.own(account);
        let total = own.map_or_else(|| self.space.common(|one| Some(one.total)), |own| own.total);
        let free = |unit: Unit| unit.of(limit).saturating_sub(unit.of(total));

        // No more than the message's own size is asked for, so a limit that was lowered expires no backlog.
        let mut shortages = Vec::new();
        for unit in Unit::ALL.into_iter().filter(|unit| unit.of(wanted) > free(*unit)) {
            let amount = unit.of(wanted) - free(unit);
            shortages.push(Shortage { app: None, unit, used: total, amount });
        }
        if own.is_some() {
            return shortages;
        }

        for app in groups.iter().map(|group| &group.app).collect::<BTreeSet<_>>() {
            let used = self.space.common(|account| account.apps.get(app).copied());
            for unit in Unit::ALL {
                // If the message does not fit at all, that much will be freed for it.
                let amount = unit.of(wanted);
                if !is_within_share(unit.of(used), free(unit).max(amount)) {
                    shortages.push(Shortage { app: Some(app.clone()), unit, used, amount });
                }
            }
        }
        shortages
    }

    /// The queue with the most messages of the account `own`, or in the common space.
    fn longest_queue(&self, app: Option<&AppName>, own: Option<u32>) -> Option<(Group, usize)> {
        let counts = |account| match own {
            Some(own) => account == own,
            None => !self.space.accounts.get(account as usize).is_some_and(Account::has_own_space),
        };
        let queues =
            self.queues.iter().filter(|(key, _)| app.is_none_or(|app| key.group.app == *app));
        let sizes = queues.map(|(key, queue)| (&key.group, queue.held(counts)));
        let longest = sizes.filter(|(_, count)| *count > 0).max_by_key(|(_, count)| *count);
        longest.map(|(group, count)| (group.clone(), count))
    }
}

/// There is no room for one more message. Nothing of it was kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Full {
    /// The app that has used up its share; `None` if the whole outbox is full.
    pub app: Option<AppName>,
    /// The provider whose own space is used up.
    pub provider: Option<Box<ComponentId>>,
    /// The number of messages that wait: for that app, or in total.
    pub messages: usize,
    /// Their size in bytes.
    pub bytes: u64,
    /// The outbox's limit on messages.
    pub max_messages: usize,
    /// The outbox's limit on bytes.
    pub max_bytes: u64,
    /// The group with the most of these messages, and their number.
    pub most: Option<(Group, usize)>,
}

impl fmt::Display for Full {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { app, provider, messages, bytes, max_messages, max_bytes, most } = self;
        match (provider, app) {
            (Some(provider), _) => write!(
                f,
                "the queue of `{provider}` on this node is full: {messages} messages ({bytes} \
                 bytes) wait, of at most {max_messages} (`max_messages`) and {max_bytes} bytes \
                 (`max_size`)"
            )?,
            (None, None) => write!(
                f,
                "the outbox of this node is full: {messages} messages ({bytes} bytes) wait, of at \
                 most {max_messages} ({max_bytes} bytes)"
            )?,
            (None, Some(app)) => write!(
                f,
                "the outbox of this node is full for app `{app}`: {messages} messages ({bytes} \
                 bytes) wait for it, and the rest of {max_messages} ({max_bytes} bytes) is for other \
                 apps"
            )?,
        }
        if let Some((group, count)) = most {
            write!(
                f,
                "; most are for `{group}` ({count}): see `wattle message outbox`, or delete them with \
                 `wattle message outbox drop {group} --waiting`"
            )?;
        }
        Ok(())
    }
}

impl std::error::Error for Full {}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::outbox::{Action, Config, Settled};

    const GROUPS: [&str; 5] = ["a/one", "a/two:cell=x", "a/two:cell=y", "b/one", "c/one:cell=x"];

    /// The usage of the messages that still wait for one of the groups that `counts` selects.
    fn usage(held: &[(u64, BTreeSet<Group>)], counts: impl Fn(&Group) -> bool) -> Usage {
        let one = |(size, groups): &(u64, BTreeSet<Group>)| {
            let groups: Vec<&Group> = groups.iter().filter(|group| counts(group)).collect();
            (!groups.is_empty()).then(|| Usage { messages: 1, bytes: size + overhead(groups) })
        };
        held.iter().filter_map(one).fold(Usage::default(), Usage::plus)
    }

    proptest! {
        #[test]
        fn the_counted_space_is_that_of_the_messages_that_are_held(
            steps in proptest::collection::vec((0..5_u8, 1..32_usize, 0..2000_usize), 0..80),
        ) {
            let config = Config { max_messages: 20, max_bytes: 20_000, ..Config::default() };
            let (mut outbox, subject) = (Outbox::new(config, 1, [], []), "a".parse().unwrap());
            let mut held: Vec<(u64, BTreeSet<Group>)> = Vec::new();
            for (step, choice, size) in steps {
                if step == 0 {
                    let group = GROUPS[choice % 5].parse().unwrap();
                    for sequence in outbox.drop_waiting(&group) {
                        outbox.settled(&group, sequence, Settled::Handled);
                    }
                    held.iter_mut().for_each(|(_, groups)| _ = groups.remove(&group));
                } else {
                    let chosen = (0..5).filter(|bit| (choice >> bit) & 1 == 1).map(|bit| GROUPS[bit]);
                    let groups = chosen.map(|group| group.parse().unwrap()).collect();
                    let provider = format!("a/p{step}").parse().unwrap();
                    let through = PublishedThrough { provider, limits: QueueLimits::default(), relayed: None };
                    if let Ok(sequence) = outbox.publish(OutboxTime(0), &subject, size, &groups, Some(&through)) {
                        outbox.written(sequence, true);
                        held.push((crate::outbox::cost(&subject, size), groups));
                    }
                    // Every other time, the disk lags behind.
                    let mut actions = Vec::new();
                    outbox.settle_given_up(&mut actions);
                    for action in actions {
                        let Action::Settle { group, sequence, how } = action else { panic!("{action:?}") };
                        prop_assert!(group.site.is_some() && how == Settled::Expired);
                        prop_assert!(held[usize::try_from(sequence).unwrap() - 1].1.remove(&group));
                        if size % 2 == 0 {
                            outbox.settled(&group, sequence, how);
                        }
                    }
                }
                let total = outbox.space.common(|account| Some(account.total));
                prop_assert_eq!(total, usage(&held, |_| true));
                prop_assert!(total.messages == outbox.messages.len() && total.messages <= 20 && total.bytes <= 20_000);
                for app in ["a", "b", "c"].map(|app| app.parse::<AppName>().unwrap()) {
                    let counted = outbox.space.common(|account| account.apps.get(&app).copied());
                    prop_assert_eq!(counted, usage(&held, |group| group.app == app));
                }
                for queue in GROUPS.map(|group| group.parse::<Group>().unwrap()) {
                    let counted = outbox.space.common(|account| account.queues.get(&queue).copied());
                    prop_assert_eq!(counted, usage(&held, |group| *group == queue));
                }
            }
        }
    }
}
