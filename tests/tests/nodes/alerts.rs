//! Problems, `wattle status --check`, and alerts to a real Alertmanager and to a chat.

mod receiver;

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use wattle_tests::disk::SmallDisk;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::mounts;
use wattle_tests::servers::{self, Server};
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, http, ports};

use self::receiver::{Receiver, TOKEN};

/// The timeout of a wait that includes the holds of a problem and the retries of a request.
const ALERT_PATIENCE: Duration = Duration::from_secs(150);

const SILENT: &str = "site-silent/north";

fn at_site(mesh: &TestMesh, name: &str, cell: &str) -> Up {
    mesh.node(name).args(["--name", name]).label("cell", cell)
}

/// Waits until `node` lists the problem `id` as present, and returns it.
async fn lists(node: &TestNode, id: &str) -> Value {
    eventually(&format!("{id} is listed"), PATIENCE, async || {
        let reply = node.api("/v1/problems").await;
        let mut problems = reply["problems"].as_array().unwrap().iter();
        let found = problems.find(|problem| problem["id"] == id && problem["end"].is_null());
        found.cloned().ok_or_else(|| reply.to_string())
    })
    .await
}

/// Waits until the state of the delivery to the webhook `name` passes `test`, and returns it.
async fn delivery(node: &TestNode, name: &str, test: impl Fn(&Value) -> bool) -> Value {
    eventually(&format!("the delivery to {name} goes on"), ALERT_PATIENCE, async || {
        let reply = node.api("/v1/alerts").await;
        let mut all = reply["destinations"].as_array().unwrap().iter();
        let state = all.find(|one| one["name"] == name).map(|one| one["delivery"].clone());
        state.filter(&test).ok_or_else(|| reply.to_string())
    })
    .await
}

/// Starts an Alertmanager that passes each alert on to `receiver` at once.
async fn alertmanager(mesh: &TestMesh, receiver: &Receiver) -> Server {
    let config = json!({
        "route": { "receiver": "test", "group_by": ["id"], "group_wait": "0s", "group_interval": "1s" },
        "receivers": [{ "name": "test", "webhook_configs": [{ "url": receiver.url() }] }],
    });
    let address = ports::tcp();
    let mut command = servers::command("prometheus-alertmanager");
    command.arg("--config.file").arg(mesh.write("alertmanager.yml", config.to_string()));
    command.args(["--storage.path=alertmanager", "--cluster.listen-address="]);
    command.arg(format!("--web.listen-address={address}"));
    Server::start("alertmanager", command, mesh.folder(), &[address.port()]).await
}

#[tokio::test]
async fn alertmanager_gets_one_start_and_one_end_although_it_was_down_and_the_sender_restarts() {
    let test =
        "alertmanager_gets_one_start_and_one_end_although_it_was_down_and_the_sender_restarts";
    if !servers::is_installed(test, "prometheus-alertmanager") {
        return;
    }
    let mesh = TestMesh::new().await;
    let receiver = Receiver::start().await;
    let mut server = alertmanager(&mesh, &receiver).await;
    let mut office = at_site(&mesh, "office", "hq").start().await;
    let mut till = at_site(&mesh, "till", "north").start().await;
    meet(&[&office, &till], PATIENCE).await;

    let address = ([127, 0, 0, 1], server.port()).into();
    office.verb(["alert", "add", &format!("http://{address}/api/v2/alerts")]).await.ok();
    office.verb(["alert", "test", "alertmanager"]).await.ok();
    let passed_on = async |id: &str, expected: &[&str]| {
        eventually(&format!("{id} is {expected:?}"), ALERT_PATIENCE, async || {
            let bodies = receiver.bodies();
            let of_id = bodies.iter().filter(|body| body["groupLabels"]["id"] == id);
            holds(of_id.map(|body| &body["status"]).eq(expected), &bodies)
        })
        .await;
    };
    passed_on("test", &["firing"]).await;

    server.stop();
    till.kill();
    delivery(&office, "alertmanager", |it| it["waiting"] == 1 && it["error"].is_string()).await;
    lists(&office, "alerts-failing/alertmanager").await;
    office.restart().await;
    server.restart().await;
    passed_on(SILENT, &["firing"]).await;

    delivery(&office, "alertmanager", |it| it["firing"] == json!([SILENT]) && it["waiting"] == 0)
        .await;
    office.restart().await;
    till.restart().await;
    passed_on(SILENT, &["firing", "resolved"]).await;
    assert_eq!(http::get(address, "localhost", "/api/v2/alerts").await.text.trim(), "[]");
    assert_eq!(receiver.bodies().len(), 3, "{:#?}", receiver.bodies());

    assert!(office.verb(["status", "--check"]).await.ok().contains("nothing needs action"));
}

#[tokio::test]
async fn another_node_takes_over_and_a_chat_hears_of_each_incident_once() {
    let mesh = TestMesh::new().await;
    let receiver = Receiver::start().await;
    let mut offices = Up::start_all([at_site(&mesh, "a", "hq"), at_site(&mesh, "b", "hq")]).await;
    let mut till = at_site(&mesh, "till", "north").start().await;
    meet(&[&offices[0], &offices[1], &till], PATIENCE).await;
    for (name, url) in [("chat", receiver.url()), ("slow", receiver.slow_url())] {
        offices[0].verb(["alert", "add", &url, "--format", "slack", "--name", name]).await.ok();
    }
    let told = async |id: &str, expected: &[&str]| {
        eventually(&format!("{id} is {expected:?}"), ALERT_PATIENCE, async || {
            let bodies = receiver.bodies();
            let lines = bodies.iter().flat_map(|body| body["text"].as_str().unwrap().lines());
            let of_id = lines.filter(|line| line.contains(&format!("({id}")));
            let headings: Vec<_> = of_id.filter_map(|line| line.split(':').next()).collect();
            holds(headings == expected, &bodies)
        })
        .await;
    };

    // The shop has the records, but not the URL.
    delivery(&till, "chat", Value::is_null).await;
    assert!(till.verb(["alert", "test", "chat"]).await.refused().contains("only the nodes of hq"));

    till.kill();
    told(SILENT, &["CRITICAL"]).await;
    let state = delivery(&offices[0], "chat", |it| it["firing"] == json!([SILENT])).await;
    offices.sort_by_key(|node| state["sender"] != node.id());
    let [mut sender, other] = offices;
    delivery(&other, "chat", |it| it["firing"] == json!([SILENT])).await;

    sender.kill();
    till.restart().await;
    told(SILENT, &["CRITICAL", "RESOLVED"]).await;
    told("node-down/", &["WARNING"]).await;

    // The first sender returns with a ledger in which the site is still silent.
    sender.restart().await;
    told("node-down/", &["WARNING", "RESOLVED"]).await;
    told(SILENT, &["CRITICAL", "RESOLVED"]).await;
    told("alerts-failing/slow", &["WARNING"]).await;
    assert_eq!(delivery(&other, "chat", |_| true).await["sender"], sender.id());
    assert!(!till.data().join("alerts").exists());
}

#[tokio::test]
async fn the_turn_moves_when_requests_keep_failing_and_when_each_node_waits_for_the_other() {
    let mesh = TestMesh::new().await;
    let receiver = Receiver::start().await;
    let mut offices = Up::start_all([at_site(&mesh, "a", "hq"), at_site(&mesh, "b", "hq")]).await;
    let mut till = at_site(&mesh, "till", "north").start().await;
    meet(&[&offices[0], &offices[1], &till], PATIENCE).await;
    offices[0].verb(["alert", "add", &receiver.url(), "--format", "slack"]).await.ok();
    let state = delivery(&offices[0], "slack", |it| it["sender"].is_string()).await;
    offices.sort_by_key(|node| state["sender"] != node.id());
    let [first, mut second] = offices;

    receiver.set_down(true);
    till.kill();
    delivery(&first, "slack", |it| it["sender"] == second.id() && it["waiting"] == 1).await;
    receiver.set_down(false);
    delivery(&first, "slack", |it| it["firing"] == json!([SILENT])).await;
    let listed = first.verb(["alert", "ls"]).await.ok();
    assert!(listed.contains("firing at slack: site-silent/north"), "{listed}");

    // The second node gives way, and crashes before the first has heard of that.
    second.kill();
    let file = fs::read_dir(second.data().join("alerts")).unwrap().flatten();
    let file = file.map(|entry| entry.path()).max().unwrap();
    let mut copy: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    copy["ledger"]["passed_over"] = json!([first.id(), second.id()]);
    copy["ledger"]["revision"][second.id()] = json!(1000);
    fs::write(&file, copy.to_string()).unwrap();
    second.restart().await;

    till.restart().await;
    delivery(&first, "slack", |it| it["firing"] == json!([])).await;
    let bodies = receiver.bodies();
    let lines = bodies.iter().flat_map(|body| body["text"].as_str().unwrap().lines());
    let headings = lines.filter(|line| line.contains(SILENT)).map(|line| line.split(':').next());
    assert!(headings.flatten().eq(["CRITICAL", "RESOLVED"]), "{bodies:#?}");
}

#[tokio::test]
async fn a_ledger_that_cannot_be_saved_is_reported_and_saved_later() {
    let mesh = TestMesh::new().await;
    let receiver = Receiver::start().await;
    let office = mesh.node("office").start().await;
    let folder = office.data().join("alerts");
    fs::write(&folder, "a file in the place of the folder").unwrap();

    // The first refresh fails, which changes the ledger.
    receiver.set_down(true);
    office.verb(["alert", "add", &receiver.url(), "--format", "alertmanager"]).await.ok();
    delivery(&office, "alertmanager", |it| it["save_error"].is_string()).await;
    assert!(office.verb(["alert", "ls"]).await.ok().contains("this node can't save"));

    fs::remove_file(&folder).unwrap();
    delivery(&office, "alertmanager", |it| it["save_error"].is_null()).await;
    assert!(has_text(&folder, "responded with 503"));
}

#[tokio::test]
async fn a_url_is_never_shown_and_a_later_machine_gets_it_from_a_neighbour() {
    let mesh = TestMesh::new().await;
    let receiver = Receiver::start().await;
    let first = mesh.node("first").start().await;
    let url = receiver.url().replace("://", "://ann:p%40ss@");
    let add = async |url: &str| first.verb(["alert", "add", url, "--format", "discord"]).await;

    let mut shown = first.verb(["alert", "add", &url]).await.refused();
    assert!(shown.contains("--format"), "{shown}");
    for wrong in ["ftp://host/", "host/", "http://host:port/", "http://host/a b"] {
        shown += &add(&format!("{wrong}{TOKEN}")).await.refused();
    }
    shown += &add(&url).await.ok();
    assert!(add(&url).await.refused().contains("exists already"));

    receiver.set_down(true);
    shown += &first.verb(["alert", "test", "discord"]).await.refused();
    assert!(shown.contains("responded with 503"), "{shown}");
    receiver.set_down(false);

    let later = mesh.node("later").start().await;
    eventually("the later machine can send", PATIENCE, async || {
        let answer = later.verb(["alert", "test", "discord"]).await;
        holds(answer.code == Some(0), answer)
    })
    .await;
    assert!(receiver.bodies()[0]["content"].as_str().unwrap().contains("This is a test"));
    assert_eq!(receiver.login().as_deref(), Some("Basic YW5uOnBAc3M="));

    shown += &first.verb(["alert", "ls"]).await.ok();
    shown += &first.verb(["alert", "ls", "--json"]).await.ok();
    assert!(!shown.contains(TOKEN), "{shown}");
    first.written("record-taken", |it| it["key"].to_string().contains("alert-destination")).await;
    assert!(!has_text(mesh.folder(), TOKEN));

    first.verb(["alert", "rm", "discord"]).await.ok();
    assert!(first.verb(["alert", "rm", "discord"]).await.refused().contains("no webhook"));
    eventually("the key is deleted", PATIENCE, async || {
        let left = fs::read_dir(later.data().join("alerts")).unwrap().count();
        holds(left == 0, left)
    })
    .await;
}

#[tokio::test]
async fn a_webhook_whose_site_has_lost_its_last_machine_is_a_problem() {
    let mesh = TestMesh::new().await;
    let receiver = Receiver::start().await;
    let office = at_site(&mesh, "office", "hq").start().await;
    let mut old = at_site(&mesh, "old", "annex").start().await;
    meet(&[&office, &old], PATIENCE).await;
    old.verb(["alert", "add", &receiver.url(), "--format", "slack"]).await.ok();
    delivery(&office, "slack", Value::is_null).await;
    office.verb(["status", "--check"]).await.ok();

    old.kill();
    let key = mesh.key().to_str().unwrap();
    let said = office.verb(["access", "revoke", old.id(), "--key", key, "--yes"]).await.ok();
    assert!(said.contains("may have the URL of the webhook `slack`"), "{said}");
    lists(&office, "alerts-failing/slack").await;
    assert!(office.verb(["alert", "ls"]).await.ok().contains("has no machine: remove it"));
}

/// Whether any file at or below `path`, such as a log or a database, has `text`.
fn has_text(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| has_text(&entry.path(), text)),
        Err(_) => fs::read(path)
            .is_ok_and(|bytes| bytes.windows(text.len()).any(|part| part == text.as_bytes())),
    }
}

#[tokio::test]
async fn status_check_fails_for_a_problem_of_the_app_unless_an_admin_has_silenced_it() {
    let mesh = TestMesh::new().await;
    let mut office = at_site(&mesh, "office", "hq").start().await;
    let mut till = at_site(&mesh, "till", "north").start().await;
    meet(&[&office, &till], PATIENCE).await;
    let here = "on = { cell = \"hq\" }";
    let counter = ManifestText::of_example("counter")
        .with("replicas = 1", &format!("replicas = 1\n{here}"))
        .with("[provider.counts]", &format!("[provider.counts]\n{here}"));
    office.run(&counter.write(&mesh, "app.toml").await, "counter/counter", &office).await;
    office.verb(["status", "--check"]).await.ok();
    office.verb(["status", "no-such-app", "--check"]).await.refused();

    till.kill();
    assert_eq!(lists(&office, SILENT).await["severity"], "critical");
    let check = office.verb(["status", "--check"]).await;
    assert!(check.code == Some(1) && check.stdout.contains("wattle help no-contact"), "{check:?}");
    let status = office.verb(["status"]).await.ok();
    assert!(
        status.starts_with("critical  no contact with north (site-silent/north)\n"),
        "{status}"
    );
    office.verb(["status", "counter", "--check"]).await.ok();
    let metric =
        "wattle_problem{id=\"site-silent/north\",kind=\"site-silent\",severity=\"critical\"";
    let value = async |office: &TestNode| {
        let page = office.api_text("/metrics").await;
        let line = page.lines().find(|line| line.starts_with(metric));
        line.unwrap_or_else(|| panic!("{page}")).rsplit(' ').next().unwrap().to_owned()
    };
    assert_eq!(value(&office).await, "1");

    // From now on, only an operator's signature counts.
    let admin = mesh.admin(&office).await;
    let as_admin = async |words: &[&str]| {
        office
            .verb([&["alert"], words, &["--operator-key", admin.to_str().unwrap()]].concat())
            .await
    };
    as_admin(&["silence", SILENT, "--until", "2020-01-01"]).await.refused();
    as_admin(&["silence", SILENT, "--until", "2999-01-01"]).await.ok();
    assert!(office.verb(["status", "--check"]).await.ok().contains("silenced until 299"));
    assert_eq!(value(&office).await, "0");
    as_admin(&["unsilence", SILENT]).await.ok();
    assert_eq!(office.verb(["status", "--check"]).await.code, Some(1));
    as_admin(&["add", "http://127.0.0.1:9/", "--format", "teams"]).await.ok();
    as_admin(&["rm", "teams"]).await.ok();

    office.kill();
    assert_eq!(office.verb(["status", "--check"]).await.code, Some(1));
}

#[tokio::test]
async fn the_office_learns_that_the_disk_of_a_till_is_low_and_then_full() {
    if !mounts("the_office_learns_that_the_disk_of_a_till_is_low_and_then_full") {
        return;
    }
    let mesh = TestMesh::new().await;
    let disk = SmallDisk::new(&mesh, "small", 64 * 1024);
    let office = at_site(&mesh, "office", "hq").start().await;
    let till = at_site(&mesh, "till", "north").data(disk.folder().join("till")).start().await;
    let id = format!("low-disk/{}", &till.id()[till.id().len() - 8..]);
    assert_eq!(lists(&office, &id).await["severity"], "warning");
    assert!(!office.verb(["node", "ls"]).await.ok().contains("wattle.backlog"));

    // Stores refuse writes, while the node still has its reserve.
    disk.fill_but(1024);
    eventually("the disk is full", PATIENCE, async || {
        let problem = lists(&office, &id).await;
        holds(problem["severity"] == "critical", problem)
    })
    .await;
}
