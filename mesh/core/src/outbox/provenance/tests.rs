use std::time::Duration;

use proptest::prelude::*;
use wattle_contracts::bundle::{CargoKind, Holding};
use wattle_contracts::id::{InviteKey, MeshId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::manifest::Manifest;
use wattle_contracts::message::{Formers, FromLog};
use wattle_contracts::record::{
    App, ComponentSpec, Hardening, Hlc, MembershipRecord, ProviderSpec, Record, RecordBody,
    RecordKey,
};
use wattle_contracts::trust::{
    Invitation, InvitationBody, Invited, KeyRotationChain, NodeCertificate, UnixMillis,
};

use super::*;
use crate::outbox::transactional::message_id;
use crate::outbox::{
    Action, Batch, BatchError, CarriedMessage, Config, Gap, LiveFunction, MessageCall, Outbox,
    OutboxTime, PackRequest, Pass, Reach, SiteDirectory, Stream, Subscriptions,
};

const AUTHORITY: usize = 99;
const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

/// The site of each node, by its number.
const SITES: [&str; 4] = ["hq", "north", "south", "west"];

const CHAIN: &str = r#"app = "chain"
[component.till]
wasm = "a"
on = { role = "till" }
per = "cell"
uses = ["shop", "sales"]
[component.office]
wasm = "a"
on = { cell = "hq" }
[provider.shop]
contract = "wattle:sql"
on = { role = "till" }
per = "cell"
[provider.sales]
contract = "wattle:messaging"
subjects = ["sales.{site}"]
outbox = "shop"
[[subscribe]]
component = "office"
subjects = ["sales.*"]
[[http]]
component = "office"
path = "/office"
"#;

/// The knowledge of one node.
struct Receiver {
    me: NodeId,
    desired: DesiredState,
    rights: Rights,
    subscriptions: Subscriptions,
    sites: SiteDirectory,
}

impl Receiver {
    fn new(me: usize, records: &[Record]) -> Self {
        let rights = Rights::of(mesh(), KeyRotationChain::default(), records);
        let mut sites = SiteDirectory::default();
        rights.recorded().for_each(|node| sites.presume(node, rights.bound_labels(node).labels()));
        let subscriptions = Subscriptions::declared(|| records.iter());
        Self { me: node(me), desired: DesiredState::new(records), rights, subscriptions, sites }
    }

    fn router(&self) -> MessageRouter<'_> {
        MessageRouter { me: self.me, subscriptions: &self.subscriptions, sites: &self.sites }
    }

    /// The verified site of one message.
    fn site_of(&self, sender: usize, group: &str, subject: &str, body: Vec<u8>) -> Option<String> {
        Some(self.origin_of(sender, group, subject, body)?.site.unwrap().to_string())
    }

    fn origin_of(
        &self,
        sender: usize,
        group: &str,
        subject: &str,
        body: Vec<u8>,
    ) -> Option<Provenance> {
        let mut delivery = Delivery {
            publisher: node(sender),
            first: None,
            group: group.parse().unwrap(),
            floor: 0,
            subject: subject.parse().unwrap(),
            messages: vec![(1, body), (1, b"reuses the sequence".to_vec())],
            proof: None,
        };
        let peer = |node| Arc::new(MessagePeer::new(&self.rights, node, None));
        let check = OriginCheck {
            desired: &self.desired,
            rights: &self.rights,
            router: self.router(),
            peer: &peer,
        };
        let origins =
            check.verify_delivery(&mut delivery, &"chain/office".parse().unwrap()).ok()?;
        assert_eq!(delivery.messages.len(), 1);
        origins.into_values().next()
    }
}

fn key(number: usize) -> SigningKey {
    SigningKey::from_seed([u8::try_from(number).unwrap(); 32]).unwrap()
}

fn node(number: usize) -> NodeId {
    NodeId::from_bytes(key(number).public())
}

fn mesh() -> MeshId {
    MeshId::from_bytes(key(AUTHORITY).public())
}

fn cell(number: usize) -> CellName {
    SITES[number].parse().unwrap()
}

fn sign(writer: usize, about: RecordKey, body: RecordBody) -> Record {
    Record::sign(&key(writer), about, Hlc { millis: NOW.0, counter: 0 }, body).unwrap()
}

fn admission(member: usize) -> Record {
    let invitation = key(40 + member);
    let body = InvitationBody {
        mesh: mesh(),
        key: InviteKey::from_bytes(invitation.public()),
        invited: Invited::Node,
        labels: [("cell".into(), SITES[member].into()), ("role".into(), "till".into())].into(),
        uses: 1,
        issued: NOW,
        expires: NOW.plus(Duration::from_secs(3600)),
        certificate_lifetime: None,
    };
    let signed = Invitation::sign(&key(AUTHORITY), body).unwrap();
    let first_certificate =
        NodeCertificate::by_invitation(signed, &invitation, &key(member), NOW).unwrap();
    let body = RecordBody::Membership(Box::new(MembershipRecord { first_certificate }));
    sign(member, RecordKey::Membership(node(member)), body)
}

fn declared(text: &str, millis: u64) -> Record {
    let Manifest { app, components, providers, links, http, subscriptions, private, .. } =
        Manifest::parse("app.toml", text).unwrap();
    let mut app = App { links, http, subscriptions, private, ..App::new(app) };
    for (name, it) in components {
        let blank = crate::fault_tolerance::tests::component(Default::default());
        app.components.insert(name, ComponentSpec { on: it.on, per: it.per, ..blank });
    }
    for (name, it) in providers {
        app.providers.insert(
            name,
            ProviderSpec {
                on: it.on,
                per: it.per,
                outbox: it.outbox,
                writers: it.writers,
                ..ProviderSpec::new(it.kind)
            },
        );
    }

    let about = RecordKey::App(app.name.clone());
    Record::sign(&key(AUTHORITY), about, Hlc { millis, counter: 0 }, RecordBody::of_app(app))
        .unwrap()
}

fn plain() -> Vec<Record> {
    (0..SITES.len()).map(admission).chain([declared(CHAIN, 1)]).collect()
}

fn hardened() -> Vec<Record> {
    let mut records = plain();
    records.push(sign(AUTHORITY, Hardening::key(), Hardening::new([cell(0)]).to_body()));
    records
}

proptest! {
    #[test]
    fn a_sale_counts_only_if_all_its_claims_name_the_site_of_its_sender(
        sender in 1..3_usize,
        lies in prop::array::uniform5(prop::bool::weighted(0.2)),
        other in prop::sample::select(vec![0_usize, 3]),
    ) {
        let [subject, site, writer, publisher, to] = lies.map(|lies| if lies { other } else { sender });
        let writer = format!("{:024}@shop@{}", 0, SITES[writer]);
        let id = message_id(&"chain".parse().unwrap(), &writer, 1);
        let stamp = Stamp { id, floor: 1, deadline: None, is_again: false };
        let mut envelope = Envelope { published_by: Some(node(publisher)), ..Envelope::default() };
        envelope.log.get_or_insert_default().site = Some(cell(site));

        let group = format!("chain/chain:cell={}", SITES[to]);
        let subject = format!("sales.{}", SITES[subject]);
        let body = envelope.wrap(stamp.wrap(b"tea"));
        let verified = Receiver::new(0, &hardened()).site_of(sender, &group, &subject, body);
        prop_assert_eq!(verified.as_deref(), (!lies.contains(&true)).then_some(SITES[sender]));
    }

    #[test]
    fn the_function_of_a_live_message_survives_a_round_trip(
        is_request in any::<bool>(),
        is_signed in any::<bool>(),
        app in prop::option::of("[a-z]{1,8}"),
        site in prop::option::of(".{0,8}"),
    ) {
        let function = LiveFunction {
            is_request,
            is_signed,
            app: app.map(|app| app.parse().unwrap()),
            site: site.map(|value| GroupSite::new("cell", &value)),
        };
        let text = function.to_string();
        prop_assert_eq!(MessageCall::of(&text), Some(MessageCall::Live(function)));
    }
}

#[test]
fn without_hardening_only_subjects_that_are_bound_to_a_site_are_checked() {
    let accepts = |records: &[Record], sender: usize, subject: &str| {
        Receiver::new(3, records).site_of(sender, "chain/chain", subject, Vec::new()).is_some()
    };
    assert!(accepts(&plain(), 1, "prices.tea"));
    assert!(accepts(&plain(), 1, "sales.north"));
    assert!(!accepts(&plain(), 1, "sales.south"));
    assert!(!accepts(&hardened(), 1, "prices.tea"));
    assert!(accepts(&hardened(), 0, "sales.south"));
}

#[test]
fn a_moved_node_still_delivers_the_messages_of_its_former_site() {
    let mut records = hardened();
    let mut binding = Receiver::new(0, &records).rights.binding_to_change(node(1));
    binding.move_between(&cell(1), &cell(2));
    records.push(sign(AUTHORITY, binding.key(), binding.to_body()));

    let office = Receiver::new(0, &records);
    let sites =
        SITES.map(|site| office.site_of(1, "chain/chain", &format!("sales.{site}"), Vec::new()));
    assert_eq!(sites, [None, Some("north".into()), Some("south".into()), None]);
}

#[test]
fn an_id_without_an_owner_counts_within_an_outbox_that_its_sender_may_serve() {
    let shop = |site: usize| OutboxTag::new("chain/shop", SITES[site]);
    let scope = |records: &[Record], sender: usize, named: Option<usize>| {
        let id = message_id(&"chain".parse().unwrap(), "import", 1);
        let stamp = Stamp { id, floor: 1, deadline: None, is_again: false };
        let mut envelope = Envelope::default();
        envelope.log.get_or_insert_default().outbox = named.map(shop);

        let subject = format!("sales.{}", SITES[sender]);
        let body = envelope.wrap(stamp.wrap(b"tea"));
        let origin = Receiver::new(3, records).origin_of(sender, "chain/chain", &subject, body);
        origin.map(|it| it.id_scope)
    };
    let within =
        |site: usize, is_confined| Some(IdScope { outboxes: [shop(site)].into(), is_confined });

    assert_eq!(scope(&hardened(), 1, Some(1)), within(1, true));
    assert_eq!(scope(&hardened(), 1, None), within(1, true));
    assert_eq!(scope(&hardened(), 1, Some(2)), None);

    let mut renamed = hardened();
    renamed[SITES.len()] = declared(&CHAIN.replace("shop", "kiosk"), 1);
    assert!(scope(&renamed, 1, None).is_some());
    assert_eq!(scope(&renamed, 1, Some(2)), None);

    // A central sender, and a receiver that has not heard of the hardening, still find the confined entries.
    assert_eq!(scope(&hardened(), 0, Some(1)), within(1, true));
    assert_eq!(scope(&plain(), 1, Some(1)), within(1, false));
}

#[test]
fn a_site_records_a_copy_under_its_own_present_and_former_stores_only() {
    let shared = CHAIN.replace("per = \"cell\"\n", "").replace("{site}", "*");
    let north = OutboxTag::new("chain/shop", "north");
    let south = OutboxTag::new("chain/shop", "south");
    let removed = OutboxTag::new("chain/kiosk", "north");

    for (app, outbox, former, expected) in [
        (CHAIN, removed, None, vec![removed]),
        (CHAIN, south, None, vec![north]),
        (CHAIN, north, Some(removed), vec![north, removed]),
        (CHAIN, north, Some(OutboxTag::new("chain/kiosk", "south")), vec![]),
        (CHAIN, north, Some(OutboxTag::new("chain/kiosk", "")), vec![]),
        (CHAIN, north, Some(south), vec![]),
        (shared.as_str(), south, None, vec![OutboxTag::new("chain/shop", "")]),
    ] {
        let id = message_id(&"chain".parse().unwrap(), "import", 1);
        let mut formers = Formers { outbox: Some(outbox), ..Formers::default() };
        if let Some(former) = former {
            formers.inherited.add(former, [id].into_iter());
        }
        let stamp = Stamp { id, floor: 1, deadline: None, is_again: false };
        let body = Stamp::wrap_formers(&formers, stamp.wrap(b"tea"));

        let mut records = hardened();
        records[SITES.len()] = declared(app, 1);
        let origin = Receiver::new(0, &records).origin_of(1, "chain/chain", "sales.north", body);
        let expected = (!expected.is_empty()).then(|| BTreeSet::from_iter(expected));
        assert_eq!(origin.map(|it| it.id_scope.outboxes), expected, "{formers:?}");
    }
}

#[test]
fn a_shared_outbox_uses_only_the_ids_of_a_removed_one_and_only_if_no_site_can_write_it() {
    const EVENTS: &str = r#"
[provider.journal]
contract = "wattle:sql"
on = { cell = "hq" }
SETTING
[provider.events]
contract = "wattle:messaging"
subjects = ["events"]
outbox = "journal"
"#;
    let journal = OutboxTag::new("chain/journal", "");
    let south = OutboxTag::new("chain/shop", "south");
    let removed = OutboxTag::new("chain/diary", "");
    let [own_writer, writer_of_south, removed_writer] =
        ["journal@", "shop@south", "diary@"].map(|store| format!("{:024}@{store}", 0));

    // The office sends the row honestly, by line or as a copy.
    let send = |records: &[Record], writer: &str, former: Option<OutboxTag>, is_copy: bool| {
        let id = message_id(&"chain".parse().unwrap(), writer, 1);
        let stamped = Stamp { id, floor: 1, deadline: None, is_again: false }.wrap(b"tea");
        let mut formers = Formers { outbox: Some(journal), ..Formers::default() };
        former.into_iter().for_each(|former| formers.inherited.add(former, [id].into_iter()));

        let log = FromLog {
            site: Some(cell(2)),
            outbox: formers.outbox,
            inherited: formers.inherited.clone(),
            ..FromLog::default()
        };
        let body = if is_copy {
            Stamp::wrap_formers(&formers, stamped)
        } else {
            Envelope { log: Some(log), ..Envelope::default() }.wrap(stamped)
        };
        Receiver::new(0, records).origin_of(0, "chain/chain", "events", body)
    };

    for (is_hardened, setting, is_exposed) in [
        (true, "", true),
        (true, r#"writers = { cell = ["hq", "north"] }"#, true),
        (true, r#"writers = { cell = "hq" }"#, false),
        (false, "", false),
    ] {
        let mut records = if is_hardened { hardened() } else { plain() };
        records[SITES.len()] =
            declared(&(CHAIN.to_owned() + &EVENTS.replace("SETTING", setting)), 1);
        for is_copy in [false, true] {
            let accepts = |writer, former| send(&records, writer, former, is_copy).is_some();
            assert!(accepts(&own_writer, None) && accepts("import", Some(journal)), "{setting}");
            assert_eq!(accepts(&removed_writer, None), !is_exposed, "{setting}");
            assert_eq!(accepts("import", Some(removed)), !is_exposed, "{setting}");
            assert_eq!(accepts(&writer_of_south, None), !is_hardened, "{setting}");
            assert_eq!(accepts("import", Some(south)), !is_hardened, "{setting}");
        }

        let site = send(&records, &own_writer, None, false).unwrap().site;
        assert_eq!(site, (!is_exposed).then(|| cell(2)), "{setting}");
    }
}

#[test]
fn an_outbox_that_is_no_longer_declared_counts_as_shared_unless_it_is_of_its_senders_site() {
    let id = message_id(&"chain".parse().unwrap(), &format!("{:024}@shop@south", 0), 1);
    let stamped = Stamp { id, floor: 1, deadline: None, is_again: false }.wrap(b"tea");
    let per_city = "[provider.journal]\ncontract = \"wattle:sql\"\nper = \"city\"\n";
    for (more, site, is_accepted) in
        [("", "", false), ("", "some-region", false), ("", "hq", true), (per_city, "hq", false)]
    {
        let mut records = hardened();
        records[SITES.len()] = declared(&(CHAIN.to_owned() + more), 1);

        let outbox = Some(OutboxTag::new("chain/journal", site));
        let body = Stamp::wrap_formers(&Formers { outbox, ..Formers::default() }, stamped.clone());
        let origin = Receiver::new(0, &records).origin_of(0, "chain/chain", "events", body);
        assert_eq!(origin.is_some(), is_accepted, "{more} {site}");
    }
}

#[test]
fn a_bundle_confirms_only_messages_for_its_own_site() {
    let office = Receiver::new(0, &hardened());
    let mut outbox = Outbox::new(Config::default(), 1, [], []);
    let removed = ["chain/removed".parse().unwrap()].into();
    outbox.publish(Default::default(), &"a".parse().unwrap(), 1, &removed, None).unwrap();
    let believes = |name: String| {
        let holding =
            Holding { kind: CargoKind::MESSAGES, node: node(1), name, position: Vec::new() };
        outbox.believes(&holding, &cell(1), &office.rights, office.router())
    };

    assert!(believes(format!("chain/tills:cell=north {}", node(0))));
    assert!(believes("answer chain/tills:cell=north 1f".into()));
    assert!(!believes("answer chain/tills:cell=south 1f".into()));
    for group in ["chain/tills:cell=south", "chain/chain", "chain/removed"] {
        assert!(!believes(format!("{group} {}", node(0))), "{group}");
    }
}

/// Every subscriber is at the offline site `north`.
struct AllAtNorth;

impl Reach for AllAtNorth {
    fn connected(&self, _: NodeId) -> bool {
        false
    }

    fn serving(&self, _: &Group) -> Vec<NodeId> {
        Vec::new()
    }

    fn vacated(&self, _: &GroupSite) -> Option<OutboxTime> {
        None
    }

    fn gap(&self, _: &Group) -> Option<Gap> {
        Some(Gap { site: cell(1), peer: cell(1), expect: None })
    }
}

#[test]
fn only_the_site_for_which_they_were_packed_confirms_the_messages_of_a_removed_group() {
    let office = Receiver::new(0, &hardened());
    let [mut outbox, mut restarted] = [(); 2].map(|()| {
        let mut outbox = Outbox::new(Config::default(), 1, [], []);
        let removed = ["chain/removed".parse().unwrap()].into();
        outbox.publish(OutboxTime(0), &"a".parse().unwrap(), 1, &removed, None).unwrap();
        outbox.written(1, true);
        outbox
    });
    let name = format!("chain/removed {}", node(0));
    let holding = Holding { kind: CargoKind::MESSAGES, node: node(1), name, position: Vec::new() };
    let believed = |outbox: &Outbox| {
        [1, 2].map(|site| outbox.believes(&holding, &cell(site), &office.rights, office.router()))
    };

    let mut actions = Vec::new();
    let request =
        PackRequest { me: node(0), key: &key(0), site: &cell(1), theirs: &[], one_way: None };
    outbox.begin_packing(OutboxTime(0), request, &AllAtNorth, &mut actions);
    assert_eq!(believed(&outbox), [true, false]);

    assert_eq!(believed(&restarted), [false, false]);
    restarted.load_streams(actions.into_iter().filter_map(|action| match action {
        Action::Save(row) => row.value,
        _ => None,
    }));
    assert_eq!(believed(&restarted), [true, false]);
}

#[test]
fn a_bundle_sends_and_recalls_only_messages_of_its_own_site() {
    let group: Group = "chain/chain".parse().unwrap();
    let frame = |signer: usize, publisher: usize| Batch {
        signer: node(signer),
        stream: Stream { group: group.clone(), publisher: node(publisher) },
        pass: Pass::issue(&key(publisher), &group, 9),
        after: None,
        dropped: None,
        node: None,
        messages: Vec::new(),
        withheld: None,
    };
    let takes = |at: usize, batch: Batch| {
        let receiver = Receiver::new(at, &hardened());
        batch.check_route(&cell(1), &receiver.rights, receiver.router()).is_ok()
    };

    assert!(takes(0, frame(1, 1)));
    assert!(!takes(0, frame(1, 2)));
    assert!(!takes(0, frame(2, 2)));
    assert!(takes(1, frame(0, 2)));
    assert!(takes(1, frame(2, 2)));
    assert!(!takes(1, frame(2, 0)));

    // Nor can it put words into the mouth of the office that delivers them.
    let body = Envelope { published_by: Some(node(2)), ..Envelope::default() }.wrap(Vec::new());
    let message = CarriedMessage {
        sequence: 1,
        subject: "a".parse().unwrap(),
        through: None,
        body: body.into(),
    };
    let signed = Batch { messages: vec![message], ..frame(1, 1) }.sign(&key(1)).unwrap();
    assert_eq!(Batch::read(&signed), Err(BatchError::Malformed));
}

#[test]
fn of_two_conflicting_declarations_the_earlier_keeps_its_subjects_and_routes() {
    let private = format!("private = true\n{CHAIN}");
    let other = CHAIN.replace("\"chain\"", "\"other\"");
    let sale =
        Envelope { app: Some("other".parse().unwrap()), ..Envelope::default() }.wrap(Vec::new());

    for (millis, earlier, subscribers) in [(3, "chain", 1), (1, "other", 2)] {
        let mut records: Vec<Record> = (0..SITES.len()).map(admission).collect();
        records.extend([declared(&private, 2), declared(&other, millis)]);
        let office = Receiver::new(0, &records);

        assert_eq!(
            office.desired.route("any", "/office/a", |_| true).unwrap().app.as_str(),
            earlier
        );
        assert_eq!(office.subscriptions.of(&"sales.north".parse().unwrap()).len(), subscribers);
        let site = office.site_of(1, "chain/chain", "sales.north", sale.clone());
        assert_eq!(site.is_some(), earlier == "other");
    }
}

#[test]
fn a_manifest_binds_a_subject_only_where_the_site_can_be_verified() {
    let error = |from: &str, to: &str| {
        Manifest::parse("a", &CHAIN.replace(from, to)).unwrap_err().to_string()
    };
    assert!(error("sales.*", "sales.{site}").contains("write `sales.*` here"));
    assert!(error("per = \"cell\"\n", "").contains("does not prove"));
}
