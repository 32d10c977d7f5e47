//! Random sequences of writes, migrations, restores and undos, compared with a model.
//!
//! Each write and each migration appends a row. So the state before a migration is the rows before its own, whatever
//! restores have led to the present data.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

use super::{ONLY_STORE, STORE, node_of, restore, write_migrations};

const STEPS: usize = 60;
const MAX_MIGRATIONS: usize = 4;

/// The numbers of an app's versions and of a store's migrations that can be returned to.
const KEPT_VERSIONS: u64 = 10;
const KEPT_POINTS: u64 = 5;

#[derive(Clone, Default)]
struct State {
    rows: Vec<String>,
    /// The versions whose migrations are applied.
    migrations: Vec<u64>,
}

struct Sequence {
    node: TestNode,
    mesh: TestMesh,
    state: State,
    /// The number of the app's newest version.
    version: u64,
    /// The path and the content of each backup.
    backups: Vec<(String, State)>,
    /// The state that `--undo` returns to.
    replaced: Option<State>,
}

fn row_of(version: u64) -> String {
    format!("migration-{version}")
}

fn insert(row: &str) -> String {
    format!("INSERT INTO steps VALUES ('{row}')")
}

impl Sequence {
    async fn deploy(&mut self) {
        let mut files = vec!["CREATE TABLE steps (name text)".to_owned()];
        files.extend(self.state.migrations.iter().map(|version| insert(&row_of(*version))));
        let files: Vec<_> = files.iter().map(String::as_str).collect();
        write_migrations(&self.mesh, &files, &[""]).await;

        self.node.apply(&self.mesh.write("app.toml", ONLY_STORE)).await.ok();
        self.version += 1;
    }

    async fn write(&mut self, step: usize) {
        let row = format!("write-{step}");
        self.node.verb(["store", "sql", STORE, &insert(&row)]).await.ok();
        self.state.rows.push(row);
    }

    async fn migrate(&mut self) {
        self.state.migrations.push(self.version + 1);
        self.state.rows.push(row_of(self.version + 1));
        self.replaced = None;
        self.deploy().await;
    }

    async fn back_up(&mut self, step: usize) {
        let path = self.mesh.folder().join(format!("{step}.backup")).display().to_string();
        self.node.verb(["store", "backup", STORE, &path]).await.ok();
        self.backups.push((path, self.state.clone()));
    }

    /// Restores a backup that has no withdrawn migration. Those that it lacks run again.
    async fn restore_backup(&mut self, random: &mut SmallRng) {
        let mut fitting = self.backups.clone();
        fitting.retain(|(_, backup)| self.state.migrations.starts_with(&backup.migrations));
        let Some((path, backup)) = fitting.choose(random) else { return };
        self.node.verb(["store", "restore", path, STORE, "--replace"]).await.ok();

        self.replaced = Some(self.state.clone());
        let reruns = self.state.migrations[backup.migrations.len()..].iter().copied().map(row_of);
        self.state.rows = backup.rows.iter().cloned().chain(reruns).collect();
    }

    async fn withdraw(&mut self, random: &mut SmallRng) {
        let Some(&version) = self.state.migrations.choose(random) else { return };
        let answer = restore(&self.node, &format!("--before-version {version} --yes")).await;

        // Beyond those limits the command may refuse, and must then change nothing.
        let later = self.version - version;
        let said = format!("{}{}", answer.stdout, answer.stderr);
        let has_expired = (later + 2 > KEPT_VERSIONS && said.contains("wattle app history"))
            || (later >= KEPT_POINTS && said.contains("no restore point"));
        if answer.code == Some(1) && has_expired {
            return;
        }
        answer.ok();
        self.version += 1;

        self.replaced = Some(self.state.clone());
        let place = self.state.rows.iter().position(|row| *row == row_of(version)).unwrap();
        self.state.rows.truncate(place);
        self.state.migrations.retain(|other| *other < version);
    }

    async fn undo(&mut self) {
        let Some(replaced) = &mut self.replaced else { return };
        restore(&self.node, "--undo --yes").await.ok();
        self.version += u64::from(replaced.migrations != self.state.migrations);
        std::mem::swap(replaced, &mut self.state);
    }

    async fn check(&self, step: usize) {
        let expected = &self.state.rows;
        eventually(&format!("step {step} gives {expected:?}"), PATIENCE, async || {
            let query = "SELECT name FROM steps ORDER BY rowid";
            let found = self.node.verb(["store", "sql", STORE, "--csv", query]).await;
            holds(found.code == Some(0) && found.stdout.lines().skip(1).eq(expected), found)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_undo_in_a_random_sequence_restores_the_state_that_the_data_descends_from() {
    let mesh = TestMesh::new().await;
    let [node] = Up::start_all([node_of(&mesh, "hq", "office")]).await;
    let state = State::default();
    let mut sequence =
        Sequence { node, mesh, state, version: 0, backups: Vec::new(), replaced: None };
    sequence.deploy().await;

    let mut random = SmallRng::seed_from_u64(1);
    for step in 0..STEPS {
        match random.random_range(0..7) {
            0 | 1 if sequence.state.migrations.len() < MAX_MIGRATIONS => sequence.migrate().await,
            2 => sequence.back_up(step).await,
            3 => sequence.restore_backup(&mut random).await,
            4 => sequence.withdraw(&mut random).await,
            5 => sequence.undo().await,
            _ => sequence.write(step).await,
        }
        sequence.check(step).await;
    }
}
