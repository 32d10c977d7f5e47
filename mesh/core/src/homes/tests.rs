use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use wattle_contracts::id::{ComponentId, Labels};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    App, Hlc, HomeRole, ProviderKind, ProviderSpec, Record, RecordBody, RecordKey, Revocation,
    Revoked,
};
use wattle_contracts::trust::UnixMillis;

use super::*;
use crate::desired_state::DesiredState;
use crate::time::Time;

/// The node that has no till, and is the witness of all others.
const OFFICE: usize = 0;

fn store() -> ComponentId {
    "chain/shop".parse().unwrap()
}

fn spec() -> ProviderSpec {
    let on = LabelSelector::from([("role".into(), "till".into())]);
    ProviderSpec { on, per: Some("cell".into()), ..ProviderSpec::new(ProviderKind::KeyValue) }
}

fn till(cell: &str) -> Labels {
    [("cell".into(), cell.into()), ("role".into(), "till".into())].into()
}

struct TestNode {
    key: SigningKey,
    id: NodeId,
    labels: Labels,
    records: BTreeMap<RecordKey, Record>,
    election: HomeElection,
    local: LocalStores,
    has_data: bool,
    reaches_office: bool,
}

/// Nodes whose records travel only when a test says so, or in an introduction.
struct TestSites {
    nodes: Vec<TestNode>,
    millis: u64,
}

impl TestNode {
    fn take(&mut self, record: Record) {
        if self.records.get(&record.key).is_none_or(|known| known.version < record.version) {
            self.records.insert(record.key.clone(), record);
        }
    }

    fn desired(&self) -> DesiredState {
        DesiredState::of_node(Some(self.id), self.records.values(), &self.labels, |_| None)
    }

    fn elected(&self) -> ElectedStore {
        self.desired().elected_store(&store()).unwrap().clone()
    }
}

impl TestSites {
    fn new(cells: &[&str]) -> Self {
        let mut this = Self { nodes: Vec::new(), millis: 1 };
        this.join(Labels::new());
        for cell in cells {
            this.join(till(cell));
        }
        this
    }

    fn join(&mut self, labels: Labels) -> usize {
        let key = SigningKey::from_seed([self.nodes.len() as u8 + 1; 32]).unwrap();
        let id = NodeId::from_bytes(key.public());
        let (records, local, election) =
            (BTreeMap::new(), LocalStores::default(), HomeElection::new(id));
        let mut node = TestNode {
            key,
            id,
            labels,
            records,
            election,
            local,
            has_data: false,
            reaches_office: true,
        };
        let app = App { providers: [(store().name, spec())].into(), ..App::new(store().app) };
        let about = RecordKey::App(store().app);
        node.take(Record::sign(&node.key, about, Hlc::default(), RecordBody::of_app(app)).unwrap());
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn write(&mut self, by: usize, (key, body): (RecordKey, RecordBody)) {
        self.millis += 1;
        let at = Hlc { millis: self.millis, counter: 0 };
        let record = Record::sign(&self.nodes[by].key, key, at, body).unwrap();
        self.nodes[by].take(record);
    }

    fn step(&mut self, at: usize) {
        self.millis += 200;
        let now = Time::since_start(Duration::from_millis(self.millis));
        let office = self.nodes[OFFICE].id;
        let node = &mut self.nodes[at];
        let (desired, mut out) = (node.desired(), Vec::new());
        node.local.empty = [store()].into_iter().filter(|_| !node.has_data).collect();
        let peers: Vec<_> = node.reaches_office.then_some((office, false)).into_iter().collect();
        let (known, is_only_member, local) = (&[], false, &node.local);
        let inputs = ElectionInputs {
            desired: &desired,
            known,
            peers: &peers,
            round_timeout: super::ROUND_TIMEOUT,
            is_only_member,
            local,
        };
        node.election.advance((now, UnixMillis(self.millis)), &inputs, &mut out);
        for output in out {
            let id = self.nodes[at].id;
            match output {
                ElectionOutput::Write(claims) => self.write(at, claims.to_record(id)),
                ElectionOutput::Introduce(to, request) => {
                    let own = desired.homes().record_of(id, |key| self.nodes[at].records.get(key));
                    let own = own.unwrap().clone();
                    self.nodes[OFFICE].take(own);
                    let held = &self.nodes[OFFICE].records;
                    let answer =
                        request.answer(&HomeDirectory::read(held.values()), |key| held.get(key));
                    let versions: Vec<_> = answer.iter().map(|record| record.version).collect();
                    answer.into_iter().for_each(|record| self.nodes[at].take(record));
                    self.nodes[at].election.handle_response(now, to, request.round, &versions);
                }
            }
        }
    }

    fn replicate(&mut self, from: usize, to: usize) {
        let records: Vec<Record> = self.nodes[from].records.values().cloned().collect();
        records.into_iter().for_each(|record| self.nodes[to].take(record));
    }

    /// Lets these nodes exchange records and act until nothing changes.
    fn settle(&mut self, nodes: &[usize]) {
        for _ in 0..16 {
            for from in nodes {
                self.step(*from);
                nodes.iter().for_each(|to| self.replicate(*from, *to));
            }
        }
    }

    /// The nodes whose own records make them a home.
    fn homes(&self) -> Vec<usize> {
        let is_home = |at: &usize| {
            let node = &self.nodes[*at];
            node.desired().homes().held_by(node.id, &store()).is_some()
        };
        (0..self.nodes.len()).filter(is_home).collect()
    }

    /// Changes the role of a node, as an operator's command does.
    fn set_role(&mut self, at: usize, instance: &StoreInstance, role: HomeRole) {
        self.step(at);
        let id = self.nodes[at].id;
        let mut claims = self.nodes[at].desired().homes().claims(id).unwrap().clone();
        claims.roles.insert(instance.clone(), role);
        self.write(at, claims.to_record(id));
    }
}

#[test]
fn each_site_elects_one_home_and_a_later_node_adopts_it() {
    let mut sites = TestSites::new(&["north", "north", "south"]);
    sites.settle(&[0, 1, 2, 3]);
    let homes = sites.homes();
    assert!(homes == [1, 3] || homes == [2, 3], "{homes:?}");
    let (late, north) = (sites.join(till("north")), sites.nodes[homes[0]].id);
    sites.settle(&[late]);
    assert_eq!((sites.nodes[late].elected().home, sites.homes()), (Some(north), homes));

    let office = sites.nodes[OFFICE].desired();
    let states = office.homes().states(&store(), &spec());
    let expected = [HomeState::Home(north), HomeState::Home(sites.nodes[3].id)];
    assert_eq!(states.into_values().collect::<Vec<_>>(), expected);
    assert!(office.why_homeless(&store()).unwrap().contains("lacks that label"));
}

#[test]
fn an_election_waits_for_a_silent_voter_until_that_is_revoked() {
    let mut sites = TestSites::new(&["north", "north"]);
    sites.step(1);
    sites.replicate(1, OFFICE);
    sites.settle(&[0, 2]);
    assert!(sites.homes().is_empty());
    let silent = sites.nodes[1].id;
    let revocation = Revocation { reason: String::new(), retained: Default::default() };
    sites.write(
        0,
        (RecordKey::Revocation(Revoked::Node(silent)), RecordBody::Revocation(revocation)),
    );
    sites.settle(&[0, 2]);
    assert_eq!(sites.homes(), [2]);
}

#[test]
fn a_node_without_a_witness_elects_nothing_and_reports_that() {
    let mut sites = TestSites::new(&["north"]);
    sites.nodes[1].reaches_office = false;
    (0..2).for_each(|_| sites.settle(&[1]));
    assert!(sites.homes().is_empty());
    assert!(sites.nodes[1].election.problems()[0].1.contains("needs contact"));
}

#[test]
fn a_relabelled_home_serves_neither_site_until_its_label_is_restored() {
    let mut sites = TestSites::new(&["north"]);
    sites.settle(&[0, 1]);
    let (home, other) = (sites.nodes[1].id, sites.join(till("north")));
    sites.settle(&[0, 1, other]);
    (sites.nodes[1].has_data, sites.nodes[1].labels) = (true, till("south"));
    assert_eq!(sites.nodes[1].elected().home, None);
    sites.settle(&[0, 1, other]);
    assert_eq!(sites.nodes[1].elected().state, HomeState::Waiting(HomeWait::Occupied(vec![home])));
    assert_eq!(sites.nodes[other].elected().state, HomeState::Waiting(HomeWait::Relabelled(home)));
    assert_eq!(sites.homes(), [1]);

    sites.nodes[1].labels = till("north");
    sites.settle(&[0, 1, other]);
    assert_eq!(sites.nodes[other].elected().home, Some(home));
    // Without data, nothing ties it to its former site.
    (sites.nodes[1].has_data, sites.nodes[1].labels) = (false, till("south"));
    sites.settle(&[0, 1, other]);
    assert_eq!(sites.nodes[1].elected().home, Some(home));
    assert_eq!(sites.nodes[other].elected().home, Some(sites.nodes[other].id));
}

#[test]
fn two_homes_of_one_name_keep_their_callers_until_one_resigns() {
    let mut sites = TestSites::new(&["north"]);
    sites.settle(&[0, 1]);
    // The office forgets the first shop, as if it were another office.
    sites.nodes[OFFICE].records.retain(|key, _| matches!(key, RecordKey::App(_)));
    let [second, caller] = [(); 2].map(|()| sites.join(till("north")));
    sites.settle(&[0, second]);
    sites.settle(&[second, caller]);
    sites.settle(&[0, 1, second, caller]);
    let (first, other) = (sites.nodes[1].id, sites.nodes[second].id);
    let homes = |sites: &TestSites| [1, second, caller].map(|at| sites.nodes[at].elected().home);
    assert_eq!(homes(&sites), [first, other, other].map(Some));
    let ElectedStore { instance, state, .. } = sites.nodes[caller].elected();
    assert!(matches!(state, HomeState::Conflict(_)));
    assert!(sites.nodes[caller].election.problems()[0].1.contains("2 homes"));
    let side = |sites: &TestSites, at: usize| sites.nodes[at].elected().own_side;
    assert_eq!(side(&sites, 1), Some(BTreeSet::from([first])));
    assert_eq!(side(&sites, caller), Some(BTreeSet::from([other, sites.nodes[caller].id])));

    sites.set_role(second, &instance, HomeRole::Gave { to: first, attempt: None });
    sites.settle(&[0, 1, second, caller]);
    assert_eq!(homes(&sites), [Some(first); 3]);
    assert_eq!(side(&sites, caller), None);
}

#[test]
fn a_moved_store_has_no_home_until_the_receiver_has_its_copy() {
    let mut sites = TestSites::new(&["north"]);
    sites.settle(&[0, 1]);
    let next = sites.join(till("north"));
    let (from, to) = (sites.nodes[1].id, sites.nodes[next].id);
    sites.settle(&[0, 1, next]);
    sites.nodes[1].local.sent.insert(store(), (to, 7));
    sites.nodes[next].local.received.insert(store(), (from, 6));
    sites.settle(&[0, 1, next]);
    assert!(sites.homes().is_empty());
    assert_eq!(sites.nodes[next].elected().state, HomeState::Waiting(HomeWait::Moving(to)));
    sites.nodes[next].local.received.insert(store(), (from, 7));
    sites.settle(&[0, 1, next]);
    assert_eq!((sites.homes(), sites.nodes[1].elected().home), (vec![next], Some(to)));
}

#[test]
fn a_moved_store_may_have_data_whichever_claims_have_arrived_until_its_home_deletes_it() {
    let mut sites = TestSites::new(&["north"]);
    sites.settle(&[0, 1]);
    let next = sites.join(till("north"));
    sites.settle(&[0, 1, next]);
    let instance = sites.nodes[1].elected().instance;
    let to = sites.nodes[next].id;
    let holders = |sites: &TestSites| -> Vec<NodeId> {
        let desired = sites.nodes[OFFICE].desired();
        desired.homes().possible_holders(&store()).map(|(_, node)| node).collect()
    };

    for role in [HomeRole::Gave { to, attempt: Some(7) }, HomeRole::Follower(to)] {
        sites.set_role(1, &instance, role);
        sites.replicate(1, OFFICE);
        assert_eq!(sites.nodes[OFFICE].desired().homes().holders().count(), 0);
        assert!(holders(&sites).contains(&to), "{role:?}");
    }

    let mut claims = sites.nodes[next].desired().homes().claims(to).unwrap().clone();
    claims.roles.clear();
    sites.write(next, claims.to_record(to));
    sites.replicate(next, OFFICE);
    assert_eq!(holders(&sites), []);

    // The store is declared again, and the follower is still away.
    sites.set_role(next, &instance, HomeRole::Candidate { ballot: 9 });
    sites.replicate(next, OFFICE);
    assert_eq!(holders(&sites), []);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn no_order_of_steps_restarts_and_partitions_gives_a_site_two_homes(
        events in proptest::collection::vec((0..10u8, 1..4usize, 0..4usize), 0..120),
    ) {
        let mut sites = TestSites::new(&["north"; 3]);
        for (what, node, other) in events {
            match what {
                0 => sites.nodes[node].election = HomeElection::new(sites.nodes[node].id),
                1 => sites.nodes[node].reaches_office ^= true,
                2 => sites.replicate(node, other),
                3 => sites.replicate(other, node),
                _ => sites.step(node),
            }
            prop_assert!(sites.homes().len() <= 1);
        }
        sites.nodes.iter_mut().for_each(|node| node.reaches_office = true);
        sites.settle(&[0, 1, 2, 3]);
        let homes = sites.homes();
        prop_assert_eq!(homes.len(), 1);
        for node in &sites.nodes[1..] {
            prop_assert_eq!(node.elected().home, Some(sites.nodes[homes[0]].id));
        }
    }
}
