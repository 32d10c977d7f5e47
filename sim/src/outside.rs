//! The scripted surroundings of a mesh: HTTP servers, devices behind sockets, and message brokers.
//!
//! A script is fixed before the run. Its answer depends only on the request, the asking node and the true time, so it
//! needs no state and no events of its own.

mod pattern;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use wattle_contracts::id::ComponentId;

pub use self::pattern::{HexError, Pattern, Template};
use crate::simulated_mesh::nodes::NodeSet;

/// Maximum number of bytes of a request that a report shows.
const MAX_SHOWN_BYTES: usize = 64;

/// The script of a host or broker outside the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutsideHost {
    /// The nodes that can reach it.
    pub on: NodeSet,
    /// The time to accept a connection or a message, including the round trip.
    pub takes: Duration,
    /// The probability that it is unreachable, in millionths.
    pub fails_ppm: u32,
    /// Its replies. The first that fits a request applies.
    pub replies: Vec<Reply>,
    /// The faults that affect it.
    pub outages: Vec<(Scope, Outage)>,
}

/// A reply of a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// The callers that get it.
    pub scope: Scope,
    /// The port; `None` for all.
    pub port: Option<u16>,
    /// The requests that it fits; `None` for all.
    pub request: Option<Pattern>,
    /// The status of an HTTP response.
    pub status: u16,
    /// The bytes of the response.
    pub body: Template,
    /// The response time, including the round trip.
    pub takes: Duration,
    /// Whether the request gets no response.
    pub is_silent: bool,
    /// Whether the host then closes a TCP connection.
    pub closes: bool,
}

/// Some nodes, during some time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scope {
    /// The nodes.
    pub on: NodeSet,
    /// The time since the run began.
    pub during: Range<Duration>,
}

/// The ways in which a host is unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    /// It refuses connections, and resets the open ones.
    Refusal,
    /// It responds to nothing.
    Silence,
}

/// A node that contacts the outside, and the true time since the run began.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Caller {
    pub(crate) node: usize,
    pub(crate) at: Duration,
}

impl OutsideHost {
    /// The outage that `caller` meets, if any.
    pub(crate) fn outage(&self, caller: Caller) -> Option<Outage> {
        if !self.on.has(caller.node) {
            return Some(Outage::Refusal);
        }
        self.outages.iter().find(|(scope, _)| scope.has(caller)).map(|(_, outage)| *outage)
    }

    /// The replies that `caller` can get at `port`.
    pub(crate) fn replies_at(&self, caller: Caller, port: u16) -> impl Iterator<Item = &Reply> {
        let replies = self.replies.iter().filter(move |reply| reply.scope.has(caller));
        replies.filter(move |reply| reply.port.is_none_or(|own| own == port))
    }

    /// The reply to `request`, if the script has one.
    pub(crate) fn reply(&self, caller: Caller, port: u16, request: &[u8]) -> Option<&Reply> {
        self.replies_at(caller, port)
            .find(|reply| reply.request.as_ref().is_none_or(|pattern| pattern.matches(request)))
    }
}

impl Scope {
    fn has(&self, caller: Caller) -> bool {
        self.on.has(caller.node) && self.during.contains(&caller.at)
    }
}

/// The script of the broker behind `provider`, among a scenario's `hosts`.
pub(crate) fn broker<'a>(
    hosts: &'a BTreeMap<String, OutsideHost>,
    provider: &ComponentId,
) -> Option<&'a OutsideHost> {
    hosts.get(&provider.to_string())
}

/// The start of `bytes` as a scenario would write them: as quoted text, or else in hex.
pub(crate) fn shown(bytes: &[u8]) -> String {
    let is_text = |text: &&str| text.chars().all(|c| !c.is_control() || c.is_ascii_whitespace());
    let more = if bytes.len() > MAX_SHOWN_BYTES { " …" } else { "" };
    match str::from_utf8(bytes).ok().filter(is_text) {
        Some(text) => {
            let start = text.char_indices().take_while(|(at, _)| *at < MAX_SHOWN_BYTES);
            format!("{:?}{more}", start.map(|(_, c)| c).collect::<String>())
        }
        None => {
            let pairs = bytes.iter().take(MAX_SHOWN_BYTES).map(|byte| format!("{byte:02x}"));
            pairs.collect::<Vec<_>>().join(" ") + more
        }
    }
}

/// The advice for a `host` without a script.
pub(crate) fn unscripted_host(host: &str) -> String {
    format!("it contacts {host}, which has no script: add [outside.\"{host}\"]")
}

/// The advice for a request that no reply of `host` fits.
pub(crate) fn unscripted_request(host: &str, port: u16, request: &[u8]) -> String {
    format!(
        "it sends {} to {host}:{port}, and no reply fits: add an [[outside.\"{host}\".reply]]",
        shown(request)
    )
}
