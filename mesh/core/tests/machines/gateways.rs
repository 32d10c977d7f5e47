//! The endpoints of a site, the addresses that may float, and the life of its certificate.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use proptest::prelude::*;
use wattle_contracts::id::{CellName, Digest, InviteKey, Labels, MeshId, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::{
    App, AppVersion, Hlc, HttpsRoot, MembershipRecord, Record, RecordBody, RecordKey, Revocation,
    Revoked, SiteCertificate, SiteRecord as _, SiteValues,
};
use wattle_contracts::secret;
use wattle_contracts::trust::{
    Invitation, InvitationBody, Invited, KeyRotationChain, NodeCertificate, UnixMillis,
};
use wattle_mesh_core::gateways::{
    CertificateOrder, Endpoint, Fitness, FitnessTracker, IssuerCandidate, RootChange, RootHistory,
    Route, UnfitAddress, interface_for, leaf_validity, next_issuer, orders,
};
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::roster::Roster;
use wattle_mesh_core::time::Time;

const AUTHORITY: u8 = 1;
const OFFICE: u8 = 2;
const DAY: u64 = 24 * 3600 * 1000;
const NOW: u64 = 1_800_000_000_000;

fn key(number: u8) -> SigningKey {
    SigningKey::from_seed([number; 32]).unwrap()
}

fn node(number: u8) -> NodeId {
    NodeId::from_bytes(key(number).public())
}

fn sign(writer: u8, about: RecordKey, body: RecordBody) -> Record {
    Record::sign(&key(writer), about, Hlc { millis: NOW, counter: 0 }, body).unwrap()
}

fn app(name: &str, gateway: &str) -> App {
    let text = format!(
        "app = \"{name}\"\n[site]\naddress = {{ required = true }}\n[component.web]\nwasm = \"web.wasm\"\n\
         [[http]]\ncomponent = \"web\"\n[gateway]\n{gateway}"
    );
    let Manifest { app, gateway, site, .. } = Manifest::parse("app.toml", &text).unwrap();
    App { gateway, site, ..App::new(app) }
}

/// A chain with an office that has the root, and the shop `north`.
struct Chain {
    root: HttpsRoot,
    records: Vec<Record>,
    values: Option<SiteValues>,
}

impl Chain {
    fn new() -> Self {
        let root = HttpsRoot {
            certificate: "root".into(),
            domains: ["internal".into()].into(),
            expires: UnixMillis(NOW + 9000 * DAY),
            key: secret::seal(&HttpsRoot::sealed_as().unwrap(), b"key", &[node(OFFICE)]).unwrap(),
            replaced: BTreeSet::new(),
        };
        let gateway = "on = { role = \"till\" }\naddress = { from_site = \"address\" }\n\
            name = \"{site}.internal\"\nhttps = true";
        let app = app("shop", gateway);
        let records =
            vec![sign(AUTHORITY, RecordKey::App(app.name.clone()), RecordBody::of_app(app))];

        let mut chain = Self { root, records, values: None };
        chain.admit(OFFICE, "hq", "office");
        chain.admit(3, "north", "till");
        chain.admit(4, "north", "camera");
        chain.set_address("10.0.0.9");
        chain
    }

    fn put(&mut self, record: Record) {
        self.records.retain(|other| other.key != record.key);
        self.records.push(record);
    }

    fn admit(&mut self, member: u8, site: &str, role: &str) {
        let invitation = key(100 + member);
        let body = InvitationBody {
            mesh: mesh(),
            key: InviteKey::from_bytes(invitation.public()),
            invited: Invited::Node,
            labels: [("cell".into(), site.into()), ("role".into(), role.into())].into(),
            uses: 1,
            issued: UnixMillis(NOW),
            expires: UnixMillis(NOW + DAY),
            certificate_lifetime: None,
        };
        let signed = Invitation::sign(&key(AUTHORITY), body).unwrap();
        let first_certificate =
            NodeCertificate::by_invitation(signed, &invitation, &key(member), UnixMillis(NOW))
                .unwrap();
        let body = RecordBody::Membership(Box::new(MembershipRecord { first_certificate }));
        self.put(sign(member, RecordKey::Membership(node(member)), body));
    }

    fn set_address(&mut self, address: &str) {
        let values = [("address".parse().unwrap(), address.to_owned())].into();
        let values = SiteValues::changed(self.values.as_ref(), values, UnixMillis(NOW));
        self.put(sign(AUTHORITY, SiteValues::key(&north()), values.to_body()));
        self.values = Some(values);
    }

    fn due(&self, now: u64) -> Vec<CertificateOrder> {
        let rights = Rights::of(mesh(), KeyRotationChain::default(), &self.records);
        let roster = Roster::of(&self.records, &rights, []);
        orders(&self.root, &self.records, &roster, &rights, UnixMillis(now))
    }

    /// Lets `writer` issue what is due at `now`.
    fn issue_as(&mut self, writer: u8, now: u64) -> Option<SiteCertificate> {
        let mut due = self.due(now);
        assert!(due.len() <= 1, "{due:?}");
        let order = due.pop()?;
        let gateways: Vec<NodeId> = order.gateways.into_iter().collect();
        let issued = SiteCertificate {
            root: self.root.digest(),
            certificate: String::new(),
            hosts: order.hosts,
            begins: order.validity.begins,
            expires: order.validity.expires,
            key: secret::seal(&SiteCertificate::sealed_as(&order.site).unwrap(), b"key", &gateways)
                .unwrap(),
        };
        self.put(sign(writer, SiteCertificate::key(&order.site), issued.to_body()));
        Some(issued)
    }

    fn issue(&mut self, now: u64) -> Option<SiteCertificate> {
        self.issue_as(OFFICE, now)
    }
}

fn mesh() -> MeshId {
    MeshId::from_bytes(key(AUTHORITY).public())
}

fn north() -> CellName {
    "north".parse().unwrap()
}

fn hosts(issued: &SiteCertificate) -> Vec<String> {
    issued.hosts.iter().map(ToString::to_string).collect()
}

fn holders(issued: &SiteCertificate) -> BTreeSet<NodeId> {
    issued.key.keys.iter().map(|key| key.node).collect()
}

#[test]
fn a_certificate_follows_the_machines_and_the_address_of_its_site() {
    let mut chain = Chain::new();
    let first = chain.issue(NOW).unwrap();
    assert_eq!(hosts(&first), ["north.internal", "10.0.0.9"]);
    assert_eq!(holders(&first), [node(3)].into());
    assert_eq!(chain.issue(NOW + DAY), None);

    chain.admit(5, "north", "till");
    assert_eq!(holders(&chain.issue(NOW).unwrap()), [node(3), node(5)].into());
    let revocation = Revocation { reason: String::new(), retained: BTreeSet::new() };
    let about = RecordKey::Revocation(Revoked::Node(node(3)));
    chain.put(sign(AUTHORITY, about, RecordBody::Revocation(revocation)));
    assert_eq!(holders(&chain.issue(NOW).unwrap()), [node(5)].into());

    // The former address stays, since the site may not have switched yet. A public one is never signed.
    chain.set_address("10.0.0.8");
    assert_eq!(hosts(&chain.issue(NOW).unwrap()), ["north.internal", "10.0.0.8", "10.0.0.9"]);
    chain.set_address("8.8.8.8");
    assert_eq!(chain.issue(NOW), None);

    chain.root.certificate = "another".into();
    assert_eq!(chain.issue(NOW).unwrap().root, Digest::of(b"another"));
}

#[test]
fn a_certificate_covers_a_version_that_a_site_may_still_run_after_two_updates() {
    let mut chain = Chain::new();
    for (number, name) in [(1, "second"), (2, "third")] {
        let next = app(
            "shop",
            &format!("name = \"{name}.internal\"\nhttps = true\non = {{ role = \"till\" }}"),
        );
        let key = RecordKey::App(next.name.clone());
        let current = chain.records.iter().find(|record| record.key == key).unwrap();
        let (about, body) = AppVersion::new(number, current).to_record(&next.name);
        chain.put(sign(AUTHORITY, about, body));
        chain.put(sign(AUTHORITY, key, RecordBody::of_app(next)));
    }
    let covered = ["north.internal", "second.internal", "third.internal", "10.0.0.9"];
    assert_eq!(hosts(&chain.issue(NOW).unwrap()), covered);

    chain.put(sign(AUTHORITY, RecordKey::App("shop".parse().unwrap()), RecordBody::Tombstone));
    assert_eq!(chain.issue(NOW + 400 * DAY), None);
}

#[test]
fn a_root_is_remembered_after_its_replacement_and_after_the_end_of_its_record() {
    let mut chain = Chain::new();
    let [first, second, third] = ["root", "second", "third"].map(|it| Digest::of(it.as_bytes()));
    assert_eq!(RootHistory::of(&chain.records).change_to(first), RootChange::First);

    chain.issue(NOW).unwrap();
    let history = RootHistory::of(&chain.records);
    assert_eq!(
        [first, second].map(|it| history.change_to(it)),
        [RootChange::Same, RootChange::Replacement]
    );

    chain.root.certificate = "second".into();
    chain.root.replaced = history.replaced_by(second);
    chain.put(sign(AUTHORITY, HttpsRoot::key(), chain.root.to_body()));
    let history = RootHistory::of(&chain.records);
    assert_eq!(
        [first, second].map(|it| history.change_to(it)),
        [RootChange::Return, RootChange::Same]
    );
    assert_eq!(history.replaced_by(third), [first, second].into());
    assert_eq!(history.replaced_by(first), [second].into());
}

#[test]
fn the_turn_passes_over_an_issuer_that_would_not_act() {
    let mut chain = Chain::new();
    chain.admit(5, "hq", "office");
    let mut issuers = [node(OFFICE), node(5)];
    issuers.sort();
    chain.root.key = secret::seal(&HttpsRoot::sealed_as().unwrap(), b"key", &issuers).unwrap();
    let rights = Rights::of(mesh(), KeyRotationChain::default(), &chain.records);
    let [first, second, till] = [issuers[0], issuers[1], node(3)].map(|node| IssuerCandidate {
        node,
        reads_0_4: true,
        is_at_leaf: false,
        has_wrong_clock: false,
    });

    assert_eq!(next_issuer(&chain.root, &rights, [till, second, first]), Some(first.node));
    for unfit in [
        IssuerCandidate { reads_0_4: false, ..first },
        IssuerCandidate { is_at_leaf: true, ..first },
        IssuerCandidate { has_wrong_clock: true, ..first },
    ] {
        assert_eq!(next_issuer(&chain.root, &rights, [unfit, second, till]), Some(second.node));
        assert_eq!(next_issuer(&chain.root, &rights, [unfit, till]), None);
    }
}

#[test]
fn a_record_that_no_issuer_has_written_is_replaced() {
    let mut chain = Chain::new();
    chain.issue_as(4, NOW).unwrap();
    assert!(chain.issue(NOW).is_some());
    assert_eq!(chain.issue(NOW), None);
}

#[test]
fn apps_share_an_endpoint_and_none_turns_off_the_https_of_another() {
    let at = "address = \"10.0.0.9\"\nport = 8000\n";
    let apps = [
        app("a-plain", at),
        app("shop", &format!("{at}https = true")),
        app("stock", &format!("{at}https = true\nname = \"{{site}}.internal\"")),
        app("tills", "address = \"10.0.0.7\"\non = { role = \"till\" }"),
    ];
    let labels: Labels = [("cell".into(), "north".into())].into();

    let (endpoints, conflicts) = Endpoint::all(&apps, &labels);
    let urls: Vec<_> = endpoints.iter().map(Endpoint::urls).collect();
    assert_eq!(urls, [["https://north.internal:8000/", "https://10.0.0.9:8000/"]]);
    assert_eq!(conflicts.iter().map(|it| it.1.as_str()).collect::<Vec<_>>(), ["a-plain"]);
}

#[test]
fn only_a_free_address_of_an_own_subnet_may_float() {
    let route = |interface: &str, network: [u8; 4], prefix: u32, router: Option<[u8; 4]>| Route {
        interface: interface.into(),
        network: network.into(),
        mask: Ipv4Addr::from_bits(!u32::MAX.checked_shr(prefix).unwrap_or(0)),
        router: router.map(Into::into),
    };
    let routes = [
        route("eth0", [0; 4], 0, Some([10, 0, 0, 1])),
        route("ppp0", [0; 4], 0, None),
        route("eth0", [10, 0, 0, 0], 24, None),
        route("wlan0", [10, 0, 0, 0], 24, None),
        route("eth0", [10, 9, 0, 0], 16, Some([10, 0, 0, 2])),
    ];
    let interface = |address: [u8; 4]| interface_for(address.into(), &routes);

    assert_eq!(interface([10, 0, 0, 9]), Ok("eth0"));
    for router in [[10, 0, 0, 1], [10, 0, 0, 2]] {
        assert_eq!(interface(router), Err(UnfitAddress::Router(router.into())));
    }
    for edge in [[10, 0, 0, 0], [10, 0, 0, 255]] {
        assert_eq!(interface(edge), Err(UnfitAddress::NotAHost(edge.into())));
    }
    for far in [[10, 9, 0, 9], [8, 8, 8, 8]] {
        assert!(matches!(interface(far), Err(UnfitAddress::OutsideSubnets { .. })));
    }
}

#[test]
fn a_silent_node_ranks_below_an_unready_one_and_later_gives_the_address_up() {
    let at = |millis| Time::since_start(Duration::from_millis(millis));
    let mut tracker = FitnessTracker::default();
    assert_eq!(tracker.fitness(at(0), true), Fitness::Gone);

    tracker.heard(at(0));
    let fitness = [(1000, true), (1000, false), (2000, true), (70_000, true)]
        .map(|(millis, is_ready)| tracker.fitness(at(millis), is_ready));
    assert_eq!(fitness, [Fitness::Ready, Fitness::Unready, Fitness::Silent, Fitness::Gone]);
    assert!(fitness.is_sorted_by(|better, worse| better > worse));

    tracker.refused();
    assert_eq!(tracker.fitness(at(1), true), Fitness::Silent);
    tracker.heard(at(2));
    assert_eq!(tracker.fitness(at(2), true), Fitness::Ready);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Each step is a number of days, and whether the issuer's clock is in 1970 then.
    #[test]
    fn a_site_with_contact_can_always_spend_18_months_without_it(
        steps in proptest::collection::vec((0..400_u64, any::<bool>()), 1..12),
    ) {
        let (mut chain, mut now) = (Chain::new(), NOW);
        let mut current = chain.issue(now).unwrap();
        for (days, is_clock_reset) in steps {
            now += days * DAY;
            for clock in is_clock_reset.then_some(DAY).into_iter().chain([now]) {
                if let Some(issued) = chain.issue(clock) {
                    prop_assert!(issued.expires >= current.expires);
                    current = issued;
                }
                prop_assert_eq!(chain.issue(clock), None);
            }
            prop_assert!(current.begins.0 <= now && current.expires.0 >= now + 547 * DAY);
        }
    }

    #[test]
    fn a_gateways_own_certificate_is_valid_if_its_clock_is_months_off(
        age in 0..730_u64,
        error in -180..=180_i64,
    ) {
        let site = Chain::new().issue(NOW).unwrap();
        let now = NOW + age * DAY;
        let own = leaf_validity(&site, UnixMillis(now.saturating_add_signed(error * DAY as i64)));

        prop_assert!((own.begins.0..=own.expires.0).contains(&now));
        prop_assert!(own.begins >= site.begins && own.expires <= site.expires);
        prop_assert!(own.expires.0 - own.begins.0 < 398 * DAY);
    }
}
