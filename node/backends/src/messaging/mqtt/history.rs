//! Substitutes for two features that MQTT 3.1.1 lacks, from a node's memory of recent messages.
//!
//! Without user properties, a bridge's message carries no mark, so its echo is recognised by subject and body. Without
//! subscription options, the broker sends all retained values at each connection, so unchanged ones are left out.
//! Whatever is forgotten causes a duplicate, not a loss.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use wattle_contracts::id::Subject;
use xxhash_rust::xxh3::xxh3_128;

/// The maximum number of subjects whose last value is remembered.
const MAX_VALUES: usize = 65_536;
/// The maximum number of expected echoes.
const MAX_ECHOES: usize = 4096;
/// The time for which an echo is expected. One that never comes must not hide an equal message from a device for long.
const ECHO_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct History {
    /// The digest of the last body received for each subject.
    values: HashMap<Subject, u128>,
    /// In the order of publishing.
    echoes: VecDeque<Echo>,
}

struct Echo {
    subject: Subject,
    digest: u128,
    mark: String,
    expires: Instant,
}

impl History {
    /// Notes a marked message that the broker will send back.
    pub(super) fn expect_echo(
        &mut self,
        now: Instant,
        subject: Subject,
        body: &[u8],
        mark: String,
    ) {
        if self.echoes.len() >= MAX_ECHOES {
            self.echoes.pop_front();
        }
        self.echoes.push_back(Echo {
            subject,
            digest: xxh3_128(body),
            mark,
            expires: now + ECHO_TIMEOUT,
        });
    }

    /// The mark of a received message, if it is an expected echo.
    pub(super) fn take_mark(
        &mut self,
        now: Instant,
        subject: &Subject,
        body: &[u8],
    ) -> Option<String> {
        while self.echoes.front().is_some_and(|echo| echo.expires <= now) {
            self.echoes.pop_front();
        }
        let digest = xxh3_128(body);
        let index = self
            .echoes
            .iter()
            .position(|echo| echo.digest == digest && echo.subject == *subject)?;
        self.echoes.remove(index).map(|echo| echo.mark)
    }

    /// Notes a received message. Returns whether the previous one of its subject had the same body.
    pub(super) fn note_value(&mut self, subject: &Subject, body: &[u8]) -> bool {
        let digest = xxh3_128(body);
        if let Some(last) = self.values.get_mut(subject) {
            return std::mem::replace(last, digest) == digest;
        }
        if self.values.len() < MAX_VALUES {
            self.values.insert(subject.clone(), digest);
        }
        false
    }

    /// Forgets the value of a message that the node did not take in.
    pub(super) fn forget_value(&mut self, subject: &Subject) {
        self.values.remove(subject);
    }

    pub(super) fn retain_values(&mut self, is_subscribed: impl Fn(&Subject) -> bool) {
        self.values.retain(|subject, _| is_subscribed(subject));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_published_message_marks_one_echo_for_a_limited_time() {
        let (mut history, now) = (History::default(), Instant::now());
        let [valve, pump]: [Subject; 2] = ["valve", "pump"].map(|name| name.parse().unwrap());
        for _ in 0..2 {
            history.expect_echo(now, valve.clone(), b"open", "mesh".into());
        }
        assert_eq!(history.take_mark(now, &pump, b"open"), None);
        assert_eq!(history.take_mark(now, &valve, b"shut"), None);
        let marks = [(); 3].map(|()| history.take_mark(now, &valve, b"open").is_some());
        assert_eq!(marks, [true, true, false]);
        history.expect_echo(now, valve.clone(), b"open", "mesh".into());
        assert_eq!(history.take_mark(now + ECHO_TIMEOUT, &valve, b"open"), None);
    }
}
