//! `wattle up -d`: background nodes, which keep their identity after a restart without flags.

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use wattle_contracts::trust::Token;
use wattle_tests::command::{self, Answer};
use wattle_tests::view::{Apps, Nodes};
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{paths, ports};

/// A user's home folder and their background node, which is stopped on drop.
pub(crate) struct Machine {
    home: PathBuf,
    run: PathBuf,
    /// The data folder, as it is typed in the home folder.
    data: &'static str,
}

impl Machine {
    pub(crate) fn new(folder: &Path, name: &str) -> Self {
        let (home, run) = (folder.join(name), folder.join("run"));
        let machine = Self { home, run, data: "data" };
        fs::create_dir_all(&machine.home).unwrap();
        fs::create_dir_all(&machine.run).unwrap();
        machine
    }

    /// The same person with another node.
    fn with_data(&self, data: &'static str) -> Self {
        Self { home: self.home.clone(), run: self.run.clone(), data }
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.home.join(self.data)
    }

    pub(crate) fn command(&self, args: &[&str]) -> std::process::Command {
        let mut command = std::process::Command::new(paths::wattle());
        command.args(args).current_dir(&self.home);
        // Isolate it from the keys, services and nodes of the user who runs the tests.
        command.env_clear().env("PATH", "/usr/bin:/bin");
        command.env("HOME", &self.home).env("XDG_RUNTIME_DIR", &self.run).env("USER", "ann");
        command
    }

    /// Runs a command against the node.
    pub(crate) async fn wattle(&self, args: &[&str]) -> Answer {
        let mut command = self.command(args);
        // Relative, as people type it.
        command.args(["--data", self.data]);
        command::run(command.into()).await
    }

    /// Starts the node, on loopback alone.
    async fn up(&self, args: &[&str]) -> Answer {
        let local = ["up", "-d", "--listen", "127.0.0.1:0", "--no-mdns", "--http", "127.0.0.1:0"];
        self.wattle(&[&local[..], args].concat()).await
    }

    async fn nodes(&self) -> Nodes {
        self.wattle(&["nodes", "--json"]).await.json()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // An error means that it does not run any more.
        let _ = self.command(&["leave", "--data"]).arg(self.data()).output();
        if std::thread::panicking() {
            let log = fs::read_to_string(self.data().join("node.log")).unwrap_or_default();
            eprintln!("--- the log of {}\n{log}\n---", self.home.display());
        }
    }
}

/// Extracts the invitation from a command's output.
fn token(said: &str) -> &str {
    said.split_whitespace().find(|word| word.starts_with("wattle-invite:")).unwrap()
}

#[tokio::test]
async fn only_a_node_of_an_unoptimised_build_warns_at_its_start() {
    let folder: TempDir = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
    let machine = Machine::new(folder.path(), "a");
    let started = machine.up(&[]).await;
    assert_eq!(started.code, Some(0), "{started:#?}");

    // The node has the profile of these tests.
    let is_unoptimised = cfg!(debug_assertions);
    let warns = |text: &str| text.contains("this build of Wattle is not optimised");
    assert_eq!(warns(&started.stderr), is_unoptimised, "{started:#?}");
    eventually("the node has logged its start", PATIENCE, async || {
        let log = fs::read_to_string(machine.data().join("node.log")).unwrap();
        holds(log.contains("ready") && warns(&log) == is_unoptimised, log)
    })
    .await;
}

#[tokio::test]
async fn two_commands_create_a_private_mesh_of_two_machines_that_survives_restarts() {
    let folder: TempDir = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
    let [a, b] = ["a", "b"].map(|name| Machine::new(folder.path(), name));
    let said = a.up(&["--name", "kitchen", "--label", "role=till"]).await.ok();
    let keys = a.home.join(".config/wattle");
    assert!(said.contains(&keys.join("mesh.key").display().to_string()), "{said}");
    assert!(!a.data().join("operator.key").exists(), "a stolen node would be the mesh");

    let join = ["--invite", token(&said), "--name", "shop"];
    let said = b.up(&join).await.ok();
    assert!(said.contains("connected to 1 node"), "{said}");
    // The same command, as after a reboot, saves no address twice.
    let settings = || fs::read_to_string(b.data().join("wattle.toml")).unwrap();
    let saved = settings();
    assert!(saved.contains("join = "), "{saved}");
    b.wattle(&["leave"]).await.ok();
    b.up(&join).await.ok();
    assert_eq!(settings(), saved);

    // An app that the mesh's owner signs and declares runs on both nodes.
    let guest = paths::guest("echo");
    let app = a.home.join("app.toml");
    let sign = a.command(&["sign", guest.to_str().unwrap(), "--out", "echo.wasm"]);
    command::run(sign.into()).await.ok();
    fs::write(&app, "app = \"echo\"\n[component.echo]\nwasm = \"echo.wasm\"\nreplicas = 2\n")
        .unwrap();
    a.wattle(&["apply", "app.toml"]).await.ok();
    let runs_on_both = async || {
        for machine in [&a, &b] {
            eventually("it runs on both", PATIENCE, async || {
                let apps: Apps = machine.wattle(&["apps", "--json"]).await.json();
                let running = apps.component("echo/echo").map_or(0, |echo| echo.running.len());
                holds(running == 2, apps)
            })
            .await;
        }
    };
    runs_on_both().await;
    // Nobody else declares, though the other node is a member.
    let refused = b.wattle(&["rm", "echo"]).await.refused();
    assert!(refused.contains("operator"), "{refused}");

    // A plain start is the same node.
    let before = a.nodes().await;
    for machine in [&a, &b] {
        machine.wattle(&["leave"]).await.ok();
        machine.wattle(&["up", "-d"]).await.ok();
    }
    runs_on_both().await;
    let after = a.nodes().await;
    let own = |nodes: &Nodes| {
        let own = nodes.nodes.iter().find(|node| node.is_self).unwrap();
        (own.id.clone(), own.labels.clone(), own.http.is_some())
    };
    assert_eq!(own(&before), own(&after));
    let table = b.wattle(&["nodes"]).await.ok();
    assert!(table.contains("kitchen") && table.contains("shop"), "{table}");
    // Run again, it prints another invitation, and refuses flags that it can't apply.
    assert!(a.wattle(&["up", "-d"]).await.ok().contains("wattle up -d --invite wattle-invite:"));
    let refused = a.up(&[]).await.refused();
    assert!(refused.contains("wattle node leave"), "{refused}");
}

#[tokio::test]
async fn a_linked_settings_file_stays_a_link_and_an_edit_is_reported_to_need_a_restart() {
    let folder = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
    let machine = Machine::new(folder.path(), "a");
    let (link, file) = (machine.data().join("wattle.toml"), machine.home.join("site.toml"));
    fs::create_dir(machine.data()).unwrap();
    fs::create_dir(machine.data().join("values")).unwrap();
    fs::write(&file, "drain = 5\nvalues-dir = 'values'\n").unwrap();
    std::os::unix::fs::symlink(&file, &link).unwrap();
    machine.up(&["--name", "till"]).await.ok();
    let text = fs::read_to_string(&file).unwrap();
    assert!(link.is_symlink() && text.contains("name = \"till\""), "{text}");

    let warning = async || machine.wattle(&["up", "-d"]).await.stderr;
    fs::write(&file, format!("# a comment\n{text}")).unwrap();
    assert_eq!(warning().await, "");
    fs::write(&file, text.replace("drain = 5", "label = ['a=b']")).unwrap();
    let said = warning().await;
    assert!(said.contains("need a restart: drain, label\n"), "{said}");
    machine.wattle(&["leave"]).await.ok();
    machine.wattle(&["up", "-d"]).await.ok();
    assert_eq!(warning().await, "");
}

#[tokio::test]
async fn a_failed_background_start_reports_the_cause_and_saves_nothing() {
    let folder = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
    let machine = Machine::new(folder.path(), "a");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let http = taken.local_addr().unwrap().to_string();
    let refused = machine.wattle(&["up", "-d", "--no-mdns", "--http", &http]).await.refused();
    assert!(refused.contains(&http) && refused.contains("node.log"), "{refused}");
    assert!(!machine.data().join("wattle.toml").exists());
}

#[tokio::test]
async fn a_refused_node_gets_the_reason_and_can_join_with_another_invitation() {
    let folder = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
    let [a, b, c] = ["a", "b", "c"].map(|name| Machine::new(folder.path(), name));
    let made = a.up(&[]).await.ok();
    let used = token(&made);
    let at = Token::from_text(used).unwrap().join.swap_remove(0);
    let invite = async |flags: &[&str]| {
        command::run(a.command(&[&["invite", "--join", &at][..], flags].concat()).into()).await
    };
    let refused = async || {
        b.up(&["--invite", used]).await.ok();
        let elsewhere = invite(&["--labels", "role=till"]).await.ok();
        let said = b.wattle(&["up", "-d", "--invite", token(&elsewhere)]).await.refused();
        assert!(said.contains("was not used") && said.contains("role=till"), "{said}");

        let said = c.up(&["--invite", used]).await.refused();
        assert!(said.contains("used up") && said.contains("wattle invite"), "{said}");

        let revoked = invite(&[]).await;
        let id = revoked.stderr.split_once(": ").unwrap().0.to_owned();
        a.wattle(&["revoke", &id]).await.ok();
        let said = c.up(&["--invite", token(&revoked.ok())]).await.refused();
        assert!(said.contains("was revoked") && said.contains("wattle invite"), "{said}");

        let key = a.home.join("other.key");
        let key = key.to_str().unwrap();
        command::run(a.command(&["mesh", "init", "--out", key]).into()).await.ok();
        let said = c.up(&["--invite", token(&invite(&["--key", key]).await.ok())]).await.refused();
        assert!(said.contains("a different mesh"), "{said}");

        // The failed attempts don't block a later start.
        let spare = invite(&["--uses", "2"]).await.ok();
        let said = c.up(&["--name", "till", "--invite", token(&spare)]).await.ok();
        assert!(said.contains("joined the mesh"), "{said}");

        // A node that is revoked while it is away learns that when it starts.
        eventually("the revocation names the open invitation", PATIENCE, async || {
            let said = a.wattle(&["revoke", "till", "--dry-run"]).await;
            holds(said.stdout.contains("wattle access revoke invite:"), said)
        })
        .await;
        for machine in [&b, &c] {
            machine.wattle(&["leave"]).await.ok();
        }
        a.wattle(&["revoke", "till"]).await.ok();
        for _ in ["stopped", "running"] {
            assert!(c.wattle(&["up", "-d"]).await.refused().contains("it was revoked"));
        }
    };
    // It has the mesh's key, but does not create a mesh when told to join one.
    let alone = a.with_data("alone");
    let silent = async || {
        let nowhere = ports::udp().to_string();
        let invite = a.command(&["invite", "--join", &nowhere]);
        let invite = command::run(invite.into()).await.ok();
        let said = alone.up(&["--host-directory", "off", "--invite", token(&invite)]).await.ok();
        assert!(said.contains(&format!("answers at {nowhere}")), "{said}");
        assert!(!said.contains("new mesh"), "{said}");
    };
    tokio::join!(refused(), silent());
}
