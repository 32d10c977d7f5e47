//! Call payloads and signed statements.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;
use wattle_contracts::message::{
    Delivery, DeliveryReply, DeliveryStop, LiveMessage, Receipt, RequestOutcome,
};
use wattle_contracts::provider::{
    BlobOperation, BlobReply, BlobRequest, HttpRequestHead, HttpResponseHead, KeyValueOperation,
    KeyValueReply, KeyValueRequest, ObjectId, ObjectInfo, SqlError, SqlErrorKind, SqlOperation,
    SqlReply, SqlRequest, SqlRows, SqlStatement, SqlValue,
};
use wattle_contracts::record::CausalContext;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_contracts::wire;

use super::written::{Raw, same_again};

/// The first byte selects the type of the rest. A decoded message survives a round trip, and a
/// valid signature is the one that its signer produces.
pub fn holds(data: &[u8]) {
    let Some((kind, bytes)) = data.split_first() else { return };
    match kind {
        0 => same_again::<Delivery>(bytes).iter().for_each(is_delivered),
        1 => same_again::<Receipt>(bytes).iter().for_each(is_received),
        2 => drop((same_again::<LiveMessage>(bytes), same_again::<RequestOutcome>(bytes))),
        3 => drop(same_again::<KeyValueRequest>(bytes)),
        4 => drop(same_again::<KeyValueReply>(bytes)),
        5 => drop(same_again::<HttpRequestHead>(bytes)),
        6 => drop(same_again::<HttpResponseHead>(bytes)),
        7 => same_again::<SignedStatement>(bytes).iter().for_each(is_said),
        9 => drop(same_again::<Written<SqlRequest>>(bytes)),
        10 => drop(same_again::<Written<SqlReply>>(bytes)),
        11 => same_again::<BlobRequest>(bytes).iter().for_each(|request| _ = request.check()),
        12 => drop(same_again::<BlobReply>(bytes)),
        _ => drop(same_again::<CausalContext>(bytes)),
    }
}

/// A message that may contain NaN, compared by its encoding.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
struct Written<T>(T);

impl<T: Serialize> PartialEq for Written<T> {
    fn eq(&self, other: &Self) -> bool {
        wire::encode(&self.0) == wire::encode(&other.0)
    }
}

/// A valid statement is one that the member signed. Ed25519 is deterministic, so signing again must reproduce it.
pub fn is_said(statement: &SignedStatement) {
    if statement.node == super::node() && statement.is_genuine() {
        let own = SignedStatement::sign(
            &super::member(),
            &statement.topic,
            statement.sequence,
            &Raw(&statement.body),
        );
        assert_eq!(own.as_ref(), Ok(statement));
    }
    assert!(
        statement.node == super::node() || !statement.is_genuine(),
        "nobody else has signed anything"
    );
}

fn is_delivered(delivery: &Delivery) {
    if delivery.is_signed_for(super::node()) {
        assert_eq!(delivery.publisher, super::node());
        let mut own = delivery.clone();
        own.sign(&super::member(), super::node()).unwrap();
        assert_eq!(&own, delivery);
    }
    assert!(!delivery.is_signed_for(NodeId::from_bytes([8; 32])));
}

fn is_received(receipt: &Receipt) {
    let Some(of) = delivery().proof else { return };
    if receipt.is_signed_by(super::node(), &of) {
        let own = Receipt::signed(receipt.reply.clone(), &super::member(), &of).unwrap();
        assert_eq!(&own, receipt);
    }
}

fn delivery() -> Delivery {
    let mut delivery = Delivery {
        publisher: super::node(),
        first: Some(NodeId::from_bytes([6; 32])),
        group: "shop/ledger".parse().unwrap(),
        floor: 3,
        subject: "orders.placed".parse().unwrap(),
        messages: vec![(300, b"one".to_vec()), (301, Vec::new())],
        proof: None,
    };
    delivery.sign(&super::member(), super::node()).unwrap();
    delivery
}

pub fn seeds() -> Vec<Vec<u8>> {
    let reply = DeliveryReply { handled: 2, stopped: Some(DeliveryStop::Failed("no".into())) };
    let receipt = Receipt::signed(reply, &super::member(), &delivery().proof.unwrap()).unwrap();
    let request = |operation| KeyValueRequest { bucket: "carts".into(), operation };
    let (key, value) = (|| "eu/1".to_string(), || b"3".to_vec());
    let headers = || vec![("host".to_string(), b"shop.example".to_vec())];
    let http = HttpRequestHead {
        method: "GET".into(),
        uri: "http://shop.example/api?x=1".into(),
        headers: headers(),
    };
    let statement =
        SignedStatement::sign(&super::member(), "load", 4, &vec!["a".to_string()]).unwrap();
    let causal_context = CausalContext { at: Default::default(), previous: None };
    let mut seeds = Vec::new();
    let mut seed = |kind: u8, bytes: Result<Vec<u8>, wire::WireError>| {
        seeds.push([&[kind], bytes.unwrap().as_slice()].concat());
    };
    seed(0, wire::encode(&delivery()));
    seed(1, wire::encode(&receipt));
    let subject = "orders.eu.placed".parse().unwrap();
    seed(2, wire::encode(&LiveMessage { subject, body: b"{}".to_vec() }));
    for operation in [
        KeyValueOperation::Open,
        KeyValueOperation::Get(key()),
        KeyValueOperation::Set(key(), value()),
        KeyValueOperation::ListKeys(Some(7)),
        KeyValueOperation::Increment(key(), 300),
        KeyValueOperation::GetMany(vec![key(), key()]),
        KeyValueOperation::SetMany(vec![(key(), value())]),
    ] {
        seed(3, wire::encode(&request(operation)));
    }
    for reply in [
        KeyValueReply::Done,
        KeyValueReply::Value(Some(value())),
        KeyValueReply::Keys(vec![key()], Some(1)),
        KeyValueReply::Values(vec![None, Some((key(), value()))]),
        KeyValueReply::Failed("full".into()),
    ] {
        seed(4, wire::encode(&reply));
    }
    seed(5, wire::encode(&http));
    seed(6, wire::encode(&HttpResponseHead { status: 404, headers: headers() }));
    seed(7, wire::encode(&statement));
    seed(8, wire::encode(&causal_context));
    let values = vec![
        SqlValue::Null,
        SqlValue::Boolean(true),
        SqlValue::Integer(-3),
        SqlValue::Real(0.5),
        SqlValue::Text(key()),
        SqlValue::Blob(value()),
    ];
    let text = "INSERT INTO carts VALUES ($1)".to_string();
    let statement = SqlStatement { text, parameters: values.clone(), returns_rows: false };
    for operation in [
        SqlOperation::Run(statement.clone()),
        SqlOperation::Begin,
        SqlOperation::RunIn(7, statement.clone()),
        SqlOperation::CommitWith(7, vec![statement]),
        SqlOperation::Commit(7),
    ] {
        seed(9, wire::encode(&SqlRequest { database: "default".into(), operation }));
    }
    let (columns, types) = (vec![key()], vec!["int4".into()]);
    for reply in [
        SqlReply::Rows(SqlRows { columns, types, rows: vec![values] }),
        SqlReply::Changed(2),
        SqlReply::Begun { node: super::node(), transaction: 7 },
        SqlReply::Failed(SqlError::new(SqlErrorKind::Busy, "try again")),
    ] {
        seed(10, wire::encode(&reply));
    }
    let to = ObjectId { container: "films".into(), object: key() };
    for operation in [
        BlobOperation::Clear,
        BlobOperation::GetData { object: key(), start: 0, end: 9 },
        BlobOperation::DeleteObjects(vec![key(), key()]),
        BlobOperation::MoveObject { object: key(), to },
    ] {
        seed(11, wire::encode(&BlobRequest { container: "photos".into(), operation }));
    }
    for reply in [
        BlobReply::Object(ObjectInfo { created_at: 7, size: 9 }),
        BlobReply::Objects(vec![key()], Some(key())),
        BlobReply::Failed("no".into()),
    ] {
        seed(12, wire::encode(&reply));
    }
    seeds
}
