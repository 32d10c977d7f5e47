//! Signed statements, both their contents and their form in gossip.

use wattle_contracts::audit::Head;
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::signed_statement::SignedStatement;
use wattle_contracts::wire;
use wattle_mesh_core::membership::reach::{ReachReport, Seen, TOPIC};
use wattle_mesh_core::membership::{
    Config, Evidence, MAX_STATEMENT_BYTES, Membership, MembershipChange,
};
use wattle_mesh_core::time::Time;
use wattle_mesh_net::gossip::{parse, text_of};
use wattle_mesh_net::{About, AboutStatement, Load, Runs, StartFailure};

use super::change::flipped;
use super::written::{Raw, same_and_no_longer};
use super::{member, node};

/// All topics of statements.
const TOPICS: [&str; 6] = ["about", "runs", "load", TOPIC, "audit", "left"];

/// The first byte selects the topic of the rest. A statement survives a round trip without growing.
/// It is stored once, if its node signed it and it is within the limits. Flipping one bit
/// invalidates it. Its gossip text is valid only for its own node and topic.
pub fn holds(data: &[u8]) {
    if let Ok(text) = str::from_utf8(data) {
        TOPICS.into_iter().for_each(|topic| carried(topic, text));
    }
    let Some((kind, body)) = data.split_first() else { return };
    let topic = TOPICS[usize::from(*kind) % TOPICS.len()];
    let fits = is_stated(topic, body) && body.len() <= MAX_STATEMENT_BYTES;
    let statement = SignedStatement::sign(&member(), topic, 7, &Raw(body)).unwrap();
    let mut members = nobody();
    assert_eq!(takes(&mut members, &statement), fits);
    let kept = members.node(statement.node).and_then(|node| node.signed_statement(topic));
    assert_eq!(kept, fits.then_some(&statement));
    if fits {
        for (sequence, is_news) in [(7, false), (6, false), (8, true)] {
            let other = SignedStatement::sign(&member(), topic, sequence, &Raw(body)).unwrap();
            assert_eq!(takes(&mut members, &other), is_news, "{sequence} after 7");
        }
    }
    let changed = flipped(&wire::encode(&statement).unwrap(), data);
    if let Ok(changed) = wire::decode::<SignedStatement>(&changed)
        && changed != statement
    {
        assert!(!takes(&mut nobody(), &changed));
    }
    if let Ok(text) = text_of(&statement) {
        assert_eq!(parse(statement.node, topic, &text).as_ref(), Some(&statement));
        assert_eq!(parse(node(8), topic, &text), None);
        assert_eq!(parse(statement.node, "other", &text), None);
    }
}

/// Decodes a statement as its consumers do, and returns whether it may be stored. A reachability
/// report must be well-formed and no longer than an honest node's.
fn is_stated(topic: &str, body: &[u8]) -> bool {
    match topic {
        "about" => drop(same_and_no_longer::<AboutStatement>(body)),
        "runs" => drop(same_and_no_longer::<Runs>(body)),
        "load" => drop(same_and_no_longer::<Load>(body)),
        "audit" => _ = same_and_no_longer::<Head>(body),
        TOPIC => {
            let report = same_and_no_longer::<ReachReport>(body);
            return report.is_some_and(|report| report.is_bounded());
        }
        _ => {}
    }
    true
}

/// Parses a gossip value as a signed statement.
fn carried(topic: &str, text: &str) {
    let id = NodeId::from_bytes(member().public());
    let Some(statement) = parse(id, topic, text) else { return };
    assert_eq!((statement.node, &*statement.topic), (id, topic));
    let written = text_of(&statement).unwrap();
    assert!(written.len() <= text.len());
    assert_eq!(parse(id, topic, &written), Some(statement));
}

fn nobody() -> Membership {
    Membership::new(node(7), Config::default(), Time::ZERO, [])
}

/// Whether a statement is accepted.
fn takes(members: &mut Membership, statement: &SignedStatement) -> bool {
    let mut changes = Vec::new();
    members.handle(
        Time::ZERO,
        Evidence::SignedStatement(Box::new(statement.clone())),
        &mut changes,
    );
    changes.iter().any(|change| matches!(change, MembershipChange::SignedStatement { .. }))
}

pub fn seeds() -> Vec<Vec<u8>> {
    let about = About {
        labels: [("zone".to_owned(), "eu".to_owned())].into(),
        version: "0.1.0".into(),
        http: Some("192.0.2.1:8080".into()),
    };
    let addresses = vec!["/ip4/192.0.2.1/udp/4747/quic-v1".to_owned()];
    let component = || "shop/basket".parse().unwrap();
    let failing = StartFailure { why: "not trusted".into(), ..StartFailure::default() };
    let runs = Runs {
        components: [(component(), Default::default())].into(),
        artifacts: vec![Digest::of(b"x")],
        failing: [("shop/pricing".parse().unwrap(), failing)].into(),
    };
    let load = Load {
        busy: 3,
        capacity: 300,
        memory_bytes: 1 << 27,
        components: [(component(), 2)].into(),
    };
    let direct = Seen::Direct { rtt_millis: 300 };
    let report =
        ReachReport::new([(node(1), direct), (node(2), Seen::OneWay), (node(3), Seen::Left)]);
    let head = Head { number: 300, hash: Digest::of(b"x") };
    let bodies = [
        wire::encode(&AboutStatement { about, addresses }),
        wire::encode(&runs),
        wire::encode(&load),
        wire::encode(&report),
        wire::encode(&head),
        Ok(Vec::new()),
    ];
    let mut seeds = Vec::new();
    for (kind, body) in (0u8..).zip(bodies) {
        let body = body.unwrap();
        let topic = TOPICS[usize::from(kind)];
        let statement = SignedStatement::sign(&member(), topic, 4, &Raw(&body)).unwrap();
        seeds.push([&[kind], body.as_slice()].concat());
        seeds.push(text_of(&statement).unwrap().into_bytes());
    }
    seeds
}
