//! `wattle site`, and the flags with which other commands name a site.

mod add;
mod args;
mod close;
mod confirm;
mod cost;
mod export;
pub(crate) mod flag;
mod gateways;
mod import;
mod lookalike;
mod ls;
mod mv;
mod rebuild;
mod rename;
mod roster;
mod set;
pub(crate) mod sheet;
mod show;
mod survey;
mod values;

use anyhow::Result;
use clap::Subcommand;

pub(crate) use self::add::find_or_add;
pub(crate) use self::args::{SiteArgs, SiteLabel, declared_app, listed};
pub(crate) use self::flag::resolve_flags;
pub(crate) use self::roster::{Consent, NamedSite, fetch_roster, member_name, quoted, record_name};
pub(crate) use self::survey::fetch_machines;
pub(crate) use self::values::KnownValues;

#[derive(Subcommand)]
pub(super) enum SiteVerb {
    /// List all sites, with their machines.
    Ls(ls::Ls),
    /// Show a site, its values, each of its machines, and the bytes on its line and disks.
    Show(show::Show),
    /// Show the URL of a site, the machine that has its address, and its certificate.
    Gateways(gateways::Gateways),
    /// Set values of a site, which apps read with `{ from_site = "NAME" }`.
    Set(set::Set),
    /// Remove values of a site, so that the apps' defaults apply.
    Unset(set::Unset),
    /// Add sites and set their values from a CSV file. It shows the difference first.
    ///
    /// An empty cell removes the value. Sites and values that the file does not name stay as they are. If any row is
    /// refused, nothing is changed.
    Import(import::Import),
    /// Print the open sites and their values as CSV, which `wattle site import` reads.
    Export(export::Export),
    /// Add a site, and print the invitation for its machines.
    Add(add::Add),
    /// Give a site another name. Its id, data and machines stay as they are.
    Rename(rename::Rename),
    /// Move a machine to another site. It hands its replicas over first.
    Move(mv::Move),
    /// Bind the machines of a site to the labels that only they have stated so far.
    Confirm(confirm::Confirm),
    /// Replace all machines of a site, as after a fire, and continue from the newest copy of its data.
    ///
    /// Revokes the old machines, and prints the invitation for new ones. Running it again never revokes those.
    Rebuild(rebuild::Rebuild),
    /// Close a site for good: deliver its messages, keep its data readable at the office, and revoke its machines.
    ///
    /// A site without contact stays `closing` until it has handed everything over. Run the command again then.
    Close(close::Close),
}

impl SiteVerb {
    pub(super) async fn run(self) -> Result<()> {
        match self {
            Self::Ls(verb) => verb.run().await,
            Self::Show(verb) => verb.run().await,
            Self::Gateways(verb) => verb.run().await,
            Self::Set(verb) => verb.run().await,
            Self::Unset(verb) => verb.run().await,
            Self::Import(verb) => verb.run().await,
            Self::Export(verb) => verb.run().await,
            Self::Add(verb) => verb.run().await,
            Self::Rename(verb) => verb.run().await,
            Self::Move(verb) => verb.run().await,
            Self::Confirm(verb) => verb.run().await,
            Self::Rebuild(verb) => verb.run().await,
            Self::Close(verb) => verb.run().await,
        }
    }
}
