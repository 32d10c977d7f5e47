//! The say of one site in a hardened mesh.

mod replication;
mod shared_stores;

use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::id::{CellName, InviteKey, Labels, MeshId, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::*;
use wattle_contracts::trust::{
    Invitation, InvitationBody, Invited, KeyRotationChain, NodeCertificate, UnixMillis,
};
use wattle_mesh_core::bundles::{Lacking, Route, record_tags};
use wattle_mesh_core::clock::OtherClocks;
use wattle_mesh_core::homes::{HomeDirectory, HomeDirectoryBuilder, HomeState, HomeWait};
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::roster::ClosedSites;
use wattle_mesh_core::time::Time;
use wattle_mesh_core::upgrade::{Gate, Peer, Reports, Surroundings, Turn, Turns, trial_time};

const NOW: UnixMillis = UnixMillis(1_800_000_000_000);
const AT: Hlc = Hlc { millis: NOW.0, counter: 0 };
const DAY: Duration = Duration::from_secs(24 * 3600);

/// The site of each node.
const SITES: [&str; 6] = ["hq", "north", "north", "south", "east", "west"];
const OFFICE: usize = 0;
const LIAR: usize = 1;
const SOUTH: usize = 3;
const AUTHORITY: usize = 99;

fn key(number: usize) -> SigningKey {
    SigningKey::from_seed([u8::try_from(number).unwrap() + 1; 32]).unwrap()
}

fn id(number: usize) -> NodeId {
    NodeId::from_bytes(key(number).public())
}

fn site(number: usize) -> CellName {
    SITES[number].parse().unwrap()
}

fn labels(number: usize) -> Labels {
    [("cell".into(), SITES[number].into())].into()
}

fn mesh() -> MeshId {
    MeshId::from_bytes(key(AUTHORITY).public())
}

fn write(writer: usize, (about, body): (RecordKey, RecordBody)) -> Record {
    Record::sign(&key(writer), about, AT, body).unwrap()
}

fn membership(node: NodeId, issued: UnixMillis) -> (RecordKey, RecordBody) {
    let first_certificate = NodeCertificate::issue(&key(AUTHORITY), node, issued, None).unwrap();
    (
        RecordKey::Membership(node),
        RecordBody::Membership(Box::new(MembershipRecord { first_certificate })),
    )
}

/// The certificate with which `node` joins again, with these `labels`.
fn reinvited(node: usize, labels: Labels) -> NodeCertificate {
    let secret = key(40);
    let body = InvitationBody {
        mesh: mesh(),
        key: InviteKey::from_bytes(secret.public()),
        invited: Invited::Node,
        labels,
        uses: 1,
        issued: NOW,
        expires: NOW.plus(DAY),
        certificate_lifetime: None,
    };
    let invitation = Invitation::sign(&key(AUTHORITY), body).unwrap();
    NodeCertificate::by_invitation(invitation, &secret, &key(node), NOW).unwrap()
}

/// The records of a mesh with these `members` and the central site `hq`. The last one hardens it.
pub(crate) fn hardened(
    members: impl Iterator<Item = (NodeId, Labels)>,
    stop_after: u32,
) -> Vec<Record> {
    let mut hardening = Hardening { stop_after, ..Hardening::new([site(OFFICE)]) };
    let mut records = Vec::new();
    for (node, labels) in members {
        records.push(write(AUTHORITY, membership(node, NOW)));
        hardening.confirmed.push(MemberBinding { labels, ..MemberBinding::new(node, None) });
    }

    records.push(write(AUTHORITY, (Hardening::key(), hardening.to_body())));
    records
}

pub(crate) fn rights(records: &[Record]) -> Arc<Rights> {
    Arc::new(Rights::of(mesh(), KeyRotationChain::default(), records))
}

fn chain() -> Vec<Record> {
    hardened((0..SITES.len()).map(|number| (id(number), labels(number))), 3)
}

fn upgrade(pilots: &[usize]) -> Upgrade {
    Upgrade {
        version: "0.5.0".parse().unwrap(),
        programs: [].into(),
        cells: [].into(),
        is_forced: false,
        healthy_seconds: 2,
        deadline_seconds: 8,
        pilots: pilots.iter().copied().map(site).collect(),
        window: None,
    }
}

fn rollback(cell: CellName) -> UpgradeReport {
    UpgradeReport {
        upgrade: AT,
        state: UpgradeState::RolledBack,
        reason: None,
        version: "0.4.0".parse().unwrap(),
        processor: "x86_64".into(),
        cell,
        name: None,
        place: None,
    }
}

#[test]
fn no_member_deletes_the_report_of_another_in_any_mesh() {
    let records = chain();
    for rights in [rights(&records), rights(&records[..SITES.len()])] {
        for kind in ReportKind::ALL {
            let deletion = |writer| write(writer, (kind.key(id(SOUTH)), RecordBody::Tombstone));
            rights.check(&deletion(SOUTH)).unwrap();
            rights.check(&deletion(LIAR)).unwrap_err();
            rights.check(&deletion(OFFICE)).unwrap_err();
        }
    }
}

#[test]
fn a_home_outside_its_site_counts_only_while_that_site_follows_it() {
    let store =
        StoreInstance::of("chain/shop".parse().unwrap(), Some("cell"), &labels(SOUTH)).unwrap();
    let state = |roles: &[(usize, HomeRole)]| {
        let mut records = chain();
        for (node, role) in roles {
            let roles = [(store.clone(), *role)].into();
            let claims = HomeClaims { labels: labels(SOUTH), roles, ..HomeClaims::default() };
            records.push(write(*node, claims.to_record(id(*node))));
        }
        HomeDirectory::read(&records).state(&store, &Default::default())
    };

    let claim = (LIAR, HomeRole::Home);
    assert_eq!(state(&[claim]), state(&[]));
    assert_eq!(state(&[claim, (SOUTH, HomeRole::Home)]), HomeState::Home(id(SOUTH)));
    let followed = state(&[claim, (SOUTH, HomeRole::Follower(id(LIAR)))]);
    assert_eq!(followed, HomeState::Waiting(HomeWait::Relabelled(id(LIAR))));
}

#[test]
fn hardening_strands_a_store_whose_only_node_has_left_for_a_site_that_is_not_central() {
    let store =
        StoreInstance::of("chain/shop".parse().unwrap(), Some("cell"), &labels(SOUTH)).unwrap();
    let stranded = |roles: &[(usize, HomeRole)]| {
        let mut records = chain();
        let settings = Hardening::of(&records.pop().unwrap()).unwrap();
        for (node, role) in roles {
            let roles = [(store.clone(), *role)].into();
            let claims = HomeClaims { labels: labels(*node), roles, ..HomeClaims::default() };
            records.push(write(*node, claims.to_record(id(*node))));
        }
        HomeDirectoryBuilder::of(&records).stranded_by_hardening(settings)
    };

    let moved = (LIAR, HomeRole::Home);
    assert_eq!(stranded(&[moved]), [(store.clone(), id(LIAR))]);
    assert!(stranded(&[moved, (SOUTH, HomeRole::Follower(id(LIAR)))]).is_empty());
    assert!(stranded(&[moved, (SOUTH, HomeRole::Home)]).is_empty());
    assert!(stranded(&[(OFFICE, HomeRole::Home)]).is_empty());
}

#[test]
fn a_site_waits_for_a_home_that_took_an_invitation_before_it_heard_of_the_hardening() {
    let store =
        StoreInstance::of("chain/shop".parse().unwrap(), Some("cell"), &labels(LIAR)).unwrap();
    let home = |node, labels| {
        let roles = [(store.clone(), HomeRole::Home)].into();
        write(node, HomeClaims { labels, roles, ..HomeClaims::default() }.to_record(id(node)))
    };
    let state =
        |records: &[Record]| HomeDirectory::read(records).state(&store, &Default::default());
    let mut records = chain();
    records.push(home(LIAR, labels(LIAR)));

    // With the record of the hardening, it would have refused.
    let first_certificate = reinvited(LIAR, labels(SOUTH));
    let stranded = HomeDirectoryBuilder::of(&records).stranded_by_invitation(&first_certificate);
    assert_eq!(stranded, [(store.clone(), id(LIAR))]);

    let body = RecordBody::Membership(Box::new(MembershipRecord { first_certificate }));
    records[LIAR] = write(LIAR, (RecordKey::Membership(id(LIAR)), body));
    assert_eq!(state(&records), HomeState::Waiting(HomeWait::Relabelled(id(LIAR))));

    let neighbour = LIAR + 1;
    records.push(home(neighbour, labels(neighbour)));
    assert_eq!(state(&records), HomeState::Home(id(neighbour)));
}

#[test]
fn the_site_of_a_former_invitation_waits_for_its_home_unless_an_admin_has_moved_that() {
    let store_at = |node| {
        StoreInstance::of("chain/shop".parse().unwrap(), Some("cell"), &labels(node)).unwrap()
    };
    let roles = [LIAR, OFFICE].map(|node| (store_at(node), HomeRole::Home)).into();
    let claims = HomeClaims { labels: labels(LIAR), roles, ..HomeClaims::default() };
    let bound = vec![(labels(LIAR), [id(LIAR)].into()), (labels(OFFICE), [id(OFFICE)].into())];
    let settings = Hardening { bound, ..Hardening::new([site(OFFICE)]) };
    let invited_to = |site| {
        let first_certificate = reinvited(LIAR, labels(site));
        let body = RecordBody::Membership(Box::new(MembershipRecord { first_certificate }));
        vec![
            write(LIAR, (RecordKey::Membership(id(LIAR)), body)),
            write(LIAR, claims.to_record(id(LIAR))),
            write(AUTHORITY, (Hardening::key(), settings.to_body())),
        ]
    };
    let held = |records: &[Record]| -> Vec<StoreInstance> {
        HomeDirectory::read(records).holders().map(|(instance, _)| instance.clone()).collect()
    };

    assert_eq!(held(&invited_to(SOUTH)), [store_at(LIAR)]);

    let mut records = invited_to(LIAR);
    let certificate = reinvited(LIAR, labels(SOUTH));
    let stranded = HomeDirectoryBuilder::of(&records).stranded_by_invitation(&certificate);
    assert_eq!(stranded, [(store_at(LIAR), id(LIAR))]);

    let moved = MemberBinding {
        labels: labels(SOUTH),
        former_sites: [site(LIAR)].into(),
        barred_sites: [site(LIAR)].into(),
        ..MemberBinding::new(id(LIAR), certificate.invite_key())
    };
    records.push(write(AUTHORITY, (moved.key(), moved.to_body())));
    assert!(held(&records).is_empty());
}

#[test]
fn a_store_still_waits_for_its_revoked_home_after_the_hardening() {
    let store =
        StoreInstance::of("chain/shop".parse().unwrap(), Some("cell"), &labels(SOUTH)).unwrap();
    let roles = [(store.clone(), HomeRole::Home)].into();
    let claims = HomeClaims { labels: labels(SOUTH), roles, ..HomeClaims::default() };
    let revoked = RecordKey::Revocation(Revoked::Node(id(SOUTH)));
    let revocation = Revocation { reason: String::new(), retained: [].into() };
    let mut records = vec![
        write(AUTHORITY, membership(id(SOUTH), NOW)),
        write(SOUTH, claims.to_record(id(SOUTH))),
        write(AUTHORITY, (revoked, RecordBody::Revocation(revocation))),
    ];

    let confirmed = HomeDirectory::read(&records).claims_of_revoked(&rights(&records));
    let settings = Hardening { confirmed, ..Hardening::new([site(OFFICE)]) };
    records.push(write(AUTHORITY, (Hardening::key(), settings.to_body())));

    let state = HomeDirectory::read(&records).state(&store, &Default::default());
    assert_eq!(state, HomeState::Waiting(HomeWait::Revoked(id(SOUTH))));
}

#[test]
fn a_pilot_or_three_sites_stop_an_upgrade_and_any_other_only_itself() {
    let rights = rights(&chain());
    let rollbacks: Vec<Record> = (0..SITES.len())
        .map(|node| write(node, (UpgradeReport::key(id(node)), rollback(site(node)).to_body())))
        .collect();
    let outcome = UpgradeOutcome {
        upgrade: AT,
        piloted_at: Some(NOW),
        failure: Some((id(SOUTH), rollback(site(SOUTH)))),
        failed_at: Some(AT),
    };
    let lies = [
        write(LIAR, (UpgradeOutcome::key(id(LIAR)), outcome.to_body())),
        write(LIAR, (UpgradeReport::key(id(LIAR)), rollback(site(SOUTH)).to_body())),
    ];

    for upgrade in [upgrade(&[]), upgrade(&[SOUTH])] {
        let declared = write(AUTHORITY, (Upgrade::key(), upgrade.to_body()));
        for subset in 0..1_u32 << SITES.len() {
            let failed = || (0..SITES.len()).filter(move |node| subset & (1 << *node) != 0);
            let records = failed().map(|node| &rollbacks[node]).chain(&lies).chain([&declared]);
            let reports = Reports::of(records, &rights, &ClosedSites::default());

            let sites: std::collections::BTreeSet<CellName> = failed().map(site).collect();
            let stops_all = sites.len() >= 3 || !sites.is_disjoint(&upgrade.pilots);
            assert!(!reports.is_piloted(AT));
            for cell in (0..SITES.len()).map(site) {
                let is_stopped = reports.gate(AT, &upgrade, &cell) == Gate::Failed;
                assert_eq!(
                    is_stopped,
                    stops_all || sites.contains(&cell),
                    "{cell} after {sites:?}"
                );
            }
        }
    }
}

#[test]
fn the_turn_of_another_site_holds_a_node_up_for_two_trials() {
    let upgrade = upgrade(&[]);
    let first_switch = |is_confined: bool| {
        let report = Some((AT, UpgradeState::OnTrial));
        let peer = Peer {
            node: id(LIAR),
            is_alive: true,
            is_neighbour: false,
            is_confined,
            report,
            place: None,
        };
        let around = Surroundings { peers: vec![peer], ..Surroundings::default() };
        let mut turns = Turns::new(id(OFFICE), AT, &upgrade, 0);
        (0..1000)
            .map(Duration::from_secs)
            .find(|time| turns.next(Time::since_start(*time), &around) == Turn::Switch)
    };

    assert_eq!(first_switch(false), None);
    assert_eq!(first_switch(true), Some(trial_time(&upgrade) * 2 + Duration::from_secs(3)));
}

#[test]
fn the_clocks_of_one_site_do_not_outvote_that_of_another() {
    let rights = rights(&chain());
    let mut clocks = OtherClocks::default();
    for (node, is_outvoted) in [(1, false), (2, false), (3, false), (4, true)] {
        clocks.heard(Time::ZERO, id(node), NOW.plus(DAY));
        let off = clocks.counted(&rights, &site(OFFICE)).off(Time::ZERO, NOW);
        assert_eq!(off.is_some(), is_outvoted, "{node}");
    }
}

#[test]
fn every_bundle_has_the_hardening_in_case_its_receiver_was_restored() {
    let records = chain();
    for own in [OFFICE, SOUTH] {
        let route = Route {
            site: site(SOUTH),
            declared: OfflineSite::new(site(OFFICE)),
            is_at_site: own == SOUTH,
            processors: None,
        };
        let theirs = record_tags(&route, records.iter(), [].iter());

        let sent = Lacking::list(&route, &theirs, records.iter(), [].iter());
        assert_eq!(Vec::from_iter(sent.iter().map(|one| &one.record.key)), [&Hardening::key()]);
    }
}
