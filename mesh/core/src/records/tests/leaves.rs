//! Records between hubs and leaves.

use std::collections::VecDeque;

use wattle_contracts::id::CellName;
use wattle_contracts::record::{CellMember, Open, Summary};

use super::*;
use crate::cells::role::CellRole;

/// The cell of each node: an office with one node, and three shops with two each.
pub(super) const CELLS: [&str; 7] = ["hq", "a", "a", "b", "b", "c", "c"];

pub(super) fn signer(at: usize) -> SigningKey {
    key(u8::try_from(at).unwrap() + 1)
}

pub(super) fn id(at: usize) -> NodeId {
    NodeId::from_bytes(signer(at).public())
}

pub(super) fn cell(at: usize) -> CellName {
    CELLS[at].parse().unwrap()
}

fn report_key(kind: &str, at: usize, number: u8) -> RecordKey {
    format!("other/{kind}/member/latest/{at}-{number}").parse().unwrap()
}

fn payload(text: &str) -> Open {
    Open { kind: "report".parse().unwrap(), also: vec![], bytes: text.into() }
}

/// Nodes that are connected within their cells, and to the office.
pub(super) struct Chain {
    pub(super) nodes: Vec<Records>,
    ids: Vec<NodeId>,
    pub(super) now: Time,
    pub(super) rng: SmallRng,
    /// The number of messages that were not roots.
    pub(super) differences: usize,
    /// The nodes that have received such a message.
    pub(super) disturbed: BTreeSet<usize>,
    /// The nodes whose messages are lost, in both directions.
    pub(super) cut_off: BTreeSet<usize>,
}

impl Chain {
    pub(super) fn new() -> Self {
        let mut chain = Self::without_summaries();
        chain.state(0, CellRole::Hub);
        [1, 3, 5].into_iter().for_each(|at| chain.state(at, CellRole::Leaf));
        chain.run(10);
        chain
    }

    pub(super) fn without_summaries() -> Self {
        let ids: Vec<NodeId> = (0..CELLS.len()).map(id).collect();
        let node = |at: usize| {
            let mut records = Records::load(ids[at], Limits::default(), [], &mut Vec::new());
            records.set_cell(ids[at], cell(at));
            for other in (0..CELLS.len()).filter(|other| *other != at) {
                records.set_cell(ids[other], cell(other));
                if cell(other) == cell(at) {
                    records.peer_up(Time::ZERO, ids[other], &mut Vec::new());
                } else if other == 0 || at == 0 {
                    records.remote_peer_up(Time::ZERO, ids[other], &mut Vec::new());
                }
            }
            records
        };
        let nodes = (0..CELLS.len()).map(node).collect();
        Self {
            nodes,
            ids,
            now: Time::ZERO,
            rng: rng(),
            differences: 0,
            disturbed: BTreeSet::new(),
            cut_off: BTreeSet::new(),
        }
    }

    pub(super) fn wall(&self) -> UnixMillis {
        WALL.plus(self.now.elapsed())
    }

    pub(super) fn write(&mut self, at: usize, key: RecordKey, body: RecordBody, is_lost: bool) {
        let (wall, mut out) = (self.wall(), Vec::new());
        let record = self.nodes[at].sign(wall, &signer(at), key, body).unwrap();
        self.nodes[at].put(self.now, wall, record, &mut self.rng, &mut out).unwrap();
        if !is_lost {
            self.deliver(at, out);
        }
    }

    pub(super) fn state(&mut self, at: usize, role: CellRole) {
        self.state_with(at, role, &[]);
    }

    /// Like [`Self::state`], with a summary that also lists `others`.
    pub(super) fn state_with(&mut self, at: usize, role: CellRole, others: &[NodeId]) {
        let member = |node: &NodeId| CellMember {
            node: *node,
            addresses: vec![],
            labels: Default::default(),
            serves: Default::default(),
        };
        let members = [&self.ids[at]].into_iter().chain(others).map(member).collect();
        let mut summary = Summary { members };
        role.mark(&mut summary);
        self.write(at, RecordKey::Cell(cell(at)), RecordBody::Cell(summary), false);
    }

    fn report(&mut self, kind: &str, at: usize, number: u8, is_lost: bool) {
        let body = RecordBody::Open(Box::new(payload(r#"{"sold":1}"#)));
        self.write(at, report_key(kind, at, number), body, is_lost);
    }

    pub(super) fn deliver(&mut self, from: usize, out: Vec<Output>) {
        let mut wire: VecDeque<_> = out.into_iter().map(|output| (from, output)).collect();
        for step in 0.. {
            assert!(step < 10_000, "the nodes never fall silent");
            let Some((from, output)) = wire.pop_front() else { return };
            assert!(!matches!(output, Output::Refused { .. }), "{output:?}");
            let Output::Send { to, message } = output else { continue };
            let to = self.ids.iter().position(|id| *id == to).unwrap();
            if self.cut_off.contains(&from) || self.cut_off.contains(&to) {
                continue;
            }
            if !matches!(message, RecordMessage::Root(_)) {
                self.differences += 1;
                self.disturbed.insert(to);
            }
            let (wall, mut out) = (self.wall(), Vec::new());
            self.nodes[to].handle(self.now, wall, self.ids[from], message, &mut self.rng, &mut out);
            wire.extend(out.into_iter().map(|output| (to, output)));
        }
    }

    pub(super) fn run(&mut self, seconds: u64) {
        let signers: Vec<SigningKey> = (0..CELLS.len()).map(signer).collect();
        for _ in 0..2 * seconds {
            self.now = self.now.plus(SYNC_INTERVAL / 2);
            for (at, signer) in signers.iter().enumerate() {
                let (now, wall, mut out) = (self.now, self.wall(), Vec::new());
                let node = &mut self.nodes[at];
                for record in node.follow_role(now, signer, &mut out) {
                    node.put(now, wall, record, &mut self.rng, &mut out).unwrap();
                }
                node.tick(now, wall, &mut self.rng, &mut out);
                self.deliver(at, out);
            }
        }
    }

    pub(super) fn holders(&self, key: &RecordKey) -> Vec<usize> {
        (0..CELLS.len()).filter(|at| self.nodes[*at].get(key).is_some()).collect()
    }
}

#[test]
fn a_leaf_keeps_its_reports_from_other_leaves_and_declarations_are_offered_to_all() {
    let mut chain = Chain::new();
    for (kind, at, holders) in [
        ("timer-runs", 3, &[0, 3, 4][..]),
        ("timer-runs", 0, &[0, 1, 2, 3, 4, 5, 6]),
        ("pilot-verdict", 3, &[0, 1, 2, 3, 4, 5, 6]),
    ] {
        chain.report(kind, at, 0, false);
        // Less than a round with a remote peer.
        chain.run(1);
        assert_eq!(chain.holders(&report_key(kind, at, 0)), holders, "{kind} of {at}");
    }
    assert_eq!(chain.holders(&RecordKey::Cell(cell(1))), [0, 1, 2]);
    let held = chain.nodes[0].get(&report_key("timer-runs", 3, 0)).unwrap();
    assert_eq!(held.body, RecordBody::Open(Box::new(payload(r#"{"@leaf":"b","sold":1}"#))));
}

#[test]
fn a_mark_is_added_to_objects_and_can_be_removed() {
    for (plain, marked) in
        [("{}", r#"{"@leaf":"a"}"#), (r#"{"x":1}"#, r#"{"@leaf":"a","x":1}"#), ("[1]", "[1]")]
    {
        let mut open = payload(plain);
        leaf_mark::set_mark(&mut open, Some(&cell(3)));
        leaf_mark::set_mark(&mut open, Some(&cell(1)));
        assert_eq!(open, payload(marked));
        leaf_mark::set_mark(&mut open, None);
        assert_eq!(open, payload(plain));
    }
}

#[derive(Debug, Clone)]
enum Change {
    Report(usize, u8),
    Declare(usize, u16),
    Role(usize, CellRole),
}

fn change() -> impl Strategy<Value = Change> {
    let roles = prop::sample::select(&[CellRole::Hub, CellRole::Leaf, CellRole::Relay][..]);
    prop_oneof![
        3 => (0..CELLS.len(), 0u8..40).prop_map(|(at, number)| Change::Report(at, number)),
        1 => (0..CELLS.len(), 0u16..3).prop_map(|(at, app)| Change::Declare(at, app)),
        1 => (0usize..3, roles).prop_map(|(shop, role)| Change::Role(1 + 2 * shop, role)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Whichever rumours are lost, and however the roles change meanwhile.
    #[test]
    fn each_node_ends_with_exactly_its_scope_and_comparisons_fall_silent(
        changes in prop::collection::vec((change(), any::<bool>(), 0u64..3), 1..150),
    ) {
        let mut chain = Chain::new();
        let mut roles = BTreeMap::from([("a", CellRole::Leaf), ("b", CellRole::Leaf), ("c", CellRole::Leaf)]);
        let mut written = BTreeMap::new();
        for (change, is_lost, seconds) in changes {
            match change {
                Change::Report(at, number) => {
                    chain.report("timer-runs", at, number, is_lost);
                    written.insert(report_key("timer-runs", at, number), Some(at));
                }
                Change::Declare(at, app) => {
                    chain.write(at, about(app), RecordBody::Tombstone, is_lost);
                    written.insert(about(app), None);
                }
                Change::Role(at, role) => {
                    chain.state(at, role);
                    roles.insert(CELLS[at], role);
                    written.insert(RecordKey::Cell(cell(at)), Some(at));
                }
            }
            chain.run(seconds / 2);
        }
        chain.run(FOREIGN_REPORT_LIFETIME.as_secs() + 30);
        let role = |at: usize| roles.get(CELLS[at]).copied().unwrap_or(CellRole::Hub);
        for (key, writer) in written {
            let is_for = |at: &usize| {
                role(*at) != CellRole::Leaf
                    || writer.is_none_or(|by| !role(by).is_leaf() || CELLS[by] == CELLS[*at])
            };
            let expected: Vec<usize> = (0..CELLS.len()).filter(is_for).collect();
            prop_assert_eq!(chain.holders(&key), expected, "{}", key);
        }
        chain.differences = 0;
        chain.run(10);
        prop_assert_eq!(chain.differences, 0);
    }
}

#[test]
fn a_record_that_a_leaf_has_fetched_is_not_repeated_when_its_hash_differs() {
    let mut chain = Chain::new();
    chain.write(0, about(1), record(1, 1, 0).body, false);
    assert!(chain.nodes[1].set.get(&about(1)).is_some());
    // This one is still on its way.
    chain.write(0, about(2), record(1, 2, 0).body, true);
    let (wall, mut out) = (chain.wall(), Vec::new());
    let root = RecordMessage::Root(chain.nodes[1].root());
    chain.nodes[0].handle(chain.now, wall, id(1), root, &mut chain.rng, &mut out);
    let pushed = sent(&out).into_iter().flat_map(|(_, message)| match message {
        RecordMessage::Push { current, .. } => current.clone(),
        _ => Vec::new(),
    });
    let pushed: Vec<RecordKey> = pushed.map(|record| record.key).collect();
    assert_eq!(pushed, [about(2)]);
}
