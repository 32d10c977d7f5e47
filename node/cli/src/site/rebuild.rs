//! `wattle site rebuild`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep};
use wattle_contracts::id::{CellName, ComponentId, Labels, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{RebuildSource, SiteRebuild, SiteRecord as _, StoreRebuild};
use wattle_contracts::store_identity::Epoch;
use wattle_contracts::trust::{AuthoritySigner as _, Invitation};
use wattle_mesh_core::health::list;
use wattle_mesh_core::roster::closing::StoreFate;
use wattle_mesh_core::roster::rebuild::{RebuildFacts, RebuildPlan, RebuildRefusal};
use wattle_mesh_core::routing::carries;
use wattle_node_api::{Client, MemberStatus, SitesReply, last_write_text};
use wattle_node_bundle::Stick;
use wattle_node_local::timestamp;

use super::roster::{Consent, NamedSite, fetch_roster, member_name, quoted};
use super::survey::{SiteStore, Survey, holders, is_alive, labels_of, replicas};
use crate::NodeArgs;
use crate::bundle::{NewSite, Pack, fail_with};
use crate::invite::InvitationArgs;
use crate::operator::put;
use crate::output::{print, print_json, rfc3339, shown};
use crate::revoke::invitation::OpenInvitation;
use crate::revoke::replacement::revoke;
use crate::store::awaited::AwaitedStore;

/// Maximum wait for the node to act on the order, and the interval between two checks.
const ORDER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args)]
pub(crate) struct Rebuild {
    /// The site: its name, or cell=ID.
    site: NamedSite,
    /// Number of machines that may join with each invitation. Default: as many as the site has lost.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=i64::from(Invitation::MAX_USES)))]
    machines: Option<u32>,
    /// Write a stick that sets up the new machines without a line, with the office's copies of their stores.
    #[arg(long, value_name = "STICK", conflicts_with_all = ["expires", "join", "qr"])]
    stick: Option<PathBuf>,
    /// With --stick: the program to install, such as one for another processor. Repeatable. Default: this one.
    #[arg(long = "program", value_name = "FILE", requires = "stick")]
    programs: Vec<PathBuf>,
    #[command(flatten)]
    invitation: InvitationArgs,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    node: NodeArgs,
}

impl Rebuild {
    pub(super) async fn run(self) -> Result<()> {
        let authority = self.invitation.authority()?;
        let client = self.node.client()?;
        let roster = fetch_roster(&client).await?;
        ensure!(
            roster.mesh == authority.mesh().to_string(),
            "the running node belongs to another mesh than the key"
        );
        let survey = Survey::of(&self.node, &roster, self.site.find_open(&roster)?).await?;
        let site = &survey.site;
        survey.check_moves(&roster, false)?;
        ensure!(
            !survey.is_own(),
            "this node belongs to the site, so nothing was changed: run the command at the office"
        );
        ensure!(
            !site.members.is_empty() || !survey.machines.revoked.is_empty(),
            "no machine of the site `{}` is known, so there is nothing to rebuild; to invite some: wattle site add {}",
            site.name,
            quoted(&site.name)
        );

        let lost: Vec<&SiteStore> =
            survey.stores.iter().filter(|it| is_lost(&survey, it)).collect();
        let plan = plan(&survey, !lost.is_empty())?;
        let is_by_stick = site.offline || self.stick.is_some();
        let (order, effects) = order(&roster, &survey, &plan, &lost, is_by_stick)?;
        let wanted = self.wanted_machines(&survey, &plan, &order);

        // These come first, so that an unusable stick or a refused invitation revokes nothing.
        if let Some(stick) = &self.stick {
            Stick::open(stick)?.writer()?;
        }
        let mut invitations = Vec::new();
        for (labels, uses) in wanted.iter().filter(|_| !is_by_stick) {
            invitations
                .push(self.invitation.for_nodes(&authority, &client, labels.clone(), *uses).await?);
        }

        let has_work = !lost.is_empty() || !plan.old.is_empty();
        if has_work {
            self.consent.ask(&consequences(&survey, &plan, effects))?;
            // The order comes first: it tells a repeated command which machines are the old ones.
            put(&client, authority.key(), SiteRebuild::key(&site.id), order.to_body()).await?;
            for node in &plan.old {
                let revoked = revoke_machine(&client, authority.key(), &survey, *node).await;
                revoked.context("not all old machines are revoked: run the command again")?;
            }
        }

        let waiting = self.bring_copies(&site.id, carried(&order, &lost)).await?;
        let mut kinds = wanted.iter().filter(|_| is_by_stick);
        let mut packed = None;
        // A stick has one invitation for each site.
        if let Some(stick) = &self.stick
            && let Some((labels, uses)) = kinds.next()
        {
            let machines = NewSite::for_machines(labels, *uses, &self.invitation, &self.programs);
            let written = Pack::of_new_site(stick, machines, &self.node)?.write().await;
            packed = Some(written.context("the stick is not ready: run the command again")?);
        }
        let errors = packed.as_ref().map(|it| it.errors.clone()).unwrap_or_default();

        if self.node.json {
            let tokens = invitations.iter().zip(wanted.keys());
            let tokens: Vec<_> = tokens
                .map(|(it, labels)| json!({ "invitation": it.token, "labels": labels }))
                .collect();
            print_json(&json!({
                "id": site.id,
                "name": site.name,
                "revoked": plan.old,
                "stores": order.stores,
                "waiting": waiting,
                "invitations": tokens,
                "stick": packed.map(|it| it.json),
            }))?;
            return fail_with(errors);
        }
        for (invitation, labels) in invitations.iter().zip(wanted.keys()) {
            invitation.print("")?;
            eprintln!("its machines get the labels {}", label_list(labels));
        }
        if is_by_stick && !wanted.is_empty() {
            let steps = stick_steps(&site.id, kinds, packed.is_some());
            print(&(packed.map(|it| it.text).unwrap_or_default() + &steps))?;
            return fail_with(errors);
        }

        let state = match (has_work, waiting.is_empty(), wanted.is_empty()) {
            (false, ..) => "has been rebuilt already, and was not changed",
            (true, false, _) => {
                "gets the office's copy when you REPEAT this command, once a new machine has joined"
            }
            (true, true, true) => "continues by itself on its new machines",
            (true, true, false) => "continues by itself once a new machine has joined",
        };
        eprintln!("the site `{}` {state}; see: wattle status", site.name);
        Ok(())
    }

    /// Restores those of the `carried` stores for which the office reaches a new machine. Returns the others.
    async fn bring_copies(
        &self,
        site: &CellName,
        carried: Vec<&ComponentId>,
    ) -> Result<Vec<ComponentId>> {
        let mut waiting = Vec::new();
        for store in carried {
            let awaited = self.until_awaited(site, store).await?;
            if !awaited.has_machine().await? {
                waiting.push(awaited.store);
                continue;
            }

            let file = NamedTempFile::new().context("can't create a temporary file")?;
            awaited.back_up(file.path()).await?;
            // The office's view may be behind that of the site, so no data is replaced.
            awaited.restore(file.path(), false).await.with_context(|| {
                format!(
                    "can't restore `{store}`; repeat this command, or do that by hand: wattle store backup {store} FILE \
                     --cell {site}, and wattle store restore FILE {store} --cell {site}"
                )
            })?;
            eprintln!("restored {store} from the office's copy");
        }
        Ok(waiting)
    }

    /// Waits until the node has acted on the order, so that `store` waits for a backup.
    async fn until_awaited(&self, site: &CellName, store: &ComponentId) -> Result<AwaitedStore> {
        let until = Instant::now() + ORDER_TIMEOUT;
        loop {
            let mut all = AwaitedStore::all(&self.node, site).await?.into_iter();
            if let Some(awaited) = all.find(|one| one.store == *store) {
                return Ok(awaited);
            }
            ensure!(
                Instant::now() < until,
                "the old machines are revoked, but `{store}` does not wait for the office's copy; for its state, see: \
                 wattle store ls --cell {site}"
            );
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The labels of the machines to invite, each with their number. Those that have joined already don't count.
    fn wanted_machines(
        &self,
        survey: &Survey,
        plan: &RebuildPlan,
        order: &SiteRebuild,
    ) -> BTreeMap<Labels, u32> {
        let mut missing = order.machines.clone();
        let new = survey.site.members.iter().filter(|member| !plan.old.contains(&member.id));
        for labels in new.map(labels_of).filter(|_| self.machines.is_none()) {
            if let Some(place) = missing.iter().position(|wanted| *wanted == labels) {
                missing.swap_remove(place);
            }
        }

        let mut wanted = BTreeMap::new();
        for labels in missing {
            let uses = wanted.entry(labels).or_insert(0);
            *uses = self.machines.unwrap_or(*uses + 1).min(Invitation::MAX_USES);
        }
        wanted
    }
}

/// Revokes an old machine. Its invitation comes first, since a repeated command skips a revoked machine.
async fn revoke_machine(
    client: &Client,
    signer: &SigningKey,
    survey: &Survey,
    node: NodeId,
) -> Result<()> {
    if let Some(invitation) = OpenInvitation::of_replaced(client, node).await? {
        invitation.end(client, signer).await?;
        eprintln!("wattle: note: {}: {}", shown(&survey.name(node)), invitation.advice());
    }
    revoke(client, signer, node, "its site was rebuilt").await
}

/// Whether `store` is one of the site's own, and no live machine that may serve it has its data.
fn is_lost(survey: &Survey, store: &SiteStore) -> bool {
    let declared = &store.declared;
    let replicas: Vec<NodeId> = replicas(declared).collect();
    declared.instance.cell().is_some() && facts(survey, false).is_lost(&declared.homes, &replicas)
}

fn facts(survey: &Survey, has_lost_store: bool) -> RebuildFacts<'_> {
    let Survey { site, machines, .. } = survey;
    RebuildFacts {
        members: site.members.iter().map(|member| (member.id, is_alive(member))).collect(),
        revoked: machines.revoked.keys().copied().collect(),
        last: machines.rebuild.as_ref(),
        has_lost_store,
    }
}

fn plan(survey: &Survey, has_lost_store: bool) -> Result<RebuildPlan> {
    let Survey { site, machines, .. } = survey;
    let is_suspect = |node: NodeId| {
        site.members.iter().any(|it| it.id == node && it.status == Some(MemberStatus::Suspect))
    };
    match facts(survey, has_lost_store).plan() {
        Ok(plan) => Ok(plan),
        Err(RebuildRefusal::Alive(node)) if is_suspect(node) => bail!(
            "node {} of the site `{}` does not respond, but is not known to be unreachable yet, so nothing was changed: \
             try again in a minute",
            survey.name(node),
            site.name
        ),
        Err(RebuildRefusal::Alive(node)) => bail!(
            "node {} of the site `{}` is alive, so nothing was changed. To replace a single machine, see: wattle help \
             dead-machine. If that node is new, revoke the old ones first (wattle access revoke NODE). A lost \
             machine seems alive for a while after it has failed or a new one has started: try again in a minute",
            survey.name(node),
            site.name
        ),
        Err(RebuildRefusal::NewMachineAway(node)) => bail!(
            "the site `{}` was rebuilt at {}, and node {} has joined since and may have sold, so nothing was changed. \
             If that machine is lost too, revoke it first: wattle access revoke {node}",
            site.name,
            rfc3339(machines.rebuild.as_ref().map_or(0, |order| order.at.0)),
            survey.name(node)
        ),
    }
}

/// The order for the `lost` stores, and a sentence about the effect on each.
fn order(
    roster: &SitesReply,
    survey: &Survey,
    plan: &RebuildPlan,
    lost: &[&SiteStore],
    is_by_stick: bool,
) -> Result<(SiteRebuild, Vec<String>)> {
    let machines = lost_machines(survey, plan);
    let mut order = facts(survey, !lost.is_empty()).order(plan, timestamp::now(), machines);

    let mut effects = Vec::new();
    for store in lost {
        let recorded = store.declared.identity.epoch.as_ref().and_then(|epoch| epoch.parse().ok());
        let members = store.declared.replication.iter().flat_map(|set| &set.members);
        let epochs = members.filter_map(|one| one.log).map(|(epoch, ..)| epoch);
        let after = Epoch(epochs.chain(recorded).max().unwrap_or_default());

        check_searched(roster, survey, store, after)?;
        let (source, effect) = source(survey, store, is_by_stick);
        ensure!(
            !(is_by_stick && matches!(source, RebuildSource::Replica { .. })),
            "the only copy of {} was set aside, and a stick can't carry it, so nothing was changed: run the command \
             without --stick, and let a new machine join over a line, such as at the office",
            store.declared.instance
        );
        effects.push(format!("{} {effect}.", store.declared.instance));
        order.stores.insert(store.declared.instance.store.clone(), StoreRebuild { source, after });
    }
    Ok((order, effects))
}

/// The labels of the machines that this rebuild replaces: those that it revokes, or else those revoked since the last.
fn lost_machines(survey: &Survey, plan: &RebuildPlan) -> Vec<Labels> {
    let Survey { site, machines, .. } = survey;
    let old = site.members.iter().filter(|member| plan.old.contains(&member.id));
    let mut all: Vec<Labels> = old.map(labels_of).collect();

    // A machine that was revoked earlier counts only if no other stands for its kind.
    let is_replaced = |node| machines.rebuild.as_ref().is_some_and(|it| it.replaces.contains(node));
    let revoked = machines
        .revoked
        .iter()
        .filter(|(node, labels)| !is_replaced(*node) && !all.contains(labels));
    let revoked: Vec<Labels> = revoked.map(|(_, labels)| labels.clone()).collect();
    all.extend(revoked);

    for labels in &mut all {
        labels.insert(CellName::LABEL.into(), site.id.to_string());
    }
    all
}

/// Checks that no node is missing that may have a newer copy of `store` than the one that was found.
fn check_searched(
    roster: &SitesReply,
    survey: &Survey,
    store: &SiteStore,
    epoch: Epoch,
) -> Result<()> {
    let via = survey.nodes.offline_sites.get(&survey.site.id).map(|site| &site.via);
    let via = via.filter(|_| store.spec.office_copy || store.spec.history().is_some());
    let own = survey.nodes.nodes.iter().find(|node| node.is_self).map(|node| &node.cell);
    if let Some(via) = via.filter(|via| Some(*via) != own) {
        bail!(
            "bundles bring the site's copies to {via}, so nothing was changed: run the command there"
        );
    }

    // A store has only one tiebreaker.
    let copy = store.copy.as_ref().map(|(_, copy)| copy);
    if via.is_none()
        && copy.is_some_and(|it| it.is_replica && it.log.is_some_and(|log| log.0 == epoch.0))
    {
        return Ok(());
    }

    let instance = &store.declared.instance;
    let tiebreaker = store.spec.replication.as_ref().and_then(|it| it.tiebreaker.as_ref());
    for site in roster.sites.iter().filter(|site| site.id != survey.site.id && !site.offline) {
        for member in site.members.iter().filter(|member| !is_alive(member)) {
            let may_have_copy = via == Some(&site.id)
                || store.spec.history().is_some_and(|it| carries(&labels_of(member), &it.on))
                || tiebreaker.is_some_and(|on| carries(&labels_of(member), on));
            ensure!(
                !may_have_copy,
                "node {} may have the newest copy of {instance}, and can't be reached, so nothing was changed: start \
                 it, or revoke it if it is gone for good",
                member_name(member)
            );
        }
    }
    ensure!(
        store.is_searched,
        "not all nodes have listed their copies of {instance}, so nothing was changed: try again; see: wattle store ls"
    );
    Ok(())
}

/// The data with which `store` continues, and the words for that.
fn source(survey: &Survey, store: &SiteStore, is_by_stick: bool) -> (RebuildSource, String) {
    let names = survey.nodes.names();
    let kept = store.declared.replication.iter().flat_map(|set| &set.kept);
    let kept = kept.filter(|_| !survey.site.offline).max_by_key(|copy| copy.log);

    match (&store.copy, kept) {
        (Some((_, copy)), _) if copy.is_carried() && copy.size.entries == 0 => {
            (RebuildSource::Empty, "starts EMPTY, as it was in its last bundle".into())
        }
        (Some((node, copy)), _) => {
            let source = if copy.is_replica && !is_by_stick {
                RebuildSource::Replica { node: *node, kept_as: None }
            } else {
                RebuildSource::Backup
            };
            let effect = format!(
                "continues from the {}, on node {}. Later writes, and their undelivered messages, are lost",
                survey.origin(copy),
                names.short(*node)
            );
            (source, effect)
        }
        (None, Some(copy)) => {
            let effect = format!(
                "continues from `{}` ({}), which node {} has set aside. Later writes are lost",
                copy.name,
                last_write_text(copy.last_write),
                names.short(copy.node)
            );
            (RebuildSource::Replica { node: copy.node, kept_as: Some(copy.name.clone()) }, effect)
        }
        (None, None) => {
            let mut effect = String::from("has no copy, and starts EMPTY");
            // The backup of a revoked machine no longer joins.
            let is_member = |node| survey.site.members.iter().any(|member| member.id == node);
            if holders(&store.declared).any(is_member) {
                effect += ". With a backup of its machine, use wattle node restore instead";
            }
            (RebuildSource::Empty, effect)
        }
    }
}

fn consequences(survey: &Survey, plan: &RebuildPlan, effects: Vec<String>) -> String {
    let site = &survey.site;
    let mut lines = vec![format!("This rebuilds the site `{}` (id {}).", site.name, site.id)];
    if !plan.old.is_empty() {
        let names: Vec<String> = plan.old.iter().map(|node| survey.name(*node)).collect();
        lines.push(format!(
            "It revokes {} for good. Make sure that they are lost: a machine without contact may still be selling.",
            list(&names)
        ));
    }
    lines.extend(effects);

    let shared = survey.stores.iter().filter(|store| store.declared.instance.cell().is_none());
    for store in
        shared.filter(|store| holders(&store.declared).any(|node| plan.old.contains(&node)))
    {
        if survey.fate(store).is_some_and(|fate| fate != StoreFate::Serves) {
            lines.push(format!(
                "{} depends on these machines, but is not the site's own, so it does not continue by itself; see: \
                 wattle help dead-machine",
                store.declared.instance
            ));
        }
    }
    lines.join("\n")
}

/// Those of the `lost` stores whose copy no take-over can bring to the site.
fn carried<'a>(order: &SiteRebuild, lost: &[&'a SiteStore]) -> Vec<&'a ComponentId> {
    let is_carried = |store: &&ComponentId| {
        order.stores.get(*store).is_some_and(|it| it.source == RebuildSource::Backup)
    };
    lost.iter().map(|store| &store.declared.instance.store).filter(is_carried).collect()
}

/// The commands that write a stick for each of the `kinds` of machines that are left.
fn stick_steps<'a>(
    site: &CellName,
    kinds: impl Iterator<Item = (&'a Labels, &'a u32)>,
    has_stick: bool,
) -> String {
    let mut text = String::new();
    for (labels, uses) in kinds {
        // Two sticks with the same backup could give a store two homes.
        let when =
            if text.is_empty() && !has_stick { "now" } else { "once that one is back and synced," };
        let mut labels = labels.clone();
        labels.remove(CellName::LABEL);
        let labels = if labels.is_empty() {
            String::new()
        } else {
            format!(" --labels {}", label_list(&labels))
        };
        text += &format!(
            "{when} write a stick for {uses} machine(s):\n  wattle bundle pack STICK --new-site {}{labels} --uses {uses}\n",
            NamedSite::Id(site.clone())
        );
    }
    text
}

fn label_list(labels: &Labels) -> String {
    let pairs: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    shown(&pairs.join(","))
}
