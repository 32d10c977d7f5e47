//! `wattle store rm`.

use std::collections::BTreeSet;
use std::io::{BufRead as _, IsTerminal as _};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use futures::TryStreamExt as _;
use http::Method;
use serde_json::json;
use tokio::time::{Instant, sleep};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{StoreDeletion, StoreSite};
use wattle_node_api::signing::Asked;
use wattle_node_api::{
    Client, ClientError, DeleteStatus, DeleteStore, DeletionPlan, KeptCopyInfo, NodesReply,
    RecordDeletion, RosterSiteInfo, StoreState, last_write_text,
};

use super::ls::{Row, stored, stored_in, warn_of_undelivered};
use super::sites::{StoreScope, closed_namesake, in_roster};
use super::{bytes, find_node, is_there, name_unanswered, office_copy};
use crate::NodeArgs;
use crate::output::{print, print_json, shown};
use crate::questions::Asker;
use crate::site::{SiteArgs, fetch_roster};

/// The time that the removal of a store from its app gets to reach the other nodes, and the interval of checks for that.
const REMOVAL_TIME: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The conditions for deleting a declared store at one site.
const OPEN_SITE_ADVICE: &str = "one site's store can be deleted once that site is closed, or once `on` selects no node \
     there, they run Wattle 0.4, and `wattle node ls` lists all members; to delete old copies, use --copies";

#[derive(Args)]
pub(crate) struct Rm {
    /// The store.
    #[arg(value_name = "APP/STORE")]
    store: ComponentId,
    /// For a declared store, delete the old copies and unused data on nodes other than its home.
    #[arg(long)]
    copies: bool,
    /// For data that was set aside, delete only the copy on this node: its name or id.
    #[arg(long, value_name = "NODE")]
    on: Option<String>,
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
        self.remove().await?;
        if !self.copies {
            // The deletion has succeeded, even if this note can't be given.
            _ = super::history::note_remaining(&self.node, &self.store, &self.site).await;
        }
        Ok(())
    }

    async fn remove(&self) -> Result<()> {
        let client = self.node.client()?;
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let mut scope = StoreScope::new(&self.site, &client, &nodes).await?;
        if scope.site.is_some() {
            // A tiebreaker keeps its copies outside the site.
            scope.add_replicated(&client, Some(&self.store.app)).await?;
        }
        let plan = self.plan(&client, &scope).await?;
        // A node older than 0.4 has no roster.
        let roster = if scope.site.is_some() { fetch_roster(&client).await.ok() } else { None };
        let at_site = roster.as_ref().zip(scope.site.as_ref());
        let listed = at_site.and_then(|(roster, site)| in_roster(roster, site));
        let is_closed = listed.is_some_and(|site| site.closed_at.is_some());

        if let Some((roster, site)) = at_site
            && matches!(plan, DeletionPlan::Declared | DeletionPlan::Unselected { .. })
            && !self.copies
            && let Some(listed) = listed
        {
            let namesake = closed_namesake(roster, site);
            if is_closed || (listed.members.is_empty() && namesake.is_none()) {
                return self.drop_office_copies(site, listed, &nodes).await;
            }
            if matches!(plan, DeletionPlan::Declared) || listed.members.is_empty() {
                bail!(
                    "the site `{}` is open, and an app declares `{}`, so nothing was deleted; {}",
                    listed.name,
                    self.store,
                    namesake.as_deref().unwrap_or(OPEN_SITE_ADVICE)
                );
            }
        }
        if matches!(plan, DeletionPlan::Unselected { .. }) && !self.copies && self.on.is_none() {
            return self.end_at_site(&client, &scope, &nodes).await;
        }
        let rows = self.select(&scope, &nodes, &plan).await?;

        // Without any data, the record may be all that an earlier attempt has left to do.
        let is_due = matches!(plan, DeletionPlan::Ready { is_due: true, .. });
        let is_store = |row: &Row| row.state == StoreState::Undeclared || row.store != self.store;
        let ends_store =
            !self.copies && !self.is_kept_copy(&rows) && (is_due || rows.iter().any(is_store));
        ensure!(
            !(self.copies && rows.is_empty() && is_closed),
            "`{}` has no spare copy at this closed site, so nothing was deleted; to delete its last copy, leave out --copies",
            self.store
        );
        ensure!(
            ends_store || !rows.is_empty(),
            "no node that can be reached has data of `{}` to delete; see: wattle store ls",
            self.store
        );
        let names = nodes.names();
        warn_of_undelivered(&rows, &nodes);
        self.confirm(&format!("deletes `{}` permanently", self.store), &rows, &nodes)?;
        for row in rows.iter().filter(|row| row.only_copy && self.yes) {
            eprintln!(
                "deleting the only copy of writes that `{}` may lack, on node {}",
                self.store,
                names.short(row.node)
            );
        }

        let deleted = self.delete(&rows, &nodes).await?;
        let unrecorded = "the reachable data is deleted, but the deletion is not recorded, so a returning node or \
                          backup can bring the data back; to record it, repeat this command";
        let is_recorded = ends_store && self.record(&client, &scope).await.context(unrecorded)?;
        if let Some(site) = scope.site.as_ref().filter(|_| is_recorded)
            && rows.iter().any(|row| row.site != scope.site)
        {
            eprintln!(
                "note: the record covers only a store with per = \"{}\"; for any other, repeat this command without a site",
                shown(&site.label)
            );
        }
        if self.node.json {
            print_json(
                &json!({ "store": self.store, "deleted_on": deleted, "recorded": is_recorded }),
            )
        } else if is_recorded && rows.is_empty() {
            print(&format!("recorded the deletion of {}\n", self.store))
        } else {
            Ok(())
        }
    }

    /// Deletes the office's copies of the store of a site that is closed or has no machine. Their nodes refuse unless the
    /// site is closed. Its id is never used again, so no record is needed.
    async fn drop_office_copies(
        &self,
        site: &StoreSite,
        listed: &RosterSiteInfo,
        nodes: &NodesReply,
    ) -> Result<()> {
        let wanted = self.on.as_ref().map(|node| find_node(nodes, node)).transpose()?;
        let office: BTreeSet<NodeId> = match wanted {
            Some(node) => [node.id].into(),
            None => office_copy::holders(nodes).collect(),
        };
        let app = Some(&self.store.app);
        let (mut rows, failed) =
            stored(&self.node, nodes, app, |node| office.contains(&node)).await?;
        // No node checks the site before it deletes data that was set aside.
        let has_ended = listed.closed_at.is_some() && listed.members.is_empty();
        rows.retain(|row| {
            let is_of_site = match &row.office_copy {
                Some(copy) => office_copy::is_of(copy, Some(site)),
                None => row.site.as_ref() == Some(site),
            };
            let is_copy = match &row.kept {
                Some(kept) => has_ended && kept.temporary && kept.of.store == self.store,
                None => row.store == self.store && row.kept_as.is_some(),
            };
            is_copy && is_of_site
        });

        name_unanswered(&failed, &nodes.names());
        ensure!(
            !rows.is_empty(),
            "no reachable node here has a copy of `{}` of {}; for a node of another site, add --on NODE",
            self.store,
            shown(&site.to_string())
        );
        self.confirm(
            &format!("deletes the last copy of `{}` permanently", self.store),
            &rows,
            nodes,
        )?;
        let deleted = self.delete(&rows, nodes).await?;
        if self.node.json {
            print_json(&json!({ "store": self.store, "deleted_on": deleted, "recorded": false }))?;
        }
        Ok(())
    }

    /// Ends a declared store at a site for which it is no longer meant. Components there may still write to it, so its
    /// nodes set the data aside.
    async fn end_at_site(
        &self,
        client: &Client,
        scope: &StoreScope,
        nodes: &NodesReply,
    ) -> Result<()> {
        let (mut rows, failed) = self.find(scope, nodes).await?;
        let is_of_site = |row: &Row| row.store == self.store && row.site == scope.site;
        rows.retain(is_of_site);
        name_left_out(scope, nodes, &failed);
        ensure!(
            !rows.is_empty(),
            "no node that can be reached has data of `{}` to delete",
            self.store
        );
        let effect = format!("ends `{}` at this site, and sets its data aside", self.store);
        self.confirm(&effect, &rows, nodes)?;
        ensure!(self.record(client, scope).await?, "nothing was deleted");

        let holders: BTreeSet<NodeId> = rows.iter().map(|row| row.node).collect();
        let until = Instant::now() + REMOVAL_TIME;
        loop {
            let (left, failed) = self.find(scope, nodes).await?;
            if !left.iter().any(is_of_site)
                && failed.iter().all(|(node, _)| !holders.contains(node))
            {
                break;
            }
            ensure!(
                Instant::now() < until,
                "the deletion of `{}` is recorded, but not all nodes have carried it out yet; see: wattle store ls",
                self.store
            );
            sleep(POLL_INTERVAL).await;
        }

        eprintln!(
            "note: any data is kept as `{}-fenced-N` until you delete that too; see: wattle store ls",
            self.store
        );
        if self.node.json {
            print_json(&json!({
                "store": self.store,
                "deleted_on": [],
                "set_aside_on": holders,
                "recorded": true,
            }))
        } else {
            print(&format!("recorded the deletion of {}\n", self.store))
        }
    }

    /// The data to delete. Fails if an app declares the store, or if its name is ambiguous.
    async fn select(
        &self,
        scope: &StoreScope,
        nodes: &NodesReply,
        plan: &DeletionPlan,
    ) -> Result<Vec<Row>> {
        let is_unused =
            |row: &Row| matches!(row.state, StoreState::Undeclared | StoreState::Fenced);
        let is_removed = !matches!(plan, DeletionPlan::Declared | DeletionPlan::Unselected { .. });
        let until = Instant::now() + REMOVAL_TIME;
        let (mut rows, failed) = loop {
            let (rows, failed) = self.find(scope, nodes).await?;
            if self.copies || !is_removed || rows.iter().all(is_unused) || Instant::now() >= until {
                break (rows, failed);
            }
            sleep(POLL_INTERVAL).await;
        };
        name_left_out(scope, nodes, &failed);
        ensure!(
            self.copies || (is_removed && rows.iter().all(is_unused)),
            "an app declares `{0}`: take it out of the app first, or remove the app (wattle app rm \
             {1}); to delete copies on nodes other than its home, use --copies. One site's store can be deleted with --cell or \
             --site once `on` selects no node there, they run Wattle 0.4, and `wattle node ls` lists all members",
            self.store,
            self.store.app
        );
        rows.retain(|row| is_unused(row) || row.state == StoreState::Copy);

        if let Some(node) = &self.on {
            let id = find_node(nodes, node)?.id;
            ensure!(
                is_there(nodes, id),
                "node {node} can't be reached, so nothing was deleted: start it first"
            );
            rows.retain(|row| row.node == id);
            ensure!(
                self.is_kept_copy(&rows),
                "node {node} reports no data that was set aside as `{}`, so nothing was deleted; see: wattle store ls",
                self.store
            );
        }
        if self.is_kept_copy(&rows) {
            self.check_unambiguous(&rows, nodes)?;
        }
        Ok(rows)
    }

    /// Checks that the copies in `rows` are of one history. Each node numbers its copies by itself.
    fn check_unambiguous(&self, rows: &[Row], nodes: &NodesReply) -> Result<()> {
        let sites: BTreeSet<_> = rows.iter().filter_map(|row| row.site.as_ref()).collect();
        ensure!(
            sites.len() <= 1,
            "{} sites have different data under the name `{}`, so nothing was deleted: choose one with --cell or \
             --site; see: wattle store ls",
            sites.len(),
            self.store
        );

        let names = nodes.names();
        let place = |row: &Row| format!("{}{}", names.short(row.node), origin(row, nodes));
        ensure!(
            are_one_history(rows.iter().map(|row| row.kept.as_ref())),
            "`{}` names different data on {}, so nothing was deleted: choose one with --on NODE",
            self.store,
            rows.iter().map(place).collect::<Vec<_>>().join(" and ")
        );
        Ok(())
    }

    /// Whether the command names data that was set aside.
    fn is_kept_copy(&self, rows: &[Row]) -> bool {
        rows.iter().any(|row| row.store == self.store && row.state == StoreState::Fenced)
    }

    /// Whether `row` is data of the store, or a copy that has only waited for its replacement.
    fn covers(&self, row: &Row) -> bool {
        let is_previous = row.kept.as_ref().is_some_and(|copy| copy.of.store == self.store)
            && row.store.name.as_str().rsplit('-').nth(1) == Some("previous");
        row.store == self.store || (is_previous && !self.copies)
    }

    /// Deletes the data, and returns its nodes.
    async fn delete(&self, rows: &[Row], nodes: &NodesReply) -> Result<Vec<NodeId>> {
        let asker = Asker::new(&self.node, nodes)?;
        let request = DeleteStore { copies: self.copies };
        let names = nodes.names();
        let mut deleted = Vec::new();
        for row in rows {
            let name = row.kept_as.as_ref().unwrap_or(&row.store);
            let lines =
                asker.ask::<DeleteStatus, _>(row.node, name, "delete-store", &request).await?;
            match lines.try_collect::<Vec<_>>().await?.pop() {
                Some(DeleteStatus::Deleted { .. }) => deleted.push(row.node),
                Some(DeleteStatus::Failed { why }) => {
                    bail!("node {}: {why}", names.short(row.node))
                }
                None => bail!("node {} stopped responding", names.short(row.node)),
            }
            if !self.node.json {
                print(&format!(
                    "deleted {} on {}{}\n",
                    row.store,
                    names.short(row.node),
                    origin(row, nodes)
                ))?;
            }
        }
        Ok(deleted)
    }

    async fn plan(&self, client: &Client, scope: &StoreScope) -> Result<DeletionPlan> {
        let request = RecordDeletion { site: scope.site.clone(), is_dry_run: true };
        match client.post(&self.path(), &request).await {
            Err(ClientError::TooOld { version }) => {
                Ok(DeletionPlan::Unsupported { why: format!("the node runs Wattle {version}") })
            }
            plan => Ok(plan?),
        }
    }

    /// Records the deletion. Returns false, and says why, if the mesh can't have such a record.
    async fn record(&self, client: &Client, scope: &StoreScope) -> Result<bool> {
        let mut plan = self.plan(client, scope).await?;
        if let DeletionPlan::Ready { deletion, .. } | DeletionPlan::Unselected { deletion } = &plan
        {
            // The node only chooses the number.
            let site = scope.site.clone();
            let wanted = StoreDeletion {
                store: self.store.clone(),
                site: site.clone(),
                next: deletion.next,
            };
            let asked = Asked::records([wanted.to_record()]);
            let request = RecordDeletion { site, is_dry_run: false };
            plan = client.declare(Method::POST, &self.path(), &request, &asked).await?;
        }

        match plan {
            DeletionPlan::Ready { .. } | DeletionPlan::Unselected { .. } => Ok(true),
            DeletionPlan::Declared => bail!("`{}` was declared again meanwhile", self.store),
            DeletionPlan::Unsupported { why } => {
                eprintln!(
                    "note: the deletion is not recorded, so a returning node or backup can bring the data back: {}",
                    shown(&why)
                );
                Ok(false)
            }
        }
    }

    fn path(&self) -> String {
        format!("/v1/stores/{}/deletion", self.store)
    }

    /// The data of the store within `scope`, and the nodes that did not respond. Fails unless all its replicas can be deleted.
    async fn find(
        &self,
        scope: &StoreScope,
        nodes: &NodesReply,
    ) -> Result<(Vec<Row>, Vec<(NodeId, String)>)> {
        let (app, names) = (Some(&self.store.app), nodes.names());
        let (mut rows, mut failed) = stored_in(scope, &self.node, nodes, app).await?;
        rows.retain(|row| self.covers(row));
        let replicas = |rows: &[Row]| -> BTreeSet<NodeId> {
            rows.iter().flat_map(|row| &row.other_replicas).copied().collect()
        };
        // A site's tiebreaker is outside the site, and so is a node that has an old copy and other labels now.
        let others = replicas(&rows);
        let is_holder = |node| self.copies || others.contains(&node);
        // If the site's replicas are away, nothing names the tiebreaker, and only it knows them.
        let office: BTreeSet<NodeId> = office_copy::holders(nodes).collect();
        let is_outside =
            |node| (is_holder(node) || office.contains(&node)) && !scope.has_node(node);
        let (mut outside, unanswered) = stored(&self.node, nodes, app, is_outside).await?;
        outside.retain(|row| {
            let is_replica = row.kept.is_none() && row.office_copy.is_none();
            self.covers(row)
                && scope.has_data(row.site.as_ref(), None)
                && (is_holder(row.node) || is_replica)
        });
        // The office of an offline site was asked already.
        let place = |row: &Row| (row.node, row.store.clone(), row.kept_as.clone());
        let found: BTreeSet<_> = rows.iter().map(place).collect();
        rows.extend(outside.into_iter().filter(|row| !found.contains(&place(row))));
        failed.extend(unanswered);
        failed.sort();
        failed.dedup_by_key(|(node, _)| *node);
        let is_away =
            |node: &NodeId| !is_there(nodes, *node) || failed.iter().any(|(id, _)| id == node);
        let away: Vec<NodeId> = replicas(&rows).into_iter().filter(is_away).collect();
        ensure!(
            away.is_empty(),
            "`{}` also has replicas that can't be reached, on {}, so nothing was deleted: they would bring the data back. \
             Start each of those nodes, or revoke it if it is gone for good (wattle access revoke NODE)",
            self.store,
            shown(&names.all(&away))
        );
        Ok((rows, failed))
    }

    /// Prompts for confirmation of the `effect` on a terminal; otherwise `--yes` is required.
    fn confirm(&self, effect: &str, rows: &[Row], nodes: &NodesReply) -> Result<()> {
        if self.yes {
            return Ok(());
        }
        let names = nodes.names();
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
                format!(
                    "{entries} entries ({size}){site} on node {}{}{only}",
                    names.short(row.node),
                    origin(row, nodes)
                )
            })
            .collect();
        let what = if what.is_empty() {
            "its data on nodes that can't be reached".into()
        } else {
            what.join(", ")
        };
        let what = format!("this {effect}: {what}");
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

/// Whether one decision covers all `copies`. Wattle 0.3 states no origin, so its copies match only each other.
fn are_one_history<'a>(mut copies: impl Iterator<Item = Option<&'a KeptCopyInfo>>) -> bool {
    let Some(first) = copies.next() else { return true };
    copies.all(|copy| match (first, copy) {
        (Some(first), Some(copy)) => first.has_history_of(copy),
        (first, copy) => first.is_none() && copy.is_none(),
    })
}

/// Tells apart the copies of sites, and those that were set aside.
fn origin(row: &Row, nodes: &NodesReply) -> String {
    if let Some(copy) = &row.office_copy {
        return format!(" ({})", office_copy::origin(copy, nodes));
    }
    let Some(copy) = &row.kept else { return String::new() };
    let epoch = copy.log.map(|(epoch, ..)| format!(", epoch {epoch}")).unwrap_or_default();
    shown(&format!(" (set aside from {}{epoch}, {})", copy.of, last_write_text(copy.last_write)))
}

/// Names the nodes within `scope` whose data is not deleted now.
fn name_left_out(scope: &StoreScope, nodes: &NodesReply, failed: &[(NodeId, String)]) {
    let names = nodes.names();
    name_unanswered(failed, &names);
    let absent = nodes.nodes.iter().map(|node| node.id);
    let absent: Vec<NodeId> =
        absent.filter(|node| scope.has_node(*node) && !is_there(nodes, *node)).collect();
    if !absent.is_empty() {
        eprintln!("left out: any data on {}, which can't be reached", shown(&names.all(&absent)));
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::record::StoreInstance;

    use super::*;

    #[test]
    fn copies_that_share_a_name_are_deleted_together_only_if_they_share_a_history() {
        let copy = |node: u8, log, of_deleted| KeptCopyInfo {
            node: NodeId::from_bytes([node; 32]),
            name: "shop/data-fenced-1".parse().unwrap(),
            of: StoreInstance { store: "shop/data".parse().unwrap(), site: None },
            of_deleted,
            log,
            last_write: None,
            usable: true,
            temporary: false,
        };
        let are_one = |copies: [KeptCopyInfo; 2]| are_one_history(copies.iter().map(Some));

        assert!(are_one([copy(1, Some((1, 2, 9)), false), copy(2, Some((1, 2, 7)), false)]));
        assert!(are_one([copy(1, None, true), copy(2, None, true)]));
        assert!(!are_one([copy(1, Some((1, 2, 9)), false), copy(2, Some((2, 2, 9)), false)]));
        assert!(!are_one([copy(1, None, true), copy(2, Some((1, 2, 9)), false)]));
        assert!(!are_one([copy(1, None, false), copy(2, None, false)]));
    }
}
