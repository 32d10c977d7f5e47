//! The parts that all `wattle site` commands share: reading the roster, naming a site, and asking before a change.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use http::Method;
use wattle_contracts::id::{CellName, IdError, SiteName};
use wattle_contracts::record::{Site, SiteRecord as _};
pub(crate) use wattle_mesh_core::roster::quoted;
use wattle_node_api::signing::Asked;
use wattle_node_api::{
    ChangeReply, Client, ClientError, MemberInfo, RosterSiteInfo, SiteChange, SiteChanges,
    SitesReply,
};

use super::lookalike::with_suggestion;
use crate::deploy::{confirm, is_interactive};
use crate::output::shown;

/// A site as an operator names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NamedSite {
    /// By its name or its id. An open site takes precedence over a closed one.
    Name(SiteName),
    /// By its id alone, as `cell=ID`.
    Id(CellName),
}

impl NamedSite {
    /// The site that this names.
    pub(crate) fn find<'a>(&self, roster: &'a SitesReply) -> Result<&'a RosterSiteInfo> {
        let id = match self {
            Self::Name(name) => {
                roster.names().find(name).map_err(|error| with_suggestion(roster, error))?.clone()
            }
            Self::Id(id) => id.clone(),
        };
        roster.site(&id).with_context(|| format!("no site has the id {id}; see: wattle site ls"))
    }

    /// Like [`Self::find`], but refuses a closed site.
    pub(crate) fn find_open<'a>(&self, roster: &'a SitesReply) -> Result<&'a RosterSiteInfo> {
        let site = self.find(roster)?;
        ensure!(
            site.closed_at.is_none(),
            "the site `{}` is closed, which is permanent; to open a new site with its name: wattle \
             site add {}",
            site.name,
            quoted(&site.name)
        );
        Ok(site)
    }
}

impl FromStr for NamedSite {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        match text.split_once('=') {
            Some((CellName::LABEL, id)) => id.parse().map(Self::Id),
            _ => text.parse().map(Self::Name),
        }
    }
}

impl fmt::Display for NamedSite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(&quoted(name)),
            Self::Id(id) => write!(f, "{}={id}", CellName::LABEL),
        }
    }
}

/// The flag of a command that shows its consequences first.
#[derive(Args)]
pub(crate) struct Consent {
    /// Don't ask for confirmation.
    #[arg(long, short)]
    yes: bool,
}

impl Consent {
    /// Prints the `consequences` on standard error, and fails unless the operator accepts them.
    pub(crate) fn ask(&self, consequences: &str) -> Result<()> {
        for line in consequences.lines() {
            eprintln!("{}", shown(line));
        }
        if self.yes {
            return Ok(());
        }

        ensure!(is_interactive(), "nothing was changed; confirm with --yes");
        confirm()
    }
}

/// Reads the roster from a node.
pub(crate) async fn fetch_roster(client: &Client) -> Result<SitesReply, ClientError> {
    client.get("/v1/sites").await
}

/// Records the name of the site `id`, which `is_new` if the roster does not have it yet.
pub(crate) async fn record_name(
    client: &Client,
    id: &CellName,
    name: &SiteName,
    is_new: bool,
) -> Result<ChangeReply, ClientError> {
    let asked = Asked::record(Site::key(id), Site { name: name.clone() }.to_body());
    let change = SiteChange { id: id.clone(), is_new, name: Some(name.clone()), values: None };
    let changes = SiteChanges { sites: vec![change], ..SiteChanges::default() };
    client.declare(Method::PATCH, "/v1/sites", &changes, &asked).await
}

/// The name of a member, or else its short id.
pub(crate) fn member_name(member: &MemberInfo) -> String {
    member.name.as_deref().map_or_else(|| member.id.short(), shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_is_named_by_its_name_or_as_a_label() {
        assert_eq!("0042".parse(), Ok(NamedSite::Name("0042".parse().unwrap())));
        assert_eq!("cell=north".parse(), Ok(NamedSite::Id("north".parse().unwrap())));
        assert!("line=3".parse::<NamedSite>().is_err());
    }
}
