//! The outbox's space, and each app's share of it.
//!
//! A message counts against every app that it waits for. An app's limit is a multiple of the space
//! that is still free (Choudhury and Hahne's dynamic queue length threshold), so an app that never
//! takes its messages leaves room for the others, however many apps there are.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use wattle_contracts::id::AppName;
use wattle_contracts::message::Group;

use super::{Config, Outbox};

/// An app's limit as a multiple of the free space. Alone, it can fill three quarters.
const SHARE_OF_FREE_SPACE: u64 = 3;

/// Whether an app that holds `held` units of a shared resource may take more while `free` are left.
pub fn is_within_share(held: u64, free: u64) -> bool {
    held < free.saturating_mul(SHARE_OF_FREE_SPACE)
}

/// A number of messages and their size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Usage {
    messages: usize,
    bytes: u64,
}

impl Usage {
    fn add(&mut self, bytes: u64) {
        self.messages += 1;
        self.bytes = self.bytes.saturating_add(bytes);
    }

    fn remove(&mut self, bytes: u64) {
        self.messages = self.messages.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// The space in use, in total and by app.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Space {
    total: Usage,
    apps: BTreeMap<AppName, Usage>,
}

impl Space {
    /// Counts a message, once for each app among `groups`.
    pub(super) fn add(&mut self, bytes: u64, groups: &BTreeSet<Group>) {
        self.total.add(bytes);
        for app in groups.iter().map(|group| &group.app).collect::<BTreeSet<_>>() {
            self.apps.entry(app.clone()).or_default().add(bytes);
        }
    }

    /// Releases a message for `group`. It still waits for the `remaining` groups.
    pub(super) fn remove(&mut self, bytes: u64, group: &Group, remaining: &BTreeSet<Group>) {
        if remaining.is_empty() {
            self.total.remove(bytes);
        }
        if remaining.iter().all(|other| other.app != group.app)
            && let Some(usage) = self.apps.get_mut(&group.app)
        {
            usage.remove(bytes);
            if usage.messages == 0 {
                self.apps.remove(&group.app);
            }
        }
    }
}

impl Outbox {
    /// Checks that the outbox, and each app among `groups`, has room for a message of `size` bytes.
    pub(super) fn check_room(&self, size: u64, groups: &BTreeSet<Group>) -> Result<(), Full> {
        let Config { max_messages, max_bytes, .. } = self.config;
        let Space { total, apps } = &self.space;
        let free_messages = max_messages.saturating_sub(total.messages) as u64;
        let free_bytes = max_bytes.saturating_sub(total.bytes);
        if free_messages == 0 || size > free_bytes {
            return Err(self.full(None, *total));
        }
        let mut usages = groups.iter().filter_map(|group| apps.get_key_value(&group.app));
        let over_share = usages.find(|(_, usage)| {
            !is_within_share(usage.messages as u64, free_messages)
                || !is_within_share(usage.bytes, free_bytes)
        });
        over_share.map_or(Ok(()), |(app, usage)| Err(self.full(Some(app), *usage)))
    }

    fn full(&self, app: Option<&AppName>, Usage { messages, bytes }: Usage) -> Full {
        let queues = self.queues.iter();
        let most = queues
            .filter(|(group, _)| app.is_none_or(|app| group.app == *app))
            .map(|(group, queue)| (group, queue.len() + queue.parked_count()))
            .max_by_key(|(_, count)| *count);
        Full {
            app: app.cloned(),
            messages,
            bytes,
            max_messages: self.config.max_messages,
            max_bytes: self.config.max_bytes,
            most: most.map(|(group, count)| (group.clone(), count)),
        }
    }
}

/// There is no room for one more message. Nothing of it was kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Full {
    /// The app that has used up its share; `None` if the whole outbox is full.
    pub app: Option<AppName>,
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
        let Self { app, messages, bytes, max_messages, max_bytes, most } = self;
        match app {
            None => write!(
                f,
                "the outbox of this node is full: {messages} messages ({bytes} bytes) wait, of at \
                 most {max_messages} ({max_bytes} bytes)"
            )?,
            Some(app) => write!(
                f,
                "the outbox of this node is full for app `{app}`: {messages} messages ({bytes} \
                 bytes) wait for it, and the rest of {max_messages} ({max_bytes} bytes) is for other \
                 apps"
            )?,
        }
        if let Some((group, count)) = most {
            write!(
                f,
                "; most are for `{group}` ({count}): see `wattle outbox`, or delete them with \
                 `wattle outbox drop {group} --waiting`"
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
    use crate::outbox::{OutboxTime, Settled};

    proptest! {
        #[test]
        fn the_counted_space_is_that_of_the_messages_that_are_held(
            steps in proptest::collection::vec((0..5_u8, 1..16_usize, 0..2000_usize), 0..80),
        ) {
            const GROUPS: [&str; 4] = ["a/one", "a/two", "b/one", "c/one"];
            let config = Config { max_messages: 20, max_bytes: 20_000, ..Config::default() };
            let mut outbox = Outbox::new(config, 1, [], []);
            for (step, choice, size) in steps {
                if step == 0 {
                    let group = GROUPS[choice % 4].parse().unwrap();
                    for sequence in outbox.drop_waiting(&group) {
                        outbox.settled(&group, sequence, Settled::Handled);
                    }
                } else {
                    let chosen = (0..4).filter(|bit| (choice >> bit) & 1 == 1).map(|bit| GROUPS[bit]);
                    let groups = chosen.map(|group| group.parse().unwrap()).collect();
                    if let Ok(sequence) = outbox.publish(OutboxTime(0), &"a".parse().unwrap(), size, &groups) {
                        outbox.written(sequence, true);
                    }
                }
                let mut expected = Space::default();
                outbox.messages.values().for_each(|held| expected.add(held.size, &held.groups));
                prop_assert_eq!(&outbox.space, &expected);
                let bytes: u64 = outbox.messages.values().map(|held| held.size).sum();
                prop_assert!(outbox.messages.len() <= 20 && bytes <= 20_000);
            }
        }
    }
}
