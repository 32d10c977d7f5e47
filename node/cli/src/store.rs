//! `wattle store`.

mod assign;
pub(crate) mod awaited;
mod backup;
mod check;
mod conflicts;
mod copy;
#[cfg(feature = "sqlite")]
mod databases;
#[cfg(feature = "sqlite")]
mod export;
#[cfg(feature = "sqlite")]
mod formats;
pub(crate) mod history;
#[cfg(feature = "sqlite")]
mod import;
mod ls;
pub(crate) mod moment;
mod mv;
pub(crate) mod office_copy;
mod progress;
pub(crate) mod replicas;
pub(crate) mod restore;
mod rm;
pub(crate) mod scratch;
mod sites;
mod take_over;
mod upload;

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use clap::Subcommand;
use wattle_contracts::id::NodeId;
use wattle_contracts::wire::reasons::Reason;
use wattle_node_api::{MemberStatus, Names, NodeInfo, NodesReply};

pub(crate) use self::sites::{closed_namesake, declared_stores, find_store, query_string};
use crate::kv::KvVerb;
use crate::sql::Sql;

#[derive(Subcommand)]
pub(super) enum StoreVerb {
    /// List the stores and their nodes or replicas, including the stores of removed apps.
    Ls(ls::Ls),
    Sql(Sql),
    /// Read and change the keys of a key-value store.
    #[command(subcommand)]
    Kv(KvVerb),
    /// Move a store and its data to another node. Apps keep using it meanwhile.
    ///
    /// A store with `per` moves within the site of that node.
    Mv(mv::Mv),
    /// Make a node the home of its site's store, without moving any data.
    ///
    /// The store continues with the data that this node has, or starts empty. Use it if the home is gone for good or has
    /// left the site, or if a site has two homes. Other homes keep their data as unused copies.
    Assign(assign::Assign),
    /// Continue a replicated store that has no quorum, or switch it to a copy that was set aside.
    ///
    /// Writes that only the missing nodes have are lost. If those nodes return, they are fenced: they set their data
    /// aside, and get a new copy. Exits with status 0 once the store serves. For a store without replicas, it confirms
    /// the data of a home that was restored from a backup.
    TakeOver(take_over::TakeOver),
    /// List the keys or objects of an each-side store that were written on several sides at once.
    ///
    /// The latest write is kept. The others are listed until the key is written again or deleted. `--json` has whole values.
    Conflicts(conflicts::Conflicts),
    /// Copy a store to another provider, embedded or external, and optionally switch apps to it.
    ///
    /// Apps keep using FROM meanwhile. Between key-value stores, running the command again writes only the differences.
    /// An SQL, blob or each-side store is copied as a snapshot, through a temporary file on this machine.
    Copy(copy::Copy),
    /// Write the data of one store to a file, while apps use it.
    ///
    /// The backup of an embedded store is a snapshot. The keys of an external store are read one by one.
    Backup {
        #[command(flatten)]
        verb: backup::Backup,
        #[command(flatten)]
        past: moment::MomentArg,
    },
    /// Take a store back to before a migration or to a time, or fill it from a backup.
    ///
    /// Without a file, it first shows what each site would discard, and can be undone. A site with other writes than those
    /// keeps its data. Exits with status 0 if all selected sites have gone back.
    ///
    /// A file is verified before anything is changed. Apps keep running, and see the data as it arrives.
    Restore(restore::Restore),
    /// Bring an SQLite file, an SQL dump or CSV into a store.
    ///
    /// A file or a dump becomes the database. CSV with --table adds and updates rows by their key, and writes only those that
    /// differ. A key-value store takes CSV with the columns `key` and `value`, and every store takes a
    /// backup. An import is atomic; one that can't be needs --allow-partial.
    #[cfg(feature = "sqlite")]
    Import(import::Import),
    /// Write a database as an SQLite file or an SQL dump, or a table or keys as CSV.
    ///
    /// Apps keep running. In CSV, an apostrophe marks each text that a spreadsheet would take for a formula or a number, and
    /// `wattle store import` removes it.
    #[cfg(feature = "sqlite")]
    Export {
        #[command(flatten)]
        verb: export::Export,
        #[command(flatten)]
        past: moment::MomentArg,
    },
    /// Show the times to which a store can be restored, and the age of its read-only copies.
    ///
    /// They come from `history` and `copies` in the manifest. To read an earlier state, add --at to `store sql`,
    /// `store kv get` or `store backup`.
    History(history::History),
    /// Delete the data of a store that no app declares any more.
    Rm(rm::Rm),
    /// Read all stored data on all nodes, and compare it with its checksums and with the other replicas.
    ///
    /// Exits with status 1 if something is damaged or could not be checked. Apps keep running. If no node runs on the data
    /// folder, only that folder is checked.
    Check(check::Check),
    /// Remove the damaged data of a store, and keep the rest.
    ///
    /// Damaged keys and objects are deleted. A damaged SQL database is set aside, and starts empty. A damaged replica
    /// is copied again from the other ones instead.
    Repair(check::Repair),
}

impl StoreVerb {
    pub(super) async fn run(self) -> Result<()> {
        match self {
            Self::Ls(verb) => verb.run().await,
            Self::Sql(verb) => verb.run().await,
            Self::Kv(verb) => verb.run().await,
            Self::Mv(verb) => verb.run().await,
            Self::Assign(verb) => verb.run().await,
            Self::TakeOver(verb) => verb.run().await,
            Self::Conflicts(verb) => verb.run().await,
            Self::Copy(verb) => verb.run().await,
            Self::Backup { mut verb, past } => {
                verb.at.moment = past.moment;
                verb.run().await
            }
            Self::Restore(verb) => verb.run().await,
            #[cfg(feature = "sqlite")]
            Self::Import(verb) => verb.run().await,
            #[cfg(feature = "sqlite")]
            Self::Export { mut verb, past } => {
                verb.at.moment = past.moment;
                verb.run().await
            }
            Self::History(verb) => verb.run().await,
            Self::Rm(verb) => verb.run().await,
            Self::Check(verb) => verb.run().await,
            Self::Repair(verb) => verb.run().await,
        }
    }
}

/// Finds a node by its name, its id, or a prefix or suffix of its id.
fn find_node<'n>(nodes: &'n NodesReply, text: &str) -> Result<&'n NodeInfo> {
    // A name comes first: a short one is often the end of some id as well.
    let is_name = nodes.nodes.iter().any(|node| node.name.as_deref() == Some(text));
    let is_meant = |node: &&NodeInfo| {
        if is_name {
            return node.name.as_deref() == Some(text);
        }
        let id = node.id.to_string();
        id.starts_with(text) || id.ends_with(text)
    };
    let mut found: Vec<&NodeInfo> = nodes.nodes.iter().filter(is_meant).collect();
    // A new machine may have the name of one that has left, and was never revoked.
    if is_name && found.iter().any(|node| node.status != MemberStatus::Left) {
        found.retain(|node| node.status != MemberStatus::Left);
    }
    match found.as_slice() {
        [node] => Ok(node),
        [] => bail!("no node of this mesh matches `{text}`; see: wattle node ls"),
        several => {
            let ids: Vec<String> = several.iter().map(|node| node.id.to_string()).collect();
            bail!("`{text}` may be {}: give more of the id", ids.join(" or "))
        }
    }
}

/// Whether a node can be queried now.
fn is_there(nodes: &NodesReply, id: NodeId) -> bool {
    let node = nodes.nodes.iter().find(|node| node.id == id);
    node.is_some_and(|node| node.is_self || node.status == MemberStatus::Alive)
}

/// Reports the nodes whose data is unknown, grouped by reason.
fn name_unanswered(failed: &[(NodeId, String)], names: &Names) {
    let mut reasons: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (node, why) in failed {
        let why = Reason::NodeFailed(*node).detail_in(why).unwrap_or(why);
        reasons.entry(why.into()).or_default().push(names.short(*node));
    }
    for (why, nodes) in reasons {
        eprintln!("left out: the data on {}: {why}", nodes.join(", "));
    }
}

/// Formats a size in bytes.
pub(crate) fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    let (mut rest, mut unit) = (count, None);
    for name in UNITS {
        if rest < 10_240 && (unit.is_some() || rest < 1024) {
            break;
        }
        (rest, unit) = (rest / 1024, Some(name));
    }
    format!("{rest} {}", unit.unwrap_or("B"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_shown_in_a_suitable_unit() {
        let all = [0, 1023, 1024, 5 << 20, 20 << 20, 3 << 30, 12 << 30].map(bytes);
        assert_eq!(all, ["0 B", "1023 B", "1 KiB", "5120 KiB", "20 MiB", "3072 MiB", "12 GiB"]);
    }
}
