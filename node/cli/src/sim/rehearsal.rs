//! Rehearses an update in a simulated copy of the mesh, with its real components. Each run has a partition and a node
//! crash during the rollout.

mod outcome;
mod overrides;
mod script;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use wattle_contracts::id::{ComponentId, LocalName};
use wattle_contracts::manifest::{Manifest, ManifestComponent};
use wattle_contracts::record::App;
use wattle_node_api::{AppsReply, Client, ConfigReply, LinksReply, MemberStatus, NodesReply};

pub(crate) use self::outcome::{RehearsalOutcome, Rehearsed};
use self::overrides::lay_over;
use self::script::Script;
use super::from_mesh::{artifacts, declaration};
use super::topology::{Measured, Topology};
use super::undeclare::{Around, undeclare};

/// Maximum number of rehearsals. `wattle sim explore` can run more.
pub(crate) const MAX_SEEDS: u64 = 1000;

/// The time at which the new version is declared. The previous one is running by then.
const DECLARED_AT: Duration = Duration::from_secs(30);
/// Caps on an update's health period and deadline, in milliseconds. Longer times would slow a rehearsal down without
/// changing the order of events.
const MAX_HEALTHY_AFTER_MILLIS: u64 = 2_000;
const MAX_DEADLINE_MILLIS: u64 = 60_000;

/// An update that is to be rehearsed.
pub(crate) struct Rehearsal<'a> {
    /// The app as it is declared now.
    pub(crate) before: Option<&'a App>,
    /// The new manifest.
    pub(crate) after: &'a Manifest,
    /// The folder against which its paths are resolved.
    pub(crate) folder: &'a Path,
    /// The components whose declaration changes.
    pub(crate) changed: BTreeSet<LocalName>,
    /// The components whose files change.
    pub(crate) recoded: BTreeSet<LocalName>,
}

impl Rehearsal<'_> {
    /// Copies the mesh of the node whose data is in `data`, and rehearses the update once for each seed.
    pub(crate) async fn run(
        &self,
        client: &Client,
        data: &Path,
        seeds: Option<u64>,
    ) -> Result<Rehearsed> {
        let skipped = |why| Ok(RehearsalOutcome::Skipped { why }.into());
        let Some(before) = self.before else {
            return skipped("no version of the app is declared yet");
        };
        let mut reply: NodesReply = client.get("/v1/nodes").await?;
        reply.nodes.retain(|node| node.is_self || node.status == MemberStatus::Alive);
        if reply.nodes.len() < 2 {
            return skipped("a partition needs at least two nodes");
        }
        let mut measured = Measured::default();
        measured.add(&reply.nodes);
        let topology = Topology::of(&reply.nodes, &measured);
        let LinksReply { links } = client.get("/v1/links").await?;
        let ConfigReply { values } = client.get("/v1/config").await?;
        let artifacts = artifacts(data);
        let around = Around {
            links: &links,
            values: &values,
            nodes: topology.nodes(),
            artifacts: &artifacts,
        };
        let mut script = Script::new(before.name.as_str(), &reply.mesh, &topology);
        let AppsReply { apps, .. } = client.get("/v1/apps").await?;
        for other in apps.iter().filter(|app| app.name != before.name) {
            let (manifest, _) =
                undeclare(&declaration(client, other.name.as_str()).await?, &around);
            script.declare(format!("app-{}.toml", other.name), &manifest, None);
            // A scenario has no links between apps, so stubs are enough for the other apps.
            for name in manifest.components.into_keys() {
                script.make_up(ComponentId::new(other.name.clone(), name), None);
            }
        }
        let (manifest, _) = undeclare(before, &around);
        let manifest = self.with_files(manifest, &artifacts);
        script.declare(format!("app-{}.toml", before.name), &manifest, None);
        let mut next = self.next(&manifest);
        for (from, to) in lay_over(&mut next, &around) {
            script.make_up(from, Some(format!("an operator has linked it to `{to}`")));
        }
        script.declare(format!("next-{}.toml", before.name), &next, Some(DECLARED_AT));
        script.rehearse(seeds).context("this update can't be rehearsed")
    }

    /// The running version. If this node lacks a component's files, it uses those of the new version if they are the
    /// same.
    fn with_files(&self, mut running: Manifest, artifacts: &Path) -> Manifest {
        for (name, component) in &mut running.components {
            let is_held =
                component.adapters.iter().chain([&component.wasm]).all(|file| file.is_absolute());
            if is_held {
                continue;
            }
            match self.after.components.get(name).filter(|_| !self.recoded.contains(name)) {
                Some(same) => {
                    let adapters = same.adapters.iter().chain(&same.files);
                    component.wasm = alias_path(&self.absolute(&same.wasm));
                    component.adapters =
                        adapters.map(|path| alias_path(&self.absolute(path))).collect();
                }
                // Not a file of the same name in the working directory.
                None => component.wasm = artifacts.join(&component.wasm),
            }
        }
        running
    }

    /// The manifest of the new version. The simulator distinguishes versions by the names of their files.
    fn next(&self, before: &Manifest) -> Manifest {
        let mut next = self.after.clone();
        for (name, component) in &mut next.components {
            let same = before.components.get(name).filter(|_| !self.changed.contains(name));
            if let Some(same) = same {
                let ManifestComponent { replicas, range, on, .. } = component.clone();
                *component = ManifestComponent { replicas, range, on, ..same.clone() };
                continue;
            }
            component.wasm = self.absolute(&component.wasm);
            component.adapters =
                component.adapters.iter().map(|path| self.absolute(path)).collect();
            component.files = component.files.as_ref().map(|path| self.absolute(path));
            (component.source, component.build) = (None, None);
        }
        // Stores stay where they are.
        for (name, provider) in &mut next.providers {
            if let Some(before) = before.providers.get(name)
                && provider.writers.as_ref().is_none_or(|writers| writers.includes(&before.on))
            {
                provider.on = before.on.clone();
            }
            if let Some(migrations) = &mut provider.migrations {
                migrations.path = self.absolute(&migrations.path);
            }
        }
        let policy = &mut next.update;
        policy.healthy_after_millis = policy.healthy_after_millis.min(MAX_HEALTHY_AFTER_MILLIS);
        policy.deadline_millis = policy.deadline_millis.min(MAX_DEADLINE_MILLIS);
        // A rehearsal ends long before the night.
        policy.window = None;
        *policy = policy.clone().without_pilot_run();
        next
    }

    /// A file that the new manifest names.
    fn absolute(&self, path: &Path) -> PathBuf {
        let path = self.folder.join(path);
        std::path::absolute(&path).unwrap_or(path)
    }
}

/// A different path to the same file.
fn alias_path(path: &Path) -> PathBuf {
    match (path.parent(), path.file_name()) {
        (Some(folder), Some(file)) => folder.join(".").join(file),
        _ => path.to_owned(),
    }
}
