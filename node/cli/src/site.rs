//! `wattle site`, and the flags with which other commands name a site.

mod add;
mod args;
pub(crate) mod flag;
mod ls;
mod rename;
mod roster;
mod show;

use anyhow::Result;
use clap::Subcommand;

pub(crate) use self::add::find_or_add;
pub(crate) use self::args::{SiteArgs, SiteLabel, declared_app, listed};
pub(crate) use self::flag::resolve_flags;
pub(crate) use self::roster::{SiteRef, fetch_roster, quoted, record_name};

#[derive(Subcommand)]
pub(super) enum SiteVerb {
    /// List all sites, with their machines.
    Ls(ls::Ls),
    /// Show a site and each of its machines, also those that are off.
    Show(show::Show),
    /// Add a site, and print the invitation for its machines.
    Add(add::Add),
    /// Give a site another name. Its id, data and machines stay as they are.
    Rename(rename::Rename),
}

impl SiteVerb {
    pub(super) async fn run(self) -> Result<()> {
        match self {
            Self::Ls(verb) => verb.run().await,
            Self::Show(verb) => verb.run().await,
            Self::Add(verb) => verb.run().await,
            Self::Rename(verb) => verb.run().await,
        }
    }
}
