//! The value of `--site`, `--cell` and `--from-site`.
//!
//! Labels and stores carry a site's id, and only a node knows the id of a name. The flags are therefore resolved once,
//! between parsing and running a command, so that no command has to know about names.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use anyhow::Result;
use clap::{ArgMatches, FromArgMatches as _};
use wattle_contracts::id::{CellName, SiteName};
use wattle_contracts::record::StoreSite;
use wattle_mesh_core::roster::NameError;
use wattle_node_api::Client;

use super::args::SiteLabel;
use super::lookalike::with_suggestion;
use super::roster::fetch_roster;
use crate::NodeArgs;
use crate::node_args::socket_of;

/// The id of the argument `--cell`.
pub(crate) const CELL: &str = "site_cell";

/// The id of the argument `--site`.
pub(crate) const SITE: &str = "site_label";

/// The id of the argument `--from-site`.
pub(crate) const FROM_SITE: &str = "from_site";

/// A site as it was typed. Its clones share the id that [`resolve_flags`] finds.
#[derive(Debug, Clone)]
pub(crate) struct SiteFlag {
    typed: SiteLabel,
    lookup: Lookup,
    id: Arc<OnceLock<CellName>>,
}

/// The way in which the typed text is looked up in the roster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lookup {
    /// It is the value of a label.
    Never,
    /// It is a name only if no site has it as its id, so that it keeps its meaning in scripts.
    UnlessId,
    /// It is a name, or else an id.
    Always,
}

impl SiteFlag {
    /// Parses the value of `--cell`.
    pub(crate) fn cell(text: &str) -> Result<Self, &'static str> {
        Ok(Self::new(CellName::LABEL, text, Lookup::UnlessId))
    }

    /// Parses the value of `--site`.
    pub(crate) fn site(text: &str) -> Result<Self, &'static str> {
        match text.split_once('=') {
            Some((label, value)) if !label.is_empty() && !value.is_empty() => {
                Ok(Self::new(label, value, Lookup::Never))
            }
            None if !text.is_empty() => Ok(Self::new(CellName::LABEL, text, Lookup::Always)),
            _ => Err("expected a site's name, or LABEL=VALUE such as line=3"),
        }
    }

    /// Parses the value of `--from-site`. That of a store without `per` is empty.
    pub(crate) fn site_or_none(text: &str) -> Result<Self, &'static str> {
        if text == "none" { Ok(Self::new("", "", Lookup::Never)) } else { Self::site(text) }
    }

    /// The flag for the site of a store.
    pub(crate) fn of(site: &StoreSite) -> Self {
        Self::new(&site.label, &site.value, Lookup::Never)
    }

    /// The label and its value.
    pub(crate) fn label(&self) -> SiteLabel {
        let value = self.id.get().map_or_else(|| self.typed.value.clone(), ToString::to_string);
        SiteLabel { label: self.typed.label.clone(), value }
    }

    /// The name or value as it was typed.
    pub(crate) fn typed(&self) -> &str {
        &self.typed.value
    }

    fn new(label: &str, value: &str, lookup: Lookup) -> Self {
        let typed = SiteLabel { label: label.into(), value: value.into() };
        Self { typed, lookup, id: Arc::default() }
    }

    async fn resolve(&self, client: &Client) -> Result<()> {
        let as_id = self.typed.value.parse::<CellName>().ok();
        let roster = match fetch_roster(client).await {
            Ok(roster) => roster,
            // An older node knows only ids. Any other failure is the command's to report.
            Err(_) if as_id.is_some() => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        let is_id = as_id.as_ref().is_some_and(|id| roster.site(id).is_some());
        if is_id && self.lookup == Lookup::UnlessId {
            return Ok(());
        }

        let name: SiteName = self.typed.value.parse()?;
        match roster.names().find(&name) {
            Ok(id) => _ = self.id.set(id.clone()),
            // Data and copies may be left of a site that no record names. The command knows those.
            Err(NameError::Unknown(_)) if as_id.is_some() && self.lookup == Lookup::UnlessId => {}
            Err(error) => return Err(with_suggestion(&roster, error)),
        }
        Ok(())
    }
}

/// Finds the ids of the sites that the flags of the parsed command name.
pub(crate) async fn resolve_flags(matches: &ArgMatches) -> Result<()> {
    let commands = std::iter::successors(Some(matches), |outer| Some(outer.subcommand()?.1));
    let Some(command) = commands.last() else { return Ok(()) };
    let flags =
        [CELL, SITE, FROM_SITE].map(|id| command.try_get_one::<SiteFlag>(id).ok().flatten());
    for flag in flags.into_iter().flatten().filter(|flag| flag.lookup != Lookup::Never) {
        flag.resolve(&client_of(command)?).await?;
    }
    Ok(())
}

/// The client of the node that a command connects to, or whose data folder it reads.
fn client_of(command: &ArgMatches) -> Result<Client> {
    // Only a build with debug assertions reports an unknown argument as an error.
    let has_node_flags = command.try_contains_id("api_address").is_ok()
        && matches!(command.try_contains_id("json"), Ok(true));
    match command.try_get_one::<PathBuf>("data") {
        Ok(Some(data)) if !has_node_flags => Ok(Client::new(&socket_of(data), None)),
        _ => NodeArgs::from_arg_matches(command)?.client(),
    }
}
