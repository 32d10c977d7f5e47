//! `wattle bundle pack`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Parser};
use serde_json::{Value, json};
use wattle_contracts::bundle::Index;
use wattle_contracts::id::CellName;
use wattle_node_api::{BundlesReply, Client, PackReport, PackRequest};
use wattle_node_bundle::{Stick, StickWriter};

use super::new_site::{Declared, NewSite};
use super::sites::Sites;
use super::{labelled, listed, transfer};
use crate::output::print_outcome;
use crate::site::NamedSite;
use crate::store::bytes;
use crate::{NodeArgs, units};

/// Write what the other side of an air gap lacks to a stick.
///
/// The bundle replaces this site's earlier one for the same destination. Nothing counts as delivered until an answer confirms it.
#[derive(Args)]
pub(crate) struct Pack {
    /// The mounted stick, or any other folder.
    #[arg(value_name = "STICK")]
    stick: PathBuf,
    /// The site that the bundle is for. Repeatable. Default: all that this site exchanges bundles with, except online ones that are connected.
    #[arg(long = "for", value_name = "SITE")]
    sites: Vec<NamedSite>,
    /// No answer can come back, as behind a data diode: repeat recent messages and logs, and then forget them.
    #[arg(long)]
    one_way: bool,
    /// With --one-way: the age up to which messages and logs are repeated.
    #[arg(long, value_name = "TIME", default_value = "30d", requires = "one_way", value_parser = units::lifetime)]
    since: Duration,
    #[command(flatten)]
    options: PackOptions,
    #[command(flatten)]
    node: NodeArgs,
    #[command(flatten)]
    new_site: NewSite,
}

/// The flags of every command that packs.
#[derive(Parser, Clone)]
pub(crate) struct PackOptions {
    /// Write at most this much (4 KiB or more), the most important things first. The rest follows with later bundles.
    #[arg(long, value_name = "SIZE", value_parser = units::size(1, 4096..=1 << 50))]
    pub(super) max_size: Option<u64>,
    /// The largest file. FAT32 allows less than 4 GiB.
    #[arg(long, value_name = "SIZE", default_value = "1GiB", value_parser = units::size(1, 4096..=Index::MAX_PART))]
    pub(super) part_size: u64,
    /// Don't encrypt messages, data and logs, so that guards can read them. So can anybody who finds the stick. In a hardened mesh,
    /// this needs an admin.
    #[arg(long)]
    pub(super) clear: bool,
}

/// The report of a stick that was written, perhaps with `errors`.
pub(crate) struct PackOutcome {
    pub(crate) json: Value,
    pub(crate) text: String,
    pub(crate) errors: Vec<String>,
}

impl Pack {
    /// The command that sets up `new_site`, with the default of every other flag.
    pub(crate) fn of_new_site(stick: &Path, new_site: NewSite, node: &NodeArgs) -> Result<Self> {
        Ok(Self {
            stick: stick.into(),
            sites: Vec::new(),
            one_way: false,
            since: Duration::ZERO,
            options: PackOptions::try_parse_from(["pack"])?,
            node: node.clone(),
            new_site,
        })
    }

    pub(super) async fn run(self) -> Result<()> {
        let PackOutcome { json, text, errors } = self.write().await?;
        print_outcome(self.node.json, &json, &text)?;
        fail_with(errors)
    }

    /// Writes the stick.
    pub(crate) async fn write(&self) -> Result<PackOutcome> {
        let stick = Stick::open(&self.stick)?;
        let client = self.node.client()?;
        let mut sites = Sites::fetch(&client).await;
        let others = self.sites.iter().filter(|site| Some(*site) != self.new_site.site.as_ref());
        let mut cells = others.map(|site| sites.find(site)).collect::<Result<Vec<_>>>()?;
        if cells.is_empty() && self.new_site.site.is_none() {
            cells = peers(&client.get("/v1/bundles").await?, &sites)?;
        }

        let mut writer = stick.writer()?;
        let declared =
            self.new_site.prepare(&self.node, &sites, &stick, self.options.clear).await?;
        let new_cell = declared.as_ref().map(Declared::cell);
        if new_cell.is_some_and(|cell| sites.get(cell).is_none()) {
            sites = Sites::fetch(&client).await;
        }
        cells.retain(|cell| Some(cell) != new_cell);
        cells.extend(new_cell.cloned());

        let one_way_seconds = self.one_way.then_some(self.since.as_secs());
        let requests = cells.into_iter().map(|to| {
            let from_nothing = Some(&to) == new_cell;
            PackRequest { one_way_seconds, from_nothing, ..self.options.request(to) }
        });
        let mut packed = Packed::default();
        packed.pack_all(&client, &sites, &mut writer, requests.collect()).await;
        if let Some(report) = packed.reports.last_mut().filter(|_| self.options.clear) {
            let found = stick.indexes()?.into_iter();
            let encrypted =
                found.filter(|one| one.read.as_ref().is_ok_and(|(_, index)| !index.is_clear));
            report.warnings.extend(encrypted.map(|one| {
                format!(
                    "guards can't read the earlier bundle {}: delete it, and pack again",
                    one.path.display()
                )
            }));
        }

        let mut prepared = None;
        if let Some(site) = declared
            && packed.reports.iter().any(|report| report.to == *site.cell())
        {
            match site.commit(&stick) {
                Ok(report) => prepared = Some(report),
                Err(error) => packed.errors.push(format!("{error:#}; pack the stick again")),
            }
        }

        let Packed { reports, errors } = &packed;
        let json = json!({ "packed": reports, "new_site": prepared, "errors": errors });
        let text = packed.text(&sites) + &prepared.map(|site| site.text()).unwrap_or_default();
        Ok(PackOutcome { json, text, errors: packed.errors })
    }
}

impl PackOptions {
    pub(super) fn request(&self, to: CellName) -> PackRequest {
        let Self { max_size, part_size, clear } = *self;
        PackRequest {
            to,
            max_size,
            part_size,
            clear,
            one_way_seconds: None,
            from_nothing: false,
            not_taken: None,
            clear_index: None,
        }
    }

    /// The request for a site's answer to the newest bundle of its office. Guards that have read one will read the other.
    pub(super) fn answer_to_office(&self, bundle: &transfer::Bundle) -> PackRequest {
        let clear_index = bundle.index.is_clear.then(|| STANDARD.encode(&bundle.file));
        let clear = self.clear || bundle.index.is_clear;
        PackRequest { clear, clear_index, ..self.request(bundle.index.from.clone()) }
    }
}

/// The bundles that a command has packed, and what has failed.
#[derive(Default)]
pub(super) struct Packed {
    pub(super) reports: Vec<PackReport>,
    pub(super) errors: Vec<String>,
}

impl Packed {
    /// Packs a bundle for each request. They share their size limit, and one that fails does not stop the others.
    pub(super) async fn pack_all(
        &mut self,
        client: &Client,
        sites: &Sites,
        writer: &mut StickWriter,
        requests: Vec<PackRequest>,
    ) {
        let count = requests.len() as u64;
        let mut used = 0;
        for (mut request, left) in requests.into_iter().zip((1..=count).rev()) {
            request.max_size = request.max_size.map(|all| all.saturating_sub(used) / left);
            let name = sites.name(&request.to);
            match transfer::pack(client, writer, &request).await {
                Ok(report) => {
                    let lacks = |what| format!("the bundle for {name} lacks {what}");
                    self.errors.extend(report.failures.iter().map(lacks));
                    used += report.bytes;
                    self.reports.push(report);
                }
                Err(error) => {
                    self.errors.push(format!("can't pack a bundle for {name}: {error:#}"))
                }
            }
        }
    }

    pub(super) fn text(&self, sites: &Sites) -> String {
        let lines = |report: &PackReport| {
            let (size, contents) = (bytes(report.bytes), listed(&report.contents));
            format!("packed {size} for {}: {contents}\n", sites.name(&report.to))
                + &labelled("left for the next trip", &report.left_out)
                + &labelled("warning", &report.warnings)
        };
        self.reports.iter().map(lines).collect()
    }
}

/// Fails if there are any `errors`.
pub(crate) fn fail_with(errors: Vec<String>) -> Result<()> {
    if errors.is_empty() { Ok(()) } else { bail!("{}", errors.join("\n")) }
}

/// The cells that the responding node's cell exchanges bundles with.
fn peers(reply: &BundlesReply, sites: &Sites) -> Result<Vec<CellName>> {
    let peers = reply.sites.iter().filter_map(|one| match &reply.cell {
        own if *own == one.site => Some(one.via.clone()),
        own => (*own == one.via && !one.needs_no_stick()).then(|| one.site.clone()),
    });
    let peers: Vec<CellName> = peers.collect();
    if peers.is_empty() {
        bail!(
            "the site {} exchanges bundles with no other; declare an offline site first: wattle \
             bundle offline SITE. For an online site that is connected, add --for SITE",
            sites.name(&reply.cell)
        );
    }
    Ok(peers)
}
