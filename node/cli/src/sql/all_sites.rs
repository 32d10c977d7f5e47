//! `wattle store sql --all-sites`.
//!
//! Each site that has the store starts as missing, and only a complete response changes that. The sites are asked first,
//! and then the office's copies of those that have not responded.

mod report;
mod responses;
mod sites;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tokio::time::sleep;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{ProviderSpec, StoreInstance, StoreSite};
use wattle_node_api::{DeclaredStore, NodesReply, OfficeCopy, SqlQuery};

use self::responses::{Collector, Response};
use self::sites::SiteList;
use super::results::StatementResult;
use crate::data_access::{StoreArgs, spec_of};
use crate::questions::Asker;
use crate::site::{SiteArgs, declared_app, fetch_roster};
use crate::store::history::FoundFollowers;
use crate::store::office_copy::FoundCopies;
use crate::store::query_string;

/// Number of times that a site is asked while its store changes its leader, and the pause in between.
const ATTEMPTS: usize = 5;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The time after which only one more attempt is made, so that a site that hangs does not hold up the others for long.
const RETRY_TIME: Duration = Duration::from_secs(30);

/// A site that has the store.
struct Site {
    id: StoreSite,
    /// Its name for people.
    name: String,
    outcome: Outcome,
}

/// The state of the query at one site.
enum Outcome {
    /// The site is to be asked, or asked again.
    Due,
    /// It has not answered, for this reason.
    Silent(String),
    /// The query has failed, and no copy may answer instead.
    Failed(String),
    Answered(Vec<StatementResult>),
    /// The office's `copy` has answered, because of `why`.
    Copied {
        results: Vec<StatementResult>,
        copy: Box<OfficeCopy>,
        why: String,
    },
}

/// One query to all sites of a store.
struct Survey<'a> {
    args: &'a StoreArgs,
    store: &'a ComponentId,
    spec: &'a ProviderSpec,
    nodes: &'a NodesReply,
    asker: &'a Asker,
    instances: Vec<DeclaredStore>,
    collector: Collector<'a>,
}

/// Runs `query` at all sites of `store`, and prints the results.
pub(super) async fn run(
    args: &StoreArgs,
    store: &ComponentId,
    query: &SqlQuery,
    is_csv: bool,
) -> Result<()> {
    let client = args.node.client()?;
    let app = declared_app(&client, store).await?;
    let spec = spec_of(app.as_ref(), store)?;
    ensure!(spec.kind.is_sql(), "`{store}` is not a provider of SQL databases");
    let per = spec.per.as_deref().with_context(|| {
        format!("`{store}` has one instance for the whole mesh: leave out --all-sites")
    })?;

    let roster = fetch_roster(&client).await?;
    ensure!(
        !roster.partial,
        "this node does not know the stores of all sites: run the command at a central site, such as the office"
    );
    let nodes: NodesReply = client.get("/v1/nodes").await?;
    let asker = Asker::new(&args.node, &nodes)?;
    let instances = instances_of(&asker, store).await?;

    let mut list = SiteList::new(per, spec, &roster, &nodes, &instances);
    list.check_sites_without_machines(&client, store).await?;
    let mut histories = None;
    if let Some(moment) = args.moment {
        let found = FoundFollowers::at(&asker, &nodes, (store, Some(spec)), None, moment).await?;
        list.add_closed_since(moment.0, &roster, |site| found.may_have(site));
        histories = Some(found);
    }
    let SiteList { mut sites, skipped } = list;
    ensure!(!sites.is_empty(), "no open site has `{store}`; see: wattle store ls");

    let collector = Collector::new(&asker, query);
    let mut survey =
        Survey { args, store, spec, nodes: &nodes, asker: &asker, instances, collector };
    if let Some(found) = &histories {
        survey.ask_histories(&mut sites, found).await?;
    } else {
        survey.ask_sites(&mut sites).await?;
        survey.ask_copies(&mut sites).await?;
    }
    report::print(sites, &skipped, args.node.json, is_csv)
}

impl Survey<'_> {
    async fn ask_sites(&mut self, sites: &mut [Site]) -> Result<()> {
        let begun = Instant::now();
        for attempt in 1..=ATTEMPTS {
            let is_last = attempt == ATTEMPTS || begun.elapsed() > RETRY_TIME;
            // A site that responds may have newer data than any copy, and may be electing a leader.
            let troubled = |why| if is_last { Outcome::Failed(why) } else { Outcome::Due };

            let mut asked = BTreeMap::new();
            for site in sites.iter_mut().filter(|site| matches!(site.outcome, Outcome::Due)) {
                match self.serving_node(&site.id) {
                    Ok(node) => _ = asked.insert(node, site),
                    Err(error) if self.responds(&site.id) => {
                        site.outcome = troubled(format!("{error:#}"))
                    }
                    Err(error) => site.outcome = Outcome::Silent(format!("{error:#}")),
                }
            }

            let targets = asked.keys().map(|node| (*node, self.store)).collect();
            let mut responses = self.collector.ask(targets).await?;
            for (node, site) in asked {
                site.outcome = match responses.remove(&node).unwrap_or_default() {
                    Response::Done(results) => Outcome::Answered(results),
                    Response::Failed(why) => Outcome::Failed(why),
                    Response::Silent(why) if self.responds(&site.id) => troubled(why),
                    Response::Silent(why) => Outcome::Silent(why),
                    Response::NotLeading => Outcome::Due,
                };
            }

            if is_last || !sites.iter().any(|site| matches!(site.outcome, Outcome::Due)) {
                break;
            }
            sleep(RETRY_DELAY).await;
            self.instances = instances_of(self.asker, self.store).await?;
        }
        Ok(())
    }

    async fn ask_copies(&mut self, sites: &mut [Site]) -> Result<()> {
        let silent = sites.iter_mut().filter(|site| matches!(site.outcome, Outcome::Silent(_)));
        let silent: Vec<&mut Site> = silent.collect();
        if silent.is_empty() || !self.spec.keeps_office_copy() {
            return Ok(());
        }

        let sets = silent.iter().filter_map(|site| self.instance(&site.id)?.replication.as_ref());
        let sets: Vec<_> = sets.collect();
        let found = FoundCopies::ask_for_all_sites(self.asker, self.nodes, self.store, &sets).await;

        let mut queues: BTreeMap<NodeId, Vec<(&mut Site, OfficeCopy)>> = BTreeMap::new();
        for site in silent {
            let own = found
                .copies
                .iter()
                .filter(|(_, copy)| copy.instance.site.as_ref() == Some(&site.id));
            let own = FoundCopies { copies: own.cloned().collect(), failure: None };
            match own.newest() {
                Ok(Some((node, copy))) => queues.entry(node).or_default().push((site, copy)),
                Ok(None) => match &found.failure {
                    Some(error) => {
                        site.add_failure(&format!("a node has not listed its copies: {error}"))
                    }
                    None => site.add_failure("no reachable node has a copy"),
                },
                Err(error) => site.add_failure(&format!("{error:#}")),
            }
        }

        // A node reads one copy at a time, since it may have to write the whole database to a temporary file.
        loop {
            let next = queues.iter_mut().filter_map(|(node, queue)| Some((*node, queue.pop()?)));
            let next: Vec<_> = next.collect();
            if next.is_empty() {
                return Ok(());
            }

            let targets = next.iter().map(|(node, (_, copy))| (*node, &copy.name)).collect();
            let mut responses = self.collector.ask(targets).await?;
            for (node, (site, copy)) in next {
                match responses.remove(&node).unwrap_or_default() {
                    Response::Done(results) => {
                        let why = site.outcome.failure().unwrap_or_default().to_owned();
                        site.outcome = Outcome::Copied { results, copy: Box::new(copy), why };
                    }
                    Response::Failed(why) | Response::Silent(why) => {
                        site.add_failure(&format!("in the office's copy: {why}"));
                    }
                    Response::NotLeading => {}
                }
            }
        }
    }

    async fn ask_histories(&mut self, sites: &mut [Site], found: &FoundFollowers) -> Result<()> {
        for site in sites {
            let response = match found.state_of(Some(&site.id), self.nodes) {
                Ok((node, state)) => {
                    let targets = std::iter::once((node, &state.name)).collect();
                    self.collector.ask(targets).await?.remove(&node).unwrap_or_default()
                }
                Err(error) => Response::Failed(format!("{error:#}")),
            };
            site.outcome = match response {
                Response::Done(results) => Outcome::Answered(results),
                Response::Failed(why) | Response::Silent(why) => Outcome::Failed(why),
                Response::NotLeading => Outcome::Due,
            };
        }
        Ok(())
    }

    fn serving_node(&self, site: &StoreSite) -> Result<NodeId> {
        let mut args = self.args.clone();
        args.site = SiteArgs::at(site);
        let wanted = StoreInstance { store: self.store.clone(), site: Some(site.clone()) };
        let (node, ..) =
            args.choose_node(&wanted, self.spec, self.nodes, self.instance(site).cloned())?;

        // A node answers from the store of the site that it belongs to now.
        ensure!(
            self.is_at(node, site),
            "its leader has moved to another site; see: wattle store ls"
        );
        Ok(node)
    }

    /// Whether a replica at `site` has reported its state.
    fn responds(&self, site: &StoreSite) -> bool {
        let set = self.instance(site).and_then(|one| one.replication.as_ref());
        set.iter()
            .flat_map(|set| &set.members)
            .any(|one| one.reachable && self.is_at(one.node, site))
    }

    fn is_at(&self, node: NodeId, site: &StoreSite) -> bool {
        self.nodes.nodes.iter().any(|one| one.id == node && site.contains(&one.labels))
    }

    fn instance(&self, site: &StoreSite) -> Option<&DeclaredStore> {
        self.instances.iter().find(|one| one.instance.site.as_ref() == Some(site))
    }
}

impl Site {
    /// Adds to the reason why it is missing.
    fn add_failure(&mut self, more: &str) {
        let why = self.outcome.failure().unwrap_or_default();
        self.outcome = Outcome::Failed(format!("{why}; {more}"));
    }
}

impl Outcome {
    /// The reason why there are no results.
    fn failure(&self) -> Option<&str> {
        match self {
            Self::Due => Some("the store's leader keeps changing: try again"),
            Self::Silent(why) | Self::Failed(why) => Some(why),
            Self::Answered(_) | Self::Copied { .. } => None,
        }
    }

    fn results(&self) -> Option<&[StatementResult]> {
        match self {
            Self::Answered(results) | Self::Copied { results, .. } => Some(results),
            Self::Due | Self::Silent(_) | Self::Failed(_) => None,
        }
    }
}

/// The instances of `store`. A refusal is an error, since it would hide sites.
async fn instances_of(asker: &Asker, store: &ComponentId) -> Result<Vec<DeclaredStore>> {
    let query = query_string(&[("store", &store.to_string())]);
    Ok(asker.client().get(&format!("/v1/stores?{query}")).await?)
}
