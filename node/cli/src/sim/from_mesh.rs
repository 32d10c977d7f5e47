//! `wattle sim from-mesh`: a running mesh recorded as a scenario.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use serde::Serialize;
use wattle_contracts::id::NodeId;
use wattle_contracts::manifest::quoted;
use wattle_contracts::record::{App, RecordBody};
use wattle_node_api::{AppsReply, Client, ConfigReply, HistoryReply, LinksReply, NodesReply};
use wattle_sim::Scenario;

use super::super::NodeArgs;
use super::super::output::{notes, print, print_json};
use super::load;
use super::topology::{Measured, Topology};
use super::undeclare::{Around, undeclare};

#[derive(Args)]
pub(crate) struct FromMesh {
    /// The file for the scenario. The apps' manifests are written beside it.
    #[arg(long, value_name = "FILE.toml", default_value = "mesh.toml")]
    out: PathBuf,
    /// The data folder of another node on this machine, whose measured round trips are included. Repeatable.
    #[arg(long, value_name = "FOLDER")]
    also: Vec<PathBuf>,
    /// Overwrite existing files.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    node: NodeArgs,
}

/// A summary of the files that were written.
#[derive(Serialize)]
struct Written {
    scenario: PathBuf,
    manifests: Vec<PathBuf>,
    nodes: usize,
    /// Pairs of nodes whose round trip was measured.
    measured: usize,
    notes: Vec<String>,
}

impl FromMesh {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let reply: NodesReply = client.get("/v1/nodes").await?;
        let measured = self.measured(&reply).await?;
        let topology = Topology::of(&reply.nodes, &measured);
        let AppsReply { apps: declared, .. } = client.get("/v1/apps").await?;
        let LinksReply { links } = client.get("/v1/links").await?;
        let ConfigReply { values } = client.get("/v1/config").await?;
        let around = Around {
            links: &links,
            values: &values,
            nodes: topology.nodes(),
            artifacts: &artifacts(&self.node.data),
        };
        let stem = self.out.file_stem().and_then(|stem| stem.to_str()).unwrap_or("mesh");
        let mut notes = topology.notes();
        let mut files = BTreeMap::new();
        let mut text = topology.text(&reply.mesh);
        for info in &declared {
            let app = declaration(&client, info.name.as_str()).await?;
            let (manifest, more) = undeclare(&app, &around);
            notes.extend(more);
            let name = format!("{stem}-{}.toml", app.name);
            write!(text, "\n[[app]]\nmanifest = {}\n", quoted(&name))?;
            text += &load::text(&app, &manifest, &topology);
            files.insert(name, manifest.to_string());
        }
        text += &load::rest(&topology, declared.is_empty());
        notes.sort();
        let said: String = notes.iter().map(|note| format!("# - {note}\n")).collect();
        if !said.is_empty() {
            text = format!("# Differences from the real mesh:\n{said}\n{text}");
        }
        self.check(&text, &files)?;
        let manifests = self.write(&text, &files)?;
        let written = Written {
            scenario: self.out.clone(),
            manifests,
            nodes: topology.nodes().len(),
            measured: measured.pairs(),
            notes,
        };
        if self.node.json { print_json(&written) } else { print(&summary_text(&written)) }
    }

    /// Every round trip that the queried nodes have measured.
    async fn measured(&self, reply: &NodesReply) -> Result<Measured> {
        let mut measured = Measured::default();
        measured.add(&reply.nodes);
        for folder in &self.also {
            let other: NodesReply = Client::new(&folder.join("api.sock"), None)
                .get("/v1/nodes")
                .await
                .with_context(|| format!("can't query the node of --also {}", folder.display()))?;
            if other.mesh != reply.mesh {
                bail!(
                    "the node of --also {} belongs to another mesh: {} instead of {}",
                    folder.display(),
                    other.mesh,
                    reply.mesh
                );
            }
            measured.add(&other.nodes);
        }
        Ok(measured)
    }

    /// Checks that `sim run` can read the scenario.
    fn check(&self, text: &str, files: &BTreeMap<String, String>) -> Result<()> {
        parse(&self.out, text, files)
            .map(drop)
            .context("this mesh can't be written as a scenario; nothing was written")
    }

    /// Writes the manifests first, so that an existing scenario can always be run.
    fn write(&self, text: &str, files: &BTreeMap<String, String>) -> Result<Vec<PathBuf>> {
        let folder = self.out.parent().unwrap_or(Path::new(""));
        let manifests: Vec<PathBuf> = files.keys().map(|name| folder.join(name)).collect();
        let paths = || manifests.iter().chain([&self.out]);
        if let Some(there) = paths().find(|path| path.exists() && !self.force) {
            bail!("{} already exists; use --force to overwrite it", there.display());
        }
        for (path, text) in paths().zip(files.values().map(String::as_str).chain([text])) {
            std::fs::write(path, text)
                .with_context(|| format!("can't write {}", path.display()))?;
        }
        Ok(manifests)
    }
}

/// Reads a scenario that is in no file yet, with the manifests that it names.
pub(super) fn parse(
    file: &Path,
    text: &str,
    manifests: &BTreeMap<String, String>,
) -> Result<Scenario> {
    let read = |name: &str| match manifests.get(name) {
        Some(text) => Ok((name.to_string(), text.clone())),
        None => Err(format!("there is no {name}")),
    };
    Ok(Scenario::parse(&file.display().to_string(), text, &read)?)
}

/// The absolute path of the node's artifact folder.
pub(super) fn artifacts(data: &Path) -> PathBuf {
    let folder = data.join("artifacts");
    folder.canonicalize().unwrap_or(folder)
}

/// An app as it is declared now.
pub(super) async fn declaration(client: &Client, name: &str) -> Result<App> {
    let history: HistoryReply = client.get(&format!("/v1/history/app/{name}")).await?;
    let body = history.current.and_then(|change| change.body);
    let body = body.with_context(|| format!("the app `{name}` was removed just now; try again"))?;
    match serde_json::from_value(body) {
        Ok(RecordBody::App(app)) => Ok(*app),
        Ok(_) => bail!("the node returned another kind of record for the app `{name}`"),
        Err(error) => Err(error).with_context(|| format!("the app `{name}` can't be read")),
    }
}

fn summary_text(written: &Written) -> String {
    let Written { scenario, manifests, nodes, measured, notes: more } = written;
    let mut text = format!("{}: {nodes} nodes", scenario.display());
    text += &match measured {
        0 => "; no round trip was measured\n".to_string(),
        1 => ", one round trip measured\n".to_string(),
        more => format!(", {more} round trips measured\n"),
    };
    for manifest in manifests {
        text += &format!("{}\n", manifest.display());
    }
    text + &notes(more) + &format!("Rehearse it: wattle sim run {}\n", scenario.display())
}

/// A pair of nodes, in either order.
pub(super) fn pair(one: NodeId, other: NodeId) -> (NodeId, NodeId) {
    (one.min(other), one.max(other))
}
