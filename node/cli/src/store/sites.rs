//! The homes of elected stores, and the nodes that a site's flags select for a `store` command.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use tokio::time::{sleep, timeout};
use wattle_contracts::id::{AppName, CellName, Labels, NodeId};
use wattle_contracts::record::{StoreInstance, StoreSite};
use wattle_node_api::{
    Client, ClientError, DeclaredStore, Names, NodeInfo, NodesReply, RosterSiteInfo, SitesReply,
};

use crate::output::shown;
use crate::site::{NamedSite, SiteArgs, fetch_roster};

/// Maximum wait for the record of a new home, and the interval of the checks.
const HOME_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The elected and the replicated stores that `query` selects. A node older than 0.3 has none.
pub(crate) async fn declared_stores(
    client: &Client,
    query: &[(&str, &str)],
) -> Result<Vec<DeclaredStore>> {
    match client.get(&format!("/v1/stores?{}", query_string(query))).await {
        Ok(stores) => Ok(stores),
        Err(ClientError::Refused(_) | ClientError::TooOld { .. }) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}

/// The query of a URL with these names and values.
pub(crate) fn query_string(query: &[(&str, &str)]) -> String {
    let escaped = |text: &str| text.bytes().map(|byte| format!("%{byte:02X}")).collect::<String>();
    let query: Vec<String> =
        query.iter().map(|(name, value)| format!("{name}={}", escaped(value))).collect();
    query.join("&")
}

/// The store `instance`, if it is elected or replicated.
pub(crate) async fn find_store(
    client: &Client,
    instance: &StoreInstance,
) -> Result<Option<DeclaredStore>> {
    let (store, site) =
        (instance.store.to_string(), instance.site.as_ref().map(ToString::to_string));
    let mut query = vec![("store", store.as_str())];
    query.extend(site.as_deref().map(|site| ("site", site)));
    Ok(declared_stores(client, &query).await?.into_iter().find(|one| one.instance == *instance))
}

/// Waits until the node of `client` knows that `home` has the unreplicated store `instance`. The operator's next command
/// would otherwise act on the old home, and an `apply` would name it again.
pub(super) async fn await_home(client: &Client, instance: &StoreInstance, home: NodeId) {
    let store = instance.store.to_string();
    let query = [("store", store.as_str()), ("all", "true"), ("replicas", "false")];
    let is_outdated = |one: &DeclaredStore| one.instance == *instance && one.homes != [home];
    let known = async {
        while !declared_stores(client, &query).await.is_ok_and(|all| !all.iter().any(is_outdated)) {
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(HOME_TIMEOUT, known).await.is_err() {
        eprintln!(
            "warning: this node does not know the new home of {} yet; don't change the store or its app here until it does; \
             see: wattle app ls",
            shown(&instance.to_string())
        );
    }
}

/// The site that the flags name, if any.
pub(super) fn named(args: &SiteArgs) -> Option<StoreSite> {
    args.named().map(Into::into)
}

/// The entry for `site` in `roster`, if it has one.
pub(super) fn in_roster<'a>(
    roster: &'a SitesReply,
    site: &StoreSite,
) -> Option<&'a RosterSiteInfo> {
    roster.site(&site.value.parse().ok().filter(|_| site.label == CellName::LABEL)?)
}

/// The advice for an operator who may have meant a closed site, if one has the name of the open `site`.
pub(crate) fn closed_namesake(roster: &SitesReply, site: &StoreSite) -> Option<String> {
    let open = in_roster(roster, site).filter(|it| it.closed_at.is_none())?;
    let namesakes = roster.sites.iter().filter(|it| it.name.folded() == open.name.folded());
    let closed = namesakes.filter(|it| it.closed_at.is_some()).max_by_key(|it| it.closed_at)?;
    Some(format!(
        "for the closed site that had this name, use --site {}",
        NamedSite::Id(closed.id.clone())
    ))
}

/// Checks that `node` belongs to the site that the flags name.
pub(super) fn check_in_site(args: &SiteArgs, node: &NodeInfo, names: &Names) -> Result<()> {
    match named(args).filter(|site| !site.contains(&node.labels)) {
        Some(site) => bail!(
            "node {} does not belong to {}, and a store stays within its site",
            names.short(node.id),
            shown(&site.to_string())
        ),
        None => Ok(()),
    }
}

/// The part of the mesh that a command covers: one site, or all.
pub(super) struct StoreScope {
    pub(super) site: Option<StoreSite>,
    /// The site's nodes, and the nodes that have left it with its data.
    nodes: BTreeSet<NodeId>,
    /// The elected stores without replicas within the scope.
    pub(super) elected: Vec<DeclaredStore>,
}

impl StoreScope {
    /// The scope that the flags select.
    pub(super) async fn new(args: &SiteArgs, client: &Client, nodes: &NodesReply) -> Result<Self> {
        let (site, mut elected) =
            (named(args), declared_stores(client, &[("replicas", "false")]).await?);
        let Some(named) = &site else { return Ok(Self { site, nodes: BTreeSet::new(), elected }) };
        let is_in = |labels: &Labels| named.contains(labels);
        let mut ids: BTreeSet<NodeId> =
            nodes.nodes.iter().filter(|node| is_in(&node.labels)).map(|node| node.id).collect();
        elected.retain(|one| match &one.instance.site {
            Some(other) if other.label == named.label => other == named,
            _ => one.homes.iter().any(|home| ids.contains(home)),
        });
        ids.extend(elected.iter().flat_map(|one| &one.homes));
        // The office may have the copies of a site that has no machine left.
        let is_listed = |roster: SitesReply| in_roster(&roster, named).is_some();
        ensure!(
            !ids.is_empty()
                || !elected.is_empty()
                || fetch_roster(client).await.is_ok_and(is_listed),
            "no node of {} is known here; see: wattle node ls",
            shown(&named.to_string())
        );
        Ok(Self { site, nodes: ids, elected })
    }

    /// Queries the replicated stores of `app` within the scope, and adds the nodes of their replicas and copies to it.
    pub(super) async fn add_replicated(
        &mut self,
        client: &Client,
        app: Option<&AppName>,
    ) -> Result<Vec<DeclaredStore>> {
        let site = self.site.as_ref().map(ToString::to_string);
        let query = [("app", app.map(AppName::as_str)), ("site", site.as_deref())];
        let query: Vec<_> =
            query.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        let mut all = declared_stores(client, &query).await?;
        all.retain(|one| {
            let is_own = self.site.is_none() || one.instance.site == self.site;
            one.replication.as_ref().is_some_and(|set| {
                is_own || set.members.iter().any(|member| self.has_node(member.node))
            })
        });
        for one in all.iter().filter(|one| one.instance.site.is_some()) {
            let Some(set) = &one.replication else { continue };
            self.nodes.extend(set.members.iter().map(|member| member.node));
            self.nodes.extend(set.kept.iter().map(|copy| copy.node));
            self.nodes.extend(one.identity.forks.iter().map(|fork| fork.node));
        }
        Ok(all)
    }

    /// Whether the command covers `node`.
    pub(super) fn has_node(&self, node: NodeId) -> bool {
        self.site.is_none() || self.nodes.contains(&node)
    }

    /// Whether the command covers data of the site `of` on a node that has `labels`.
    pub(super) fn has_data(&self, of: Option<&StoreSite>, labels: Option<&Labels>) -> bool {
        self.site.as_ref().is_none_or(|site| match of.filter(|of| of.label == site.label) {
            Some(of) => of == site,
            None => labels.is_some_and(|labels| site.contains(labels)),
        })
    }
}
