//! The replicated records, of every kind.

use std::collections::BTreeSet;
use std::time::Duration;

use wattle_contracts::id::{
    AuthorityKey, Digest, Fingerprint, InviteKey, Labels, MeshId, NodeId, OperatorKey,
};
use wattle_contracts::record::{
    Accepted, Admin, App, CellMember, ComponentSpec, ConfigRecord, Declaration, Grant, Hlc,
    HttpRoute, ImportSpec, KeyRotationRecord, LimitSpec, Link, LinkOptions, LinkSpec,
    MembershipRecord, NodeKeyRotationRecord, Operator, OperatorsOnlyPolicy, ProviderKind,
    ProviderSpec, Publisher, Record, RecordBody, RecordKey, Revocation, Revoked, SealedKey, Secret,
    SubscriptionSpec, Summary,
};
use wattle_contracts::trust::{
    AuthoritySigner as _, Delegation, DelegationBody, Invitation, NodeKeyRotation, UnixMillis,
};
use wattle_contracts::wire;

use super::written::same_and_no_longer;
use super::{authority, flipped, member, node, node_certificate, publisher};

/// An accepted record was signed by its writer. Any record that can be signed is accepted, and
/// flipping one bit invalidates it.
pub fn holds(data: &[u8]) {
    same_and_no_longer::<Record>(data).iter().for_each(is_written);
    let Ok((about, at, body)) = wire::decode::<(RecordKey, Hlc, RecordBody)>(data) else { return };
    let Ok(first) = Record::sign(&member(), about.clone(), at, body.clone()) else { return };
    is_signed(&first, data);
    // A successor by another writer that has seen the first record.
    let later = Hlc { millis: at.millis.saturating_add(1), ..at };
    if let Ok(second) = Record::sign_after(&authority(), about, later, Some(&first), body) {
        is_signed(&second, data);
        assert!(second.knew(first.version) && !first.knew(second.version));
    }
}

/// A valid record was signed by the member or by the authority.
pub fn is_written(record: &Record) {
    if record.verify().is_err() {
        return;
    }
    let writer = record.version.writer;
    assert!(writer == node() || writer == by_authority(), "nobody else has signed anything");
    assert!(wire::encode(record).unwrap().len() <= Record::MAX_SIZE + 128);
}

fn by_authority() -> NodeId {
    NodeId::from_bytes(authority().public())
}

fn is_signed(record: &Record, data: &[u8]) {
    record.verify().unwrap();
    assert_eq!(record.key.to_string().parse::<RecordKey>().as_ref(), Ok(&record.key));
    let bytes = wire::encode(record).unwrap();
    let read: Record = wire::decode(&bytes).unwrap();
    assert_eq!(&read, record);
    read.verify().unwrap();
    assert_eq!(read.digest(), record.digest());
    match wire::decode::<Record>(&flipped(&bytes, data)) {
        Ok(changed) if changed != *record => assert!(changed.verify().is_err()),
        _ => {}
    }
}

fn options() -> LinkOptions {
    LinkOptions {
        weight: 5,
        require: Labels::from([("zone".into(), "a".into())]),
        prefer: Labels::from([("disk".into(), "fast".into())]),
        idempotent: vec!["price".into()],
        hedge_millis: Some(50),
        grant: Grant {
            functions: vec!["price".into()],
            subjects: vec!["orders.*.>".parse().unwrap()],
            calls_per_second: Some(50),
            ..Grant::ALL
        },
    }
}

fn app() -> App {
    let component = ComponentSpec {
        digest: Digest::of(b"x"),
        publisher: publisher(),
        size: 43_000,
        exports: vec!["example:shop/pricing@0.1.0".parse().unwrap()],
        imports: vec![ImportSpec {
            contract: "wasi:keyvalue/store@0.2.0-draft".parse().unwrap(),
            functions: vec!["[method]bucket.get".into()],
        }],
        replicas: 2,
        on: wattle_contracts::id::LabelSelector::from([("role".into(), "compute".into())]),
        config: [("bucket".to_string(), "visits".to_string())].into(),
        limits: LimitSpec {
            memory_bytes: Some(64 << 20),
            time: Some(Duration::from_secs(10)),
            concurrency: Some(50),
            reuse: None,
        },
        adapters: Vec::new(),
        from_node: Default::default(),
        range: None,
        spread: None,
        service: false,
        per: None,
    };
    let provider = |kind| ProviderSpec { node: Some(node()), ..ProviderSpec::new(kind) };
    let hosts = vec!["*.example.com".to_string()];
    let subjects = vec!["orders.>".parse().unwrap()];
    App {
        name: "shop".parse().unwrap(),
        components: [("basket".parse().unwrap(), component)].into(),
        providers: [
            ("store".parse().unwrap(), provider(ProviderKind::KeyValue)),
            ("web".parse().unwrap(), provider(ProviderKind::HttpClient { hosts })),
            (
                "news".parse().unwrap(),
                provider(ProviderKind::Messaging { subjects: subjects.clone() }),
            ),
        ]
        .into(),
        links: vec![LinkSpec {
            from: "basket".parse().unwrap(),
            contract: "wasi:keyvalue".parse().unwrap(),
            name: "default".parse().unwrap(),
            to: "store".parse().unwrap(),
            options: LinkOptions::default(),
        }],
        http: vec![HttpRoute {
            host: Some("shop.example".into()),
            path: "/api".into(),
            component: "basket".parse().unwrap(),
            on: Default::default(),
            is_pattern: false,
            origins: Vec::new(),
        }],
        subscriptions: vec![SubscriptionSpec {
            component: "basket".parse().unwrap(),
            subjects,
            group: "shop".parse().unwrap(),
            provider: None,
            inbox: None,
            retries: Default::default(),
        }],
        bridges: Vec::new(),
        private: false,
        gateway: None,
        timers: Vec::new(),
        site: Default::default(),
        update: None,
    }
}

/// One of each kind.
fn bodies() -> Vec<(RecordKey, RecordBody)> {
    let operator = OperatorKey::from_bytes(member().public());
    let invitation =
        Invitation::sign(&authority(), node_certificate::invitations().remove(2)).unwrap();
    let [came, renewed, ..] = <[_; 5]>::try_from(node_certificate::certificates()).unwrap();
    let app = app();
    let summary = Summary {
        members: vec![CellMember {
            node: node(),
            addresses: vec!["/ip4/10.0.0.1/udp/4747/quic-v1".into()],
            labels: Labels::from([("role".into(), "store".into())]),
            serves: [("shop/basket".parse().unwrap(), Declaration::default())].into(),
        }],
    };
    let mesh = MeshId::from_bytes(authority().public());
    let delegation = DelegationBody {
        mesh,
        renewer: node(),
        certificate_lifetime: Duration::from_secs(3600),
        issued: UnixMillis(AT.millis),
        expires: UnixMillis(AT.millis + 86_400_000),
    };
    let delegation = Delegation::sign(&authority(), delegation).unwrap();
    let stays = BTreeSet::from([super::STAYS]);
    // The new key writes the record.
    let (old, new, at) = (super::invited(), member(), UnixMillis(AT.millis));
    let former = NodeId::from_bytes(old.public());
    let rotation = NodeKeyRotation::sign(mesh, &old, &new, at, &stays).unwrap();
    let rotated_node = NodeKeyRotationRecord { rotation, retained: stays };
    let key_rotations = super::rotated().key_rotations().clone();
    let first = AuthorityKey::from_bytes(authority().public());
    let rotated = KeyRotationRecord { key_rotations, retained: BTreeSet::from([super::STAYS]) };
    let accepted = Accepted::sign(invitation, &member(), AT).unwrap();
    let name = "ada".to_string();
    let apps = ["shop".parse().unwrap()].into();
    let retained = BTreeSet::from([Fingerprint([7; 16])]);
    let keys = vec![SealedKey { node: node(), sealed: vec![5; 80] }];
    let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
    let publishes = Publisher {
        name: "acme".parse().unwrap(),
        apps: names(&["store-*"]),
        components: names(&["desk"]),
        digests: vec![Digest::of(b"x")],
        contracts: vec!["example:shop".parse().unwrap()],
        exclusive: true,
    };
    let link = Link { to: "shop/pricing".parse().unwrap(), options: options() };
    let link_key = "shop/basket/example:shop/pricing/canary".parse().unwrap();
    let config_key = || "shop/basket/currency".parse().unwrap();
    let revocation = Revocation { reason: "stolen".into(), retained: retained.clone() };
    let invite = InviteKey::from_bytes(super::invited().public());
    vec![
        (RecordKey::App(app.name.clone()), RecordBody::App(Box::new(app))),
        (RecordKey::App("shop".parse().unwrap()), RecordBody::Tombstone),
        (RecordKey::Link(Box::new(link_key)), RecordBody::Link(Box::new(link))),
        (RecordKey::Config(config_key()), RecordBody::Config(ConfigRecord { value: "EUR".into() })),
        (RecordKey::Cell("north".parse().unwrap()), RecordBody::Cell(summary)),
        (
            RecordKey::Secret(config_key()),
            RecordBody::Secret(Box::new(Secret { sealed: vec![3; 20], keys })),
        ),
        (RecordKey::Publisher(publisher()), RecordBody::Publisher(Box::new(publishes))),
        (
            RecordKey::Membership(node()),
            RecordBody::Membership(Box::new(MembershipRecord { first_certificate: came })),
        ),
        (RecordKey::Renewed(node()), RecordBody::Renewed(Box::new(renewed))),
        (RecordKey::Renewer(node()), RecordBody::Renewer(Box::new(delegation))),
        (RecordKey::NodeKeyRotation(former), RecordBody::NodeKeyRotation(Box::new(rotated_node))),
        (RecordKey::KeyRotation(first), RecordBody::KeyRotation(Box::new(rotated))),
        (
            RecordKey::Operator(operator),
            RecordBody::Operator(Operator {
                apps,
                name: name.clone(),
                accepted: Some(Box::new(accepted)),
            }),
        ),
        (RecordKey::Admin(operator), RecordBody::Admin(Admin { name })),
        (RecordKey::OperatorsOnly, RecordBody::OperatorsOnly(OperatorsOnlyPolicy { retained })),
        (RecordKey::Revocation(Revoked::Invitation(invite)), RecordBody::Revocation(revocation)),
    ]
}

const AT: Hlc = Hlc { millis: 1_800_000_000_000, counter: 3 };

/// A few records, signed.
pub fn some() -> Vec<Record> {
    let signed = |(key, body)| Record::sign(&member(), key, AT, body).unwrap();
    bodies().into_iter().skip(1).take(3).map(signed).collect()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (key, body) in bodies() {
        let record = Record::sign(&member(), key.clone(), AT, body.clone()).unwrap();
        seeds.push(wire::encode(&record).unwrap());
        seeds.push(wire::encode(&(key, AT, body)).unwrap());
    }
    seeds
}
