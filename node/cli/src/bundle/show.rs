//! `wattle bundle show`.

use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::{Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde::Serialize;
use wattle_contracts::bundle::CargoKind;
use wattle_contracts::id::{CellName, MeshId, NodeId};
use wattle_contracts::record::{AppVersion, OfflineSite, Record, RecordKey, SiteLine, Upgrade};
use wattle_node_api::{BundleArrival, BundlesReply, CargoCount, CheckReply, Client};
use wattle_node_bundle::{FoundIndex, Stick};
use wattle_node_daemon::frame_as_json;

use super::pack::fail_with;
use super::sites::Sites;
use super::transfer::Bundle;
use super::{labelled, listed};
use crate::NodeArgs;
use crate::output::{print, print_json, rfc3339, shown};
use crate::store::bytes;

/// Maximum number of declarations that are listed for one bundle, except in JSON.
const MAX_LISTED: usize = 40;

/// Verify the bundles on a stick, and show who signed them and what they change.
///
/// It needs no node. If one runs here, it also shows whether that would take them.
#[derive(Args)]
pub(crate) struct Show {
    /// The mounted stick, or any other folder.
    #[arg(value_name = "STICK")]
    stick: PathBuf,
    /// Print everything in bundles that were packed with --clear, as lines of JSON.
    #[arg(long)]
    contents: bool,
    #[command(flatten)]
    node: NodeArgs,
}

/// A verified bundle.
#[derive(Serialize)]
struct Description {
    mesh: MeshId,
    from: CellName,
    to: CellName,
    packed: u64,
    signer: NodeId,
    signer_name: Option<String>,
    bytes: u64,
    is_clear: bool,
    is_one_way: bool,
    contents: Vec<CargoCount>,
    declarations: Vec<Declared>,
    omitted: Vec<String>,
    /// The verdict of this machine's node, if the bundle is for its cell.
    here: Option<CheckReply>,
}

/// A record that an operator has written.
#[derive(Serialize)]
struct Declared {
    key: String,
    /// `declares`, `removes` or `revokes`.
    change: &'static str,
    writer: NodeId,
    written: u64,
    /// The components of an app, or the processors of an upgrade, with their files.
    components: Vec<String>,
}

impl Show {
    pub(super) async fn run(self) -> Result<()> {
        let (stick, client) = (Stick::open(&self.stick)?, self.node.client()?);
        let found = stick.indexes()?;
        if found.is_empty() {
            bail!("{} has no bundle", self.stick.display());
        }
        let own = client.get::<BundlesReply>("/v1/bundles").await.ok();
        let (mut all, mut errors) = (Vec::new(), Vec::new());
        for FoundIndex { path, read, .. } in found {
            let described = async {
                let (file, index) = read?;
                let bundle = Bundle { parts: stick.parts(), file, index };
                all.push(describe(&bundle)?);
                match all.last_mut() {
                    _ if self.contents => print_contents(&bundle)?,
                    Some(last) => last.here = ask_node(&client, own.as_ref(), &bundle).await?,
                    None => {}
                }
                anyhow::Ok(())
            };
            errors.extend(described.await.err().map(|why| format!("{}: {why:#}", path.display())));
        }
        match (self.contents, self.node.json) {
            (true, _) => {}
            (_, true) => print_json(&serde_json::json!({ "bundles": all, "errors": errors }))?,
            _ => {
                let sites = Sites::fetch(&client).await;
                print(&all.iter().map(|one| one.text(&sites)).collect::<Vec<_>>().join("\n"))?;
            }
        }
        fail_with(errors)
    }
}

async fn ask_node(
    client: &Client,
    own: Option<&BundlesReply>,
    bundle: &Bundle,
) -> Result<Option<CheckReply>> {
    if own.is_none_or(|own| own.cell != bundle.index.to) {
        return Ok(None);
    }
    bundle.check(client).await.map(Some).map_err(|why| why.context("this node would refuse it"))
}

fn describe(bundle: &Bundle) -> Result<Description> {
    let index = &bundle.index;
    index.certificate.prove(index.mesh(), index.signer())?;
    bundle.verify()?;
    let records = bundle.parts.records(index)?;
    let is_declared = |record: &&Record| {
        !record.is_node_report() && AppVersion::read(&record.key, &record.body).is_none()
    };
    let declarations = records.current.iter().filter(is_declared).map(declared);
    Ok(Description {
        mesh: index.mesh(),
        from: index.from.clone(),
        to: index.to.clone(),
        packed: index.packed.0,
        signer: index.signer(),
        signer_name: index.signer_name.clone(),
        bytes: index.size() + bundle.file.len() as u64,
        is_clear: index.is_clear,
        is_one_way: index.is_one_way,
        contents: CargoCount::sum(index.sections.iter().map(|one| (one.kind, one.items))),
        declarations: declarations.collect::<Result<_>>()?,
        omitted: index.omitted.clone(),
        here: None,
    })
}

fn declared(record: &Record) -> Result<Declared> {
    record.verify()?;
    let upgrade = Upgrade::of(record);
    let (change, key) = match &record.key {
        key if Upgrade::is_key(key) => match &upgrade {
            Some(upgrade) => ("declares", format!("the upgrade to Wattle {}", upgrade.version)),
            None => ("removes", "the upgrade of Wattle".into()),
        },
        key if let Some(cell) = OfflineSite::cell_of(key) => (
            if record.is_tombstone() { "removes" } else { "declares" },
            // A guard must see that a silent site is told to send packets.
            match OfflineSite::offline_or_online(record).map(|(_, site)| site.line) {
                Some(SiteLine::Always) => format!("the online site {cell}"),
                Some(SiteLine::Sometimes) => format!("the offline site {cell}, which dials out"),
                Some(SiteLine::Never) | None => format!("the offline site {cell}"),
            },
        ),
        RecordKey::Revocation(revoked) => ("revokes", revoked.to_string()),
        key => (if record.is_tombstone() { "removes" } else { "declares" }, key.to_string()),
    };
    let components = record.app().into_iter().flat_map(|app| &app.components);
    let components = components.map(|(name, spec)| format!("{name} {}", spec.digest));
    let programs = upgrade.into_iter().flat_map(|upgrade| upgrade.programs);
    let programs =
        programs.map(|(processor, file)| format!("{} {}", shown(&processor), file.digest));
    let components = components.chain(programs).collect();
    Ok(Declared {
        key,
        change,
        writer: record.version.writer,
        written: record.version.at.written().0,
        components,
    })
}

/// Prints each frame as a line of JSON.
fn print_contents(bundle: &Bundle) -> Result<()> {
    let index = &bundle.index;
    if index.sections.iter().any(|section| section.first_nonce.is_some()) {
        bail!(
            "its data is encrypted for {}; only a bundle that was packed with --clear can be read",
            index.to
        );
    }
    for section in &index.sections {
        for frame in bundle.parts.frames(section, None) {
            let (frame, kind): (_, CargoKind) = (frame?, section.kind);
            let contents = frame_as_json(kind, &frame)
                .unwrap_or_else(|| serde_json::json!({ "base64": STANDARD.encode(&frame) }));
            let line = serde_json::json!({
                "from": index.from, "to": index.to, "kind": kind.to_string(), "name": section.name,
                "node": section.node, "contents": contents,
            });
            print(&format!("{line}\n"))?;
        }
    }
    Ok(())
}

impl Description {
    fn text(&self, sites: &Sites) -> String {
        let Self { mesh, signer, .. } = self;
        let [from, to] = [&self.from, &self.to].map(|cell| sites.name(cell));
        let name =
            self.signer_name.as_deref().map(|name| format!("{} ", shown(name))).unwrap_or_default();
        let privacy = if self.is_clear { "data in the clear" } else { "data encrypted" };
        let way = if self.is_one_way { ", one-way" } else { "" };
        let mut text = format!(
            "bundle from {from} for {to}: {}, intact, {privacy}{way}\npacked: {}\nsigned by: the node {name}{signer}\n\
             mesh: {mesh}\ncontents: {}\n",
            bytes(self.bytes),
            rfc3339(self.packed),
            listed(&self.contents),
        );
        for Declared { key, change, writer, written, components } in
            self.declarations.iter().take(MAX_LISTED)
        {
            let _ = writeln!(
                text,
                "  {change} {} (signed by {}, {})",
                shown(key),
                writer.short(),
                rfc3339(*written)
            );
            components.iter().for_each(|component| _ = writeln!(text, "    {component}"));
        }
        if let more @ 1.. = self.declarations.len().saturating_sub(MAX_LISTED) {
            let _ = writeln!(text, "  and {more} more; --json lists all");
        }
        text += &labelled("left out", &self.omitted);
        let Some(here) = &self.here else { return text };
        let verdict = match &here.arrival {
            BundleArrival::New => {
                format!("new; it changes {} of the declarations", here.changes.len())
            }
            BundleArrival::Repeated => "taken before".into(),
            BundleArrival::Outdated { last } => {
                format!("older than the last one, packed at {}", rfc3339(*last))
            }
            BundleArrival::Other(value) => value.to_string(),
        };
        text + &format!("on this node: {verdict}\n")
            + &labelled("its revocations drop", &here.dropped)
    }
}
