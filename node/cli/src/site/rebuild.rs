//! `wattle site rebuild`.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use serde_json::json;
use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::record::{RebuildSource, SiteRebuild, SiteRecord as _, StoreRebuild};
use wattle_contracts::store_identity::Epoch;
use wattle_contracts::trust::{AuthoritySigner as _, Invitation};
use wattle_mesh_core::health::list;
use wattle_mesh_core::roster::closing::StoreFate;
use wattle_mesh_core::roster::rebuild::{RebuildFacts, RebuildPlan, RebuildRefusal};
use wattle_mesh_core::routing::carries;
use wattle_node_api::{SitesReply, last_write_text};
use wattle_node_local::timestamp;

use super::roster::{Consent, NamedSite, fetch_roster, member_name, quoted};
use super::survey::{SiteStore, Survey, holders, is_alive, labels_of, replicas};
use crate::NodeArgs;
use crate::invite::InvitationArgs;
use crate::operator::put;
use crate::output::{print, print_json, rfc3339, shown};
use crate::revoke::replacement::revoke;
use crate::store::office_copy;

#[derive(Args)]
pub(crate) struct Rebuild {
    /// The site: its name, or cell=ID.
    site: NamedSite,
    /// Number of machines that may join with each invitation. Default: as many as the site has lost.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=i64::from(Invitation::MAX_USES)))]
    machines: Option<u32>,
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
        let (order, effects) = order(&roster, &survey, &plan, &lost)?;
        let wanted = self.wanted_machines(&survey, &plan, &order);

        // Signing comes first, so that a refused invitation revokes nothing.
        let mut invitations = Vec::new();
        for (labels, uses) in wanted.iter().filter(|_| !site.offline) {
            invitations
                .push(self.invitation.for_nodes(&authority, &client, labels.clone(), *uses).await?);
        }

        let has_work = !lost.is_empty() || !plan.old.is_empty();
        if has_work {
            self.consent.ask(&consequences(&survey, &plan, effects))?;
            // The order comes first: it tells a repeated command which machines are the old ones.
            put(&client, authority.key(), SiteRebuild::key(&site.id), order.to_body()).await?;
            for node in &plan.old {
                let revoked = revoke(&client, authority.key(), *node, "its site was rebuilt").await;
                revoked.context("not all old machines are revoked: run the command again")?;
            }
        }

        if self.node.json {
            let tokens = invitations.iter().zip(wanted.keys());
            let tokens: Vec<_> = tokens
                .map(|(it, labels)| json!({ "invitation": it.token, "labels": labels }))
                .collect();
            return print_json(&json!({
                "id": site.id,
                "name": site.name,
                "revoked": plan.old,
                "stores": order.stores,
                "invitations": tokens,
            }));
        }
        for (invitation, labels) in invitations.iter().zip(wanted.keys()) {
            invitation.print("")?;
            eprintln!("its machines get the labels {}", label_list(labels));
        }
        let steps = remaining_steps(&survey, &order, &wanted, &lost);
        if steps.is_empty() {
            let state = match (has_work, wanted.is_empty()) {
                (false, _) => "has been rebuilt already, and was not changed",
                (true, true) => "continues by itself on its new machines",
                (true, false) => "continues by itself once a new machine has joined",
            };
            eprintln!("the site `{}` {state}; see: wattle status", site.name);
            Ok(())
        } else if invitations.is_empty() {
            print(&steps)
        } else {
            // Standard output has only the tokens.
            eprint!("{steps}");
            Ok(())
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
    match facts(survey, has_lost_store).plan() {
        Ok(plan) => Ok(plan),
        Err(RebuildRefusal::Alive(node)) => bail!(
            "node {} of the site `{}` is alive, so nothing was changed. To replace a single machine, see: wattle help \
             dead-machine. If that node is new, revoke the old ones first (wattle access revoke NODE)",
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
        let (source, effect) = source(survey, store);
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
    let via = via.filter(|_| store.spec.office_copy);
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
fn source(survey: &Survey, store: &SiteStore) -> (RebuildSource, String) {
    let names = survey.nodes.names();
    let is_offline = survey.site.offline;
    let kept = store.declared.replication.iter().flat_map(|set| &set.kept);
    let kept = kept.filter(|_| !is_offline).max_by_key(|copy| copy.log);

    match (&store.copy, kept) {
        (Some((_, copy)), _) if !copy.is_replica && copy.size.entries == 0 => {
            (RebuildSource::Empty, "starts EMPTY, as it was in its last bundle".into())
        }
        (Some((node, copy)), _) => {
            let source = if copy.is_replica && !is_offline {
                RebuildSource::Replica { node: *node, kept_as: None }
            } else {
                RebuildSource::Backup
            };
            let effect = format!(
                "continues from the {}, on node {}. Later writes, and their undelivered messages, are lost",
                office_copy::origin(copy),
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

/// The commands that bring an offline site its machines, and a store the copy that no take-over can bring.
fn remaining_steps(
    survey: &Survey,
    order: &SiteRebuild,
    wanted: &BTreeMap<Labels, u32>,
    lost: &[&SiteStore],
) -> String {
    let site = &survey.site;
    let stores = lost.iter().map(|store| &store.declared.instance.store);
    let carried: Vec<_> = stores
        .filter(|store| {
            order.stores.get(*store).is_some_and(|it| it.source == RebuildSource::Backup)
        })
        .map(|store| (store, format!("STICK/{}-{}.backup", store.app, store.name)))
        .collect();

    let mut here: Vec<String> = carried
        .iter()
        .map(|(store, file)| format!("  wattle store backup {store} {file} --cell {}\n", site.id))
        .collect();
    for (labels, uses) in wanted.iter().filter(|_| site.offline) {
        let mut labels = labels.clone();
        labels.remove(CellName::LABEL);
        let labels = if labels.is_empty() {
            String::new()
        } else {
            format!(" --labels {}", label_list(&labels))
        };
        here.push(format!(
            "  wattle bundle pack STICK --new-site {}{labels} --uses {uses}\n",
            quoted(&site.name)
        ));
    }
    let there: String = carried
        .iter()
        .map(|(store, file)| format!("  wattle store restore {file} {store}\n"))
        .collect();

    let mut text = String::new();
    if !here.is_empty() {
        text += &format!("now write the stick:\n{}", here.concat());
    }
    if !there.is_empty() {
        text +=
            &format!("then, on a new machine of the site, whose stores wait for this:\n{there}");
    }
    text
}

fn label_list(labels: &Labels) -> String {
    let pairs: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    shown(&pairs.join(","))
}
