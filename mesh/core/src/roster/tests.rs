use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;
use wattle_contracts::id::{InviteKey, MeshId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    CellMember, DrainReport, Hardening, Hlc, MemberBinding, MembershipRecord,
    NodeKeyRotationRecord, Revocation, Revoked, SiteHandover, Summary,
};
use wattle_contracts::trust::{
    Delegation, DelegationBody, Invitation, InvitationBody, Invited, KeyRotationChain,
    NodeCertificate, NodeKeyRotation,
};

use super::closing::{ClosingFacts, ClosingMember, ClosingStep, DrainProgress};
use super::*;
use crate::rights::NotAMember;

const AUTHORITY: u8 = 1;
const NOW: UnixMillis = UnixMillis(1_800_000_000_000);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn key(number: u8) -> SigningKey {
    SigningKey::from_seed([number; 32]).unwrap()
}

fn node(number: u8) -> NodeId {
    NodeId::from_bytes(key(number).public())
}

fn mesh() -> MeshId {
    MeshId::from_bytes(key(AUTHORITY).public())
}

fn cell(id: &str) -> CellName {
    id.parse().unwrap()
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn sign(writer: u8, about: RecordKey, body: RecordBody) -> Record {
    Record::sign(&key(writer), about, Hlc { millis: NOW.0, counter: 0 }, body).unwrap()
}

/// The admission of `member` by the invitation with the key `invitation`.
fn admission(member: u8, invitation: u8, bound: &[(&str, &str)]) -> Record {
    let body = InvitationBody {
        mesh: mesh(),
        key: InviteKey::from_bytes(key(invitation).public()),
        invited: Invited::Node,
        labels: labels(bound),
        uses: 9,
        issued: NOW,
        expires: NOW.plus(DAY),
        certificate_lifetime: Some(DAY),
    };
    let signed = Invitation::sign(&key(AUTHORITY), body).unwrap();
    let first_certificate =
        NodeCertificate::by_invitation(signed, &key(invitation), &key(member), NOW).unwrap();
    let body = RecordBody::Membership(Box::new(MembershipRecord { first_certificate }));
    sign(member, RecordKey::Membership(node(member)), body)
}

fn summary(site: &str, member: u8, name: &str) -> Record {
    let labels = labels(&[("cell", site), ("role", "till"), ("wattle.name", name)]);
    let listed =
        CellMember { node: node(member), addresses: Vec::new(), labels, serves: BTreeMap::new() };
    sign(member, RecordKey::Cell(cell(site)), RecordBody::Cell(Summary { members: vec![listed] }))
}

fn revocation(what: Revoked) -> Record {
    let body = Revocation { reason: String::new(), retained: BTreeSet::new() };
    sign(AUTHORITY, RecordKey::Revocation(what), RecordBody::Revocation(body))
}

fn rights(records: &[Record]) -> Rights {
    Rights::of(mesh(), KeyRotationChain::default(), records)
}

fn roster(records: &[Record]) -> Roster {
    Roster::of(records, &rights(records), [])
}

/// The binding that moves `member` from north to south, signed by `writer`.
fn move_south(records: &[Record], writer: u8, member: u8) -> Record {
    let mut binding: MemberBinding = rights(records).binding_to_change(node(member));
    binding.move_between(&cell("north"), &cell("south"));
    sign(writer, binding.key(), binding.to_body())
}

fn site_ids(roster: &Roster) -> Vec<&str> {
    roster.sites().map(|(id, _)| id.as_str()).collect()
}

/// The closed site north, whose members are 2 and 3 unless `records` change that.
fn closed_north(records: &[Record]) -> ClosingFacts {
    let mut all = Vec::from([2, 3].map(|member| admission(member, 40, &[("cell", "north")])));
    all.extend_from_slice(records);
    let nodes: Vec<NodeId> = roster(&all).members().map(|(node, _)| node).collect();
    let get = |key: &RecordKey| all.iter().find(|record| record.key == *key);
    let progress = DrainProgress::of(&cell("north"), &nodes, &rights(&all), get);

    let member = |node| ClosingMember {
        node,
        name: String::new(),
        can_drain: true,
        backlog: Default::default(),
    };
    let members = nodes.into_iter().map(member).collect();
    ClosingFacts { is_closed: true, progress, members, ..Default::default() }
}

fn progress_of_north(records: &[Record]) -> DrainProgress {
    closed_north(records).progress
}

fn drain_report(member: u8, remaining: Option<&str>) -> Record {
    let report = DrainReport { site: cell("north"), remaining: remaining.map(String::from) };
    sign(member, DrainReport::key(node(member)), report.to_body())
}

#[test]
fn a_closing_awaits_each_member_that_is_left_whatever_else_was_revoked() {
    let awaited = DrainProgress::Awaits(vec![node(3)]);
    let busy = drain_report(3, Some("messages wait"));
    assert_eq!(progress_of_north(&[drain_report(2, None), busy]), awaited);
    assert_eq!(progress_of_north(&[revocation(Revoked::Node(node(2)))]), awaited);

    let reports = [drain_report(2, None), drain_report(3, None)];
    assert_eq!(progress_of_north(&reports), DrainProgress::Reported);
}

#[test]
fn a_recorded_handover_replaces_the_reports_once_it_has_revoked_one_and_while_it_lists_all() {
    let handover = SiteHandover { drained: [node(2), node(3)].into() };
    let mut records = vec![
        sign(AUTHORITY, SiteHandover::key(&cell("north")), handover.to_body()),
        drain_report(2, None),
        drain_report(3, Some("no leader")),
    ];
    assert_eq!(progress_of_north(&records), DrainProgress::Awaits(vec![node(3)]));

    records.push(revocation(Revoked::Node(node(2))));
    assert_eq!(progress_of_north(&records), DrainProgress::Revoking);

    records.push(admission(4, 40, &[("cell", "north")]));
    let both = BTreeSet::from([node(3), node(4)]).into_iter().collect();
    assert_eq!(progress_of_north(&records), DrainProgress::Awaits(both));
}

#[test]
fn labels_that_no_invitation_binds_are_only_claimed() {
    let roster = roster(&[admission(2, 40, &[("cell", "north")]), summary("north", 2, "till-1")]);

    let expected = RosterMember {
        ignored: Labels::new(),
        name: Some("till-1".into()),
        bound: labels(&[("cell", "north")]),
        claimed: labels(&[("role", "till")]),
    };
    assert_eq!(roster.member(node(2)), Some(&expected));
    assert_eq!(roster.site(&cell("north")).unwrap().state, SiteState::Open);
}

#[test]
fn a_member_stays_until_it_or_its_invitation_is_revoked_and_its_site_stays_longer() {
    let admitted = admission(2, 40, &[("cell", "north")]);
    assert!(roster(std::slice::from_ref(&admitted)).member(node(2)).is_some());

    let invitation = InviteKey::from_bytes(key(40).public());
    for revoked in [Revoked::Node(node(2)), Revoked::Invitation(invitation)] {
        let records = [admitted.clone(), revocation(revoked)];
        assert_eq!(roster(&records).members().count(), 0);
        assert_eq!(rights(&records).roster().count(), 0);
        assert_eq!(site_ids(&roster(&records)), ["north"]);
    }
}

#[test]
fn a_site_that_is_being_rebuilt_stays_although_no_record_has_the_labels_of_its_machines() {
    let order = SiteRebuild {
        at: NOW,
        replaces: [node(2)].into(),
        machines: Vec::new(),
        stores: BTreeMap::new(),
    };
    let order = sign(1, SiteRebuild::key(&cell("north")), order.to_body());
    let roster = roster(&[admission(2, 40, &[]), revocation(Revoked::Node(node(2))), order]);

    assert_eq!(site_ids(&roster), ["north"]);
    assert_eq!(roster.site(&cell("north")).unwrap().state, SiteState::Open);
}

#[test]
fn neither_an_abandoned_summary_nor_an_undescribed_member_makes_a_site() {
    let records = [admission(2, 40, &[]), admission(3, 40, &[]), summary("harbour", 2, "till-1")];
    let described = Description { name: None, labels: labels(&[("cell", "north")]) };
    let roster = Roster::of(&records, &rights(&records), [(node(2), described)]);

    assert_eq!(site_ids(&roster), ["north"]);
    assert_eq!(roster.members().count(), 2);
}

#[test]
fn a_moved_member_belongs_to_its_new_site_and_is_still_admitted_at_the_old_one() {
    let mut records = vec![admission(2, 40, &[("cell", "north"), ("role", "till")])];
    assert!(!rights(&records).was_invited_elsewhere(node(2)));
    records.push(move_south(&records, AUTHORITY, 2));
    assert!(rights(&records).was_invited_elsewhere(node(2)));
    assert_eq!(roster(&records).member(node(2)).unwrap().site(), cell("south"));

    let bound = rights(&records).bound_labels(node(2));
    assert_eq!(["north", "south", "west"].map(|id| bound.admits(&cell(id))), [true, true, false]);
    for (runs_at, counts_at) in [("north", "north"), ("south", "south"), ("west", "south")] {
        let mut stated = labels(&[("cell", runs_at), ("role", "office")]);
        bound.apply(&mut stated, &cell(runs_at));
        assert_eq!(stated, labels(&[("cell", counts_at), ("role", "till")]));
    }
}

#[test]
fn a_member_cannot_move_itself_and_a_new_invitation_ends_a_binding() {
    let north = [admission(2, 40, &[("cell", "north")])];
    let site = |records: &[Record]| roster(records).member(node(2)).unwrap().site();
    assert_eq!(site(&[north[0].clone(), move_south(&north, 2, 2)]), cell("north"));

    let west = admission(2, 41, &[("cell", "west")]);
    assert_eq!(site(&[west, move_south(&north, AUTHORITY, 2)]), cell("west"));
}

#[test]
fn the_right_of_a_renewer_is_reported_from_a_month_before_its_end_until_it_is_withdrawn() {
    let body = DelegationBody {
        mesh: mesh(),
        renewer: node(2),
        certificate_lifetime: 90 * DAY,
        issued: NOW,
        expires: NOW.plus(365 * DAY),
    };
    let delegation = Delegation::sign(&key(AUTHORITY), body).unwrap();
    let body = RecordBody::Renewer(Box::new(delegation));
    let mut records = vec![sign(AUTHORITY, RecordKey::Renewer(node(2)), body)];
    let ending =
        |records: &[Record], day: u32| rights(records).ending_renewers(NOW.plus(day * DAY)).count();
    assert_eq!([334, 335, 400].map(|day| ending(&records, day)), [0, 1, 1]);

    records.push(revocation(Revoked::Renewer(node(2))));
    assert_eq!(ending(&records, 400), 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_closing_revokes_only_members_that_have_all_reported_or_are_all_in_a_begun_handover(
        reports in prop::collection::btree_map(2..5_u8, any::<bool>(), 0..=3),
        revoked in prop::collection::btree_set(2..5_u8, 0..=2),
        listed in prop::collection::btree_set(2..5_u8, 0..=3),
    ) {
        let mut records = vec![admission(4, 40, &[("cell", "north")])];
        for (member, is_drained) in &reports {
            records.push(drain_report(*member, (!is_drained).then_some("messages wait")));
        }
        records.extend(revoked.iter().map(|member| revocation(Revoked::Node(node(*member)))));
        let handover = SiteHandover { drained: listed.iter().map(|member| node(*member)).collect() };
        records.push(sign(AUTHORITY, SiteHandover::key(&cell("north")), handover.to_body()));

        let left = || (2..5_u8).filter(|member| !revoked.contains(member));
        let have_reported = left().all(|member| reports.get(&member) == Some(&true));
        let has_begun = left().all(|member| listed.contains(&member)) && !listed.is_disjoint(&revoked);
        let step = closed_north(&records).next_step(false);
        prop_assert_eq!(matches!(step, Ok(ClosingStep::Revoke { .. })), have_reported || has_begun);
    }

    #[test]
    fn the_order_of_the_records_does_not_change_the_roster(
        order in Just((0..6).collect::<Vec<usize>>()).prop_shuffle(),
    ) {
        let mut records = vec![
            admission(2, 40, &[("cell", "north")]),
            admission(3, 41, &[]),
            admission(4, 41, &[]),
            summary("west", 3, "till-3"),
            revocation(Revoked::Node(node(4))),
        ];
        records.push(move_south(&records, AUTHORITY, 2));

        let shuffled: Vec<Record> = order.iter().map(|place| records[*place].clone()).collect();
        prop_assert_eq!(roster(&shuffled), roster(&records));
    }
}

/// The record that makes `hq` central, and confirms that site for `member`, who joined by `invitation`.
fn hardening(member: u8, invitation: u8) -> Record {
    let invitation = InviteKey::from_bytes(key(invitation).public());
    let mut confirmed = MemberBinding::new(node(member), Some(invitation));
    confirmed.labels = labels(&[("cell", "hq")]);
    let settings = Hardening { confirmed: vec![confirmed], ..Hardening::new([cell("hq")]) };
    sign(AUTHORITY, Hardening::key(), settings.to_body())
}

#[test]
fn a_site_is_vacated_from_the_revocation_of_its_last_member_until_it_has_a_new_one() {
    let [old, new] = [2, 3].map(|member| admission(member, 40, &[("cell", "north")]));
    let records = [old, revocation(Revoked::Node(node(2))), new];
    let vacated = |count: usize| rights(&records[..count]).last_members_of_vacated_sites([]).len();
    assert_eq!([1, 2, 3].map(vacated), [0, 1, 0]);
}

#[test]
fn only_its_revocation_ends_the_invitation_of_a_stolen_machine_everywhere() {
    let invitation = InviteKey::from_bytes(key(40).public());
    let late = NOW.plus(2 * DAY);
    let plain = rights(&[admission(2, 40, &[])]);
    assert_eq!(plain.open_invitation_of(node(2), NOW), Some(invitation));
    assert_eq!(plain.open_invitation_of(node(2), late), None);

    let [stolen, thief] = [2, 3].map(|member| admission(member, 40, &[("cell", "north")]));
    let RecordBody::Membership(joined) = thief.body.clone() else { panic!("no membership") };
    let admits_thief =
        |records: &[Record]| rights(records).belongs(node(3), &joined.first_certificate, NOW, 0);
    let mut records = vec![stolen, hardening(9, 41), revocation(Revoked::Node(node(2)))];
    assert_eq!(admits_thief(&records), Err(NotAMember::InvitationExposed));

    // A node that has not heard of the theft records the thief.
    records.push(thief);
    assert_eq!(rights(&records).open_invitation_of(node(2), late), Some(invitation));
    records.push(revocation(Revoked::Invitation(invitation)));
    assert_eq!(admits_thief(&records), Err(NotAMember::InvitationRevoked));
    assert_eq!(rights(&records).open_invitation_of(node(2), NOW), None);
}

#[test]
fn in_a_hardened_mesh_only_signed_labels_count() {
    let records = [
        admission(2, 40, &[]),
        admission(3, 41, &[("cell", "north")]),
        admission(4, 40, &[]),
        hardening(2, 40),
    ];
    let rights = rights(&records);
    let [office, till, unbound, unknown] = [2, 3, 4, 5].map(node);

    let sites = [office, till, unbound, unknown].map(|node| rights.site_of(node));
    assert_eq!(sites, [Some(cell("hq")), Some(cell("north")), Some(cell("default")), None]);
    let speaks = [office, till, unbound, unknown].map(|it| rights.speaks_for(it, &cell("south")));
    assert_eq!(speaks, [true, false, false, false]);

    let stated = labels(&[("cell", "hq"), ("zone", "cards")]);
    assert_eq!(rights.labels_of(till, &stated), labels(&[("cell", "north")]));
    assert_eq!(rights.labels_of(unknown, &stated), Labels::new());
}

#[test]
fn a_later_invitation_ends_the_labels_that_the_hardening_confirmed() {
    assert!(!rights(&[admission(2, 41, &[]), hardening(2, 40)]).is_central(node(2)));
}

#[test]
fn a_confirmed_move_ends_the_admission_to_the_former_site_until_the_member_returns() {
    let admitted = admission(2, 40, &[("cell", "north")]);
    let mut binding = rights(std::slice::from_ref(&admitted)).binding_to_change(node(2));
    let sites_of = |binding: &MemberBinding| {
        let rights = rights(&[admitted.clone(), sign(AUTHORITY, binding.key(), binding.to_body())]);
        ["north", "south", "west"].map(|id| rights.is_at(node(2), &cell(id)))
    };

    binding.move_between(&cell("north"), &cell("south"));
    binding.confirm_arrival();
    assert_eq!(sites_of(&binding), [false, true, false]);

    binding.move_between(&cell("south"), &cell("west"));
    assert_eq!(sites_of(&binding), [false, true, true]);

    binding.move_between(&cell("west"), &cell("north"));
    binding.move_between(&cell("north"), &cell("south"));
    assert_eq!(sites_of(&binding), [true, true, true]);
}

#[test]
fn a_member_keeps_its_binding_if_it_rotates_an_unknown_key_to_its_own() {
    let mut records = vec![admission(2, 40, &[("cell", "north")])];
    records.push(move_south(&records, AUTHORITY, 2));

    let retained = BTreeSet::new();
    let rotation = NodeKeyRotation::sign(mesh(), &key(9), &key(2), NOW, &retained).unwrap();
    let body = RecordBody::NodeKeyRotation(Box::new(NodeKeyRotationRecord { rotation, retained }));
    records.push(sign(2, RecordKey::NodeKeyRotation(node(9)), body));

    assert_eq!(rights(&records).site_of(node(2)), Some(cell("south")));
}
