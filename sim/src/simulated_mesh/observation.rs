//! The outcomes of work, from which a run's verdict is made.
//!
//! They repeat what other events imply, so they are not part of the trace.

use wattle_contracts::id::ComponentId;
use wattle_contracts::message::Group;
use wattle_contracts::record::TimerRuns;

use crate::outside::shown;

/// An outcome on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Observation {
    /// A call or request of the scenario has ended.
    Call {
        /// The call's number.
        call: u64,
        /// The error, if it has failed.
        failure: Option<String>,
    },
    /// A subscriber was called.
    Delivery {
        /// Its group.
        group: Group,
        /// The subject and the error, if it has failed.
        failure: Option<String>,
    },
    /// The node has recorded the runs of an app's timers.
    Timers(TimerRuns),
    /// Something was sent to a scripted host or broker.
    Exchange {
        /// The name of its script.
        host: String,
        /// The kind of request: a method and a path, a protocol and a port, or a subject.
        request: String,
        /// The start of the bytes.
        content: String,
        /// Whether it was answered or accepted.
        is_answered: bool,
    },
    /// The status of a service has changed.
    Service {
        /// The component.
        component: ComponentId,
        /// The reason why it fails; `None` if it runs.
        failure: Option<String>,
    },
    /// A component has tried a socket operation that no link grants.
    Denied {
        /// The component.
        component: ComponentId,
        /// The attempt, and the denial.
        what: String,
    },
    /// A component has tried something that is neither simulated nor scripted.
    Unsimulated {
        /// The component.
        component: ComponentId,
        /// The attempt, and the remedy.
        what: String,
    },
}

impl Observation {
    pub(crate) fn exchange(host: &str, request: String, bytes: &[u8], is_answered: bool) -> Self {
        Self::Exchange { host: host.into(), request, content: shown(bytes), is_answered }
    }
}
