//! The outputs of the timer state machine.

use std::fmt;
use std::time::Duration;

use wattle_contracts::id::{AppName, ComponentId, LocalName, NodeId};
use wattle_contracts::record::{TimerRun, TimerRuns};
use wattle_contracts::trust::UnixMillis;

use super::TimerNotes;

/// Names a timer in the mesh. Written `app/timer`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimerId {
    /// Its app.
    pub app: AppName,
    /// Its name in the app.
    pub name: LocalName,
}

/// One call of a component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Firing {
    /// The timer.
    pub timer: TimerId,
    /// The component that handles it.
    pub component: ComponentId,
    /// The time for which it was planned.
    pub planned: UnixMillis,
    /// Number of this node's calls for that time, including this one.
    pub attempt: u32,
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Write this node's runs into the records. Once they are on disk, pass them to
    /// [`Timers::handle_runs`](super::Timers::handle_runs).
    Write(TimerRuns),
    /// Store these as this node's notes. Once they are on disk, publish them as its statement, and pass them to
    /// [`Timers::handle_notes`](super::Timers::handle_notes).
    Note(TimerNotes),
    /// Call the component, and report that with [`Timers::handle_ended`](super::Timers::handle_ended).
    Fire(Firing),
    /// Report that the component has failed.
    Failed {
        /// The call that failed.
        firing: Firing,
        /// The reason.
        why: String,
        /// The delay until the retry, if there is one.
        again: Option<Duration>,
    },
    /// Report that both this node and another one have run a timer for the same times.
    RanTwice {
        /// The timer.
        timer: TimerId,
        /// The run on this node.
        here: TimerRun,
        /// The other node.
        node: NodeId,
        /// The run on the other node.
        there: TimerRun,
    },
    /// Report that a timer is not run, because this side of a network partition lacks a majority.
    HeldBack {
        /// The timer.
        timer: TimerId,
        /// Number of members that this node sees.
        alive: usize,
        /// Total number of members.
        members: usize,
    },
    /// Report that a timer ran elsewhere while it was held back here.
    RanElsewhere {
        /// The timer.
        timer: TimerId,
        /// The other node.
        node: NodeId,
        /// The run on the other node.
        there: TimerRun,
    },
    /// Report that a timer which failed here has succeeded on another node, and stays there.
    Relieved {
        /// The timer.
        timer: TimerId,
        /// The other node.
        node: NodeId,
    },
    /// Report that a later version has declared a timer which this one can't run.
    Unknown {
        /// The timer.
        timer: TimerId,
        /// The reason why it can't be run.
        why: String,
    },
}

impl fmt::Display for TimerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.app, self.name)
    }
}
