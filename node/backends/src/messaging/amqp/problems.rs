//! The problems of a session, which arise and end independently of each other.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use wattle_node_providers::messaging::SessionReporter;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Problem {
    /// The broker has a resource alarm, and reads from no publisher.
    Blocked,
    Subscription,
    /// The exchange does not interpret wildcards.
    Wildcards,
    /// The latest message was refused for lack of a permission.
    Publishing,
}

pub(super) struct Problems {
    report: SessionReporter,
    /// The server, for errors.
    pub(super) at: String,
    current: Mutex<BTreeMap<Problem, String>>,
}

impl Problems {
    pub(super) fn new(report: SessionReporter, at: String) -> Self {
        Self { report, at, current: Mutex::default() }
    }

    /// Sets or clears one problem, and reports all that remain.
    pub(super) fn set(&self, problem: Problem, why: Option<String>) {
        let mut current = self.current.lock();
        if let Some(why) = why {
            current.insert(problem, why);
        } else if current.remove(&problem).is_none() {
            return;
        }
        let all: Vec<&str> = current.values().map(String::as_str).collect();
        self.report
            .set_problem((!all.is_empty()).then(|| format!("{}: {}", self.at, all.join("; "))));
    }
}
