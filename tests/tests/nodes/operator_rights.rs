//! Operators' rights in a hardened mesh: on the socket, at one site, and from a laptop without a node.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;
use tokio::process::Command;
use wattle_contracts::trust::{Audience, KeyProof};
use wattle_contracts::wire;
use wattle_mesh_net::WallClock;
use wattle_tests::command::{self, Answer};
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{Operator, TestMesh, TestNode, paths, ports};

use crate::api_tcp::raw_tls::{answer, ask, ask_with};

const OFFICE_APP: &str = r#"
app = "chain"
[component.echo]
wasm = "echo.wasm"
[provider.prices]
contract = "wasi:keyvalue"
[provider.books]
contract = "wattle:sql"
"#;

const SHOPS_APP: &str = r#"
app = "chain"
[provider.prices]
contract = "wasi:keyvalue"
replicas = "all"
during_partition = "each-side"
[provider.stock]
contract = "wasi:keyvalue"
on = { role = "till" }
per = "cell"
replicas = 2
tiebreaker = { cell = "hq" }
"#;

/// The only node of a hardened mesh, with a remote API.
struct Office {
    mesh: TestMesh,
    node: TestNode,
    api: SocketAddr,
    admin: PathBuf,
}

impl Office {
    async fn start() -> Self {
        let mesh = TestMesh::new().await;
        let api = ports::tcp();
        let node =
            mesh.node("office").label("cell", "hq").args(["--api", &api.to_string()]).start().await;
        let admin = mesh.admin(&node).await;
        with_key(&node, &admin, "mesh harden --yes").await.ok();
        Self { mesh, node, api, admin }
    }

    fn url(&self) -> String {
        format!("https://{}#{}", self.api, self.node.id())
    }

    async fn as_admin(&self, line: &str) -> Answer {
        with_key(&self.node, &self.admin, line).await
    }

    async fn operator(&self, name: &str, flags: &[&str]) -> Operator {
        Operator::added(&self.mesh, (&self.node, &self.admin), name, flags).await
    }

    async fn till(&self, name: &str, site: &str) -> TestNode {
        let labels = format!("cell={site},role=till,name={name}");
        let invite = self.mesh.invite(["--labels", &labels]).await;
        self.mesh.node(name).invited(&invite.token).start().await
    }

    async fn meets(&self, node: &TestNode) {
        eventually("the node runs, and the office lists it", PATIENCE, async || {
            node.try_nodes().await?;
            let nodes = self.node.nodes().await;
            holds(nodes.get(node.id()).is_some_and(|it| it.status == "alive"), nodes)
        })
        .await;
    }

    async fn replace(&self, old: &TestNode, name: &str, token: &str) -> TestNode {
        let new = self.mesh.node(name).invited(token).args(["--replaces", old.id()]).start().await;
        let marker = new.data().join("replaces");
        eventually("it restarts", PATIENCE, async || holds(marker.exists(), &marker)).await;
        self.meets(&new).await;
        new
    }

    /// Stops `old`, and returns the invitation for its replacement.
    async fn invite_instead_of(&self, old: &TestNode) -> String {
        self.meets(old).await;
        old.verb(["leave"]).await.ok();

        let key = self.mesh.key().to_str().unwrap();
        let data = self.node.data().to_str().unwrap();
        eventually("the office misses the node", PATIENCE, async || {
            let said =
                command::wattle(["invite", "--key", key, "--replaces", old.id(), "--data", data])
                    .await;
            if said.code == Some(0) { Ok(said.stdout.trim().to_owned()) } else { Err(said.stderr) }
        })
        .await
    }

    /// Runs a command on the laptop of `user`, which has nothing but the API's address.
    async fn on_laptop(&self, user: &str, line: &str) -> Answer {
        let mut command = Command::new(paths::wattle());
        command
            .env_clear()
            .env("HOME", self.mesh.folder().join(user))
            .env("WATTLE_NODE", self.url());
        command.args(line.split(' '));
        command::run(command).await
    }
}

async fn with_key(node: &TestNode, key: &Path, line: &str) -> Answer {
    node.verb(line.split(' ').chain(["--operator-key", key.to_str().unwrap()])).await
}

/// Repeats a command until its output or its error has `part`.
async fn until_it_says(node: &TestNode, key: &Path, line: &str, part: &str) {
    eventually(line, PATIENCE, async || {
        let said = with_key(node, key, line).await;
        holds(said.stdout.contains(part) || said.stderr.contains(part), said)
    })
    .await;
}

async fn until_it_works(node: &TestNode, key: &Path, line: &str) {
    eventually(line, PATIENCE, async || {
        let said = with_key(node, key, line).await;
        holds(said.code == Some(0), said)
    })
    .await;
}

#[track_caller]
fn assert_refused(answer: Answer, why: &str) {
    assert!(answer.code == Some(1) && answer.stderr.contains(why), "{why}: {answer:#?}");
}

async fn logs_on_socket(node: &TestNode, authorization: &str) -> (u16, String) {
    let mut socket = UnixStream::connect(node.data().join("api.sock")).await.unwrap();
    let request = format!(
        "GET /v1/logs HTTP/1.1\r\nhost: x\r\nauthorization: {authorization}\r\nconnection: close\r\n\r\n"
    );
    socket.write_all(request.as_bytes()).await.unwrap();
    answer(&mut socket).await
}

/// Checks that no route that streams data answers without a key, also if the request asks for a WebSocket.
async fn assert_streams_need_a_key(node: &TestNode) {
    let question = serde_json::json!({
        "node": node.id(), "target": "chain/echo", "question": "logs", "arguments": r#"{"follow":true}"#
    });
    for (route, body) in [
        ("GET /v1/logs?follow=true", String::new()),
        ("POST /v1/commands", String::new()),
        ("POST /v1/backup", String::new()),
        ("POST /v1/questions", question.to_string()),
        ("POST /v1/questions/all", format!("[{question}]")),
    ] {
        for connection in ["close", "close, upgrade\r\nupgrade: websocket"] {
            let request = format!(
                "{route} HTTP/1.1\r\nhost: x\r\nconnection: {connection}\r\ncontent-type: application/json\r\n\
                 content-length: {}\r\n\r\n{body}",
                body.len()
            );
            let mut socket = UnixStream::connect(node.data().join("api.sock")).await.unwrap();
            socket.write_all(request.as_bytes()).await.unwrap();

            let (_, said) = answer(&mut socket).await;
            assert!(said.contains("needs an operator's key"), "{route}: {said}");
        }
    }
}

#[tokio::test]
async fn data_needs_a_right_on_the_socket_and_an_invitation_is_enough_on_a_laptop() {
    let office = Office::start().await;
    let node = &office.node;
    let manifest = ManifestText::new(OFFICE_APP).write(&office.mesh, "app.toml").await;

    let invite = office.mesh.invite(["--role", "operator", "--app", "chain"]).await;
    let accept = format!("operator accept {} --name ann --json", invite.token);
    let ann: serde_json::Value = office.on_laptop("ann", &accept).await.json();
    assert_refused(office.on_laptop("eve", &accept).await, "used up");
    assert_refused(office.on_laptop("eve", "status").await, "requires a token");

    office.on_laptop("ann", &format!("apply {}", manifest.display())).await.ok();
    for line in ["status chain", "sql chain/books SELECT(1)", "kv put chain/prices tea 200"] {
        office.on_laptop("ann", line).await.ok();
    }
    node.written("store-accessed", |entry| entry["operator"] == ann["key"]).await;

    let viewer = office.operator("vera", &["--role", "viewer"]).await;
    let other = office.operator("otto", &["--app", "bank"]).await;
    let folder = office.mesh.folder().display();
    for line in [
        "kv get chain/prices tea",
        "kv put chain/prices tea 1",
        "sql chain/books SELECT(1)",
        "call chain/echo echo [1]",
        "publish sales.south made-up",
        "logs chain",
        &format!("store backup chain/prices {folder}/prices.backup"),
        &format!("node backup {folder}/node-backup"),
    ] {
        assert_refused(node.verb(line.split(' ')).await, "needs an operator's key");
        assert_refused(with_key(node, &viewer.file(), line).await, "viewer");
        assert_refused(with_key(node, &other.file(), line).await, "deployer of bank");
        office.as_admin(line).await.ok();
    }
    for line in ["status", "status chain", "store ls", "outbox", "site ls"] {
        node.verb(line.split(' ')).await.ok();
    }
    node.written("api-refused", |entry| entry["operator"] == viewer.public()).await;
    node.written("api-used", |it| it["request"] == "POST /v1/messages" && it["from"] == "socket")
        .await;

    assert_streams_need_a_key(node).await;
    for (operator, role) in [(&viewer, "viewer"), (&other, "deployer of bank")] {
        let mut run = node.command(["app", "run"]);
        run.arg("--operator-key").arg(operator.file()).arg("chain/echo");
        let said = command::run(run).await;
        assert!(said.code == Some(125) && said.stderr.contains(role), "{said:#?}");
    }

    let restore = format!("store restore {folder}/prices.backup chain/prices");
    office.as_admin(&restore).await.refused();
    node.written("store-accessed", |it| {
        it["operation"] == "restore-store" && it["outcome"] == "failed"
    })
    .await;
    assert!(node.audit("store-accessed").await.iter().all(|it| it["outcome"] != "done"));
    office.as_admin(&format!("{restore} --replace")).await.ok();
    node.written("store-accessed", |it| it["outcome"] == "done").await;

    let refusals = node.verb("audit query --what refusals --about vera".split(' ')).await.ok();
    assert!(refusals.contains("api-refused") && !refusals.contains(other.public()), "{refusals}");
    assert_refused(node.verb(["audit", "query", "--what", "refusal"]).await, "api-refused");

    office.as_admin(&format!("revoke {}", ann["key"].as_str().unwrap())).await.ok();
    assert_refused(office.on_laptop("ann", "status").await, "not an operator");
    node.verb(["leave"]).await.ok();
}

#[tokio::test]
async fn a_credential_that_a_till_has_received_is_worthless_at_the_office() {
    let office = Office::start().await;
    let ann = office.operator("ann", &["--app", "chain"]).await;
    let till = office.till("north-1", "north").await;
    until_it_says(&till, &ann.file(), "operator ls", ann.public()).await;

    let proof = |audience: Audience<'_>| {
        let proof = KeyProof::sign(&ann.key(), audience, WallClock::default().now()).unwrap();
        format!("Wattle-Key {}", STANDARD.encode(wire::encode(&proof).unwrap()))
    };
    let challenge = eventually("the till asks for a proof", PATIENCE, async || {
        let (_, said) = logs_on_socket(&till, "Wattle-Key offer").await;
        let challenge =
            said.lines().find_map(|it| it.strip_prefix("www-authenticate: Wattle-Key "));
        challenge.map(str::to_owned).ok_or_else(|| said.clone())
    })
    .await;
    let on_socket = proof(Audience::Socket(&challenge));
    let token = format!("Bearer {}", ann.token(&till, &["--at", till.id()]).await);
    for credential in [&on_socket, &token] {
        assert_eq!(logs_on_socket(&till, credential).await.0, 200);
    }

    // A token for all nodes reads metrics. Beside its key, the command line limits it to the node that it goes to.
    let for_all = ann.token(&till, &[]).await;
    assert_eq!(ask_with(office.api, "GET /metrics", &for_all).await.0, 200);
    ann.verb(&office.url(), &for_all, &["nodes"]).await.ok();

    let host = office.api.to_string();
    let remote = proof(Audience::Network(till.id().parse().unwrap()));
    for credential in [on_socket, remote, token, format!("Bearer {for_all}")] {
        let headers = [("host", host.as_str()), ("authorization", credential.as_str())];
        assert_eq!(ask(office.api, "GET /v1/nodes", &headers).await.0, 401);
        assert!(matches!(logs_on_socket(&office.node, &credential).await.0, 401 | 403));
    }
}

#[tokio::test]
async fn a_site_operator_has_the_data_of_one_site_and_takes_over_while_the_line_is_down() {
    let mut office = Office::start().await;
    let (north, mut second, south) = tokio::join!(
        office.till("north-1", "north"),
        office.till("north-2", "north"),
        office.till("south-1", "south")
    );
    office.node.sees(&[&north, &second, &south], PATIENCE).await;
    let manifest = office.mesh.write("app.toml", SHOPS_APP);
    let apply = format!("apply {}", manifest.display());
    office.as_admin(&apply).await.ok();
    until_it_works(&office.node, &office.admin, "kv put chain/prices tea 200").await;

    // One is added, and keeps her right when the site is renamed. The other is invited.
    let nora = office.operator("nora", &["--site", "north"]).await;
    let key = nora.file();
    office.as_admin("site rename north Harbour --yes").await.ok();
    let invite = office.mesh.invite(["--role", "operator", "--site", "cell=south"]).await;
    office.on_laptop("sam", &format!("operator accept {} --name sam", invite.token)).await.ok();
    let sam = office.mesh.folder().join("sam/.config/wattle/operator.key");
    until_it_says(&north, &key, "operator ls", "Harbour").await;

    until_it_works(&north, &key, "kv put chain/stock tea 5").await;
    until_it_works(&south, &sam, "kv put chain/stock tea 7").await;
    until_it_says(&north, &key, "kv get chain/prices tea", "200").await;
    assert_refused(with_key(&north, &key, "kv put chain/prices tea 1").await, "other sites' data");
    assert_refused(with_key(&north, &key, &apply).await, "needs a deployer");
    let deploy = format!("deploy {} --key {}", office.mesh.folder().display(), key.display());
    assert_refused(with_key(&north, &key, &deploy).await, "ask a deployer");
    assert_refused(
        with_key(&office.node, &key, "kv put chain/prices tea 1").await,
        "ask a deployer",
    );
    assert_refused(
        with_key(&south, &key, "kv get chain/stock tea").await,
        "only at the site north",
    );
    assert_refused(
        with_key(&office.node, &key, "kv get chain/stock tea --site south").await,
        "only at the site north",
    );
    assert_refused(office.on_laptop("sam", "status").await, "only at the site south");

    // A refusal by another node is no empty result.
    with_key(&north, &key, "logs chain --site Harbour").await.ok();
    assert_refused(with_key(&north, &key, "logs chain").await, "has refused");
    for line in [
        "logs chain --site south",
        "logs chain --site south --follow",
        &format!("outbox --on {}", south.id()),
        &format!("outbox parked --on {}", south.id()),
        &format!("outbox waiting chain --on {}", south.id()),
    ] {
        assert_refused(office.node.verb(line.split(' ')).await, "has refused");
        assert_refused(with_key(&office.node, &key, line).await, "has refused");
    }

    // The latest right replaces the earlier one, of whichever kind.
    let add = format!("operator add {} --name nora", nora.public());
    office.as_admin(&format!("{add} --role viewer")).await.ok();
    until_it_says(&north, &key, "kv get chain/stock tea", "role viewer").await;
    office.as_admin(&format!("{add} --site Harbour")).await.ok();
    until_it_works(&north, &key, "kv get chain/stock tea").await;
    until_it_says(&north, &key, "operator ls", "Harbour").await;
    assert_eq!(office.as_admin("operator ls").await.ok().matches("nora").count(), 1);

    office.as_admin("site close south --abandon-stores --yes").await.ok();
    assert_refused(office.on_laptop("sam", "status").await, "not an operator");

    eventually("the store has its three voters", PATIENCE, async || {
        let stores = north.api("/v1/stores?store=chain/stock&site=cell=north&replicas=true").await;
        let members = stores[0]["replication"]["members"].as_array().cloned().unwrap_or_default();
        let votes = |role: &str| members.iter().any(|member| member["role"] == role);
        holds(["leader", "follower", "tiebreaker"].into_iter().all(votes), stores)
    })
    .await;
    office.node.kill();
    second.kill();

    let take_over = "store take-over chain/stock --yes";
    until_it_says(&north, &sam, take_over, "not an operator").await;
    assert_refused(north.verb(take_over.split(' ')).await, "needs an operator's key");
    with_key(&north, &key, take_over).await.ok();
    assert_eq!(with_key(&north, &key, "kv get chain/stock tea").await.ok().trim(), "5");
    north
        .written("store-accessed", |it| {
            it["operation"] == "take-over" && it["operator"] == nora.public()
        })
        .await;

    office.node.restart().await;
    office.as_admin(&format!("revoke {}", nora.public())).await.ok();
    until_it_says(&north, &key, "kv get chain/stock tea", "not an operator").await;
}

#[tokio::test]
async fn a_replacement_or_rebuild_revokes_the_old_invitation_and_expels_no_other_machine() {
    let office = Office::start().await;
    let mesh = &office.mesh;
    let is_ended = async |node: &TestNode| {
        office.node.api(&format!("/v1/prints/{}", node.id())).await["open_invitation"].is_null()
    };
    let shared = mesh.invite(["--labels", "cell=north", "--uses", "3"]).await.token;
    let first = mesh.node("first").invited(&shared).start().await;

    // A machine joins after the revocation was signed, which would expel it.
    let token = office.invite_instead_of(&first).await;
    let late = mesh.node("late").invited(&shared).start().await;
    office.meets(&late).await;
    let second = office.replace(&first, "second", &token).await;
    assert!(!is_ended(&late).await);

    let token = office.invite_instead_of(&late).await;
    let third = office.replace(&late, "third", &token).await;
    eventually("the invitation is revoked", PATIENCE, async || {
        holds(is_ended(&late).await, "it is open")
    })
    .await;

    // The old machine is revoked before its replacement starts.
    let token = office.invite_instead_of(&third).await;
    office.as_admin(&format!("revoke {}", third.id())).await.ok();
    let fourth = office.replace(&third, "fourth", &token).await;

    for node in [&second, &fourth] {
        assert!(!is_ended(node).await);
        node.verb(["leave"]).await.ok();
    }
    let rebuild = format!("site rebuild north --yes --key {}", mesh.key().display());
    until_it_works(&office.node, &office.admin, &rebuild).await;
    assert!(is_ended(&second).await && is_ended(&fourth).await);
}
