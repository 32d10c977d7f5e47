//! `wattle store rm`.

use std::collections::BTreeSet;
use std::io::{BufRead as _, IsTerminal as _};

use anyhow::{Result, bail, ensure};
use clap::Args;
use futures::TryStreamExt as _;
use serde_json::json;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_node_api::{DeleteStatus, DeleteStore, Names, NodesReply, StoreState};

use super::ls::{Row, stored, stored_in};
use super::sites::StoreScope;
use super::{bytes, is_there, name_unanswered};
use crate::NodeArgs;
use crate::output::{print, print_json, shown};
use crate::questions::Asker;
use crate::site::SiteArgs;

#[derive(Args)]
pub(crate) struct Rm {
    /// The store.
    #[arg(value_name = "APP/STORE")]
    store: ComponentId,
    /// For a declared store, delete the old copies and unused data on nodes other than its home.
    #[arg(long)]
    copies: bool,
    /// Don't ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

impl Rm {
    pub(super) async fn run(self) -> Result<()> {
        let nodes: NodesReply = self.node.client()?.get("/v1/nodes").await?;
        let mut scope = StoreScope::new(&self.site, &self.node.client()?, &nodes).await?;
        if scope.site.is_some() {
            // A tiebreaker keeps its copies outside the site.
            scope.add_replicated(&self.node.client()?, Some(&self.store.app)).await?;
        }
        let (rows, names) = (self.find(&scope, &nodes).await?, nodes.names());
        let is_declared = rows
            .iter()
            .any(|row| !matches!(row.state, StoreState::Undeclared | StoreState::Fenced));
        ensure!(
            !is_declared || self.copies,
            "an app declares `{0}`: take it out of the app first, or remove the app (wattle rm \
             {1}); to delete copies on nodes other than its home, use --copies",
            self.store,
            self.store.app
        );
        let rows: Vec<Row> = rows
            .into_iter()
            .filter(|row| {
                matches!(row.state, StoreState::Undeclared | StoreState::Fenced | StoreState::Copy)
            })
            .collect();
        ensure!(
            !rows.is_empty(),
            "no node that can be reached has data of `{}` to delete",
            self.store
        );
        self.confirm(&rows, &names)?;
        let (asker, request) =
            (Asker::new(&self.node, &nodes)?, DeleteStore { copies: self.copies });
        let mut deleted = Vec::new();
        for row in &rows {
            let lines = asker
                .ask::<DeleteStatus, _>(
                    row.node,
                    row.kept_as.as_ref().unwrap_or(&self.store),
                    "delete-store",
                    &request,
                )
                .await?;
            match lines.try_collect::<Vec<_>>().await?.pop() {
                Some(DeleteStatus::Deleted { .. }) => deleted.push(row.node),
                Some(DeleteStatus::Failed { why }) => {
                    bail!("node {}: {why}", names.short(row.node))
                }
                None => bail!("node {} stopped responding", names.short(row.node)),
            }
            if !self.node.json {
                print(&format!("deleted {} on {}\n", self.store, names.short(row.node)))?;
            }
        }
        if self.node.json {
            print_json(&json!({ "store": self.store, "deleted_on": deleted }))
        } else {
            Ok(())
        }
    }

    /// The data of the store within `scope`. Fails unless all its replicas can be deleted.
    async fn find(&self, scope: &StoreScope, nodes: &NodesReply) -> Result<Vec<Row>> {
        let (app, names) = (Some(&self.store.app), nodes.names());
        let (mut rows, mut failed) = stored_in(scope, &self.node, nodes, app).await?;
        rows.retain(|row| row.store == self.store);
        let others: BTreeSet<NodeId> =
            rows.iter().flat_map(|row| &row.other_replicas).copied().collect();
        // A site's tiebreaker is outside the site.
        let is_outside = |node| others.contains(&node) && !scope.has_node(node);
        let (mut outside, unanswered) = stored(&self.node, nodes, app, is_outside).await?;
        outside.retain(|row| row.store == self.store && scope.has_data(row.site.as_ref(), None));
        rows.extend(outside);
        failed.extend(unanswered);
        let is_away =
            |node: &NodeId| !is_there(nodes, *node) || failed.iter().any(|(id, _)| id == node);
        let away: Vec<NodeId> = others.into_iter().filter(is_away).collect();
        ensure!(
            away.is_empty(),
            "`{}` also has replicas that can't be reached, on {}, so nothing was deleted: they would bring the data back. \
             Start each of those nodes, or revoke it if it is gone for good (wattle revoke NODE)",
            self.store,
            shown(&names.all(&away))
        );
        name_unanswered(&failed, &names);
        let absent = nodes.nodes.iter().map(|node| node.id);
        let absent: Vec<NodeId> =
            absent.filter(|node| scope.has_node(*node) && !is_there(nodes, *node)).collect();
        if !absent.is_empty() {
            eprintln!(
                "left out: any data on {}, which can't be reached",
                shown(&names.all(&absent))
            );
        }
        Ok(rows)
    }

    /// Prompts for confirmation on a terminal; otherwise `--yes` is required.
    fn confirm(&self, rows: &[Row], names: &Names) -> Result<()> {
        if self.yes {
            for row in rows.iter().filter(|row| row.only_copy) {
                eprintln!(
                    "deleting the only copy of writes that `{}` may lack, on node {}",
                    self.store,
                    names.short(row.node)
                );
            }
            return Ok(());
        }
        let what: Vec<String> = rows
            .iter()
            .map(|row| {
                let (entries, size) = (row.entries.unwrap_or(0), bytes(row.bytes.unwrap_or(0)));
                let site =
                    row.site.as_ref().map(|site| format!(" of {}", shown(&site.to_string())));
                let site = site.unwrap_or_default();
                let only = if row.only_copy {
                    " (the only copy of writes that the store may lack)"
                } else {
                    ""
                };
                format!("{entries} entries ({size}){site} on node {}{only}", names.short(row.node))
            })
            .collect();
        let what = format!("this deletes `{}` permanently: {}", self.store, what.join(", "));
        ensure!(std::io::stdin().is_terminal(), "{what}; confirm with --yes");
        eprint!("{what}. Continue? [y/N] ");
        let mut answer = String::new();
        std::io::stdin().lock().read_line(&mut answer)?;
        if !matches!(answer.trim(), "y" | "Y" | "yes") {
            bail!("nothing was deleted");
        }
        Ok(())
    }
}
