//! `wattle mesh harden`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use anyhow::{Result, bail, ensure};
use clap::Args;
use serde_json::json;
use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{Hardening, MemberBinding, StoreInstance};
use wattle_mesh_core::roster::{SharedKind, SharedPart};
use wattle_node_api::{Client, HardeningFacts, MemberInfo, SitesReply};

use crate::NodeArgs;
use crate::operator::{Signer, put};
use crate::output::{labels, print_outcome, shown};
use crate::questions::first_few;
use crate::site::{Consent, NamedSite, fetch_roster, member_name};

const WHAT_STOPS: &str = "\
Hardening can't be undone. These stop working:
  commands that read or change an app's data or messages without an operator's key, also on the node's own machine
  `wattle node backup` without a key, and access tokens without --at, except for metrics
  a site's messages whose subject none of its components may publish, also those that wait now (see: wattle message outbox)
  the `origin` of a site's messages in an outbox that several sites share; give that outbox per = \"cell\"
  calls and values that pass through a third site, unless that is central
  labels that a node gives itself with --label; put them into its invitation
  nodes that are older than Wattle 0.4
  the error texts of the office's timers and probes in `status` and `apply`; read them with `wattle logs`
  the restore of a 0.3 backup in which messages wait, unless --from-site names its site
  a rollback at one site that stops the others, unless that site is a pilot that you named
";

/// The risk of a mesh whose office has no label `cell`.
pub(crate) const DEFAULT_IS_CENTRAL: &str = "the site `default` is central, so any invitation without the label `cell` admits a central node";

#[derive(Args)]
pub(super) struct Harden {
    /// A site that may act for all others, such as the office. Repeatable. Default: as before, or this node's site.
    #[arg(long, value_name = "SITE")]
    central: Vec<NamedSite>,
    /// The number of failing sites that stop a rollout or an upgrade. Default: as before, or 3.
    #[arg(long, value_name = "SITES", value_parser = clap::value_parser!(u32).range(1..))]
    stop_after: Option<u32>,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    signer: Signer,
    #[command(flatten)]
    node: NodeArgs,
}

impl Harden {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let mut plan = HardeningPlan::fetch(&client).await?;
        if !self.central.is_empty() {
            let ids = self.central.iter().map(|site| Ok(site.find_open(&plan.roster)?.id.clone()));
            plan.settings.central = ids.collect::<Result<_>>()?;
        }
        plan.settings.stop_after = self.stop_after.unwrap_or(plan.settings.stop_after);

        let is_changed = plan.roster.hardening.as_ref() != Some(&plan.settings);
        if is_changed {
            plan.check()?;
            plan.check_homes(&client).await?;
            let signer = self.signer.read(&self.node)?;
            self.consent.ask(&plan.consequences())?;
            if plan.roster.hardening.is_none() {
                // Members may have joined or changed their sites while the question waited.
                let now = fetch_roster(&client).await?;
                plan.settings.bound = bound_labels(members(&plan.roster).chain(members(&now)));
            }
            plan.sign(&client, &signer).await?;
        } else {
            plan.exposure().lines().for_each(|line| eprintln!("{}", shown(line)));
        }

        let Hardening { central, stop_after, .. } = &plan.settings;
        let outcome =
            json!({ "central": central, "stop_after": stop_after, "changed": is_changed });
        let mut text = format!("the mesh is hardened; {}\n", plan.summary());
        if plan.roster.hardening.is_none() {
            text +=
                "back up the central nodes again: an earlier backup starts without these checks\n";
        }
        print_outcome(self.node.json, &outcome, &text)
    }
}

/// Hardens a mesh in which nothing can stop working: one with a single node, and no shared part of an app.
pub(super) async fn harden_new(client: &Client, signer: &SigningKey) -> Result<()> {
    let plan = HardeningPlan::fetch(client).await?;
    if plan.roster.hardening.is_some() {
        return Ok(());
    }

    ensure!(
        members(&plan.roster).count() <= 1 && plan.facts.shared.is_empty(),
        "the node runs, but its mesh is already in use and was not hardened; to see what would \
         change: wattle mesh harden"
    );
    plan.check()?;
    plan.check_homes(client).await?;
    eprint!("{}", plan.exposure());
    plan.sign(client, signer).await
}

/// The settings to sign, and the state of the mesh that they meet.
struct HardeningPlan {
    roster: SitesReply,
    facts: HardeningFacts,
    settings: Hardening,
}

impl HardeningPlan {
    /// The present settings, or else the defaults. Only the first hardening confirms labels: a later claim may be a thief's.
    async fn fetch(client: &Client) -> Result<Self> {
        let facts: HardeningFacts = client.get("/v1/sites/hardening").await?;
        let roster = fetch_roster(client).await?;

        let settings = roster.hardening.clone().unwrap_or_else(|| Hardening {
            confirmed: members(&roster)
                .filter_map(confirmation)
                .chain(facts.revoked_claims.clone())
                .collect(),
            ..Hardening::new([facts.site.clone()])
        });
        Ok(Self { roster, facts, settings })
    }

    fn check(&self) -> Result<()> {
        let Self { roster, facts, settings } = self;
        ensure!(
            !roster.partial && roster.site(&facts.site).is_none_or(|site| !site.offline),
            "nothing was changed: this node does not know all sites; run the command at the office"
        );
        ensure!(
            facts.has_operators,
            "nothing was changed: the mesh has no admin, so every node may change apps. Add one \
             first: wattle access operator add KEY --name NAME --admin --key mesh.key"
        );
        ensure!(
            facts.outdated.is_empty(),
            "nothing was changed: hardening needs Wattle 0.4 on every member. These are not known \
             to have it: {}; upgrade them (wattle mesh upgrade) and wait for the end of their trial, \
             or revoke those that are gone for good (wattle access revoke NODE)",
            shown(&first_few(facts.outdated.clone()))
        );
        ensure!(
            settings.central.contains(&facts.site),
            "nothing was changed: this node's site would not be central. Add `--central {}`, or \
             run the command at a site that stays central",
            NamedSite::Id(facts.site.clone())
        );

        ensure!(
            facts.stick_offices.is_subset(&settings.central),
            "nothing was changed: offline sites exchange their sticks with {}. Name each such site with --central",
            self.names(&facts.stick_offices)
        );
        for keeper in self.parts(SharedKind::KeeperOfSites) {
            ensure!(
                keeper.sites.is_subset(&settings.central),
                "nothing was changed: the tiebreaker or the history of {} holds the data of all \
                 sites, and may be at {}. Name each such site with --central, or change the manifest",
                keeper.id,
                self.names(&keeper.sites)
            );
        }
        Ok(())
    }

    /// Refuses settings under which the mesh would ignore the home of a store.
    async fn check_homes(&self, client: &Client) -> Result<()> {
        let stranded: Vec<(StoreInstance, NodeId)> =
            client.post("/v1/sites/hardening/check", &self.settings).await?;
        let Some((instance, home)) = stranded.first() else { return Ok(()) };
        bail!(
            "nothing was changed: {} would start empty, because node {} has its data, but no \
             longer its labels. Restore that node's labels. To give the data up, choose another \
             home (wattle store assign {} --to NODE), or revoke the node",
            shown(&instance.to_string()),
            home.short(),
            instance.store
        )
    }

    fn consequences(&self) -> String {
        let mut text = String::new();
        if self.roster.hardening.is_none() {
            text.push_str(WHAT_STOPS);
        }

        let claims = self.settings.confirmed.iter().filter(|one| !one.labels.is_empty());
        let claims = claims.map(|claim| {
            let member = members(&self.roster).find(|it| it.binding.member == claim.member);
            let name = member.map_or_else(|| "a former member".into(), member_name);
            format!("{name} {}: {}", claim.member.short(), labels(&claim.labels))
        });
        text += &section(
            "The hardening binds these labels. Check them, since nodes may have claimed them:",
            claims,
        );

        text += &self.exposure();
        let _ = writeln!(text, "The settings will be: {}.", self.summary());
        text
    }

    /// The parts through which a site that is not central can still affect the others.
    fn exposure(&self) -> String {
        let stores = self.parts(SharedKind::StoreWithoutWriters).map(|store| store.id.to_string());
        let mut text = section(
            "These shared stores have no `writers`, so any site that holds or uses one can change it:",
            stores,
        );
        text += &section(
            "These components serve several sites, and may run outside the central ones. Confine them with `on`, or at least apply their apps again:",
            self.outside_central(SharedKind::Component),
        );
        text += &section(
            "These providers may run outside the central sites, with their servers' logins. Confine them with `on`:",
            self.outside_central(SharedKind::ExternalBackend),
        );
        text += &section(
            "These components may publish the same subjects at every site. Put `{site}` into the subjects, or check `origin` in their handlers:",
            self.outside_central(SharedKind::UnboundPublisher),
        );

        if self.settings.central.contains(&CellName::default()) {
            let _ = writeln!(text, "warning: {DEFAULT_IS_CENTRAL}");
        }
        text
    }

    /// A line for each part of this kind that a site which is not central may hold.
    fn outside_central(&self, kind: SharedKind) -> impl Iterator<Item = String> {
        self.parts(kind).filter_map(|part| {
            let others = &part.sites - &self.settings.central;
            (!others.is_empty()).then(|| format!("{}, at {}", part.id, self.names(&others)))
        })
    }

    fn summary(&self) -> String {
        let Hardening { central, stop_after, .. } = &self.settings;
        format!(
            "central sites: {}; failing sites that stop an update: {stop_after}",
            self.names(central)
        )
    }

    async fn sign(&self, client: &Client, signer: &SigningKey) -> Result<()> {
        put(client, signer, Hardening::key(), self.settings.to_body()).await
    }

    fn parts(&self, kind: SharedKind) -> impl Iterator<Item = &SharedPart> {
        self.facts.shared.iter().filter(move |part| part.kind == kind)
    }

    fn names(&self, sites: &BTreeSet<CellName>) -> String {
        let name = |id: &CellName| {
            self.roster.site(id).map_or_else(|| id.to_string(), |site| site.name.to_string())
        };
        sites.iter().map(name).collect::<Vec<_>>().join(", ")
    }
}

fn members(roster: &SitesReply) -> impl Iterator<Item = &MemberInfo> {
    roster.sites.iter().flat_map(|site| &site.members)
}

/// The entry that confirms the claims of `member`. One without an invitation always gets it, since it may have no record yet.
fn confirmation(member: &MemberInfo) -> Option<MemberBinding> {
    let mut entry = MemberBinding::new(member.binding.member, member.binding.invitation);
    // Its binding may reach a new node later than this record.
    entry.labels.clone_from(&member.binding.labels);
    entry.labels.extend(member.claimed.clone());
    (entry.invitation.is_none() || !entry.labels.is_empty()).then_some(entry)
}

/// The members by their bound labels. One that is moving may still have the data of the site that it leaves.
fn bound_labels<'a>(
    members: impl Iterator<Item = &'a MemberInfo>,
) -> Vec<(Labels, BTreeSet<NodeId>)> {
    let mut bound = BTreeMap::<_, BTreeSet<_>>::new();
    for MemberInfo { labels, binding, .. } in members.filter(|it| !it.labels.is_empty()) {
        bound.entry(labels.clone()).or_default().insert(binding.member);

        for site in binding.former_sites.difference(&binding.barred_sites) {
            let mut former = labels.clone();
            former.insert(CellName::LABEL.into(), site.to_string());
            bound.entry(former).or_default().insert(binding.member);
        }
    }
    bound.into_iter().collect()
}

/// The `items` below their heading; nothing if there are none.
fn section(heading: &str, items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    if items.is_empty() { String::new() } else { format!("{heading}\n  {}\n", items.join("\n  ")) }
}
