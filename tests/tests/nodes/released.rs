//! Released versions keep working: their data folders open whole, and a mesh of their nodes is upgraded one by one. The
//! upgrades need the released binaries, `wattle-COMMIT.xz`, in `$WATTLE_RELEASED` or in `released` beside the repository's
//! `shared` folder.

mod fixtures;
mod folders;
mod hardening;
mod messages;
mod mixed;
mod promises;
mod store_upgrades;
mod stores;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;

use wattle_tests::http::served;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::left_out;
use wattle_tests::steady::Steady;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, paths, ports};

use crate::old_backups::is_recorded;
use crate::secrets;
use crate::site_address::named_app;
use crate::upgrade::{good_release, shows, upgrade};

/// A released version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Release {
    version: &'static str,
    commit: &'static str,
}

const V0_1: Release = Release { version: "0.1", commit: "89bce0b" };
pub(crate) const V0_2: Release = Release { version: "0.2", commit: "a9750b9b" };
const V0_3: Release = Release { version: "0.3", commit: "352e1fcf" };

/// A component that imports `wattle:passwords`.
const HASHING: &str = r#"(component
    (import "wattle:passwords/hashing@0.1.0" (instance
        (type $variant (variant (case "invalid" string) (case "too-costly" string)))
        (export "error" (type $error (eq $variant)))
        (export "hash" (func (param "password" (list u8)) (result (result string (error $error))))))))"#;

impl Release {
    /// A copy of the binary in `folder`. Without it, `test` is reported as left out.
    pub(crate) fn binary(self, test: &str, folder: &Path) -> Option<PathBuf> {
        let Some(unpacked) = self.unpacked() else {
            left_out(test, "the released binary is not here (WATTLE_RELEASED), or there is no xz");
            return None;
        };

        // A child process writes it: a file that this process has open for writing while another thread forks can't be run.
        let binary = folder.join(format!("wattle-{}", self.version));
        assert!(Command::new("cp").arg(unpacked).arg(&binary).status().unwrap().success());
        Some(binary)
    }

    /// The binary below `target`. It is unpacked only once, because that takes seconds.
    fn unpacked(self) -> Option<PathBuf> {
        static UNPACKING: Mutex<()> = Mutex::new(());
        let _only_one = UNPACKING.lock().unwrap();

        let given = std::env::var_os("WATTLE_RELEASED").map(PathBuf::from);
        let place = given.unwrap_or_else(|| paths::in_repository("../shared/released"));
        let name = format!("wattle-{}", self.commit);
        let binary = paths::in_repository("target/released").join(&name);
        if binary.is_file() {
            return Some(binary);
        }

        std::fs::create_dir_all(binary.parent()?).unwrap();
        let mut unpack = Command::new("sh");
        unpack.args([
            "-c",
            r#"test -f "$0" && xz -dc "$0" >"$1.$$" && chmod 755 "$1.$$" && mv "$1.$$" "$1""#,
        ]);
        unpack.arg(place.join(format!("{name}.xz"))).arg(&binary).stderr(Stdio::null());
        unpack.status().is_ok_and(|status| status.success()).then_some(binary)
    }
}

/// Calls a function as the operator with this key, and returns the result.
async fn call(node: &TestNode, key: &Path, words: [&str; 3]) -> String {
    let words = ["call"].into_iter().chain(words).chain(["--operator-key"]).map(OsStr::new);
    let answer = node.verb(words.chain([key.as_os_str()])).await;
    answer.stdout + &answer.stderr
}

/// Starts three nodes of `old`, replaces them one by one with `new`, and returns the requests that
/// failed meanwhile.
async fn replaced(release: Release, old: &Path, new: &Path) -> Vec<String> {
    let mesh = TestMesh::new().await;
    let names = ["a", "b", "c"];
    // Fixed addresses, so that clients find the nodes again.
    let up = |name| mesh.node(name).program(old).args(["--http", &ports::tcp().to_string()]);
    let ups = names.map(up);
    let mut nodes = Up::start_all(ups).await;
    meet(&[&nodes[0], &nodes[1], &nodes[2]], PATIENCE).await;

    // Use the CLI built with the tests, whatever the nodes' version.
    let counter = ManifestText::of_example("counter")
        .with("replicas = 1", "replicas = 3")
        .on("provider.counts", "c")
        .write(&mesh, "counter.toml")
        .await;
    nodes[0].apply(&counter).await.ok();
    // No component moves. A released node would compile it, and not exit before that is done.
    let messages = ManifestText::of_example("messages")
        .on("component.announcer", "a")
        .on("component.ledger", "b")
        .on("provider.book", "c");
    nodes[0].apply(&messages.write(&mesh, "messages.toml").await).await.ok();
    let vault =
        "app = \"vault\"\n\n[component.keeper]\nwasm = \"keeper.wasm\"\non = { name = \"a\" }\n";
    nodes[0].apply(&ManifestText::new(vault).write(&mesh, "vault.toml").await).await.ok();
    secrets::put(&nodes[0], "twelve bytes").await;
    let admin = mesh.admin(&nodes[0]).await;

    let steady = Steady::start(&[&nodes[0], &nodes[1], &nodes[2]]).await;
    for at in 0..3 {
        steady.is_open(at, false);
        assert!(nodes[at].stop(PATIENCE).await.success());
        if names[at] == "b" {
            // The subscriber's node is down.
            nodes[0].verb(["publish", "notes.a", "while b was replaced", "--durable"]).await.ok();
        }
        nodes[at].program(new);
        nodes[at].restart().await;
        meet(&[&nodes[0], &nodes[1], &nodes[2]], 2 * PATIENCE).await;
        steady.is_open(at, true);
    }
    let seen = steady.stop().await;
    let answered = seen.numbers.iter().max().copied().unwrap_or_default();

    let [a, b, c] = &nodes;
    for node in [a, b, c] {
        let number = served(node.http().await, "any.example", "/").await.number();
        assert!(number > answered, "{number} after {answered}: the store has lost something");
        let operators = node.verb(["operator", "ls"]).await.ok();
        assert!(operators.contains("admin"), "{operators}");
        assert!(!node.process().log().contains("damaged"), "{}", node.process().log());
    }
    eventually("the secret is opened", PATIENCE, async || {
        let said = call(a, &admin, ["vault/keeper", "fingerprint", "\"token\""]).await;
        holds(said.contains("12 "), said)
    })
    .await;
    eventually("the message that waited is handled", PATIENCE, async || {
        let entries = call(b, &admin, ["messages/ledger", "entries", "1, 10"]).await;
        holds(entries.contains("while b was replaced"), entries)
    })
    .await;

    // A downgrade is possible until a record needs the newer version.
    nodes[1].stop(PATIENCE).await;
    nodes[1].program(old);
    nodes[1].restart().await;
    meet(&[&nodes[0], &nodes[1], &nodes[2]], 2 * PATIENCE).await;
    served(nodes[1].http().await, "any.example", "/").await;
    if new != old && release == V0_1 {
        // The downgraded node may have compiled first, and so have served every request since the upgrade.
        nodes[0].sees_running("counter/counter", &nodes.each_ref()).await;
        served(nodes[0].http().await, "any.example", "/").await;

        // The node that can't answer is named, and the lines of the others are shown.
        let key = admin.to_str().unwrap();
        eventually("it is known to be of version 0.1 again", PATIENCE, async || {
            let said = nodes[0].verb(["logs", "counter", "--operator-key", key]).await;
            let is_named = said.stderr.contains("it runs Wattle 0.1");
            holds(is_named && said.stdout.contains("is now"), said)
        })
        .await;
    }
    seen.failed
}

#[tokio::test]
async fn nodes_of_0_2_and_of_this_version_agree_on_the_days_of_a_timer() {
    let folder = tempfile::tempdir().unwrap();
    let test = "nodes_of_0_2_and_of_this_version_agree_on_the_days_of_a_timer";
    let Some(binary) = V0_2.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let [old, new] = Up::start_all([mesh.node("old").program(&binary), mesh.node("new")]).await;
    meet(&[&old, &new], PATIENCE).await;
    let manifest = ManifestText::of_example("timers").with("0 3 * * 1-5", "0 3 */9 * 1");
    let manifest = manifest.write(&mesh, "timers.toml").await;
    let agree_on = async |pattern: &str| {
        eventually("both nodes show the same next time", PATIENCE, async || {
            let (old, new) = (old.api("/v1/apps").await, new.api("/v1/apps").await);
            let [old, new] = [&old, &new].map(|apps| &apps["apps"][0]["timers"][1]);
            let is_known = new["schedule"] == format!("{pattern} Europe/Berlin");
            holds(is_known && new["next"].is_u64() && old["next"] == new["next"], (old, new))
        })
        .await;
    };

    let mut apply = tokio::process::Command::new(&binary);
    let applied = apply.arg("apply").arg(&manifest).arg("--data").arg(old.data()).output().await;
    assert!(applied.as_ref().is_ok_and(|output| output.status.success()), "{applied:?}");
    agree_on("0 3 */9 * 1").await;

    let said = new.apply(&manifest).await.ok();
    assert!(said.contains("the schedule of timer `night` changes"), "{said}");
    agree_on("0 3 */9 * +1").await;
}

#[tokio::test]
async fn a_store_is_not_replicated_until_the_last_node_of_0_2_is_upgraded() {
    let folder = tempfile::tempdir().unwrap();
    let test = "a_store_is_not_replicated_until_the_last_node_of_0_2_is_upgraded";
    let Some(binary) = V0_2.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let ups = [mesh.node("old").program(&binary), mesh.node("new").http()];
    let [mut old, new] = Up::start_all(ups).await;
    meet(&[&old, &new], PATIENCE).await;
    let plain = ManifestText::of_example("counter").on("component.counter", "new");
    new.apply(&plain.clone().write(&mesh, "plain.toml").await).await.ok();
    let count = async || served(new.http().await, "any.example", "/").await.number();
    assert_eq!(count().await, 1);

    let settings = "[provider.counts]\nreplicas = 2\nduring_partition = \"majority\"";
    let replicated = plain.with("[provider.counts]", settings).write(&mesh, "two.toml").await;
    let said = new.apply(&replicated).await.refused();
    assert!(said.contains("need Wattle 0.3 on every node"), "{said}");
    assert_eq!(count().await, 2);

    assert!(old.stop(PATIENCE).await.success());
    old.program(&paths::wattle());
    old.restart().await;
    eventually("the upgraded mesh accepts the replicas", PATIENCE, async || {
        let answer = new.apply(&replicated).await;
        holds(answer.code == Some(0), answer)
    })
    .await;
    assert_eq!(count().await, 3);
}

/// Writes manifests with features that 0.3 can't read, and returns the commands that declare them.
async fn commands_that_need_0_4(mesh: &TestMesh) -> Vec<String> {
    let login = mesh.write("login.wasm", wat::parse_str(HASHING).unwrap());
    mesh.publisher().sign(&login, &login).await;
    mesh.write("passwords.toml", "app = \"login\"\n[component.login]\nwasm = \"login.wasm\"\n");
    let service = "app = \"plant\"\n[component.poller]\nwasm = \"poller.wasm\"\nservice = true\n";
    let origins = "app = \"chat\"\n[component.web]\nwasm = \"switchboard.wasm\"\n\
        [[http]]\ncomponent = \"web\"\nhost = \"chat\"\norigins = [\"self\"]\n";
    ManifestText::new(service).write(mesh, "service.toml").await;
    ManifestText::new(origins).write(mesh, "origins.toml").await;
    named_app("north", ports::tcp().port()).write(mesh, "gateway.toml").await;
    let applies = ["gateway", "service", "origins", "passwords"];
    let applies = applies.map(|name| format!("app apply {name}.toml --wait 0"));
    ["mesh https".to_owned()].into_iter().chain(applies).collect()
}

#[tokio::test]
async fn urls_services_origins_and_passwords_wait_for_a_node_of_0_3_that_is_away() {
    let folder = tempfile::tempdir().unwrap();
    let test = "urls_services_origins_and_passwords_wait_for_a_node_of_0_3_that_is_away";
    let Some(binary) = V0_3.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let old = mesh.node("old").args(["--name", "old"]).program(&binary);
    let [mut old, new] = Up::start_all([old, mesh.node("new").http()]).await;
    meet(&[&old, &new], PATIENCE).await;
    is_recorded(&new, &old).await;

    let commands = commands_that_need_0_4(&mesh).await;
    let why = mesh.run(&old, "app apply service.toml").await.refused();
    assert!(why.contains("Wattle 0.3.0, which is too old"), "{why}");
    assert!(old.stop(PATIENCE).await.success());
    for command in &commands {
        let why = mesh.run(&new, command).await.refused();
        assert!(why.contains("Wattle 0.4 on every node") && why.contains(": old "), "{why}");
    }
    old.restart().await;
    meet(&[&old, &new], PATIENCE).await;

    assert!(old.stop(PATIENCE).await.success());
    old.program(&paths::wattle());
    old.restart().await;
    store_upgrades::announced(&new, &old).await;
    for command in &commands {
        mesh.run(&new, command).await.ok();
    }
}

#[tokio::test]
async fn urls_services_origins_and_passwords_wait_for_the_end_of_a_trial() {
    let folder = tempfile::tempdir().unwrap();
    let test = "urls_services_origins_and_passwords_wait_for_the_end_of_a_trial";
    let Some(binary) = V0_3.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").program(&binary).http().start().await;
    let commands = commands_that_need_0_4(&mesh).await;

    let flags = "--healthy-after 1h --deadline 2h --no-wait";
    let release = good_release(&mesh, "9.0.0").await;
    assert_eq!(upgrade(&node, &release, mesh.key(), flags).await.0, Some(0));
    // Two power cuts end the trial.
    for _ in 0..2 {
        shows(&node, &["9.0.0 on-trial"]).await;
        for command in &commands {
            let why = mesh.run(&node, command).await.refused();
            assert!(why.contains("wait for the end of their trial"), "{why}");
        }
        node.restart().await;
    }
    shows(&node, &["0.3.0 rolled-back"]).await;

    let release = good_release(&mesh, "9.1.0").await;
    assert_eq!(upgrade(&node, &release, mesh.key(), "--healthy-after 1").await.0, Some(0));
    for command in &commands {
        mesh.run(&node, command).await.ok();
    }
}

async fn is_replaced_and_goes_back(release: Release, test: &str) {
    let folder = tempfile::tempdir().unwrap();
    let Some(old) = release.binary(test, folder.path()) else { return };
    let before = replaced(release, &old, &old).await.len();
    let failed = replaced(release, &old, &paths::wattle()).await;
    let now = failed.len();
    let version = release.version;
    println!("failed requests: {before} with version {version} alone, {now} while it is replaced");
    // Both counts are a few out of some hundred requests: those in flight when a node stops. Chance and load
    // cause small differences, while an upgrade that splits the mesh fails hundreds.
    let most = 2 * before + 10;
    assert!(
        now <= most,
        "{now} requests failed, where {before} do with version {version} alone: {failed:#?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_version_0_1_are_upgraded_one_by_one_and_downgraded() {
    is_replaced_and_goes_back(V0_1, "nodes_of_version_0_1_are_upgraded_one_by_one_and_downgraded")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_version_0_2_are_upgraded_one_by_one_and_downgraded() {
    is_replaced_and_goes_back(V0_2, "nodes_of_version_0_2_are_upgraded_one_by_one_and_downgraded")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_version_0_3_are_upgraded_one_by_one_and_downgraded() {
    is_replaced_and_goes_back(V0_3, "nodes_of_version_0_3_are_upgraded_one_by_one_and_downgraded")
        .await;
}
