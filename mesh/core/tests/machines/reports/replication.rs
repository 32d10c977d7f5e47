//! The records that the nodes of a hardened mesh hold, whatever a site states.

use std::collections::VecDeque;

use proptest::prelude::*;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use wattle_contracts::control::{ElementId, RecordMessage};
use wattle_contracts::id::Digest;
use wattle_contracts::wire;
use wattle_mesh_core::cells::role::CellRole;
use wattle_mesh_core::records::{Limits, MAX_REPORT_LEAD, Output, Records};

use super::*;

/// Nodes that are all connected.
struct Network {
    nodes: Vec<Records>,
    keys: Vec<SigningKey>,
    now: Time,
    rng: SmallRng,
    /// The number of the office's messages that have followed from a difference.
    transfers: usize,
}

impl Network {
    /// Each node holds the memberships.
    fn new(seed: u64) -> Self {
        let node = |me: usize| {
            let out = &mut Vec::new();
            let mut records = Records::load(id(me), Limits::default(), [], out);
            records.enforce_rights(mesh(), KeyRotationChain::default(), out);
            records.set_cell(id(me), site(me));
            for peer in (0..SITES.len()).filter(|peer| *peer != me) {
                records.set_cell(id(peer), site(peer));
                if site(peer) == site(me) {
                    records.peer_up(Time::ZERO, id(peer), out);
                } else {
                    records.remote_peer_up(Time::ZERO, id(peer), out);
                }
            }
            records
        };
        let mut network = Self {
            nodes: (0..SITES.len()).map(node).collect(),
            keys: (0..SITES.len()).map(key).collect(),
            now: Time::ZERO,
            rng: rand::SeedableRng::seed_from_u64(seed),
            transfers: 0,
        };

        for record in &chain()[..SITES.len()] {
            network.give_all(record);
        }
        network
    }

    fn give_all(&mut self, record: &Record) {
        (0..SITES.len()).for_each(|node| self.give(node, record));
    }

    /// Pushes `record` to `node`, whose reaction is lost.
    fn give(&mut self, node: usize, record: &Record) {
        let push = RecordMessage::Push { current: vec![record.clone()], lost: Vec::new() };
        self.nodes[node].handle(self.now, NOW, id(AUTHORITY), push, &mut self.rng, &mut Vec::new());
    }

    fn run(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.now = self.now.plus(Duration::from_secs(1));
            for node in 0..SITES.len() {
                let mut out = Vec::new();
                self.nodes[node].follow_role(self.now, &self.keys[node], &mut out);
                self.nodes[node].tick(self.now, NOW, &mut self.rng, &mut out);
                self.deliver(node, out);
            }
        }
    }

    fn deliver(&mut self, from: usize, out: Vec<Output>) {
        let mut wire: VecDeque<_> = out.into_iter().map(|output| (from, output)).collect();
        while let Some((from, output)) = wire.pop_front() {
            let Output::Send { to, message } = output else { continue };
            let to = self.nodes.iter().position(|node| node.id() == to).unwrap();
            let is_idle = matches!(message, RecordMessage::Root(_) | RecordMessage::Have(_));
            self.transfers += usize::from(!is_idle && [from, to].contains(&OFFICE));
            assert!(self.transfers < 100_000, "the nodes never fall silent");

            let sender = self.nodes[from].id();
            let mut out = Vec::new();
            self.nodes[to].handle(self.now, NOW, sender, message, &mut self.rng, &mut out);
            wire.extend(out.into_iter().map(|output| (to, output)));
        }
    }

    /// Whether `holder` answers the request of `peer` for the record of `about`.
    fn sends(&mut self, holder: usize, peer: usize, about: &RecordKey) -> bool {
        let digest = Digest::of(&wire::encode(&(0_u8, about)).unwrap());
        let want = RecordMessage::Want(vec![ElementId(*digest.as_bytes().first_chunk().unwrap())]);
        let mut out = Vec::new();
        self.nodes[holder].handle(self.now, NOW, id(peer), want, &mut self.rng, &mut out);
        !out.is_empty()
    }

    fn holders(&self, record: &Record) -> Vec<usize> {
        let holds = |node: &usize| self.nodes[*node].version(&record.key) == Some(record.version);
        (0..SITES.len()).filter(holds).collect()
    }
}

fn summary(writer: usize, of: usize, role: CellRole) -> (RecordKey, RecordBody) {
    let member = CellMember {
        node: id(writer),
        addresses: Vec::new(),
        labels: labels(of),
        serves: [].into(),
    };
    let mut summary = Summary { members: vec![member] };
    role.mark(&mut summary);
    (RecordKey::Cell(site(of)), RecordBody::Cell(summary))
}

fn write_later(writer: usize, by: Duration, (about, body): (RecordKey, RecordBody)) -> Record {
    Record::sign(&key(writer), about, Hlc { millis: NOW.plus(by).0, counter: 0 }, body).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn addressed_records_end_at_their_site_and_the_office_whatever_the_roles(seed in any::<u64>()) {
        let mut network = Network::new(seed);
        network.give_all(&write(OFFICE, summary(OFFICE, OFFICE, CellRole::Hub)));
        for node in 2..SITES.len() {
            let roles = [CellRole::Plain, CellRole::Hub, CellRole::Leaf, CellRole::Relay];
            let role = *roles.choose(&mut network.rng).unwrap();
            network.give_all(&write(node, summary(node, node, role)));
        }

        // Another site has the only copy of one of them.
        let values = |of| write(AUTHORITY, (SiteValues::key(&site(of)), RecordBody::Tombstone));
        network.give(LIAR, &values(SOUTH));
        network.give_all(&chain().pop().unwrap());
        network.give(OFFICE, &values(LIAR));
        network.give(OFFICE, &values(OFFICE));
        network.run(200);
        prop_assert_eq!(network.holders(&values(SOUTH)), [OFFICE, SOUTH]);
        prop_assert_eq!(network.holders(&values(LIAR)), [OFFICE, LIAR, 2]);
        prop_assert_eq!(network.holders(&values(OFFICE)), [OFFICE]);

        network.transfers = 0;
        network.run(30);
        prop_assert_eq!(network.transfers, 0, "the office finds no difference");
    }

    #[test]
    fn the_true_records_win_in_any_order_of_arrival(seed in any::<u64>()) {
        let mut network = Network::new(seed);
        let second = Duration::from_secs(1);
        let mut truths = vec![write_later(OFFICE, second, membership(id(SOUTH), NOW.plus(second)))];
        truths.extend([0, 2, 3, 4, 5].map(|node| write(node, summary(node, node, CellRole::Plain))));
        truths.extend(chain().pop());
        let lies = [
            membership(id(SOUTH), NOW),
            summary(LIAR, SOUTH, CellRole::Plain),
            (RecordKey::Cell(site(OFFICE)), RecordBody::Tombstone),
        ];
        let mut all = truths.clone();
        all.extend(lies.map(|lie| write_later(LIAR, second * 2, lie)));

        truths.iter().for_each(|record| network.give(OFFICE, record));
        for node in 0..SITES.len() {
            all.shuffle(&mut network.rng);
            all.iter().for_each(|record| network.give(node, record));
        }
        network.run(120);
        for record in &truths {
            prop_assert_eq!(network.holders(record).len(), SITES.len(), "{}", record.key);
        }
    }
}

#[test]
fn the_clock_of_a_site_counts_only_there() {
    let mut network = Network::new(1);
    network.give_all(&chain().pop().unwrap());
    let correction = ClockCorrection { from: NOW, until: ClockCorrection::LATEST };
    network.give_all(&write(LIAR, correction.to_record(id(LIAR))));
    let early = write_later(
        AUTHORITY,
        DAY,
        (RecordKey::App("shop".parse().unwrap()), RecordBody::Tombstone),
    );
    network.give_all(&early);
    assert_eq!(network.holders(&early), [LIAR, 2]);

    // Its reports move neither the office's clock nor the office's correction.
    for lead in [Duration::from_secs(59), DAY] {
        let report = write_later(LIAR, lead, summary(LIAR, LIAR, CellRole::Plain));
        network.give(OFFICE, &report);
        assert_eq!(network.holders(&report), [OFFICE]);
    }
    let office = &mut network.nodes[OFFICE];
    assert_eq!(office.causal_context(NOW, &Upgrade::key()).at.millis, NOW.0);
    assert!(office.causal_context(NOW, &early.key).at > early.version.at);
    for now in [Time::ZERO, Time::since_start(DAY)] {
        assert_eq!(office.due_correction(now, NOW), None);
    }

    network.give_all(&write(OFFICE, correction.to_record(id(OFFICE))));
    network.run(3);
    assert_eq!(network.holders(&early).len(), SITES.len());
}

#[test]
fn a_summary_with_the_last_date_can_be_replaced_and_ends_with_its_writer() {
    let mut network = Network::new(1);
    network.give_all(&chain().pop().unwrap());
    let dated = |date: UnixMillis| {
        let (about, body) = summary(LIAR, LIAR, CellRole::Plain);
        Record::sign(&key(LIAR), about, Hlc { millis: date.0, counter: u32::MAX }, body).unwrap()
    };
    let last = dated(NOW.plus(MAX_REPORT_LEAD));
    network.give_all(&last);
    network.give_all(&dated(ClockCorrection::LATEST));
    assert_eq!(network.holders(&last).len(), SITES.len());

    let next = network.nodes[SOUTH].causal_context(NOW, &RecordKey::Cell(site(SOUTH)));
    assert_eq!(next.at.millis, NOW.0, "the date stays with that key");

    let later = NOW.plus(Duration::from_secs(1));
    let (about, body) = summary(2, LIAR, CellRole::Plain);
    let neighbour = &mut network.nodes[2];
    let honest = neighbour.sign(later, &key(2), about, body).unwrap();
    neighbour.put(Time::ZERO, later, honest, &mut network.rng, &mut Vec::new()).unwrap();

    let retained = Rights::to_retain(id(LIAR), [&last]);
    let body = RecordBody::Revocation(Revocation { reason: String::new(), retained });
    network.give_all(&write(AUTHORITY, (RecordKey::Revocation(Revoked::Node(id(LIAR))), body)));
    network.give_all(&last);
    assert!(network.holders(&last).is_empty());

    let ordinary = write(2, summary(2, LIAR, CellRole::Plain));
    network.give(OFFICE, &ordinary);
    assert_eq!(network.holders(&ordinary), [OFFICE]);
}

/// A report of `south` with the mark of a leaf.
fn marked_report(network: &mut Network, kind: ReportKind) -> Record {
    let later = NOW.plus(Duration::from_secs(1));
    network.nodes[SOUTH].sign(later, &key(SOUTH), kind.key(id(SOUTH)), empty_report(kind)).unwrap()
}

fn empty_report(kind: ReportKind) -> RecordBody {
    let kind = kind.name().parse().unwrap();
    RecordBody::Open(Box::new(Open { kind, also: Vec::new(), bytes: b"{}".to_vec() }))
}

/// An app with a shared store on `node`.
fn shared_store_on(node: usize) -> Record {
    let mut app = App::new("depot".parse().unwrap());
    let store = ProviderSpec { node: Some(id(node)), ..ProviderSpec::new(ProviderKind::KeyValue) };
    app.providers.insert("stock".parse().unwrap(), store);
    write(AUTHORITY, (RecordKey::App(app.name.clone()), RecordBody::of_app(app)))
}

#[test]
fn no_stated_role_gives_a_site_the_private_reports_of_another() {
    const DEPOT: usize = 4;

    for role in [CellRole::Plain, CellRole::Hub, CellRole::Leaf, CellRole::Relay] {
        let mut network = Network::new(1);
        network.give_all(&shared_store_on(DEPOT));
        let hubs = [OFFICE, DEPOT].map(|node| (node, CellRole::Hub));
        for (node, role) in
            hubs.into_iter().chain([(SOUTH, CellRole::Leaf), (LIAR, role), (5, CellRole::Leaf)])
        {
            network.give_all(&write(node, summary(node, node, role)));
        }

        // One is from before the hardening, one replaces a report that all have, and one is new.
        let kinds = [ReportKind::Restores, ReportKind::UpdateVerdicts, ReportKind::TimerRuns];
        let unmarked = write(SOUTH, (kinds[1].key(id(SOUTH)), empty_report(kinds[1])));
        network.give_all(&unmarked);
        let reports = kinds.map(|kind| marked_report(&mut network, kind));
        network.give_all(&reports[0]);
        network.give_all(&chain().pop().unwrap());
        reports.iter().for_each(|report| network.give(SOUTH, report));

        network.run(300);
        assert!(network.holders(&unmarked).is_empty(), "{role:?}");
        for report in &reports {
            assert_eq!(network.holders(report), [OFFICE, SOUTH, DEPOT], "{role:?}: {}", report.key);
            for holder in [OFFICE, SOUTH, DEPOT] {
                assert!(!network.sends(holder, LIAR, &report.key), "{role:?}: {}", report.key);
            }
            assert!(network.sends(OFFICE, DEPOT, &report.key));
        }

        network.transfers = 0;
        network.run(30);
        assert_eq!(network.transfers, 0, "{role:?}: the office finds no difference");
    }
}
