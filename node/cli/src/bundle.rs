//! `wattle bundle`: carries apps, data and logs across an air gap.

mod new_site;
mod offline;
mod pack;
mod settle;
mod setup;
mod show;
mod sites;
mod status;
mod sync;
mod transfer;
mod watch;

use anyhow::Result;
use clap::Subcommand;
use wattle_node_api::CargoCount;

pub(crate) use self::new_site::NewSite;
pub(crate) use self::pack::{Pack, fail_with};
pub(crate) use self::status::offline_sites;
pub(crate) use self::watch::watch;
use crate::output::shown;

#[derive(Subcommand)]
pub(super) enum BundleVerb {
    Pack(Box<pack::Pack>),
    Show(Box<show::Show>),
    Sync(Box<sync::SyncVerb>),
    Setup(Box<setup::Setup>),
    Status(Box<status::Status>),
    Offline(Box<offline::Offline>),
    Online(Box<offline::Online>),
}

impl BundleVerb {
    pub(super) async fn run(self) -> Result<()> {
        match self {
            Self::Pack(verb) => verb.run().await,
            Self::Show(verb) => verb.run().await,
            Self::Sync(verb) => verb.run().await,
            Self::Setup(verb) => verb.run().await,
            Self::Status(verb) => verb.run().await,
            Self::Offline(verb) => verb.run().await,
            Self::Online(verb) => verb.run().await,
        }
    }
}

/// The contents of a bundle in words.
fn listed(contents: &[CargoCount]) -> String {
    let texts: Vec<&str> = contents.iter().map(|one| one.text.as_str()).collect();
    if texts.is_empty() { "nothing new".into() } else { texts.join(", ") }
}

/// One line for each of `texts`, after `label`.
fn labelled(label: &str, texts: &[String]) -> String {
    texts.iter().map(|text| format!("{label}: {}\n", shown(text))).collect()
}
