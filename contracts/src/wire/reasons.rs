//! The error texts that are protocol.
//!
//! Released versions send some reasons only as text, and their peers and command lines decide by that text. This
//! module both writes and recognises each of them, so they never change. Any other error text may be reworded.

use std::fmt;

use crate::http::HttpFailure;
use crate::id::{ComponentId, LocalName, NodeId};

/// A reason that crosses the wire or the API as text. It is displayed as the fixed part of that text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason<'a> {
    /// Admission is refused to a peer that has not proven that it knows the mesh.
    NotOfThisMesh,
    /// Admission is refused to a revoked node.
    NodeRevoked,
    /// Admission is refused because of the invitation. Every such refusal contains this word.
    Invitation,
    /// A node does not run the target of a call, which can therefore be retried on another node.
    NotRunning {
        /// The target of the call.
        target: &'a ComponentId,
        /// The node that was called.
        node: NodeId,
    },
    /// A relay did not forward a call to this node, so the call was not processed. It follows the relay's name.
    NotRelayed(NodeId),
    /// The error of a call already names this target.
    NamesTarget(&'a ComponentId),
    /// A host outside the mesh did not respond to this provider, in version 0.1. The detail is an
    /// [`http_failure_text`].
    HostFailed(&'a ComponentId),
    /// A request to this node failed.
    NodeFailed(NodeId),
    /// A component failed after one of its calls had found a dependency unreachable or overloaded.
    Outage,
    /// A handler has asked that its message is never retried.
    Rejected,
    /// The deadline of a message has passed, and no handler has had it.
    Late,
    /// An inbox lacks messages that it has acknowledged. The detail has a digit for each that was named, 0 if it lacks that one.
    InboxBehind,
    /// The database of an inbox has failed. It follows the name of the handler.
    InboxFailed,
    /// A subscriber does not have the inbox that the sender expects. The detail is the name of its own, if it has one.
    OtherInbox,
    /// A node refuses a delivery because the group does not take its subject. The group precedes it, and the subject follows.
    NotSubscribed,
    /// A node refuses a message because its records don't bear out its origin.
    Unverified,
    /// A store fails because its data is damaged.
    Damaged,
    /// A write is refused, or has failed, because the node's disk is full. The operating system's own error, at the end of
    /// a text, gives this reason too.
    DiskFull,
    /// A write is refused because a backend's server has no storage or memory left.
    BackendFull,
    /// A replica of a store reaches no majority.
    NoQuorum,
    /// A replica has stopped leading, so the request can be sent to the next leader.
    NotLeading,
    /// A transaction was rolled back only because its replica has stopped leading.
    LeaderChanged,
    /// A replicated store serves, and needs an operator.
    Degraded,
    /// The detail of [`Reason::Degraded`] from a replica that can't write its log.
    LogFailed,
    /// A provider is applying its migrations. The detail is the current step.
    Migrating,
    /// The migrations of a provider were refused.
    MigrationFailed,
    /// A new version failed although its migrations were applied. It follows the name of the component.
    Migrated,
    /// A version does not start on restored data, and the withdrawn one no longer serves.
    AfterRestore,
    /// A component does not start, because its site lacks a value.
    LacksValue,
    /// A service has not waited for anything since it began, which may only be a slow start.
    StillComputing,
    /// The backend of this provider failed its check when the app was applied.
    BackendFailed(&'a LocalName),
    /// A provider's program has started, and answers its health check with an error. An outage's start precedes it.
    ProgramUnhealthy,
    /// A provider does not work yet, because its model has not arrived. An outage's start may precede it.
    FetchingModel,
    /// The same, because its model is being loaded.
    LoadingModel,
    /// A manifest is refused because of the entry at this position.
    InManifest {
        /// The name of the manifest's file.
        file: &'a str,
        /// The line, from 1.
        line: usize,
        /// The column, from 1.
        column: usize,
    },
    /// A manifest is refused because it has a key that the node does not know. Serde writes this text.
    UnknownKey,
    /// The API has no route for a path.
    NoSuchPath,
    /// The API can't read the body or the query of a request. Axum's extractors write this text.
    UnreadableRequest,
}

/// The end of the text of [`Reason::NotRelayed`].
const NOT_BEGUN: &str = "; the call was not begun";

/// The ends of the texts of `ENOSPC`, and of `EDQUOT` on Linux.
const NO_SPACE: [&str; 2] = ["(os error 28)", "(os error 122)"];

impl fmt::Display for Reason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotOfThisMesh => f.write_str("not of this mesh"),
            Self::NodeRevoked => f.write_str("the node was revoked"),
            Self::Invitation => f.write_str("invitation"),
            Self::NotRunning { target, node } => {
                write!(f, "`{target}` does not run on node {node} (any more)")
            }
            Self::NotRelayed(to) => write!(f, " was to pass the call on to {to}, and did not: "),
            Self::NamesTarget(target) => write!(f, "{target}"),
            Self::HostFailed(provider) => write!(f, "`{provider}`: "),
            Self::NodeFailed(node) => write!(f, "node {}: ", node.short()),
            Self::Outage => f.write_str("a dependency is unavailable: "),
            Self::Rejected => f.write_str("rejected: "),
            Self::Late => f.write_str("the deadline of the message has passed"),
            Self::InboxBehind => f.write_str("the inbox lacks earlier messages: "),
            Self::InboxFailed => f.write_str(" could not record the message in its inbox: "),
            Self::OtherInbox => f.write_str("the subscriber has another inbox: "),
            Self::NotSubscribed => f.write_str(" is not known here to subscribe to "),
            Self::Unverified => f.write_str("the message is refused: "),
            Self::Damaged => f.write_str("damaged: "),
            Self::DiskFull => f.write_str("the node's disk is nearly full: "),
            Self::BackendFull => f.write_str("no room: "),
            Self::NoQuorum => f.write_str("no quorum: "),
            Self::NotLeading => f.write_str(
                "the store's leader is changing, and the request was not executed: try again",
            ),
            Self::LeaderChanged => f.write_str(
                "the store's leader changed, so the transaction was rolled back: begin another one",
            ),
            Self::Degraded => f.write_str("degraded: "),
            Self::LogFailed => f.write_str("the replica can't keep its log: "),
            Self::Migrating => f.write_str("migrating: "),
            Self::MigrationFailed => f.write_str("migration failed: "),
            Self::Migrated => f.write_str("after its migrations, which stay: "),
            Self::AfterRestore => f.write_str("after the restore: "),
            Self::LacksValue => f.write_str("its site has no valid value for "),
            Self::StillComputing => f.write_str("the service keeps computing without waiting: "),
            Self::BackendFailed(provider) => write!(f, "provider `{provider}`: "),
            Self::ProgramUnhealthy => f.write_str("the program runs, and reports: "),
            Self::FetchingModel => f.write_str("this node is still fetching the model of "),
            Self::LoadingModel => f.write_str("its model is still being loaded"),
            Self::InManifest { file, line, column } => write!(f, "{file}:{line}:{column}: "),
            Self::UnknownKey => f.write_str(": unknown field `"),
            Self::NoSuchPath => f.write_str("the API has no such path"),
            Self::UnreadableRequest => f.write_str("Failed to deserialize"),
        }
    }
}

impl Reason<'_> {
    /// The text of this reason with a `detail`, whose wording is free.
    pub fn with(self, detail: impl fmt::Display) -> String {
        match self {
            Self::NotRelayed(_) => format!("{self}{detail}{NOT_BEGUN}"),
            _ => format!("{self}{detail}"),
        }
    }

    /// Whether `text` gives this reason.
    pub fn matches(self, text: &str) -> bool {
        let fixed = self.to_string();
        match self {
            Self::NotOfThisMesh
            | Self::NodeRevoked
            | Self::NotLeading
            | Self::NotRunning { .. } => text == fixed,
            Self::Invitation | Self::NamesTarget(_) | Self::NoSuchPath => text.contains(&fixed),
            Self::Migrated
            | Self::LeaderChanged
            | Self::InboxFailed
            | Self::UnknownKey
            | Self::NotSubscribed
            | Self::ProgramUnhealthy
            | Self::FetchingModel
            | Self::LoadingModel => text.contains(&fixed),
            Self::NotRelayed(_) => text.contains(&fixed) && text.ends_with(NOT_BEGUN),
            Self::DiskFull => {
                text.starts_with(&fixed) || NO_SPACE.iter().any(|end| text.ends_with(end))
            }
            Self::HostFailed(_)
            | Self::NodeFailed(_)
            | Self::Outage
            | Self::Rejected
            | Self::Late
            | Self::InboxBehind
            | Self::OtherInbox
            | Self::Unverified
            | Self::Damaged
            | Self::BackendFull
            | Self::NoQuorum
            | Self::Degraded
            | Self::LogFailed
            | Self::Migrating
            | Self::MigrationFailed
            | Self::AfterRestore
            | Self::LacksValue
            | Self::StillComputing
            | Self::BackendFailed(_)
            | Self::InManifest { .. }
            | Self::UnreadableRequest => text.starts_with(&fixed),
        }
    }

    /// The detail in `text`, if `text` begins with this reason.
    pub fn detail_in(self, text: &str) -> Option<&str> {
        text.strip_prefix(&self.to_string())
    }
}

/// Whether the failure `text` of a provider ends once its model is fetched and loaded.
pub fn awaits_model(text: &str) -> bool {
    Reason::FetchingModel.matches(text) || Reason::LoadingModel.matches(text)
}

/// The codes of `wasi:http` that have no detail, and their texts.
const HTTP_FAILURES: [(&str, &str); 14] = [
    ("HTTP-request-denied", "the request is not allowed"),
    ("destination-not-found", "there is nothing at this destination"),
    ("destination-unavailable", "the destination can't be reached now"),
    ("connection-refused", "the connection was refused"),
    ("connection-terminated", "the connection was closed"),
    ("connection-timeout", "connecting took too long"),
    ("HTTP-response-timeout", "the response took too long"),
    ("connection-read-timeout", "the response stopped for too long"),
    ("HTTP-response-incomplete", "the response is incomplete"),
    ("connection-limit-reached", "too many requests are on the way"),
    ("TLS-protocol-error", "transport security failed"),
    ("TLS-certificate-error", "its certificate is not trusted"),
    ("loop-detected", "the request goes round in circles"),
    ("HTTP-protocol-error", "the response is not valid HTTP"),
];

const DNS_CODE: &str = "DNS-error";
const DNS_PREFIX: &str = "the name can't be resolved: ";

/// The text of a failure for version 0.1, which has no codes.
pub fn http_failure_text(failure: HttpFailure) -> String {
    match HTTP_FAILURES.into_iter().find(|(code, _)| *code == failure.code) {
        Some((_, text)) => text.into(),
        None if failure.code == DNS_CODE => format!("{DNS_PREFIX}{}", failure.detail),
        None => failure.detail,
    }
}

/// The inverse of [`http_failure_text`]. An unknown text is the detail of an `internal-error`.
pub fn parse_http_failure(text: &str) -> HttpFailure {
    let plain = HTTP_FAILURES.into_iter().find(|(_, known)| *known == text);
    let (code, detail) = match (text.strip_prefix(DNS_PREFIX), plain) {
        (Some(detail), _) => (DNS_CODE, detail),
        (None, Some((code, _))) => (code, ""),
        (None, None) => ("internal-error", text),
    };
    HttpFailure { code: code.into(), detail: detail.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_texts_are_written_and_recognised() {
        let target: ComponentId = "shop/web".parse().unwrap();
        let node = NodeId::from_bytes([1; 32]);
        let not_running = format!("`shop/web` does not run on node {node} (any more)");
        let not_relayed =
            format!(" was to pass the call on to {node}, and did not: x; the call was not begun");
        let node_failed = format!("node {}: x", node.short());
        for (reason, detail, text) in [
            (Reason::NotOfThisMesh, "", "not of this mesh"),
            (Reason::NodeRevoked, "", "the node was revoked"),
            (Reason::Invitation, "", "invitation"),
            (Reason::NotRunning { target: &target, node }, "", not_running.as_str()),
            (Reason::NotRelayed(node), "x", not_relayed.as_str()),
            (Reason::NamesTarget(&target), "", "shop/web"),
            (Reason::HostFailed(&target), "x", "`shop/web`: x"),
            (Reason::NodeFailed(node), "x", node_failed.as_str()),
            (Reason::Outage, "x", "a dependency is unavailable: x"),
            (
                Reason::LeaderChanged,
                "",
                "the store's leader changed, so the transaction was rolled back: begin another one",
            ),
            (Reason::Damaged, "x", "damaged: x"),
            (Reason::DiskFull, "x", "the node's disk is nearly full: x"),
            (Reason::BackendFull, "x", "no room: x"),
            (Reason::BackendFailed(&target.name), "x", "provider `web`: x"),
            (Reason::InManifest { file: "app.toml", line: 3, column: 8 }, "x", "app.toml:3:8: x"),
            (Reason::ProgramUnhealthy, "x", "the program runs, and reports: x"),
            (Reason::FetchingModel, "x", "this node is still fetching the model of x"),
            (Reason::NoSuchPath, "", "the API has no such path"),
            (Reason::UnreadableRequest, "", "Failed to deserialize"),
        ] {
            assert_eq!(reason.with(detail), text);
            assert!(reason.matches(text) && !reason.matches("x"), "{text}");
        }
        assert_eq!(Reason::Damaged.detail_in("damaged: x"), Some("x"));
    }

    #[test]
    fn a_call_is_not_retried_for_the_reason_of_another_call() {
        let target: ComponentId = "shop/web".parse().unwrap();
        let (node, other) = (NodeId::from_bytes([1; 32]), NodeId::from_bytes([2; 32]));
        let not_running = Reason::NotRunning { target: &target, node };
        assert!(!not_running.matches(&format!("trapped: {not_running}")));
        assert!(!Reason::NotRelayed(node).matches(&Reason::NotRelayed(other).with("x")));
        assert!(!Reason::NotRelayed(node).matches(&Reason::NotRelayed(node).to_string()));
    }

    #[test]
    fn the_released_texts_of_http_failures_are_written_and_recognised() {
        for (code, detail, text) in [
            ("DNS-error", "x", "the name can't be resolved: x"),
            ("internal-error", "x", "x"),
            ("HTTP-request-denied", "", "the request is not allowed"),
            ("destination-not-found", "", "there is nothing at this destination"),
            ("destination-unavailable", "", "the destination can't be reached now"),
            ("connection-refused", "", "the connection was refused"),
            ("connection-terminated", "", "the connection was closed"),
            ("connection-timeout", "", "connecting took too long"),
            ("HTTP-response-timeout", "", "the response took too long"),
            ("connection-read-timeout", "", "the response stopped for too long"),
            ("HTTP-response-incomplete", "", "the response is incomplete"),
            ("connection-limit-reached", "", "too many requests are on the way"),
            ("TLS-protocol-error", "", "transport security failed"),
            ("TLS-certificate-error", "", "its certificate is not trusted"),
            ("loop-detected", "", "the request goes round in circles"),
            ("HTTP-protocol-error", "", "the response is not valid HTTP"),
        ] {
            let failure = HttpFailure { code: code.into(), detail: detail.into() };
            assert_eq!(parse_http_failure(text), failure);
            assert_eq!(http_failure_text(failure), text);
        }
    }
}
