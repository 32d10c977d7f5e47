//! The checks of the network: peers, admission, MTU and name resolution.

use wattle_contracts::wire::RELEASE_0_3;
use wattle_contracts::wire::reasons::Reason;
use wattle_node_api::{
    Diagnosis, MemberStatus, NameLookup, NodeInfo, NodesReply, PeerDiagnosis, ProbeInfo,
    REJOIN_AFTER_REVOCATION, Transport,
};

use super::Finding;
use crate::nodes::moves;
use crate::questions::first_few;
use crate::revoke::IF_REVOKED_BY_THIEF;

/// The reachability of each tested peer and join address.
pub(super) fn peers(nodes: &NodesReply, diagnosis: &Diagnosis) -> Vec<Finding> {
    let is_closed = |tested: &PeerDiagnosis| {
        let known = nodes.nodes.iter().find(|node| Some(node.id) == tested.node);
        known.is_some_and(|node| nodes.closed_sites.contains(&node.cell))
    };
    let tested = diagnosis.peers.iter().filter(|one| !is_closed(one));
    let mut findings: Vec<Finding> = tested.map(|one| peer(nodes, one)).collect();
    if diagnosis.untested > 0 {
        let text = format!("{} more peers were not tested", diagnosis.untested);
        findings.push(Finding::warning("network", text, "run wattle doctor on those nodes"));
    } else if findings.is_empty() {
        findings.push(Finding::ok("network", "this node has no peer to connect to".into()));
    }
    findings
}

fn peer(nodes: &NodesReply, tested: &PeerDiagnosis) -> Finding {
    let names = nodes.names();
    let known = nodes.nodes.iter().find(|node| Some(node.id) == tested.node);
    let name = match (&tested.join, tested.node) {
        (Some(join), _) => format!("join address {join}"),
        (None, node) => node.map(|node| names.short(node)).unwrap_or_default(),
    };
    let probes = |transport: Transport| {
        tested.probes.iter().filter(move |one| one.transport == Some(transport))
    };
    let working = |transport| probes(transport).find(|one| one.error.is_none());
    let errors = |transport| probes(transport).filter_map(error).collect::<Vec<_>>();
    let is_tested = |transport: &Transport| probes(*transport).next().is_some();
    // A proxy often refuses one port of a node and allows another, so one error alone explains nothing.
    let is_explained = |transport: &Transport| {
        is_tested(transport) && probes(*transport).all(|one| one.names_cause)
    };
    let open = |transport| {
        if is_explained(&transport) {
            return format!("correct what the {transport} error above names");
        }
        if probes(transport).any(|one| one.small_mtu.is_some()) {
            return "raise the MTU, as the mtu check says".into();
        }
        let protocol = if transport == Transport::Quic { "UDP" } else { "TCP" };
        let address = probes(transport).next().map_or("its port", |one| &one.address);
        format!("allow {protocol} to {address} in the firewalls on the way")
    };
    let (udp_errors, tcp_errors) = (errors(Transport::Quic), errors(Transport::Tcp));
    match (working(Transport::Quic), working(Transport::Tcp)) {
        (Some(_), Some(tcp)) => {
            Finding::ok("network", format!("{name} responds over UDP and {}", way(tcp)))
        }
        (Some(_), None) if tcp_errors.is_empty() || known.is_some_and(is_too_old_for_tcp) => {
            Finding::ok("network", format!("{name} responds over UDP, and does not offer TCP"))
        }
        (Some(_), None) => {
            let text = format!("{name} responds over UDP, but there is no TCP fallback");
            let finding = Finding::warning("network", text, open(Transport::Tcp));
            Finding { details: tcp_errors, ..finding }
        }
        (None, Some(tcp)) if udp_errors.is_empty() => {
            Finding::ok("network", format!("{name} responds over {}", way(tcp)))
        }
        (None, Some(tcp)) => {
            let text = format!("{name} responds only over {}", way(tcp));
            let remedy = format!(
                "nothing, if this network allows no UDP. QUIC copes better with packet loss: {}",
                open(Transport::Quic)
            );
            Finding { details: udp_errors, ..Finding::warning("network", text, remedy) }
        }
        (None, None) if tested.responds && tested.is_joined => {
            let text = format!("{name} is still connected, but this node could not connect again");
            let remedy = "check whether a firewall has changed, or drops large packets: then lower \
                          this machine's MTU, or have the router clamp the MSS";
            let finding = Finding::warning("network", text, remedy);
            Finding { details: [udp_errors, tcp_errors].concat(), ..finding }
        }
        (None, None) if tested.responds => Finding::ok(
            "network",
            format!(
                "{name} is connected, and accepts no new connections from here (NAT or a firewall)"
            ),
        ),
        (None, None) => {
            let transports = [Transport::Quic, Transport::Tcp];
            let explained = transports.into_iter().find(is_explained);
            let ways: Vec<String> = transports.into_iter().filter(is_tested).map(open).collect();
            let remedy = match explained {
                Some(transport) => open(transport),
                None if ways.is_empty() => "give this node its address with --join".into(),
                None => ways.join(", or "),
            };
            let has_others = nodes.nodes.iter().any(|node| node.connected);
            let finding = match known.and_then(|node| node.via) {
                Some(via) => {
                    let text = format!("{name} is reached only through {}", names.short(via));
                    Finding::warning("network", text, format!("for a direct connection, {remedy}"))
                }
                None => {
                    let is_needed = tested.join.is_none() || !has_others;
                    let finding = if is_needed { Finding::problem } else { Finding::warning };
                    if explained.is_some() {
                        finding("network", format!("{name} can't be reached"), remedy)
                    } else {
                        let remedy = format!(
                            "check that its node runs; then {remedy}; see: wattle help no-contact"
                        );
                        finding("network", format!("{name} does not respond"), remedy)
                    }
                }
            };
            Finding { details: [udp_errors, tcp_errors].concat(), ..finding }
        }
    }
}

fn is_too_old_for_tcp(node: &NodeInfo) -> bool {
    node.reads < Some(RELEASE_0_3)
}

fn way(tcp: &ProbeInfo) -> &'static str {
    if tcp.through_proxy { "TCP, through the proxy" } else { "TCP" }
}

fn error(probe: &ProbeInfo) -> Option<String> {
    Some(format!("{} {}: {}", probe.transport?, probe.address, probe.error.as_ref()?))
}

/// The faults of membership that look like those of a network.
pub(super) fn membership(nodes: &NodesReply) -> Vec<Finding> {
    let names = nodes.names();
    let refusals = nodes.refused_by.iter().filter(|refusal| !refusal.other_mesh).map(|refusal| {
        let text = format!("{} refuses this node: {}", names.short(refusal.node), refusal.reason);
        let remedy = if Reason::NodeRevoked.matches(&refusal.reason) {
            format!("{IF_REVOKED_BY_THIEF}. Otherwise that is permanent; to use this machine again: {REJOIN_AFTER_REVOCATION}")
        } else {
            "renew its certificate (wattle mesh renew), or join with a new invitation; \
             see: wattle help expired-certificate"
                .into()
        };
        Finding::problem("membership", text, remedy)
    });
    let notices = moves(nodes);
    let links = nodes.link_warnings.iter().chain(&notices);
    let links = links.map(|one| Finding::warning("membership", one.text.clone(), &one.remedy));
    refusals.chain(links).chain(absent_members(nodes)).collect()
}

/// The members that no test of the network covers: those that have left, or that only the roster lists.
fn absent_members(nodes: &NodesReply) -> Option<Finding> {
    let names = nodes.names();
    let absent = nodes.nodes.iter().filter(|node| {
        // The check of certificates reports those that are locked out.
        let is_expired = node.certificate.as_ref().is_some_and(|certificate| certificate.expired);
        let is_lost =
            node.is_only_on_roster() && node.status == MemberStatus::Unreachable && !is_expired;
        (is_lost || node.status == MemberStatus::Left) && !nodes.closed_sites.contains(&node.cell)
    });
    let absent: Vec<String> = absent.map(|node| names.short(node.id)).collect();
    if absent.is_empty() {
        return None;
    }

    let text = format!("stopped, and still a member: {}", first_few(absent));
    let remedy = "start it; if it is gone for good, replace it (wattle invite --replaces NODE) or \
                  revoke it (wattle access revoke NODE)";
    Some(Finding::warning("membership", text, remedy))
}

pub(super) fn mtu(diagnosis: &Diagnosis) -> Option<Finding> {
    let mut probes = diagnosis.peers.iter().flat_map(|peer| &peer.probes);
    if let Some((address, mtu)) = probes.find_map(|one| Some((&one.address, one.small_mtu?))) {
        let text = format!("the route to {address} has an MTU of {mtu} bytes, too small for QUIC");
        let remedy = "raise the MTU of that interface or tunnel to 1280 bytes or more";
        return Some(Finding::warning("mtu", text, remedy));
    }
    // A connection keeps the size that it has once confirmed, so only a new handshake proves it.
    let is_reached = |peer: &&PeerDiagnosis| peer.probes.iter().any(|one| one.error.is_none());
    let smallest = diagnosis.peers.iter().filter(is_reached).filter_map(|peer| peer.mtu).min()?;
    let text =
        format!("packets of {smallest} bytes have reached each peer that accepts connections");
    Some(Finding::ok("mtu", text))
}

pub(super) fn names(diagnosis: &Diagnosis) -> Vec<Finding> {
    let is_proxied = |join: &String| {
        let mut probes = diagnosis.peers.iter().flat_map(|peer| &peer.probes);
        probes.any(|one| one.address == *join && one.through_proxy && one.error.is_none())
    };
    let lookup = |NameLookup { join, error }: &NameLookup| match error {
        None => Finding::ok("names", format!("{join} resolves")),
        Some(_) if is_proxied(join) => Finding::ok("names", format!("the proxy resolves {join}")),
        Some(error) => Finding::problem(
            "names",
            format!("{join} does not resolve: {error}"),
            "check the name and this machine's DNS server, or use an IP address with --join",
        ),
    };
    if diagnosis.names.is_empty() {
        return vec![Finding::ok("names", "no join address needs name resolution".into())];
    }
    diagnosis.names.iter().map(lookup).collect()
}
