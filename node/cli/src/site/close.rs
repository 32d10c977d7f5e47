//! `wattle site close`.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use serde_json::json;
use tokio::time::{Instant, sleep};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    OfflineSite, RecordBody, SiteClosing, SiteHandover, SiteRecord as _,
};
use wattle_mesh_core::backlog;
use wattle_mesh_core::health::list;
use wattle_mesh_core::roster::closing::{
    ClosingFacts, ClosingMember, ClosingRefusal, ClosingStep, StoreFate,
};
use wattle_node_api::{
    Client, Handover, MemberStatus, REJOIN_AFTER_REVOCATION, RosterSiteInfo, SitesReply,
};
use wattle_node_local::timestamp;

use super::roster::{Consent, NamedSite, fetch_roster, member_name};
use super::survey::{Survey, fetch_machines, is_alive};
use crate::NodeArgs;
use crate::operator::{Signer, put};
use crate::output::{print_outcome, shown};
use crate::revoke::replacement::revoke;

/// The time that a site with contact gets to hand everything over, and the shorter one of a site that is given up.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
const ABANDON_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval between two checks of the site's reports.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The advice after a failure in the last step.
const UNFINISHED: &str = "the closing is not complete: run the command again";

#[derive(Args)]
pub(crate) struct Close {
    /// The site: its name, or cell=ID.
    site: NamedSite,
    /// Revoke its machines within seconds, and give up their undelivered messages and the data that only they have.
    #[arg(long)]
    abandon_stores: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    signer: Signer,
    #[command(flatten)]
    node: NodeArgs,
}

impl Close {
    pub(super) async fn run(self) -> Result<()> {
        let signer = self.signer.read(&self.node)?;
        let client = self.node.client()?;
        let roster = fetch_roster(&client).await?;
        let mut survey = self.survey(&roster, self.find(&roster)?).await?;
        let id = survey.site.id.clone();

        // The machines may not have announced yet that their messages have left.
        let until = Instant::now() + backlog::END_DELAY;
        while self.has_undelivered(&survey) && has_contact(&survey.site) && Instant::now() < until {
            sleep(POLL_INTERVAL).await;
            survey.machines = fetch_machines(&client, &id).await?;
        }

        let mut step = self.next_step(&survey, "nothing was changed")?;
        // Finishing needs no second consent, unless it gives something up.
        if step == ClosingStep::Record || (self.abandon_stores && step != ClosingStep::Done) {
            self.consent.ask(&self.consequences(&survey))?;
        }
        if step == ClosingStep::Record {
            let closing = SiteClosing { at: timestamp::now() };
            put(&client, &signer, SiteClosing::key(&id), closing.to_body()).await?;
            survey.site.closed_at = Some(closing.at.0);
            step = self.next_step(&survey, "its machines were not revoked")?;
        }
        // The flag may be there only for a store without a copy, which is no reason to lose messages.
        let timeout = if self.abandon_stores { ABANDON_TIMEOUT } else { DRAIN_TIMEOUT };
        let is_drained = survey.machines.progress.is_complete();
        if step != ClosingStep::Done && has_contact(&survey.site) && !is_drained {
            await_reports(&client, &id, timeout).await?;
            let roster = fetch_roster(&client).await?;
            survey = self.survey(&roster, NamedSite::Id(id).find(&roster)?).await?;
            step = self.next_step(&survey, "its machines were not revoked")?;
        }

        match step {
            ClosingStep::Record => {
                bail!("the node has not kept the closing: run the command again")
            }
            ClosingStep::Wait(nodes) => self.report_remaining(&survey, &nodes),
            ClosingStep::Revoke { handover, nodes } => {
                if let Some(handover) = handover {
                    let key = SiteHandover::key(&survey.site.id);
                    put(&client, &signer, key, handover.to_body()).await.context(UNFINISHED)?;
                }
                self.finish(&client, &signer, &survey, &nodes).await
            }
            ClosingStep::Done => self.finish(&client, &signer, &survey, &[]).await,
        }
    }

    /// The site to close. A repeated command must not take a new site for the one whose name it has got.
    fn find<'a>(&self, roster: &'a SitesReply) -> Result<&'a RosterSiteInfo> {
        let site = self.site.find(roster)?;
        let mut others = roster.sites.iter().filter(|other| other.id != site.id);
        let is_rival = |other: &&RosterSiteInfo| {
            other.name.folded() == site.name.folded()
                && (!other.members.is_empty() || other.is_closing_due)
        };
        if matches!(self.site, NamedSite::Name(_))
            && let Some(other) = others.find(is_rival)
        {
            bail!(
                "two sites are called `{}`, so nothing was changed: name the {} one as {}, or the {} \
                 one as {}",
                site.name,
                other.state,
                NamedSite::Id(other.id.clone()),
                site.state,
                NamedSite::Id(site.id.clone())
            );
        }
        Ok(site)
    }

    async fn survey(&self, roster: &SitesReply, site: &RosterSiteInfo) -> Result<Survey> {
        let survey = Survey::of(&self.node, roster, site).await?;
        survey.check_moves(roster, !self.abandon_stores)?;
        Ok(survey)
    }

    fn has_undelivered(&self, survey: &Survey) -> bool {
        let step = facts(survey).next_step(self.abandon_stores);
        matches!(step, Err(ClosingRefusal::Undelivered { .. }))
    }

    /// The next step, or a refusal that states its `effect`.
    fn next_step(&self, survey: &Survey, effect: &str) -> Result<ClosingStep> {
        let step = facts(survey).next_step(self.abandon_stores);
        step.with_context(|| format!("can't close the site `{}`, and {effect}", survey.site.name))
    }

    fn consequences(&self, survey: &Survey) -> String {
        let site = &survey.site;
        let names: Vec<String> = site.members.iter().map(member_name).collect();
        let mut lines =
            vec![format!("This closes the site `{}` (id {}) for good.", site.name, site.id)];
        lines.push(if names.is_empty() && survey.stores.iter().all(|store| store.copy.is_none()) {
            "It has no machines.".into()
        } else if names.is_empty() {
            "It has no machines. To deliver messages that may be left in the office's copy, rebuild it first.".into()
        } else if self.abandon_stores {
            format!(
                "It revokes {} within seconds: messages and writes that have not arrived by then are LOST. A machine \
                 without contact, or with Wattle 0.3, goes on taking work until somebody stops it.",
                list(&names)
            )
        } else {
            format!("The site stops taking work and delivers its messages; then this revokes {}.", list(&names))
        });

        for store in &survey.stores {
            let instance = &store.declared.instance;
            let copy = store.copy.as_ref().map(|(_, copy)| survey.origin(copy));
            lines.extend(match survey.fate(store) {
                None | Some(StoreFate::Serves) => None,
                Some(StoreFate::Copied | StoreFate::CopiedEarlier) => Some(format!(
                    "{instance} stays readable at the office ({}).",
                    copy.unwrap_or("a replica".into())
                )),
                Some(StoreFate::Lost) => Some(match copy {
                    Some(copy) => format!(
                        "{instance} has only an old copy at the office ({copy}): later writes are LOST."
                    ),
                    None => format!("{instance} has no copy elsewhere: its data is LOST."),
                }),
                Some(StoreFate::LosesQuorum) => Some(format!(
                    "{instance} loses its quorum, until you run: {}",
                    instance.take_over_command()
                )),
            });
        }
        lines.extend(survey.forks().iter().map(|name| format!("The writes in `{name}` are LOST.")));
        lines.push(
            "Messages that wait for the site are dropped, and its unused invitations admit nobody."
                .into(),
        );
        lines.join("\n")
    }

    /// Tells what the closing waits for. That is a failure only if every machine responds.
    fn report_remaining(&self, survey: &Survey, nodes: &[NodeId]) -> Result<()> {
        let site = &survey.site;
        let why = |node: &NodeId| {
            let report = survey.machines.members.get(node).and_then(|it| it.report.as_ref());
            let why = report.and_then(|report| report.remaining.as_deref());
            shown(why.unwrap_or("it has not confirmed the closing yet"))
        };
        let remaining: String =
            nodes.iter().map(|node| format!("  {}: {}\n", survey.name(*node), why(node))).collect();
        let again = format!("wattle site close {}", NamedSite::Id(site.id.clone()));
        if responds(site) {
            bail!(
                "the site `{}` is closing, but has not handed everything over, so its machines were not revoked:\n\
                 {remaining}once that is resolved: {again}\n\
                 to give that up, add --abandon-stores",
                site.name
            );
        }

        let when = if site.offline {
            "after the stick's round trip, or two if it brings messages"
        } else {
            "once the site has contact again"
        };
        let text = format!(
            "the site `{}` is closing; its machines stay members until they have handed everything over:\n{remaining}\
             to finish {when}: {again}\n\
             to give up a machine: wattle access revoke NODE; to give up all, add --abandon-stores\n",
            site.name
        );
        let outcome =
            json!({ "id": site.id, "name": site.name, "state": "closing", "remaining": nodes });
        print_outcome(self.node.json, &outcome, &text)
    }

    async fn finish(
        &self,
        client: &Client,
        signer: &SigningKey,
        survey: &Survey,
        nodes: &[NodeId],
    ) -> Result<()> {
        let site = &survey.site;
        let reason =
            if self.abandon_stores { "its site was given up" } else { "its site was closed" };
        for node in nodes {
            revoke(client, signer, *node, reason).await.context(UNFINISHED)?;
        }
        // The office learns late of a machine that the site has admitted without contact.
        let left = fetch_machines(client, &site.id).await.context(UNFINISHED)?.members;
        ensure!(
            left.keys().all(|node| nodes.contains(node)),
            "another machine has joined the site `{}` meanwhile, so {UNFINISHED}",
            site.name
        );
        // No stick is expected from it, or packed for it, any more.
        if site.offline {
            let key = OfflineSite::key(&site.id);
            put(client, signer, key, RecordBody::Tombstone).await.context(UNFINISHED)?;
        }

        let names: Vec<String> = nodes.iter().map(|node| survey.name(*node)).collect();
        let revoked =
            if names.is_empty() { String::new() } else { format!("; revoked {}", list(&names)) };
        let mut text = format!("the site `{}` is closed{revoked}\n", site.name);
        if !names.is_empty() {
            text += &format!("to use such a machine again: {REJOIN_AFTER_REVOCATION}\n");
        }
        let copied = survey.stores.iter().filter(|store| store.copy.is_some());
        if let Some(store) = copied.map(|store| &store.declared.instance.store).next() {
            text += &format!(
                "its data stays at the office; see: wattle store ls {} --cell {}\n",
                store.app, site.id
            );
        }
        let outcome =
            json!({ "id": site.id, "name": site.name, "state": "closed", "revoked": nodes });
        print_outcome(self.node.json, &outcome, &text)
    }
}

fn facts(survey: &Survey) -> ClosingFacts {
    let Survey { site, nodes, machines, stores } = survey;
    let member = |(node, handover): (&NodeId, &Handover)| ClosingMember {
        node: *node,
        name: survey.name(*node),
        can_drain: handover.can_drain,
        backlog: handover.backlog,
    };
    let fates =
        stores.iter().filter_map(|it| Some((it.declared.instance.clone(), survey.fate(it)?)));
    let mut served = nodes.offline_sites.iter().filter(|(_, other)| other.via == site.id);

    ClosingFacts {
        is_closed: site.closed_at.is_some(),
        progress: machines.progress.clone(),
        is_own: survey.is_own(),
        serves: served.next().map(|(id, _)| id.clone()),
        is_offline: site.offline && !site.members.iter().any(is_alive),
        awaits_first_bundle: machines.has_unanswered_stick && site.members.is_empty(),
        members: machines.members.iter().map(member).collect(),
        stores: fates.collect(),
        forks: survey.forks().into_iter().collect(),
    }
}

/// Whether all machines of `site` answer. Unlike for [`is_alive`], one that has just fallen silent does not count.
fn responds(site: &RosterSiteInfo) -> bool {
    site.members.iter().all(|member| member.status == Some(MemberStatus::Alive))
}

/// Whether no machine of `site` is known to be away. A busy one may be suspect for a moment.
fn has_contact(site: &RosterSiteInfo) -> bool {
    site.members.iter().all(is_alive)
}

/// Waits until all members of the site `id` have handed everything over, one is unreachable, or `timeout` is up.
async fn await_reports(client: &Client, id: &CellName, timeout: Duration) -> Result<()> {
    eprintln!("waiting for the site to deliver its messages");
    let until = Instant::now() + timeout;
    while Instant::now() < until && !fetch_machines(client, id).await?.progress.is_complete() {
        let roster = fetch_roster(client).await?;
        if !has_contact(NamedSite::Id(id.clone()).find(&roster)?) {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
