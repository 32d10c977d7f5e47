//! The checks of machines: clocks, certificates, disk space, stores and versions.

use std::collections::BTreeMap;
use std::path::PathBuf;

use indicatif::HumanBytes;
use wattle_contracts::id::NodeId;
use wattle_contracts::wire::RELEASE_0_3;
use wattle_mesh_core::problems::{LOW_DISK_BYTES, ProblemKind};
use wattle_node_api::{ClientError, Diagnosis, MemberStatus, NodeInfo, NodesReply};
use wattle_node_storage::state::Reserve;

use super::{Finding, advice};
use crate::output::rfc3339;

/// Clock offset above which timers and logs are noticeably wrong, in milliseconds.
const MAX_CLOCK_OFFSET_MILLIS: u64 = 5_000;

/// What can be checked without a node.
pub(super) fn stopped(error: &ClientError, data: Option<PathBuf>) -> Vec<Finding> {
    let remedy = "start it with wattle up -d, which prints the reason if it can't start";
    let node = Finding::problem("node", "the node does not respond".into(), remedy);
    let disk = data.and_then(|data| Reserve::of(&data).left()).map(|left| disk(Some(left)));
    [Finding { details: vec![error.to_string()], ..node }].into_iter().chain(disk).collect()
}

pub(super) fn clocks(nodes: &NodesReply, diagnosis: &Diagnosis) -> Vec<Finding> {
    let set_clock = advice(ProblemKind::WrongClock);
    if let Some(off) = &nodes.clock_off {
        return vec![Finding::problem("clock", off.clone(), set_clock)];
    }
    let names = nodes.names();
    let off = |(id, ahead): (&NodeId, &i64)| {
        // The time was under way for up to a round trip.
        let node = nodes.nodes.iter().find(|node| node.id == *id);
        let delay = node.and_then(|node| node.rtt_micros).unwrap_or_default() / 1000;
        (ahead.unsigned_abs() > MAX_CLOCK_OFFSET_MILLIS + delay).then(|| {
            let side = if *ahead > 0 { "ahead of" } else { "behind" };
            let (name, seconds) = (names.short(*id), ahead.unsigned_abs() / 1000);
            let text = format!("the clock of {name} is {seconds} s {side} this machine's");
            Finding::warning("clock", text, format!("on the machine that is wrong, {set_clock}"))
        })
    };
    let findings: Vec<Finding> = diagnosis.clock_offsets.iter().filter_map(off).collect();
    let text = match diagnosis.clock_offsets.values().map(|ahead| ahead.unsigned_abs()).max() {
        _ if !findings.is_empty() => return findings,
        Some(most) => format!("within {most} ms of every connected peer's"),
        None => "there is no peer's clock to compare it with".into(),
    };
    vec![Finding::ok("clock", text)]
}

/// The first expiry, unless a certificate is among the problems.
pub(super) fn certificates(nodes: &NodesReply) -> Option<Finding> {
    let all = || nodes.nodes.iter().filter_map(|node| node.certificate.as_ref());
    let text = match all().map(|certificate| certificate.until).min() {
        _ if all().any(|certificate| certificate.late || certificate.expired) => return None,
        Some(first) => format!("all are valid until at least {}", rfc3339(first)),
        None => "none expires".into(),
    };
    Some(Finding::ok("certificate", text))
}

pub(super) fn disk(left: Option<u64>) -> Finding {
    let remedy = advice(ProblemKind::LowDisk);
    let Some(left) = left else {
        let remedy = "check that the data folder's disk is mounted (df)";
        return Finding::warning("disk", "the free space is unknown".into(), remedy);
    };
    let text = format!("{} are free for stores and files", HumanBytes(left));
    match left {
        0 => Finding::problem("disk", "it is full, so stores refuse writes".into(), remedy),
        1..LOW_DISK_BYTES => Finding::warning("disk", format!("only {text}"), remedy),
        _ => Finding::ok("disk", text),
    }
}

/// Never a problem: the node works, and the disk may be encrypted in a way that it can't see.
pub(super) fn encryption(is_encrypted: Option<bool>) -> Finding {
    let text = match is_encrypted {
        Some(true) => {
            return Finding::ok("encryption", "the data folder is on an encrypted device".into());
        }
        Some(false) => "the data folder is not on an encrypted device",
        None => "the node can't tell whether its data folder is encrypted",
    };
    let remedy = "if the machine could be stolen, put the folder on LUKS; see \"An encrypted data folder\" in the manual";
    Finding::warning("encryption", text.into(), remedy)
}

pub(super) fn stores(nodes: &NodesReply) -> Option<Finding> {
    let own = nodes.nodes.iter().find(|node| node.is_self && !node.damaged.is_empty())?;
    let stores: Vec<String> = own.damaged.iter().map(ToString::to_string).collect();
    let text = format!("data is damaged or missing: {}", stores.join(", "));
    Some(Finding::problem("stores", text, advice(ProblemKind::DamagedData)))
}

pub(super) fn versions(nodes: &NodesReply) -> Finding {
    let mut by_version = BTreeMap::<&str, Vec<NodeId>>::new();
    for node in nodes.nodes.iter().filter(is_described) {
        let version = match node.version.as_str() {
            // The summaries of older releases don't name the release. A node that has just joined has no name yet.
            "" if node.name.is_some() && node.reads < Some(RELEASE_0_3) => "before 0.3",
            "" => continue,
            version => version,
        };
        by_version.entry(version).or_default().push(node.id);
    }
    let own = env!("CARGO_PKG_VERSION");
    if by_version.keys().all(|version| *version == own) {
        return Finding::ok("versions", format!("this command and all known nodes run {own}"));
    }
    let names = nodes.names();
    let others = by_version.iter().filter(|(version, _)| **version != own);
    let others = others.map(|(version, nodes)| {
        let names = crate::questions::first_few(nodes.iter().map(|id| names.short(*id)).collect());
        format!("{version}: {names}")
    });
    let text = format!("this command is version {own}, and some nodes are not");
    let remedy =
        "upgrade the older ones (wattle mesh upgrade --help); new features wait for all nodes";
    Finding { details: others.collect(), ..Finding::warning("versions", text, remedy) }
}

/// Whether the release that `node` runs can be known.
fn is_described(node: &&NodeInfo) -> bool {
    node.status != MemberStatus::Left && !node.is_only_on_roster()
}
