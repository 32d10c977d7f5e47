//! Waits for a node to be admitted or refused, or to time out.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::{Instant, sleep};
use wattle_contracts::id::MeshId;
use wattle_contracts::trust::Token;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::line;
use wattle_mesh_net::JoinTarget;
use wattle_node_api::{Client, MemberStatus, NodesReply, REJOIN_AFTER_REVOCATION, RefusalInfo};
use wattle_node_daemon::process::DEFAULT_PORT;

use super::background::POLL_INTERVAL;
use crate::output::{labels, shown};
use crate::revoke::IF_REVOKED_BY_THIEF;

/// Timeout for an invited node to reach another one, after which the operator is told.
const MEETING_TIMEOUT: Duration = Duration::from_secs(15);

/// Number of exchanges in which a node joins: the handshake, the admission, and the opening of streams.
const EXCHANGES: u32 = 3;

/// The time for other nodes to admit a node that one has refused. Their records may differ.
const SECOND_OPINION_TIME: Duration = Duration::from_secs(2);

/// Timeout for a restarted member to reach another one. It is short, since a site must start while its line is down.
const RETURN_TIMEOUT: Duration = Duration::from_secs(3);

/// The outcome of joining.
#[derive(Debug)]
pub(super) enum Joining {
    /// The node is connected, or keeps trying.
    GoesOn(Box<NodesReply>),
    /// The mesh refuses it, for this reason.
    Refused(String),
    /// The operator did not wait for it.
    Interrupted,
}

/// Waits until a node that was invited to these addresses has met another one, or is refused.
pub(super) async fn join(
    client: &Client,
    mut nodes: NodesReply,
    invited_to: &[JoinTarget],
) -> Result<Joining> {
    let (begun, mut refused) = (Instant::now(), None);
    let interrupt = tokio::signal::ctrl_c();
    tokio::pin!(interrupt);
    loop {
        if nodes.nodes.iter().any(|node| node.connected) {
            return Ok(Joining::GoesOn(Box::new(nodes)));
        }
        let round_trip = Duration::from_millis(nodes.handshake_rtt_millis.unwrap_or_default());
        let is_over =
            begun.elapsed() >= line::timeout(MEETING_TIMEOUT, round_trip.saturating_mul(EXCHANGES));
        if let Some(why) = refusal(&nodes.refused_by, invited_to, is_over) {
            let since = *refused.get_or_insert_with(Instant::now);
            if is_over || since.elapsed() >= SECOND_OPINION_TIME {
                return Ok(Joining::Refused(why));
            }
        }
        if is_over {
            return Ok(Joining::GoesOn(Box::new(nodes)));
        }
        tokio::select! {
            () = sleep(POLL_INTERVAL) => {}
            _ = &mut interrupt => return Ok(Joining::Interrupted),
        }
        nodes = client.get("/v1/nodes").await?;
    }
}

/// Waits briefly until a restarted member has met another one. If it was revoked while it was away, only they can tell.
pub(super) async fn rejoin(client: &Client, mut nodes: NodesReply) -> Result<NodesReply> {
    let deadline = Instant::now() + RETURN_TIMEOUT;
    while !nodes.revoked && awaits_members(&nodes) {
        if Instant::now() >= deadline {
            eprintln!("wattle: no other node has admitted this one yet; see: wattle node ls");
            break;
        }
        sleep(POLL_INTERVAL).await;
        nodes = client.get("/v1/nodes").await?;
    }
    Ok(nodes)
}

/// Whether the node is connected to no member, although it knows one that may respond.
fn awaits_members(nodes: &NodesReply) -> bool {
    let mut others = nodes.nodes.iter().filter(|node| !node.is_self);
    !nodes.nodes.iter().any(|node| node.connected)
        && others.any(|node| node.status != MemberStatus::Offline)
}

/// Fails if the node or its invitation was revoked. It keeps running, since a refusal is only the word of one member.
pub(super) fn check_not_revoked(nodes: &NodesReply) -> Result<()> {
    let is_alone = !nodes.nodes.iter().any(|node| node.connected);
    if nodes.revoked || (is_alone && nodes.is_told_revoked()) {
        bail!(
            "this node runs, but it was revoked, so no other node receives its writes. To use this machine \
             again, {REJOIN_AFTER_REVOCATION}. But {IF_REVOKED_BY_THIEF}"
        );
    }

    let mut refusals = nodes.refused_by.iter().filter(|one| is_alone && !one.other_mesh);
    if let Some(refusal) = refusals.find(|one| Reason::Invitation.matches(&one.reason)) {
        bail!(
            "this node runs, but the node {} does not admit this one: {}. To join with a new invitation, and keep \
             the data: wattle node leave, then wattle up -d --invite TOKEN",
            refusal.node.short(),
            shown(&refusal.reason)
        );
    }
    Ok(())
}

/// The reason why a mesh refuses the node. Nodes of other meshes count if they are at all of the invitation's
/// addresses or, once the time `is_over`, at one.
fn refusal(refused_by: &[RefusalInfo], invited_to: &[JoinTarget], is_over: bool) -> Option<String> {
    if let Some(RefusalInfo { node, reason, .. }) = refused_by.iter().find(|one| !one.other_mesh) {
        let remedy = remedy(reason);
        return Some(format!(
            "the node {} does not admit this one: {reason}{remedy}",
            node.short()
        ));
    }
    let is_strange = |target: &&JoinTarget| {
        let mut addresses = refused_by.iter().filter_map(|one| one.address.as_ref()?.parse().ok());
        addresses.any(|address| target.is_at(&address))
    };
    let strange: Vec<_> = invited_to.iter().filter(is_strange).collect();
    let counts = is_over || strange.len() == invited_to.len();
    let at = strange.first().filter(|_| counts)?;
    Some(format!(
        "this invitation is for a different mesh than that of the node at {}: the mesh may have \
         been recreated, or another machine may have that address now. {ASK_AGAIN}",
        at.host_and_port()
    ))
}

const ASK_AGAIN: &str = "Ask for another invitation: `wattle invite` prints one, on the machine where the mesh was \
     created";

/// Advice for a refusal, whose text may come from a node of any version.
fn remedy(reason: &str) -> String {
    if Reason::NodeRevoked.matches(reason) {
        ", and can't rejoin. To join as a new node, move its data folder away, or name another \
         one with --data"
            .into()
    } else if Reason::Invitation.matches(reason) {
        format!(". {ASK_AGAIN}")
    } else {
        String::new()
    }
}

/// Advice for the case that no node has responded.
pub(super) fn silence(nodes: &NodesReply, invited_to: &[JoinTarget]) -> String {
    let addresses: Vec<String> = invited_to.iter().map(JoinTarget::host_and_port).collect();
    let advice = if addresses.is_empty() {
        format!(
            "the invitation names no address, and no node of the mesh was found in this network. With the address of \
             one: wattle node leave, then wattle up -d --join ADDRESS:{DEFAULT_PORT}"
        )
    } else {
        format!(
            "no node of the mesh answers at {}. Is one running there, and does the network let UDP or TCP through to that port?",
            addresses.join(", ")
        )
    };
    [vec![advice], crate::nodes::failed_dials(nodes)].concat().join("\n")
}

/// Fails if a wrong setting keeps the node from joining. The node keeps running, since the fault may be the proxy's.
pub(super) fn check_way_out(nodes: &NodesReply) -> Result<()> {
    let is_alone = !nodes.nodes.iter().any(|node| node.connected);
    if is_alone && nodes.failed_dials.iter().any(|dial| dial.misconfigured) {
        bail!(
            "the node has not joined, for the reason above. It joins by itself once the network \
             allows it; to change its proxy or its invitation: wattle node leave, then repeat this \
             command"
        );
    }
    Ok(())
}

/// Fails unless the running node has already joined the mesh of the invitation.
pub(super) fn joined_before(
    nodes: &NodesReply,
    mesh: MeshId,
    token: &Token,
    data: &Path,
) -> Result<()> {
    let theirs = token.invitation.body.mesh;
    if theirs != mesh {
        bail!(
            "this node is already running, and belongs to {mesh}; the invitation is to {theirs}. \
             A node belongs to one mesh: to leave the first for good, stop the node (wattle \
             node leave), move its data folder {} away, and repeat this command",
            data.display()
        );
    }
    if !nodes.nodes.iter().any(|node| node.connected) {
        bail!(
            "this node is already running, and is connected to no other; to join with this \
             invitation: wattle node leave, then repeat this command"
        );
    }
    Ok(())
}

/// Fails unless the running node has the labels of an invitation that it has not used.
pub(super) fn check_has_labels(nodes: &NodesReply, token: &Token) -> Result<()> {
    let own = nodes.nodes.iter().find(|node| node.is_self);
    let mut missing = token.invitation.body.labels.clone();
    missing.retain(|key, value| own.and_then(|own| own.labels.get(key)) != Some(&*value));
    if !missing.is_empty() {
        bail!(
            "the invitation was not used: this node is already running, without {}. To join with \
             it: wattle node leave, then repeat this command",
            shown(&labels(&missing))
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::NodeId;

    use super::*;

    const HERE: &str = "/ip4/192.0.2.1/udp/4747/quic-v1";

    fn refused_at(address: Option<&str>, other_mesh: bool, reason: &str) -> RefusalInfo {
        let address = address.map(String::from);
        RefusalInfo {
            node: NodeId::from_bytes([1; 32]),
            address,
            other_mesh,
            reason: reason.into(),
        }
    }

    #[test]
    fn a_refusal_by_a_member_is_reported_with_a_remedy() {
        for (reason, remedy) in [
            ("the invitation is used up: 1 came by it before", "wattle invite"),
            ("the invitation has run out; is the clock right?", "wattle invite"),
            ("the node was revoked", "as a new node"),
            ("it speaks version 9 of the protocol: update the older one", "older one"),
        ] {
            let why = refusal(&[refused_at(None, false, reason)], &[], false).unwrap();
            assert!(why.contains(reason) && why.contains(remedy), "{why}");
        }
    }

    #[test]
    fn a_refusal_by_a_stranger_counts_only_at_an_address_of_the_invitation() {
        let invited_to: [JoinTarget; 2] =
            ["192.0.2.1:4747", "192.0.2.2:4747"].map(|at| at.parse().unwrap());
        let elsewhere = [refused_at(Some("/ip4/192.0.2.9/udp/4747/quic-v1"), true, "no")];
        assert_eq!(refusal(&elsewhere, &invited_to, true), None);
        let here = [refused_at(Some(HERE), true, "no")];
        assert_eq!(refusal(&here, &invited_to, false), None, "the other address may be good");
        assert!(refusal(&here, &invited_to, true).unwrap().contains("192.0.2.1:4747"));
        assert!(refusal(&here, &invited_to[..1], false).is_some());
        assert_eq!(refusal(&[], &[], true), None);
    }
}
