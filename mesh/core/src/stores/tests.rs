//! Tests of the rules about stores.

use std::time::Duration;

use proptest::prelude::*;
use wattle_contracts::consensus::{
    Body, Lineage, Member, MemberStatus, Message, Position, ReplicaState, ReplicaStatus,
};
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::StoreEventKind::{Begun, Ended, Forked, Placed, Restored};
use wattle_contracts::record::{
    Hlc, ProviderKind, RecordBody, Replication, ReplicationMode, StoreEpochs, StoreEvent,
    StoreEventKind, StoreSite,
};
use wattle_contracts::store_identity::{Epoch, Incarnation};
use wattle_contracts::trust::UnixMillis;

use super::*;
use crate::consensus::{Aside, Timeline};

const WALL: UnixMillis = UnixMillis(1_800_000_000_000);
const HEARD: Surroundings =
    Surroundings { uptime: Duration::ZERO, has_heard: true, is_announced: false };
const MEMBER: Sender<'static> = Sender { is_member: true, labels: None, knows_deletions: true };
const STRANGER: Sender<'static> = Sender { is_member: false, ..MEMBER };

/// The home of a store with replicas on tills, and a tiebreaker in the office.
struct Till {
    instance: StoreInstance,
    spec: ProviderSpec,
    labels: Labels,
    standing: Standing,
    directory: EpochDirectory,
    deletions: Deletions,
}

impl Till {
    fn new(standing: Standing) -> Self {
        Self {
            instance: instance(None),
            spec: spec("till"),
            labels: labels("till"),
            standing,
            directory: EpochDirectory::default(),
            deletions: Deletions::default(),
        }
    }

    fn facts(&self) -> StoreFacts<'_> {
        StoreFacts {
            instance: &self.instance,
            spec: Some(&self.spec),
            histories: self.directory.of(&self.instance, &self.deletions),
            labels: &self.labels,
            is_home: true,
            standing: &self.standing,
        }
    }

    fn record(&mut self, kind: StoreEventKind) {
        let incarnation = self.deletions.incarnation(&self.instance);
        self.directory.add(node(1), StoreEvent { incarnation, ..event(kind) });
    }

    fn delete(&mut self) {
        self.deletions.add(self.deletions.next(&self.instance.store, None).unwrap());
    }

    fn admit(&self, sender: Sender<'_>, lineage: Lineage, body: Body) -> Result<(), Refusal> {
        let message = Message { lineage, from: 1, to: 0, body };
        self.facts().admit(sender, &message, || vec![spec("former")])
    }
}

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

fn instance(site: Option<u8>) -> StoreInstance {
    let site = site.map(|number| StoreSite { label: "shop".into(), value: number.to_string() });
    StoreInstance { store: "shop/data".parse().unwrap(), site }
}

fn labels(role: &str) -> Labels {
    Labels::from([("role".into(), role.into())])
}

fn spec(on: &str) -> ProviderSpec {
    let selector =
        |role: &str| serde_json::from_value(serde_json::json!({ "role": [role] })).unwrap();
    let replication = Replication {
        replicas: 2,
        mode: ReplicationMode::Majority,
        spread: None,
        tiebreaker: Some(selector("office")),
        is_implied: false,
    };
    ProviderSpec {
        on: selector(on),
        replication: Some(Box::new(replication)),
        ..ProviderSpec::new(ProviderKind::KeyValue)
    }
}

fn event(kind: StoreEventKind) -> StoreEvent {
    StoreEvent { instance: instance(None), incarnation: Incarnation(0), kind }
}

fn at(index: u64) -> Position {
    Position { term: 1, index }
}

fn founded(incarnation: u16) -> Lineage {
    Lineage { generation: Epoch::first(Incarnation(incarnation)).0, ..Lineage::default() }
}

/// A take-over by a replica of `parent` whose log ends at `index`.
fn taken_over(parent: Lineage, index: u64) -> Lineage {
    let generation = parent.epoch().chosen(WALL).0;
    Lineage { generation, began: 0, id: parent.id + 1, parent: Some((parent.id, at(index))) }
}

/// Data of the first lineage, whose last write has this `index`.
fn aside(index: u64) -> Aside {
    Aside {
        lineage: Some(founded(0)),
        last: at(index + 1),
        newest_write: at(index),
        is_whole: true,
        ..Aside::default()
    }
}

/// The leader of the nodes 1 and 2, which both have ten entries of the first lineage.
fn leader() -> ReplicaStatus {
    let member = |id: u8| MemberStatus {
        member: Member { id: id.into(), node: node(id), is_voter: true, is_tiebreaker: false },
        lag: Some(0),
    };
    ReplicaStatus {
        state: ReplicaState::Leader,
        is_tiebreaker: false,
        lineage: founded(0),
        leader: Some(node(1)),
        members: vec![member(1), member(2)],
        last: at(10),
        commit: 10,
        has_data: true,
        verified: 0,
        problem: None,
    }
}

fn events() -> impl Strategy<Value = Vec<StoreEvent>> {
    let one = (0..12u8, 0..4u8, 0..6u64).prop_map(|(site, kind, number)| {
        let lineage = Lineage { generation: number / 2, id: number, ..founded(0) };
        let kind = match kind {
            0 => Begun(lineage),
            1 => Ended(lineage),
            2 => Restored { at: UnixMillis(number) },
            _ => Forked { kept_as: instance(None).store, last_write: Some(UnixMillis(number)) },
        };
        // Long names fill a record with few events.
        let site = Some(StoreSite { label: "shop".into(), value: site.to_string().repeat(400) });
        StoreEvent { instance: StoreInstance { site, ..instance(None) }, ..event(kind) }
    });
    prop::collection::vec(one, 0..40)
}

#[test]
fn earlier_labels_count_only_for_a_replica_that_is_in_no_group() {
    let admits = |standing: Standing| {
        let till = Till::new(standing);
        ["till", "office", "former", "kiosk"].map(|role| {
            let labels = labels(role);
            till.admit(Sender { labels: Some(&labels), ..STRANGER }, founded(0), Body::Ping).is_ok()
        })
    };
    assert_eq!(admits(Standing::Member), [true, true, false, false]);
    assert_eq!(admits(Standing::Absent), [true, true, true, false]);
}

#[test]
fn another_incarnation_is_refused_unless_wattle_0_3_has_founded_it() {
    let mut till = Till::new(Standing::Member);
    assert_eq!(till.admit(MEMBER, founded(1), Body::Ping), Err(Refusal::Behind));

    till.delete();
    assert_eq!(till.admit(MEMBER, founded(1), Body::Ping), Ok(()));
    assert_eq!(till.admit(MEMBER, founded(0), Body::Ping), Err(Refusal::Deleted));

    let earlier_release = Sender { knows_deletions: false, ..MEMBER };
    assert_eq!(till.admit(earlier_release, founded(0), Body::Ping), Ok(()));
    till.record(Begun(founded(0)));
    assert_eq!(till.admit(MEMBER, founded(0), Body::Ping), Ok(()));
}

#[test]
fn a_node_accepts_an_invitation_only_for_its_role() {
    let invite =
        |till: &Till, is_tiebreaker| till.admit(MEMBER, founded(0), Body::Invite { is_tiebreaker });
    let mut till = Till::new(Standing::Absent);
    assert_eq!(invite(&till, false), Ok(()));
    assert_eq!(invite(&till, true), Err(Refusal::NotWanted));

    till.spec.replication = None;
    assert_eq!(invite(&till, false), Err(Refusal::NotWanted));
    till.standing = Standing::Retired;
    assert_eq!(invite(&till, false), Ok(()));
}

#[test]
fn strangers_invitations_and_other_lineages_are_not_routine() {
    let is_routine = |from, lineage, body| {
        Sender::is_routine(&leader(), node(from), &Message { lineage, from: 2, to: 1, body })
    };
    assert!(is_routine(2, founded(0), Body::Ping));
    assert!(!is_routine(3, founded(0), Body::Ping));
    assert!(!is_routine(2, founded(1), Body::Ping));
    assert!(!is_routine(2, founded(0), Body::Invite { is_tiebreaker: false }));
}

#[test]
fn a_record_fences_only_with_a_choice_or_a_continuation_that_a_trusted_node_has_written() {
    let own = founded(0);
    let mut till = Till::new(Standing::Member);
    till.record(Begun(Lineage { generation: own.epoch().continued().0, ..own }));
    till.record(Begun(Lineage { generation: founded(1).generation - 1, ..own }));
    till.record(Begun(taken_over(founded(1), 1)));
    assert_eq!(till.facts().successor(&own, |_| MEMBER), None);

    let child = Lineage { generation: own.epoch().continued().0, ..taken_over(own, 1) };
    till.record(Begun(child));
    assert_eq!(till.facts().successor(&own, |_| MEMBER), Some(child));

    let chosen = taken_over(own, 1);
    till.record(Begun(chosen));
    assert_eq!(till.facts().successor(&own, |_| MEMBER), Some(chosen));
    assert_eq!(till.facts().successor(&own, |_| STRANGER), None);
    assert_eq!(till.facts().successor(&chosen, |_| MEMBER), None);
    assert_eq!(till.facts().histories.floor(), chosen.epoch());
}

#[test]
fn only_a_home_that_never_had_a_replica_founds_and_it_listens_first() {
    let till = Till::new(Standing::Absent);
    assert!(till.facts().is_founder());
    assert!(!StoreFacts { is_home: false, ..till.facts() }.is_founder());
    assert!(!Till::new(Standing::Retired).facts().is_founder());

    let founding = |around| till.facts().founding(around, WALL);
    let alone = Surroundings { has_heard: false, ..HEARD };
    assert_eq!(founding(alone), Err(FoundingWait::Listening));
    assert_eq!(founding(Surroundings { uptime: LISTEN_TIME, ..alone }), Ok(Epoch(0)));
    assert_eq!(founding(Surroundings { is_announced: true, ..HEARD }), Err(FoundingWait::Exists));
}

#[test]
fn a_recorded_group_is_founded_again_only_after_its_end_and_is_then_outranked() {
    let old = taken_over(founded(0), 1);
    let mut till = Till::new(Standing::Absent);
    till.record(Begun(founded(0)));
    till.record(Begun(old));
    assert_eq!(till.facts().founding(HEARD, WALL), Err(FoundingWait::Exists));

    till.record(Ended(old));
    assert!(till.facts().founding(HEARD, UnixMillis(0)).unwrap() > old.epoch());

    till.delete();
    assert_eq!(till.facts().founding(HEARD, WALL), Ok(founded(1).epoch()));
}

#[test]
fn a_record_keeps_the_newest_lineages_until_a_deletion_and_forks_while_they_are_added() {
    let mut till = Till::new(Standing::Member);
    let begun = |generation| event(Begun(Lineage { generation, ..founded(0) }));
    let fork = event(Forked { kept_as: instance(None).store, last_write: None });
    let added = vec![begun(2), begun(4), fork.clone(), begun(1), begun(3)];
    let record = next_record(&StoreEpochs::default(), added, &till.deletions);
    assert_eq!(record.events, [fork.clone(), begun(4), begun(3), begun(2)]);
    assert_eq!(next_record(&record, vec![fork], &till.deletions), record);
    assert_eq!(next_record(&record, Vec::new(), &till.deletions).events, [4, 3, 2].map(begun));

    till.delete();
    assert!(next_record(&record, Vec::new(), &till.deletions).events.is_empty());
}

#[test]
fn a_copy_is_replaced_only_by_a_working_replica_that_has_its_last_write() {
    assert!(aside(10).is_replaced_by(&leader(), &[]));
    for copy in [aside(11), Aside { is_refuted: true, ..aside(10) }, Aside::default()] {
        assert!(!copy.is_replaced_by(&leader(), &[]), "{copy:?}");
    }
    for status in [
        ReplicaStatus { state: ReplicaState::Copying, ..leader() },
        ReplicaStatus { has_data: false, ..leader() },
        ReplicaStatus { leader: None, ..leader() },
        ReplicaStatus { problem: Some("damaged".into()), ..leader() },
        ReplicaStatus { lineage: taken_over(founded(0), 9), ..leader() },
    ] {
        assert!(!aside(10).is_replaced_by(&status, &[]), "{status:?}");
    }
}

#[test]
fn a_former_member_keeps_its_copy_until_all_replicas_are_current() {
    let mut status = leader();
    assert!(aside(10).is_replaced_elsewhere(node(3), &status, 2, &[]));
    assert!(!aside(10).is_replaced_elsewhere(node(2), &status, 2, &[]));

    status.members[1].lag = Some(1);
    assert!(!aside(10).is_replaced_elsewhere(node(3), &status, 2, &[]));
}

#[test]
fn a_restarted_member_with_a_shorter_log_than_its_leader_expects_has_lost_entries() {
    let leader = leader();
    for (follows, last, lag, has_lost) in [
        (None, 7, Some(0), true),
        (None, 7, Some(3), false),
        (None, 7, None, false),
        (None, 10, Some(0), false),
        (leader.leader, 7, Some(0), false),
    ] {
        let member = MemberStatus { member: leader.members[1].member, lag };
        let own = ReplicaStatus { leader: follows, last: at(last), ..leader.clone() };
        assert_eq!(has_lost_entries(&leader, &member, &own), has_lost, "{own:?}, {lag:?}");
    }
}

#[test]
fn a_timeline_with_another_term_at_the_last_write_refutes_a_copy() {
    let timeline = Timeline::from(vec![at(1), Position { term: 2, index: 10 }]);
    assert!(!aside(9).is_refuted_by(&timeline));
    assert!(aside(10).is_refuted_by(&timeline));
}

#[test]
fn a_copy_covers_only_the_same_data_of_the_same_replica() {
    assert!(aside(5).covers(&aside(5)));
    for copy in [aside(6), Aside { replica: 2, ..aside(5) }, Aside { is_whole: false, ..aside(5) }]
    {
        assert!(!copy.covers(&aside(5)), "{copy:?}");
    }
    assert!(!Aside::default().covers(&Aside::default()));
}

proptest! {
    #[test]
    fn a_record_reaches_a_fixed_point(before in events(), added in events()) {
        let next = |record: &StoreEpochs| next_record(record, added.clone(), &Deletions::default());
        // In a full record, an event that was left out may make room for a shorter one.
        let second = next(&next(&StoreEpochs { events: before }));
        prop_assert!(second.fits());
        prop_assert_eq!(next(&second), second);
    }

    #[test]
    fn deletions_end_exactly_their_sites_and_arrive_in_any_order(
        sites in prop::collection::vec(prop::option::of(0..3u8), 1..12),
    ) {
        let mut known = Deletions::default();
        let mut written = Vec::new();
        for site in sites {
            let deleted = instance(site);
            let before = known.clone();
            let deletion = known.next(&deleted.store, deleted.site.as_ref()).unwrap();
            known.add(deletion.clone());
            prop_assert!(known.includes(&deletion) && !before.includes(&deletion));

            for one in [None, Some(0), Some(1), Some(2)].map(instance) {
                let is_hit = site.is_none() || one == deleted;
                prop_assert_eq!(known.incarnation(&one) > before.incarnation(&one), is_hit);
                prop_assert_eq!(deletion.ends(&one, before.incarnation(&one)), is_hit);
            }
            written.push(deletion);
        }

        written.reverse();
        let saved = serde_json::to_string(&Deletions::from(written)).unwrap();
        prop_assert_eq!(serde_json::from_str::<Deletions>(&saved).unwrap(), known);
    }

    #[test]
    fn a_copy_is_a_fork_unless_each_take_over_is_known_to_have_its_last_write(
        write in 0..10u64,
        ends in prop::collection::vec(0..30u64, 2..6),
    ) {
        let mut known = vec![founded(0)];
        for end in &ends {
            known.push(taken_over(*known.last().unwrap(), *end));
        }
        prop_assert_eq!(aside(write).is_fork(&known), ends.iter().any(|end| *end < write));

        known.remove(1);
        prop_assert!(aside(write).is_fork(&known));
    }
}

#[test]
fn a_handover_stays_finished_until_the_selectors_change() {
    let key = SigningKey::from_seed([1; 32]).unwrap();
    let shared = instance(None);
    let name = &shared.store.app;
    let time = |millis| Hlc { millis, counter: 0 };

    // The app's versions have these `on`, and a node with `role` has reported under the one with the index `reported`.
    let is_reached = |versions: &[&str], role: &str, reported: u64| {
        let mut records = Vec::new();
        for (number, on) in (0..).zip(versions) {
            let mut app = App::new(name.clone());
            app.providers.insert(shared.store.name.clone(), spec(on));
            let body = RecordBody::of_app(app);
            let record =
                Record::sign(&key, RecordKey::App(name.clone()), time(number), body).unwrap();
            let (slot, kept) = AppVersion::new(number, &record).to_record(name);
            records.extend([Record::sign(&key, slot, time(number), kept).unwrap(), record]);
        }

        let mut till = Till::new(Standing::Member);
        till.record(Placed { declared: time(reported) });
        let place = DeclaredPlace::of(&shared, records.last().unwrap()).unwrap();
        place.is_reached(
            till.facts().histories,
            |_| labels(role),
            |key| records.iter().find(|it| it.key == *key),
        )
    };

    assert!(is_reached(&["till", "vault"], "vault", 1));
    assert!(is_reached(&["till", "vault", "vault"], "vault", 1));
    assert!(!is_reached(&["till", "vault"], "till", 1));
    assert!(!is_reached(&["till", "vault"], "vault", 0));
    assert!(!is_reached(&["vault", "till", "vault"], "vault", 0));
}

#[test]
fn a_record_keeps_the_last_placement_of_a_store() {
    let placed = |millis| event(Placed { declared: Hlc { millis, counter: 0 } });
    let restored = event(Restored { at: WALL });
    let before = StoreEpochs { events: vec![restored.clone(), placed(1)] };

    let next = next_record(&before, vec![placed(2)], &Deletions::default());
    assert_eq!(next.events, [restored, placed(2)]);
    assert_eq!(next_record(&next, Vec::new(), &Deletions::default()), next);
}

#[test]
fn a_writer_hands_over_only_to_a_writer() {
    let selector = spec("office").on;
    let writers = Writers(Some(&selector));
    let [office, till] = ["office", "till"].map(labels);

    assert!(writers.let_hand_over(&office, &office));
    assert!(writers.let_hand_over(&till, &till));
    assert!(!writers.let_hand_over(&office, &till));
}
