//! `wattle site move`.
//!
//! The command only signs the node's binding. The node does the rest whenever it hears of that.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use serde_json::json;
use tokio::time::{Instant, sleep};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::wire::RELEASE_0_4;
use wattle_mesh_core::roster::MoveFacts;
use wattle_node_api::{Client, MemberInfo, MemberStatus, NodeInfo, NodesReply, RosterSiteInfo};

use super::ls::PARTIAL;
use super::roster::{Consent, NamedSite, fetch_roster, quoted};
use super::survey::fetch_machines;
use crate::NodeArgs;
use crate::operator::{Signer, put};
use crate::output::{print_outcome, shown};
use crate::questions::first_few;
use crate::revoke::replacement::find;
use crate::revoke::stores::Holdings;
use crate::store::declared_stores;

/// Maximum wait for a node that is in contact to hand its replicas over.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(120);

/// Maximum wait for it to come back from its restart.
const RESTART_TIMEOUT: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Args)]
pub(crate) struct Move {
    /// The node: its name, short id or id.
    #[arg(value_name = "NODE")]
    moved: String,
    /// Its new site: the name, or the id.
    site: NamedSite,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    signer: Signer,
    #[command(flatten)]
    node: NodeArgs,
}

impl Move {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let roster = fetch_roster(&client).await?;
        ensure!(!roster.partial, "nothing was moved: {PARTIAL}");
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let node = find(&nodes, &self.moved)?;
        let name = shown(&nodes.names().short(node.id));
        let to = self.site.find_open(&roster)?;

        let mut members =
            roster.sites.iter().flat_map(|at| at.members.iter().map(move |it| (at, it)));
        let (from, member) =
            members.find(|(_, member)| member.id == node.id).with_context(|| {
                format!("the site of {name} is not known yet: start that node first")
            })?;
        if from.id != to.id {
            let signer = self.signer.read(&self.node)?;
            let plan = MovePlan { node, name: &name, from, to };
            plan.check_releases(&nodes)?;
            let holdings = Holdings::of(&client, node.id).await?;
            let facts = plan.facts(&client, member, &holdings).await?;
            let binding = facts.binding_to(&to.id).with_context(|| {
                format!("can't move {name} from `{}`, and nothing was changed", from.name)
            })?;

            self.consent.ask(&plan.consequences(&facts, &holdings))?;
            put(&client, &signer, binding.key(), binding.to_body()).await?;
        }

        let has_arrived = await_arrival(&client, node.id, &name, &to.id).await?;
        let text = if has_arrived {
            format!("{name} runs at {}\n", to.name)
        } else {
            format!(
                "{name} belongs to {}; it is not in contact, and moves by itself once it has heard \
                 of that (see: wattle site show {})\n",
                to.name,
                quoted(&to.name)
            )
        };
        if roster.hardening.is_some() && from.id != to.id {
            eprintln!(
                "note: it may still act for its former site. Once it has arrived and delivered its \
                 messages, end that: wattle site confirm {}",
                quoted(&to.name)
            );
        }
        let outcome = json!({ "node": node.id, "id": to.id, "arrived": has_arrived });
        print_outcome(self.node.json, &outcome, &text)
    }
}

struct MovePlan<'a> {
    node: &'a NodeInfo,
    /// The node, for messages.
    name: &'a str,
    from: &'a RosterSiteInfo,
    to: &'a RosterSiteInfo,
}

impl MovePlan<'_> {
    /// Checks the nodes that the moved one can meet. An older one would go by its invitation, and refuse it.
    fn check_releases(&self, nodes: &NodesReply) -> Result<()> {
        let is_involved = |other: &&NodeInfo| {
            let is_at_end = other.cell == self.from.id || other.cell == self.to.id;
            let is_apart = nodes.leaves.contains(&other.cell)
                || nodes.offline_sites.contains_key(&other.cell)
                || nodes.closed_sites.contains(&other.cell);
            is_at_end || !is_apart
        };
        let is_old = |other: &&NodeInfo| match other.reads {
            Some(reads) => reads < RELEASE_0_4,
            None => other.id == self.node.id,
        };
        let names = nodes.names();
        let old = nodes.nodes.iter().filter(is_involved).filter(is_old);
        let old: Vec<String> = old.map(|other| shown(&names.short(other.id))).collect();
        ensure!(
            old.is_empty(),
            "a move needs Wattle 0.4 at both sites and at the central ones, so nothing was changed. \
             These nodes are not known to have it: {}; upgrade them (wattle mesh upgrade) and wait \
             for the end of their trial, or revoke those that are gone for good (wattle access revoke NODE)",
            first_few(old)
        );
        Ok(())
    }

    async fn facts(
        &self,
        client: &Client,
        member: &MemberInfo,
        holdings: &Holdings,
    ) -> Result<MoveFacts> {
        let Self { node, from, .. } = self;
        let site = format!("{}={}", CellName::LABEL, from.id);
        let mut stores = declared_stores(client, &[("site", &site)]).await?;
        stores
            .retain(|it| it.instance.site.is_some() && it.per.as_deref() == Some(CellName::LABEL));
        stores.retain(|it| !it.homes.is_empty() || it.replication.is_some());

        let machines = fetch_machines(client, &from.id).await?;
        Ok(MoveFacts {
            node: node.id,
            binding: member.binding.clone(),
            from: from.id.clone(),
            members: from.members.iter().map(|member| member.id).collect(),
            is_closed: from.closed_at.is_some(),
            progress: machines.progress,
            moves: machines.moves,
            stores: stores.into_iter().map(|it| it.instance.store).collect(),
            only_copy: holdings.only_copy().cloned(),
            replicas: holdings.replicas().iter().map(|(instance, _)| instance.clone()).collect(),
        })
    }

    fn consequences(&self, facts: &MoveFacts, holdings: &Holdings) -> String {
        let Self { name, from, to, .. } = self;
        if *facts.runs_at(facts.node) == to.id {
            return format!(
                "This withdraws the move of {name} to `{}`. If it has left `{}` meanwhile, it moves back.\n",
                from.name, to.name
            );
        }

        let mut text =
            format!("The node {name} will move from `{}` to `{}`.\n", from.name, to.name);
        for (instance, serves_without) in
            holdings.replicas().iter().filter(|(it, _)| it.cell().is_some())
        {
            let risk = if *serves_without {
                ""
            } else {
                " No quorum without it can be confirmed from here."
            };
            let _ = writeln!(text, "It first hands over its replica of {instance}.{risk}");
        }
        let _ = writeln!(
            text,
            "It then restarts by itself with the label {}={}, and gets the data and secrets of `{}`.",
            CellName::LABEL,
            to.id,
            to.name
        );
        let staying = facts.staying();
        let _ = writeln!(
            text,
            "Its undelivered messages still count for `{}`, which keeps {staying} machine(s).",
            from.name
        );
        if from.offline {
            text.push_str(
                "It hears of the move from the next bundle, so keep it at that site until then.\n",
            );
        }
        text
    }
}

/// Waits until `node` runs at `site`. Returns false if it is out of contact.
async fn await_arrival(client: &Client, node: NodeId, name: &str, site: &CellName) -> Result<bool> {
    let begun = Instant::now();
    let mut last_alive: Option<Instant> = None;
    loop {
        // The node that responds may be the one that restarts.
        let nodes = match client.get::<NodesReply>("/v1/nodes").await {
            Ok(reply) => reply.nodes,
            Err(error) if last_alive.is_none() => return Err(error.into()),
            Err(_) => Vec::new(),
        };
        match nodes.iter().find(|one| one.id == node && one.status == MemberStatus::Alive) {
            Some(alive) if alive.cell == *site => return Ok(true),
            Some(_) => last_alive = Some(Instant::now()),
            None if last_alive.is_none_or(|at| at.elapsed() >= RESTART_TIMEOUT) => {
                return Ok(false);
            }
            None => {}
        }

        ensure!(
            begun.elapsed() < HANDOVER_TIMEOUT,
            "{name} is still handing over its data or on the trial of an upgrade, and moves by itself \
             after that. Its log says what it waits for (see also: wattle store ls, wattle mesh upgrade \
             status); to wait again, repeat this command"
        );
        sleep(POLL_INTERVAL).await;
    }
}
