//! The parts of a summary that its released encoding has no fields for. They travel as reserved
//! labels, which older nodes pass on.
//!
//! The members of a summary are the live nodes, and older nodes rely on that. So the nodes that are
//! down or have left are packed into one label of a member.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use serde::{Deserialize, Serialize};
use wattle_contracts::id::{ComponentId, Labels, NodeId};
use wattle_contracts::record::{CellMember, Declaration, Hlc, Summary};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;

use super::metered::QUIET_LABEL;
use super::role::ROLE_LABEL;
use super::transit;
use crate::error_texts::without_details;
use crate::line::Transport;
use crate::statement::{About, Runs, StartFailure};

const RELEASE: &str = "wattle.release";
const HTTP: &str = "wattle.http";
/// The TCP addresses that don't fit into a member's list, which has QUIC first.
const MORE_TCP: &str = "wattle.tcp";
/// The prefix of a label that names a failing component or provider.
const FAILS: &str = "wattle.fails.";
/// The nodes of the cell that are not alive.
const ABSENT: &str = "wattle.absent";
/// Marks a writer that is leaving. A summary has to list its writer as a member.
const LEFT: &str = "wattle.left";

/// Maximum number of failures that are listed for one node.
pub const MAX_FAILURES: usize = 64;

/// Length below which a failure is not shortened, in characters.
const MIN_FAILURE_CHARS: usize = 120;

/// The state of a node according to its cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Presence {
    /// It is alive.
    Up,
    /// Its cell does not reach it.
    Down,
    /// It has announced that it is leaving.
    Left,
}

/// A cell's latest knowledge of one of its nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting {
    /// The node's state.
    pub presence: Presence,
    /// The last time at which it is known to have been alive.
    pub at: Option<UnixMillis>,
}

/// A node of a cell, alive or not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedNode {
    /// Its last known statements.
    pub member: CellMember,
    /// Its state.
    pub sighting: Sighting,
}

/// All nodes of a summary that was `written` at that time: its members in order, then the absent
/// ones.
pub fn entries(summary: &Summary, written: UnixMillis) -> Vec<(Cow<'_, CellMember>, Sighting)> {
    let mut entries = Vec::new();
    for member in &summary.members {
        let presence = if has_left(member) { Presence::Left } else { Presence::Up };
        entries.push((Cow::Borrowed(member), Sighting { presence, at: Some(written) }));
    }
    let mut listed: BTreeSet<_> = summary.members.iter().map(|member| member.node).collect();
    let absent = summary.members.iter().flat_map(|member| absent_in(&member.labels));
    for ListedNode { member, sighting } in absent.take(2 * Summary::MAX_MEMBERS) {
        if sighting.presence != Presence::Up && listed.insert(member.node) {
            let at = sighting.at.map(|at| at.min(written));
            entries.push((Cow::Owned(member), Sighting { at, ..sighting }));
        }
    }
    entries
}

/// The absent nodes that [`add_absent`] has added to `labels`.
pub fn absent_in(labels: &Labels) -> Vec<ListedNode> {
    labels.get(ABSENT).and_then(|text| unpack(text)).unwrap_or_default()
}

fn unpack(text: &str) -> Option<Vec<ListedNode>> {
    wire::decode(&BASE64.decode(text).ok()?).ok()
}

/// Adds as many `absent` nodes to a member's labels as fit into `max_bytes`, in order.
pub fn add_absent(labels: &mut Labels, mut absent: &[ListedNode], max_bytes: usize) {
    while !absent.is_empty() {
        let text = wire::encode(&absent).ok().map(|bytes| BASE64.encode(bytes));
        if let Some(text) = text.filter(|text| text.len() <= max_bytes) {
            labels.insert(ABSENT.into(), text);
            return;
        }
        absent = absent.get(..absent.len() * 3 / 4).unwrap_or_default();
    }
}

/// Removes the nodes that don't pass `belongs` from `summary`, present or absent.
pub(super) fn retain(summary: &mut Summary, belongs: impl Fn(NodeId) -> bool) {
    summary.members.retain(|member| belongs(member.node));
    for member in &mut summary.members {
        let mut absent = absent_in(&member.labels);
        absent.retain(|listed| belongs(listed.member.node));
        member.labels.remove(ABSENT);
        add_absent(&mut member.labels, &absent, usize::MAX);
    }
}

/// Marks the writer of a summary as leaving.
pub(super) fn mark_left(member: &mut CellMember) {
    member.labels.insert(LEFT.into(), "true".into());
}

/// Whether a summary lists `member` as having left.
pub fn has_left(member: &CellMember) -> bool {
    member.labels.contains_key(LEFT)
}

/// Removes the labels that describe the summary instead of the node that carries them.
pub(super) fn remove_marks(labels: &mut Labels) {
    labels.remove(ABSENT);
    labels.remove(LEFT);
    labels.remove(ROLE_LABEL);
    transit::remove_marks(labels);
    labels.remove(QUIET_LABEL);
}

/// Replaces the reserved labels with a node's release, gateway and failures.
pub fn add_details(labels: &mut Labels, about: &About, runs: &Runs) {
    remove_details(labels);
    if !about.version.is_empty() {
        labels.insert(RELEASE.into(), about.version.clone());
    }
    labels.extend(about.http.clone().map(|http| (HTTP.into(), http)));
    for (id, StartFailure { declaration, why }) in runs.failing.iter().take(MAX_FAILURES) {
        let Declaration { app: Hlc { millis, counter }, config } = declaration;
        labels.insert(format!("{FAILS}{id}"), format!("{millis}.{counter}.{config} {why}"));
    }
}

/// Returns the addresses for a member's list, and adds further TCP addresses to its labels.
pub fn add_addresses(labels: &mut Labels, addresses: &[String]) -> Vec<String> {
    let (listed, more) = addresses.split_at(addresses.len().min(Summary::MAX_ADDRESSES));
    let tcp = more.iter().map(String::as_str).filter(|at| Transport::Tcp.is_offered_at(at));
    let tcp: Vec<&str> = tcp.take(Summary::MAX_ADDRESSES).collect();
    if !tcp.is_empty() {
        labels.insert(MORE_TCP.into(), tcp.join(" "));
    }
    listed.to_vec()
}

/// The addresses of a listed node.
pub fn addresses(member: &CellMember) -> Cow<'_, [String]> {
    let Some(more) = member.labels.get(MORE_TCP) else { return Cow::Borrowed(&member.addresses) };
    let more = more.split(' ').take(Summary::MAX_ADDRESSES).map(String::from);
    member.addresses.iter().cloned().chain(more).collect()
}

/// Removes all labels that only summaries use.
pub fn remove_details(labels: &mut Labels) {
    let is_reserved =
        |key: &str| [RELEASE, HTTP, MORE_TCP, ABSENT, LEFT, ROLE_LABEL, QUIET_LABEL].contains(&key);
    labels.retain(|key, _| !is_reserved(key) && !key.starts_with(FAILS));
    transit::remove_marks(labels);
}

/// Shortens the failures in these sets of labels, so that they take about `max_chars` together.
pub fn shorten_failures<'a>(all: impl Iterator<Item = &'a mut Labels>, max_chars: usize) {
    let failures = all.flat_map(|labels| labels.iter_mut());
    let failures: Vec<_> = failures.filter(|(key, _)| key.starts_with(FAILS)).collect();
    let each = max_chars.checked_div(failures.len()).unwrap_or(0).max(MIN_FAILURE_CHARS);
    for (_, text) in failures {
        if let Some((end, _)) = text.char_indices().nth(each) {
            text.truncate(end);
        }
    }
}

/// Removes the details of the failures in `labels`.
pub fn withhold_failures(labels: &mut Labels) {
    for (_, text) in labels.iter_mut().filter(|(key, _)| key.starts_with(FAILS)) {
        if let Some((declaration, why)) = text.split_once(' ') {
            *text = format!("{declaration} {}", without_details(why));
        }
    }
}

/// The description of a listed node.
pub fn about(member: &CellMember) -> About {
    let mut labels = member.labels.clone();
    let (version, http) = (labels.remove(RELEASE).unwrap_or_default(), labels.remove(HTTP));
    remove_details(&mut labels);
    About { labels, version, http }
}

/// The components that a listed node serves, and those that it can't run.
pub fn runs(member: &CellMember) -> Runs {
    let failures = member.labels.iter().filter_map(|(key, text)| failure(key, text));
    let failing: BTreeMap<_, _> = failures.take(MAX_FAILURES).collect();
    Runs { components: member.serves.clone(), artifacts: Vec::new(), failing }
}

fn failure(key: &str, text: &str) -> Option<(ComponentId, StartFailure)> {
    let id = key.strip_prefix(FAILS)?.parse().ok()?;
    let (declaration, why) = text.split_once(' ')?;
    let (millis, rest) = declaration.split_once('.')?;
    let (counter, config) = rest.split_once('.')?;
    let app = Hlc { millis: millis.parse().ok()?, counter: counter.parse().ok()? };
    let declaration = Declaration { app, config: config.parse().ok()? };
    Some((id, StartFailure { declaration, why: why.into() }))
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::NodeId;

    use super::*;

    #[test]
    fn a_node_with_many_interfaces_is_listed_with_both_transports() {
        let on_each = |rest| (1..=5).map(move |host| format!("/ip4/10.0.0.{host}/{rest}"));
        let all: Vec<String> = on_each("udp/4747/quic-v1").chain(on_each("tcp/443")).collect();
        let mut labels = Labels::new();
        let listed = add_addresses(&mut labels, &all);
        let node = NodeId::from_bytes([1; 32]);
        let member = CellMember { node, addresses: listed, labels, serves: BTreeMap::new() };
        assert_eq!(member.addresses, all[..4]);
        assert_eq!(addresses(&member).into_owned(), [&all[..4], &all[5..9]].concat());
        assert_eq!(about(&member).labels, Labels::new());
    }
}
