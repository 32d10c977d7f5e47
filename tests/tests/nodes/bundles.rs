//! An office and a ship that can't reach each other, and the stick between them.

mod bad_input;
mod catch_up;
mod certificates;
mod followers;
mod hardened;
mod https;
mod journal;
mod messages;
mod new_site;
mod office_copies;
mod offline;
mod one_site;
mod port_calls;
mod restores;
mod retail;
mod sealed;
mod secrets;
mod stores;
mod trips;
mod upgrade;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use serde_json::Value;
use wattle_tests::command::Answer;
use wattle_tests::{TestMesh, TestNode, Up};

/// The cell `hq` with the node `office`, and the offline site `ship` with a node of that name.
struct Gap {
    office: TestNode,
    ship: TestNode,
    stick: PathBuf,
    mesh: TestMesh,
}

/// A node of `cell`, which finds only the nodes of that cell.
fn node_of(mesh: &TestMesh, cell: &str, name: &str) -> Up {
    let neighbours = mesh.folder().join(format!("nodes-of-{cell}"));
    let discovery = ["--no-mdns".as_ref(), "--host-directory".as_ref(), neighbours.as_os_str()];
    mesh.node(name).label("cell", cell).args(["--name", name]).discovery(discovery).http()
}

/// Runs `wattle bundle VERB STICK FLAGS` on `node`.
async fn bundle(node: &TestNode, verb: &str, stick: &Path, flags: &[&str]) -> Answer {
    let start = ["bundle".as_ref(), verb.as_ref(), stick.as_os_str()];
    node.verb(start.into_iter().chain(flags.iter().map(OsStr::new))).await
}

/// The number of items of `kind` in a report.
fn count(report: &Value, kind: &str) -> u64 {
    let mut contents = report["contents"].as_array().unwrap().iter();
    contents.find(|one| one["kind"] == kind).map_or(0, |one| one["items"].as_u64().unwrap())
}

impl Gap {
    /// Both sides after a first trip, so that they know each other.
    async fn new() -> Self {
        let gap = Self::start(TestMesh::new().await, |up| up).await;
        gap.trip().await;
        gap
    }

    /// Both sides before any trip. `change` is applied to each node.
    async fn start(mesh: TestMesh, change: impl Fn(Up) -> Up) -> Self {
        let nodes = [node_of(&mesh, "hq", "office"), node_of(&mesh, "ship", "ship")];
        let [office, ship] = Up::start_all(nodes.map(change)).await;
        office.verb(["bundle", "offline", "ship"]).await.ok();
        let stick = mesh.folder().join("stick");
        std::fs::create_dir(&stick).unwrap();
        Self { office, ship, stick, mesh }
    }

    /// A round trip from the office. Returns the JSON of `sync` at the ship, and at the office.
    async fn trip(&self) -> (Value, Value) {
        bundle(&self.office, "pack", &self.stick, &[]).await.ok();
        let at_ship = bundle(&self.ship, "sync", &self.stick, &["--json"]).await.json();
        (at_ship, bundle(&self.office, "sync", &self.stick, &["--json"]).await.json())
    }

    /// A copy of the stick as it is now.
    fn copy_of_stick(&self, name: &str) -> PathBuf {
        let copy = self.mesh.folder().join(name);
        let status = std::process::Command::new("cp").arg("-r").args([&self.stick, &copy]).status();
        assert!(status.unwrap().success());
        copy
    }
}
