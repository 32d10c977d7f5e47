//! The observable events of a run, for the oracles, the report and debugging.

use std::fmt;

use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::{AppName, ComponentId, Digest, NodeId};
use wattle_contracts::message::{Group, MessageId};
use wattle_contracts::record::{RecordKey, StoreInstance, Version};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::rollout::Outcome;
use wattle_mesh_core::time::Time;
use wattle_mesh_core::timers::TimerId;

use super::observation::Observation;

/// An event with its time and node.
#[derive(Debug, Clone)]
pub struct TimedEvent {
    /// The true time since the run began.
    pub at: Time,
    /// The node, or the first affected one if the event belongs to no single node.
    pub node: usize,
    /// The event.
    pub what: SimEvent,
}

/// The kinds of observable events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SimEvent {
    /// A node starts.
    Started,
    /// A node was killed or shut down gracefully.
    Stopped {
        /// Whether it was killed.
        killed: bool,
    },
    /// A node has connected to a new peer.
    Linked(NodeId),
    /// The last connection to a peer has closed.
    Unlinked(NodeId),
    /// A node's view of another's status has changed.
    Stands {
        /// The observed node.
        of: NodeId,
        /// The new status.
        to: NodeStatus,
    },
    /// A node has signed a change, but not yet acknowledged it.
    Wrote {
        /// The record's key.
        key: RecordKey,
        /// The record's version.
        version: Version,
    },
    /// A change was acknowledged to its author.
    Acknowledged {
        /// The record's key.
        key: RecordKey,
        /// The record's version.
        version: Version,
        /// Whether it is a delete.
        is_tombstone: bool,
    },
    /// A change was refused.
    EditRefused {
        /// The reason.
        why: String,
        /// Whether the disk caused the refusal.
        by_disk: bool,
    },
    /// The current record of a key has changed.
    Current {
        /// The record's key.
        key: RecordKey,
        /// The new version, or `None` if the key has no record any more.
        version: Option<Version>,
        /// Whether it is a tombstone.
        is_tombstone: bool,
    },
    /// A message was acknowledged to its publisher as durable.
    Published {
        /// The message's id.
        id: MessageId,
        /// The subscribed groups.
        groups: Vec<Group>,
    },
    /// A message was refused.
    PublishRefused,
    /// A component has handled a message.
    Handled {
        /// The subscriber's group.
        group: Group,
        /// The message's id.
        id: MessageId,
    },
    /// A subscriber's node has acknowledged a row of a log, which it may have handled before.
    RowHandled {
        /// The subscriber's group.
        group: Group,
        /// The id that its publisher was given.
        id: MessageId,
        /// Whether only an inbox remembers it. There is then no [`SimEvent::Handled`].
        is_in_inbox: bool,
    },
    /// A message was persisted as handled.
    HandledKept {
        /// The subscriber's group.
        group: Group,
        /// The message's id.
        id: MessageId,
    },
    /// The publisher's node has settled a message.
    Settled {
        /// The subscriber's group.
        group: Group,
        /// The message's id.
        id: MessageId,
        /// The outcome: handled, expired or parked.
        how: &'static str,
    },
    /// A call begins.
    CallBegan {
        /// The call's number.
        call: u64,
        /// Whether the call may be repeated.
        may_repeat: bool,
        /// The call's timeout.
        time: std::time::Duration,
    },
    /// A component begins to execute a call.
    Executed {
        /// The call's number.
        call: u64,
    },
    /// A call has ended for its caller.
    CallEnded {
        /// The call's number.
        call: u64,
        /// The outcome.
        outcome: Result<(), ErrorKind>,
    },
    /// An external request got a response. Reported only when real components run.
    Responded {
        /// The number of the call that carried the request.
        call: u64,
        /// The status.
        status: u16,
        /// The hash of the body.
        body: Digest,
    },
    /// A real component has executed a call.
    Ran {
        /// The component.
        component: ComponentId,
        /// The called function.
        function: String,
        /// The fuel consumed.
        fuel: u64,
        /// The hash of the result.
        outcome: Result<Digest, ErrorKind>,
    },
    /// A real component has logged something, or ended with this error.
    Said {
        /// The component.
        component: ComponentId,
        /// The log line or error.
        text: String,
    },
    /// A component has started or stopped on this node.
    Runs {
        /// The component.
        component: ComponentId,
        /// Whether it now runs.
        is_on: bool,
    },
    /// A component is called because a timer is due.
    TimerBegan {
        /// The timer.
        timer: TimerId,
        /// The scheduled time.
        planned: UnixMillis,
    },
    /// A node reports that another one has run a timer for the same times.
    TimerRanTwice {
        /// The timer.
        timer: TimerId,
        /// The other node.
        on: NodeId,
    },
    /// A node skips a timer because it does not see a majority of the members.
    TimerHeldBack {
        /// The timer.
        timer: TimerId,
    },
    /// A node has seen the end of an update.
    UpdateEnded {
        /// The app.
        app: AppName,
        /// The outcome.
        outcome: Outcome,
    },
    /// A node begins to serve a store in `majority` mode.
    Leads(StoreInstance),
    /// A bundle was packed, taken, refused or lost.
    Bundle(String),
    /// Input that no honest node sends was refused.
    Fault(String),
    /// A fault of the scenario begins.
    Begins(String),
    /// A fault of the scenario is over.
    Ends(String),
    /// The node's disk was replaced with an empty one.
    DiskReplaced,
    /// An outcome for the verdict.
    Observed(Box<Observation>),
}

impl fmt::Display for SimEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started => f.write_str("starts"),
            Self::Stopped { killed: true } => f.write_str("is killed"),
            Self::Stopped { killed: false } => f.write_str("stops"),
            Self::Linked(peer) => write!(f, "is connected with {}", peer.short()),
            Self::Unlinked(peer) => write!(f, "has no connection with {} any more", peer.short()),
            Self::Stands { of, to } => write!(f, "thinks {} {}", of.short(), to.name()),
            Self::Wrote { key, version } => {
                write!(f, "writes {key} at {}", causal_context(*version))
            }
            Self::Acknowledged { key, version, is_tombstone } => {
                let what = if *is_tombstone { "deletes" } else { "has" };
                write!(f, "{what} {key} at {}, and says so", causal_context(*version))
            }
            Self::EditRefused { why, .. } => write!(f, "refuses a change: {why}"),
            Self::Current { key, version: Some(version), is_tombstone } => {
                let what = if *is_tombstone { "deleted" } else { "current" };
                write!(f, "holds {key} of {} as {what}", causal_context(*version))
            }
            Self::Current { key, version: None, .. } => write!(f, "holds nothing for {key}"),
            Self::Published { id, .. } => write!(f, "has published message {}", id.sequence),
            Self::PublishRefused => f.write_str("refuses a message"),
            Self::Handled { group, id } => write!(f, "handles {} for {group}", message(id)),
            Self::RowHandled { group, id, .. } => {
                write!(f, "acknowledges {} for {group}", message(id))
            }
            Self::HandledKept { group, id } => {
                write!(f, "has written down that {} is handled for {group}", message(id))
            }
            Self::Settled { group, id, how } => {
                write!(f, "is done with {} for {group}: {how}", message(id))
            }
            Self::CallBegan { call, .. } => write!(f, "makes call {call}"),
            Self::Executed { call } => write!(f, "executes call {call}"),
            Self::CallEnded { call, outcome: Ok(()) } => write!(f, "has its answer to call {call}"),
            Self::CallEnded { call, outcome: Err(kind) } => {
                write!(f, "has no answer to call {call}: {kind}")
            }
            Self::Responded { call, status, body } => {
                write!(f, "responds with {status} to the request of call {call}: {body}")
            }
            Self::Ran { component, function, fuel, outcome } => {
                write!(f, "has executed {function} of {component} with {fuel} units of fuel: ")?;
                match outcome {
                    Ok(hash) => write!(f, "{hash}"),
                    Err(kind) => write!(f, "{kind}"),
                }
            }
            Self::Said { component, text } => write!(f, "hears {component} say: {text}"),
            Self::Runs { component, is_on: true } => write!(f, "runs {component}"),
            Self::Runs { component, is_on: false } => write!(f, "no longer runs {component}"),
            Self::TimerBegan { timer, planned } => write!(f, "runs {timer} for {}", planned.0),
            Self::TimerRanTwice { timer, on } => {
                write!(f, "reports that {timer} ran on {} for the same times", on.short())
            }
            Self::TimerHeldBack { timer } => write!(f, "holds {timer} back without a majority"),
            Self::UpdateEnded { app, outcome } => match outcome {
                Outcome::Done | Outcome::UnderWay => write!(f, "has {app} updated"),
                Outcome::WentBack(failure) => write!(f, "goes back with {app}: {}", failure.why),
                Outcome::Stopped(failure) => {
                    write!(f, "stops the update of {app}: {}", failure.why)
                }
            },
            Self::Leads(store) => write!(f, "leads {store}"),
            Self::Bundle(what) => f.write_str(what),
            Self::Fault(what) => write!(f, "refuses {what}"),
            Self::Begins(what) => write!(f, "begins: {what}"),
            Self::Ends(what) => write!(f, "is over: {what}"),
            Self::DiskReplaced => write!(f, "is over: {}", crate::run::NEW_DISK),
            Self::Observed(what) => write!(f, "{what:?}"),
        }
    }
}

fn causal_context(version: Version) -> String {
    format!("{}.{} of {}", version.at.millis, version.at.counter, version.writer.short())
}

fn message(id: &MessageId) -> String {
    format!("message {} of {}", id.sequence, id.publisher.short())
}
