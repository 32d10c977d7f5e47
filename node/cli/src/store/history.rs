//! `wattle store history`, and the search for an earlier state among the nodes that keep a history.

mod summary;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::Args;
use serde::Serialize;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{ProviderSpec, StoreInstance, StoreSite};
use wattle_mesh_core::following::Purpose;
use wattle_mesh_core::routing::carries;
use wattle_node_api::{
    FOLLOWERS_QUESTION, FollowerAction, FollowerInfo, FollowerQuery, MemberStatus, NodesReply,
    PastState,
};

pub(crate) use self::summary::for_status;
use self::summary::{coverage, site_name, state};
use super::moment::Moment;
use super::{bytes, is_there, office_copy};
use crate::NodeArgs;
use crate::data_access::StoreArgs;
use crate::output::{print, print_json, table};
use crate::questions::{Asker, Gathered, name_unanswered};
use crate::site::{Consent, SiteArgs, declared_app};

/// The wait for a node's list, and for work that may have to wait for a restore.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
const WORK_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

#[derive(Args)]
pub(crate) struct History {
    /// The store, named by its provider.
    #[arg(value_name = "APP/STORE")]
    store: ComponentId,
    /// Fetch the latest changes, and run a trial restore now. Exits with status 1 if either fails.
    #[arg(long)]
    verify: bool,
    /// Delete the history of a store that has no `history` any more, or that of a closed site.
    #[arg(long, conflicts_with = "verify")]
    delete: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    at: StoreArgs,
}

/// A history or a copy, with its node.
#[derive(Serialize)]
pub(crate) struct FollowerRow {
    node: NodeId,
    #[serde(flatten)]
    info: FollowerInfo,
}

/// The answers of some nodes about their followers of one store.
#[derive(Serialize)]
pub(crate) struct FoundFollowers {
    rows: Vec<FollowerRow>,
    /// The nodes that have not answered, with the reasons.
    failed: BTreeMap<NodeId, String>,
}

impl History {
    pub(super) async fn run(self) -> Result<()> {
        let Self { store, at, .. } = &self;
        let client = at.node.client()?;
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let asker = Asker::new(&at.node, &nodes)?;
        let app = declared_app(&client, store).await?;
        let spec = app.as_ref().and_then(|app| app.providers.get(&store.name));
        let site: Option<StoreSite> = at.site.named().map(Into::into);

        // A node that the app no longer names keeps its history.
        let selected = followers(spec, &nodes, site.as_ref());
        let asked: BTreeSet<NodeId> =
            selected.iter().copied().chain(office_copy::holders(&nodes)).collect();
        let site = site.filter(|_| self.delete || spec.is_none_or(|spec| spec.per.is_some()));
        let ask = |action| {
            FoundFollowers::ask(
                &asker,
                &nodes,
                &asked,
                store,
                FollowerQuery { site: site.clone(), action },
            )
        };

        let mut found =
            ask(if self.verify { FollowerAction::Verify } else { FollowerAction::List }).await?;
        if self.delete {
            let unused = found
                .rows
                .iter()
                .filter(|row| row.info.kind == Purpose::History && !row.info.active);
            let describe = |FollowerRow { node, info }: &FollowerRow| {
                format!(
                    "This deletes the history of {} on {} ({}).\n",
                    info.instance,
                    nodes.names().short(*node),
                    coverage(info)
                )
            };
            let consequences: String = unused.map(describe).collect();
            ensure!(
                !consequences.is_empty(),
                "no reachable node has an unused history of `{store}`: first remove `history` from the store, or close its site"
            );
            self.consent.ask(&consequences)?;
            found = ask(FollowerAction::Delete).await?;
            found.rows.retain(|row| !row.info.active);
        }

        for node in selected.into_iter().filter(|_| self.verify) {
            if !found.rows.iter().any(|row| row.node == node) {
                found.failed.entry(node).or_insert_with(|| "it has none yet".into());
            }
        }
        name_unanswered("histories and copies", &found.failed, &nodes.names());
        ensure!(
            !found.rows.is_empty(),
            "no reachable node has a history or a copy of `{store}`; see `history` and `copies` in the manifest"
        );
        self.print(&found, &nodes)?;

        let has_failed = |row: &FollowerRow| {
            row.info.failure.is_some() || (self.verify && row.info.problem.is_some())
        };
        let failures = found.rows.iter().filter(|row| has_failed(row)).count() + found.failed.len();
        ensure!(
            failures == 0 || !(self.verify || self.delete),
            "{failures} of them could not be {}",
            if self.verify { "verified" } else { "deleted" }
        );
        Ok(())
    }

    fn print(&self, found: &FoundFollowers, nodes: &NodesReply) -> Result<()> {
        if self.at.node.json {
            return print_json(&found.rows);
        }
        let names = nodes.names();
        let row = |FollowerRow { node, info }: &FollowerRow| {
            let place = info.to.as_ref().map(|to| format!(" in {to}")).unwrap_or_default();
            let is_deleted = self.delete && info.failure.is_none();
            [
                site_name(info, nodes).unwrap_or_else(|| "-".into()),
                format!("{}{place}", info.kind.word()),
                names.short(*node),
                if is_deleted { "-".into() } else { coverage(info) },
                bytes(info.bytes),
                if is_deleted { "deleted".into() } else { state(info) },
            ]
        };
        let rows: Vec<_> = found.rows.iter().map(row).collect();
        print(&table(["SITE", "KIND", "NODE", "DATA", "SIZE", "STATE"], &rows))
    }
}

impl FoundFollowers {
    /// Looks for the state of `store` at `moment`, at one site or at all.
    pub(crate) async fn at(
        asker: &Asker,
        nodes: &NodesReply,
        (store, spec): (&ComponentId, Option<&ProviderSpec>),
        site: Option<StoreSite>,
        moment: Moment,
    ) -> Result<Self> {
        let mut asked = keepers(spec, nodes);
        asked.extend(office_copy::holders(nodes));
        let query = FollowerQuery { site, action: FollowerAction::Find(moment.0) };
        Self::ask(asker, nodes, &asked, store, query).await
    }

    /// Lists the histories of `instance` that get changes; `None` if its store declares none.
    pub(crate) async fn histories(
        asker: &Asker,
        nodes: &NodesReply,
        instance: &StoreInstance,
    ) -> Result<Option<Self>> {
        let StoreInstance { store, site } = instance;
        let app = declared_app(asker.client(), store).await?;
        let spec = app.as_ref().and_then(|app| app.providers.get(&store.name));
        if spec.is_some_and(|spec| spec.history().is_none()) {
            return Ok(None);
        }

        let query = FollowerQuery { site: site.clone(), action: FollowerAction::List };
        let mut found = Self::ask(asker, nodes, &keepers(spec, nodes), store, query).await?;
        found.rows.retain(|row| row.info.kind == Purpose::History && row.info.active);
        Ok(Some(found))
    }

    /// Whether a node has a history of `site`, or has not answered.
    pub(crate) fn may_have(&self, site: &StoreSite) -> bool {
        !self.failed.is_empty()
            || self.rows.iter().any(|row| row.info.instance.site.as_ref() == Some(site))
    }

    /// The state that was found for `site`, with its node. The error has the causes that the nodes have named.
    pub(crate) fn state_of(
        &self,
        site: Option<&StoreSite>,
        nodes: &NodesReply,
    ) -> Result<(NodeId, PastState)> {
        let rows = || self.rows.iter().filter(|row| row.info.instance.site.as_ref() == site);
        let found = rows().filter_map(|row| Some((row, row.info.found.clone()?)));
        if let Some((row, state)) = found.max_by_key(|(row, state)| {
            (state.taken_ms, row.info.active, row.info.problem.is_none())
        }) {
            return Ok((row.node, state));
        }

        let names = nodes.names();
        let silent = self.failed.iter().map(|(node, why)| {
            let is_far =
                nodes.nodes.iter().any(|it| it.id == *node && it.status == MemberStatus::Offline);
            let advice =
                if is_far { ": take a bundle to its site, and run the command there" } else { "" };
            format!("{} may have it, but {why}{advice}", names.short(*node))
        });
        let causes: BTreeSet<String> = rows().filter_map(|row| row.info.failure.clone()).collect();
        let causes: Vec<String> = causes.into_iter().chain(silent).collect();
        ensure!(causes.is_empty(), "{}", causes.join("; "));
        ensure!(
            site.is_some() || self.rows.is_empty(),
            "it has a history for each site: choose one with --site"
        );
        bail!(
            "no node keeps a history of it; to begin one, give it history = {{ on = {{ LABEL = \"VALUE\" }} }}"
        )
    }

    async fn ask(
        asker: &Asker,
        nodes: &NodesReply,
        asked: &BTreeSet<NodeId>,
        store: &ComponentId,
        query: FollowerQuery,
    ) -> Result<Self> {
        let (present, away): (Vec<NodeId>, Vec<_>) =
            asked.iter().partition(|node| is_there(nodes, **node));
        let questions =
            present.into_iter().map(|node| asker.question(node, store, FOLLOWERS_QUESTION, &query));
        let patience =
            if query.action == FollowerAction::List { LIST_TIMEOUT } else { WORK_TIMEOUT };
        let Gathered { lines, mut failed, .. } =
            asker.gather(questions.collect::<Result<_, _>>()?, patience).await;
        failed.extend(away.into_iter().map(|node| (node, "it can't be reached".into())));

        let mut rows: Vec<_> =
            lines.into_iter().map(|(node, info)| FollowerRow { node, info }).collect();
        rows.sort_by_key(|row| (row.info.kind, row.info.instance.clone(), row.node));
        Ok(Self { rows, failed })
    }
}

/// Tells an operator who has deleted `store` that its data is still in a history at this site.
pub(super) async fn note_remaining(
    node: &NodeArgs,
    store: &ComponentId,
    site: &SiteArgs,
) -> Result<()> {
    let nodes: NodesReply = node.client()?.get("/v1/nodes").await?;
    let asked = office_copy::holders(&nodes).collect();
    let deleted = StoreInstance { store: store.clone(), site: site.named().map(Into::into) };
    let query = FollowerQuery { site: deleted.site.clone(), action: FollowerAction::List };
    let found =
        FoundFollowers::ask(&Asker::new(node, &nodes)?, &nodes, &asked, store, query).await?;
    if found.rows.iter().any(|row| row.info.kind == Purpose::History) {
        eprintln!(
            "note: its history is kept; to delete that too: wattle store history {store}{} --delete",
            deleted.site_flag()
        );
    }
    Ok(())
}

/// The nodes that keep the history which `spec` declares.
pub(super) fn keepers(spec: Option<&ProviderSpec>, nodes: &NodesReply) -> BTreeSet<NodeId> {
    let history = spec.and_then(ProviderSpec::history);
    let keepers =
        nodes.nodes.iter().filter(|node| history.is_some_and(|it| carries(&node.labels, &it.on)));
    keepers.map(|node| node.id).collect()
}

/// Those, and the nodes at `site` with a copy. Nodes across an air gap are left out.
fn followers(
    spec: Option<&ProviderSpec>,
    nodes: &NodesReply,
    site: Option<&StoreSite>,
) -> BTreeSet<NodeId> {
    let keepers = keepers(spec, nodes);
    let follows = nodes.nodes.iter().filter(|node| {
        let has_copy = spec.is_some_and(|spec| spec.is_copied_to(&node.labels));
        node.status != MemberStatus::Offline
            && (keepers.contains(&node.id)
                || (has_copy && site.is_none_or(|site| site.contains(&node.labels))))
    });
    follows.map(|node| node.id).collect()
}
