//! The events of an audit log.

use serde::{Deserialize, Serialize};

use crate::id::{
    AppName, CellName, ComponentId, Digest, MeshId, NodeId, OperatorKey, PublisherKey,
};
use crate::key::Signature;

/// An event on a node. In a log, the field `what` holds its kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum AuditEvent {
    /// The node was started.
    Started {
        /// The mesh that it belongs to.
        mesh: MeshId,
        /// The version of its software.
        version: String,
    },
    /// The node stopped on request.
    Stopped {
        /// The cause of the stop.
        by: String,
    },
    /// A node presented a valid certificate and is connected.
    Admitted {
        /// The node.
        node: NodeId,
        /// The node's address.
        address: String,
    },
    /// A peer was not admitted.
    Refused {
        /// The peer, as identified by its key.
        peer: String,
        /// The reason.
        why: String,
    },
    /// A peer is no longer a member, and its connections were closed.
    CutOff {
        /// The node.
        node: NodeId,
        /// The reason.
        why: String,
    },
    /// Another node refused to admit this one.
    RefusedByPeer {
        /// The refusing peer.
        peer: String,
        /// The reason that the peer gave.
        why: String,
    },
    /// A record became the current one for its key.
    RecordTaken {
        /// The record's key, in the form that `wattle history` accepts.
        key: String,
        /// The node that wrote the record.
        writer: NodeId,
        /// The time of writing by the writer's clock, in milliseconds since the Unix epoch.
        written: u64,
        /// Whether the record is a deletion.
        deletes: bool,
    },
    /// A declaration that lets sites switch outside their maintenance window became the current one.
    WindowOverridden {
        /// The app.
        app: AppName,
        /// The sites, or `all`.
        sites: String,
        /// The key that signed the declaration.
        writer: NodeId,
    },
    /// A write was superseded by a concurrent one.
    RecordLost {
        /// The record's key, in the form that `wattle history` accepts.
        key: String,
        /// The node that wrote the record.
        writer: NodeId,
    },
    /// A record, or a message about records, was rejected.
    RecordRefused {
        /// The node that sent it; none if it was on this node's disk.
        #[serde(skip_serializing_if = "Option::is_none")]
        from: Option<NodeId>,
        /// The reason.
        why: String,
    },
    /// A component was verified, and runs here.
    ComponentStarted {
        /// The component.
        component: ComponentId,
        /// The digest of the artifact.
        digest: Digest,
        /// The publisher that signed the artifact.
        publisher: PublisherKey,
    },
    /// A component stopped running on this node.
    ComponentStopped {
        /// The component.
        component: ComponentId,
    },
    /// A component was stopped because it is no longer allowed to run on this node.
    ComponentForbidden {
        /// The component.
        component: ComponentId,
        /// The digest of the artifact.
        digest: Digest,
        /// The publisher that signed the artifact.
        publisher: PublisherKey,
        /// The reason.
        why: String,
    },
    /// A component should run here, and could not be started.
    ComponentFailed {
        /// The component.
        component: ComponentId,
        /// The digest of the artifact.
        digest: Digest,
        /// The reason.
        why: String,
    },
    /// An operator made a remote API request that was not read-only, or that their role does not permit.
    ApiUsed {
        /// The operator whose token was presented.
        operator: OperatorKey,
        /// The client's address.
        from: String,
        /// The method and path of the request.
        request: String,
        /// The HTTP status of the response.
        status: u16,
    },
    /// The API refused a request that came over the network.
    ApiRefused {
        /// The operator whose token was presented, if the token could be verified.
        #[serde(skip_serializing_if = "Option::is_none")]
        operator: Option<OperatorKey>,
        /// The client's address.
        from: String,
        /// The method and path of the request.
        request: String,
        /// The reason.
        why: String,
    },
    /// A call was not allowed.
    CallDenied {
        /// The caller: a component, or `operator`, `gateway`, `messages`.
        caller: String,
        /// The node that it came from; none if from this one.
        #[serde(skip_serializing_if = "Option::is_none")]
        from: Option<NodeId>,
        /// The target of the call.
        target: String,
        /// The rule that denied the call.
        why: String,
    },
    /// An operator retried or deleted messages in this node's outbox.
    OutboxChanged {
        /// The operator, unless the request came through this node's socket or was unsigned.
        #[serde(skip_serializing_if = "Option::is_none")]
        operator: Option<OperatorKey>,
        /// The group, with its site if only one was selected.
        group: String,
        /// `retry`, `drop-parked` or `drop-all`.
        change: String,
        /// The number of messages.
        messages: u64,
    },
    /// A component requested a secret.
    SecretUsed {
        /// The component.
        component: ComponentId,
        /// The name of the secret.
        name: String,
        /// The reason, if the component did not receive the secret.
        #[serde(skip_serializing_if = "Option::is_none")]
        why: Option<String>,
    },
    /// A secret was sealed to a node that could not open it yet.
    SecretHandedOver {
        /// The component that it belongs to.
        component: ComponentId,
        /// The name of the secret.
        name: String,
        /// The node.
        to: NodeId,
    },
    /// An operator read or changed the data of a store on this node. Statements, keys and values are left out.
    StoreAccessed {
        /// The provider.
        store: ComponentId,
        /// The database or bucket.
        part: String,
        /// The key-value operation, or the kinds of the SQL statements.
        operation: String,
        /// The outcome; none in an entry of Wattle 0.3.
        #[serde(skip_serializing_if = "Option::is_none")]
        outcome: Option<AccessOutcome>,
        /// The operator; none for a user of this node's socket, and in a mesh without operators.
        #[serde(skip_serializing_if = "Option::is_none")]
        operator: Option<OperatorKey>,
        /// The node that forwarded the request; none if it came to this one.
        #[serde(skip_serializing_if = "Option::is_none")]
        from: Option<NodeId>,
    },
    /// This node packed a bundle.
    BundlePacked {
        /// The cell that it is for.
        to: CellName,
        /// The digest of its index.
        index: Digest,
        /// Its size, in bytes.
        bytes: u64,
        /// Whether its data is not encrypted.
        clear: bool,
    },
    /// This node took a bundle.
    BundleTaken {
        /// The cell that has packed it.
        from: CellName,
        /// The digest of its index.
        index: Digest,
        /// Its signer.
        signer: NodeId,
    },
    /// This node refused a bundle.
    BundleRefused {
        /// The digest of its index.
        index: Digest,
        /// The reason.
        why: String,
    },
    /// This node witnessed the head of another node's log.
    Witnessed {
        /// The node that owns the log.
        node: NodeId,
        /// The number of its last entry.
        number: u64,
        /// That entry's hash.
        hash: Digest,
    },
    /// Another node's log no longer contains an entry that was witnessed earlier.
    WitnessFailed {
        /// The node that owns the log.
        node: NodeId,
        /// A description of the problem.
        why: String,
    },
    /// The head of this log before this entry, signed by the node.
    Checkpoint {
        /// The node's signature over the previous entry.
        signature: Signature,
    },
    /// An event recurred and was only counted, so that nobody can fill the disk.
    Repeated {
        /// The repeated event.
        of: String,
        /// The number of repetitions.
        times: u64,
    },
    /// Entries were lost, because the disk failed or events arrived faster than they could be written.
    Lost {
        /// The number of lost entries.
        entries: u64,
    },
    /// The oldest entries were dropped, because the log reached its size limit.
    Dropped {
        /// The number of the last dropped entry.
        through: u64,
        /// Its hash.
        hash: Digest,
    },
    /// The log was modified or damaged since the node last wrote it.
    Damaged {
        /// A description of the problem.
        why: String,
    },
}

/// The outcome of an access to a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccessOutcome {
    /// The operator has the right, and nothing has happened yet.
    Requested,
    /// A restore or an import has written its data.
    Done,
    /// A change was refused, or has ended with an error.
    Failed,
}

impl AccessOutcome {
    /// The outcome of a change that has ended.
    pub fn ended(is_done: bool) -> Self {
        if is_done { Self::Done } else { Self::Failed }
    }
}

impl AuditEvent {
    /// The values of the field `what`.
    pub const KINDS: &[&str] = &[
        "started",
        "stopped",
        "admitted",
        "refused",
        "cut-off",
        "refused-by-peer",
        "record-taken",
        "window-overridden",
        "record-lost",
        "record-refused",
        "component-started",
        "component-stopped",
        "component-forbidden",
        "component-failed",
        "api-used",
        "api-refused",
        "call-denied",
        "outbox-changed",
        "secret-used",
        "secret-handed-over",
        "store-accessed",
        "bundle-packed",
        "bundle-taken",
        "bundle-refused",
        "witnessed",
        "witness-failed",
        "checkpoint",
        "repeated",
        "lost",
        "dropped",
        "damaged",
    ];

    /// The deduplication key of an event that a peer or caller can trigger at will, based on its
    /// origin and target. Returns `None` for all other events.
    pub fn provoked_by(&self) -> Option<String> {
        match self {
            Self::Refused { peer, .. } => Some(format!("refused {peer}")),
            Self::RefusedByPeer { peer, .. } => Some(format!("refused-by-peer {peer}")),
            Self::RecordRefused { from: Some(from), .. } => Some(format!("record-refused {from}")),
            Self::RecordRefused { from: None, .. } => Some("record-refused".into()),
            Self::CallDenied { caller, from: Some(from), target, .. } => {
                Some(format!("call-denied {caller} {target} {from}"))
            }
            Self::CallDenied { caller, from: None, target, .. } => {
                Some(format!("call-denied {caller} {target}"))
            }
            // Key by method, so that a flood of refused reads can't hide an attempted write.
            Self::ApiRefused { operator: Some(operator), request, .. } => {
                Some(format!("api-refused {operator} {}", Self::method(request)))
            }
            Self::ApiRefused { operator: None, from, .. } => Some(format!("api-unknown {from}")),
            // The path of a failed request is arbitrary, so leave it out of the key.
            Self::ApiUsed { operator, status: status @ 400.., .. } => {
                Some(format!("api-used {operator} {status}"))
            }
            Self::ApiUsed { operator, request, .. } if Self::is_transient(request) => {
                Some(format!("api-used {operator} {request}"))
            }
            Self::SecretUsed { component, name, .. } => {
                Some(format!("secret-used {component} {name}"))
            }
            Self::SecretHandedOver { component, name, to } => {
                Some(format!("secret-handed-over {component} {name} {to}"))
            }
            Self::WitnessFailed { node, .. } => Some(format!("witness-failed {node}")),
            Self::BundleRefused { index, .. } => Some(format!("bundle-refused {index}")),
            Self::Admitted { node, .. } => Some(format!("admitted {node}")),
            Self::ComponentFailed { component, .. } => {
                Some(format!("component-failed {component}"))
            }
            _ => None,
        }
    }

    /// The method of an API request, or `other` if the API has no such method. The rest of the
    /// request is arbitrary client input.
    fn method(request: &str) -> &str {
        let method = request.split(' ').next().unwrap_or_default();
        match method {
            "GET" | "HEAD" | "POST" | "PUT" | "PATCH" | "DELETE" => method,
            _ => "other",
        }
    }

    /// Whether an API request makes no lasting change. These are calls and messages, which can be very frequent.
    fn is_transient(request: &str) -> bool {
        matches!(request, "POST /v1/calls" | "POST /v1/messages") || request.starts_with("call ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_listed() {
        let error = serde_json::from_str::<AuditEvent>(r#"{"what":"?"}"#).unwrap_err().to_string();
        let expected: Vec<&str> = error.split('`').skip(3).step_by(2).collect();
        assert_eq!(expected, AuditEvent::KINDS);
    }
}
