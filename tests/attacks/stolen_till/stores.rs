//! The calls along links to stores, and the requests between the stores' own services.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use wattle_contracts::call::{CallError, CallProof, CallRoute, Encoding, ErrorKind, Relay, Source};
use wattle_contracts::consensus::{Body, Lineage, Message};
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::provider::{
    BlobOperation, BlobRequest, KeyValueOperation, KeyValueRequest, SqlOperation, SqlReply,
    SqlRequest, SqlStatement,
};
use wattle_contracts::record::StoreSite;
use wattle_contracts::wire;
use wattle_mesh_net::WallClock;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::Chain;
use crate::liar::{Liar, rule};

const APP: &str = r#"app = "chain"

[component.teller]
wasm = "teller.wasm"
replicas = "all"
uses = ["prices", "books", "photos"]

[provider.prices]
contract = "wasi:keyvalue"
replicas = "all"
during_partition = "each-side"
writers = { cell = "hq" }

[provider.books]
contract = "wattle:sql"
on = { cell = "hq" }
writers = { cell = "hq" }
replicas = 1

[provider.photos]
contract = "wasi:blobstore"
on = { cell = "hq" }
writers = { cell = "hq" }

[provider.shop]
contract = "wattle:sql"
on = { cell = ["hq", "south"] }
per = "cell"
history = { on = { cell = "hq" } }
"#;

fn id(name: &str) -> ComponentId {
    format!("chain/{name}").parse().unwrap()
}

fn bytes(request: impl Serialize) -> Vec<u8> {
    wire::encode(&request).unwrap()
}

/// The chain with the app, a price, and a row in the books.
async fn start() -> Chain {
    let chain = Chain::start().await;
    let file = ManifestText::new(APP).write(&chain.mesh, "app.toml").await;
    chain.as_admin(&chain.office, &["apply", file.to_str().unwrap(), "--wait", "0"]).await.ok();
    chain.liar.knows(&chain.office, 1).await;

    let price = ["kv", "put", "chain/prices", "tea", "200"];
    let row = ["sql", "chain/books", "CREATE TABLE IF NOT EXISTS sums AS SELECT 200 AS cents"];
    for args in [&price[..], &row] {
        eventually("the store serves", PATIENCE, async || {
            let answer = chain.as_admin(&chain.office, args).await;
            holds(answer.code == Some(0), answer)
        })
        .await;
    }
    chain
}

/// Calls the office's `store` in the name of `source`.
async fn call(
    chain: &Chain,
    [source, store]: [&str; 2],
    [contract, function]: [&str; 2],
    payload: Vec<u8>,
) -> Result<Bytes, CallError> {
    let target = id(store).to_string();
    let route = (target.as_str(), contract, function);
    chain
        .liar
        .call(&chain.office, Source::Component(id(source)), route, Encoding::Message, payload, None)
        .await
}

async fn is_audited(chain: &Chain, store: &str, part: &str) {
    let target = id(store).to_string();
    chain
        .office
        .written("call-denied", |entry| {
            entry["from"] == chain.liar.id()
                && entry["target"] == target
                && entry["why"].to_string().contains(part)
        })
        .await;
}

async fn is_unchanged(chain: &Chain) {
    let price = ["kv", "get", "chain/prices", "tea"];
    let row = ["sql", "chain/books", "SELECT cents FROM sums"];
    for (node, args) in
        [(&chain.office, &price[..]), (&chain.south, &price[..]), (&chain.office, &row[..])]
    {
        eventually("the office's value is read", PATIENCE, async || {
            let answer = chain.as_admin(node, args).await;
            holds(answer.stdout.contains("200"), answer)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_till_reads_the_offices_stores_and_changes_none() {
    let chain = start().await;

    let keys = async |operation| {
        let request = KeyValueRequest { bucket: "default".into(), operation };
        call(&chain, ["teller", "prices"], ["wasi:keyvalue/store", "handle"], bytes(request)).await
    };
    keys(KeyValueOperation::Get("tea".into())).await.unwrap();
    assert_eq!(rule(keys(KeyValueOperation::Set("tea".into(), b"1".to_vec())).await), "writers");
    assert_eq!(rule(keys(KeyValueOperation::Delete("tea".into())).await), "writers");

    let blobs = async |operation| {
        let request = BlobRequest { container: "all".into(), operation };
        call(
            &chain,
            ["teller", "photos"],
            [request.interface(), request.function()],
            bytes(&request),
        )
        .await
    };
    blobs(BlobOperation::ContainerExists).await.unwrap();
    assert_eq!(rule(blobs(BlobOperation::CreateContainer).await), "writers");

    let sql = async |operation| -> SqlReply {
        let request = SqlRequest { database: "default".into(), operation };
        let function = ["wattle:sql/database", request.function()];
        wire::decode(&call(&chain, ["teller", "books"], function, bytes(&request)).await.unwrap())
            .unwrap()
    };
    let query =
        |text: &str| SqlStatement { text: text.into(), parameters: Vec::new(), returns_rows: true };
    assert!(matches!(sql(SqlOperation::Run(query("SELECT * FROM sums"))).await, SqlReply::Rows(_)));
    for text in
        ["WITH one AS (SELECT 1) UPDATE sums SET cents = 1 RETURNING cents", "DROP TABLE sums"]
    {
        let SqlReply::Begun { transaction, .. } = sql(SqlOperation::Begin).await else {
            panic!("a reader may begin")
        };
        for operation in
            [SqlOperation::RunIn(transaction, query(text)), SqlOperation::Run(query(text))]
        {
            let reply = sql(operation).await;
            assert!(
                matches!(&reply, SqlReply::Failed(error) if error.why.contains("rule: writers")),
                "{reply:?}"
            );
        }
        sql(SqlOperation::Commit(transaction)).await;
    }

    // A greeting that announces a new write.
    let greeting = bytes((2u8, BTreeMap::from([(7u64, 1u64)]), Some(0u64), true));
    call(&chain, ["prices"; 2], ["wattle:node/each-side", "merge"], greeting).await.unwrap();
    is_audited(&chain, "prices", "it offers writes").await;

    for store in ["prices", "photos", "books"] {
        is_audited(&chain, store, "rule: writers").await;
    }
    is_unchanged(&chain).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_till_takes_no_part_in_the_stores_and_calls_of_other_sites() {
    let chain = start().await;
    let south = Some(StoreSite { label: "cell".into(), value: "south".into() });

    // Each request begins with the number of its variant.
    for (store, site) in [("books", None), ("shop", south)] {
        let ask = async |interface: &str, request| {
            call(&chain, [store; 2], [format!("wattle:node/{interface}").as_str(), "any"], request)
                .await
        };
        let consensus = |body| {
            let lineage = Lineage { generation: 1 << 40, ..Lineage::default() };
            bytes((0u8, vec![(id(store), &site, Message { lineage, from: 1, to: 1, body })]))
        };
        for (interface, request) in [
            ("replicas", consensus(Body::Invite { is_tiebreaker: true })),
            ("replicas", consensus(Body::Removed(1))),
            ("replicas", consensus(Body::Fetch { index: 1, cursor: Vec::new(), size: 1000 })),
            ("stores", vec![1, 1, 0]),
            ("stores", vec![2, 1]),
            ("stores", vec![3, 1]),
            ("stores", bytes((12u8, 1u8, &site, [0u8; 2]))),
            ("restore-points", b"{}".to_vec()),
            ("start-checks", Vec::new()),
        ] {
            assert_eq!(rule(ask(interface, request).await), "site", "{interface} of {store}");
        }
        is_audited(&chain, store, "rule: site").await;

        let keys = ask("stores", vec![10, 1, 0]).await;
        assert_eq!(keys.unwrap_err().kind, ErrorKind::NotAllowed);
        let history = ask("followers", bytes((&site, Some([0u8, 1, 1, 0, 100, 0])))).await;
        assert!(history.unwrap_err().message.contains("keeps no history"));
        let status = bytes((1u8, id(store), &site));
        ask("replicas", status).await.unwrap();
    }

    let migration =
        call(&chain, ["shop"; 2], ["wattle:sql/migrations", "migrate"], bytes(Digest::of(b"")));
    assert_eq!(rule(migration.await), "site");

    // It relays a call that another site has really signed.
    let west = Liar::invited(&chain.mesh, "cell=west", &chain.office, |_| ()).await;
    west.knows(&chain.office, 1).await;
    let named @ (target, contract, function) = ("chain/prices", "wattle:node/each-side", "merge");
    let route = CallRoute {
        source: Source::Component(id("prices")),
        target: target.parse().unwrap(),
        contract: contract.parse().unwrap(),
        function: function.into(),
        encoding: Encoding::Message,
    };
    let mut relay = Relay {
        to: chain.office.id().parse().unwrap(),
        call: 1,
        path: vec![west.mesh.node_id()],
        proof: None,
    };
    let proof = CallProof::sign(&west.key, 1, WallClock::default().now(), &relay, &route, &[0]);
    relay.proof = Some(Box::new(proof.unwrap()));
    let relayed =
        chain.liar.call(&chain.office, route.source, named, route.encoding, vec![0], Some(relay));
    assert_eq!(rule(relayed.await), "site");

    is_unchanged(&chain).await;
}
