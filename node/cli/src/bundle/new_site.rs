//! `wattle bundle pack --new-site`: adds what an empty machine needs to a stick.

mod backups;
mod code;
mod kit;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use serde::Serialize;
use wattle_contracts::id::{CellName, ComponentId, Digest, InviteKey, Labels, SiteName};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{RebuildSource, SiteInvitation, SiteLine};
use wattle_contracts::trust::{
    AuthoritySigner as _, Invitation, InvitationBody, Invited, Token, UnixMillis,
};
use wattle_mesh_core::bundles::renewal_lead;
use wattle_mesh_net::JoinTarget;
use wattle_node_api::{BundlesReply, OperatorsReply};
use wattle_node_bundle::Stick;
use wattle_node_local::{data_dir, timestamp};

pub(super) use self::backups::Backups;
use self::backups::Draft;
pub(super) use self::code::SetupCode;
use self::kit::Program;
pub(super) use self::kit::{Kit, write_file};
use super::offline::{Declarations, declare};
use super::sites::Sites;
use crate::NodeArgs;
use crate::invite::{InvitationArgs, bound_label};
use crate::output::{notes, rfc3339};
use crate::site::{NamedSite, fetch_machines, quoted};
use crate::units::lifetime;
use crate::user_keys::usual_mesh_key;

/// Minimum default lifetime of an invitation.
const MIN_LIFETIME: Duration = Duration::from_secs(90 * 24 * 3600);

/// Maximum number of invitations that a site's declaration lists. The oldest is dropped first.
const MAX_INVITATIONS: usize = 8;

/// The flags of `pack` for a new site.
#[derive(Args, Default)]
#[command(next_help_heading = "A new site")]
pub(crate) struct NewSite {
    /// Declare this site offline, and add the program, an invitation and a setup script. Needs the mesh's key.
    #[arg(long = "new-site", value_name = "SITE")]
    pub(super) site: Option<NamedSite>,
    /// Labels for its machines, which they can't override: KEY=VALUE[,KEY=VALUE…]. Repeatable.
    #[arg(long, value_name = "LABELS", value_delimiter = ',', value_parser = bound_label, requires = "site")]
    labels: Vec<(String, String)>,
    /// Number of machines that may be set up from the stick. Default: 1.
    #[arg(long, value_name = "COUNT", requires = "site", value_parser = clap::value_parser!(u32).range(1..=i64::from(Invitation::MAX_USES)))]
    uses: Option<u32>,
    /// The longest expected time between two bundles, such as 30d.
    #[arg(long, value_name = "TIME", value_parser = lifetime, requires = "site")]
    expect: Option<Duration>,
    /// Let the site dial the office and use a line whenever it has one, as a ship does in port.
    #[arg(long, requires = "site")]
    dial: bool,
    /// With --dial: an address to dial, beside those that the office announces: HOST:PORT or a multiaddress. Repeatable.
    #[arg(long, value_name = "ADDRESS", requires = "dial")]
    join: Vec<JoinTarget>,
    /// Time within which the machines must be set up. Default: 90d, or twice --expect if that is longer.
    #[arg(long, value_name = "TIME", value_parser = lifetime, requires = "site")]
    expires: Option<Duration>,
    /// Lifetime of their certificates. Default: no expiry. See: wattle mesh renewer.
    #[arg(long, value_name = "TIME", value_parser = lifetime, requires = "site")]
    papers: Option<Duration>,
    /// The program to install, such as one for another processor. Repeatable. Default: this one.
    #[arg(long = "program", value_name = "FILE", requires = "site")]
    programs: Vec<PathBuf>,
    /// The mesh's private key. Default: `mesh.key` in this folder, or else the one that `wattle up -d` created.
    #[arg(long, value_name = "FILE", requires = "site")]
    key: Option<PathBuf>,
    /// Whether `wattle site rebuild` has just ordered the stores to continue from this stick.
    #[arg(skip)]
    is_rebuild: bool,
}

/// A declared site whose invitation is not on the stick yet. Until it is, an earlier one works there with its code.
pub(super) struct Declared {
    token: Token,
    code: Option<SetupCode>,
    backups: Draft,
    report: Prepared,
}

/// The additions to a stick for a new site.
#[derive(Serialize)]
pub(super) struct Prepared {
    cell: CellName,
    name: SiteName,
    invitation: InviteKey,
    uses: u32,
    expires: UnixMillis,
    /// `None` if the invitation is not encrypted.
    code: Option<String>,
    /// The digest of the program for each processor.
    programs: Vec<(&'static str, Digest)>,
    /// The stores that continue from backups on the stick.
    backups: Vec<ComponentId>,
    warnings: Vec<String>,
}

impl NewSite {
    /// The flags for `uses` new machines of the site in their `labels`.
    pub(crate) fn for_machines(
        labels: &Labels,
        uses: u32,
        invitation: &InvitationArgs,
        programs: &[PathBuf],
    ) -> Self {
        Self {
            site: Some(NamedSite::Id(CellName::of(labels))),
            labels: labels.clone().into_iter().collect(),
            uses: Some(uses),
            papers: invitation.papers,
            programs: programs.into(),
            key: Some(invitation.key.clone()),
            is_rebuild: true,
            ..Self::default()
        }
    }

    /// Declares the site, and writes all but its bundle and its invitation. Does nothing without `--new-site`.
    pub(super) async fn prepare(
        &self,
        node: &NodeArgs,
        sites: &Sites,
        stick: &Stick,
        is_clear: bool,
    ) -> Result<Option<Declared>> {
        let Some(wanted) = &self.site else { return Ok(None) };
        let client = &node.client()?;
        let key_file = self.key.clone().unwrap_or_else(usual_mesh_key);
        let (authority, programs) =
            (data_dir::read_authority(&key_file)?, Program::all(&self.programs)?);
        let own: BundlesReply = client.get("/v1/bundles").await?;
        let known: OperatorsReply = client.get("/v1/operators").await?;
        ensure!(
            authority.mesh() == own.mesh && *known.authority.as_bytes() == authority.key().public(),
            "{} is not the current key of this node's mesh; name that with --key",
            key_file.display()
        );

        let cell = &sites.find_or_add(client, wanted).await?;
        let listed = sites.get(cell);
        let name = match (listed, wanted) {
            (None, NamedSite::Name(name)) => name.clone(),
            _ => sites.name(cell),
        };
        ensure!(
            *cell != own.cell,
            "{name} is the site of this node; a new site needs a name of its own"
        );
        ensure!(
            listed.is_none_or(|site| site.closed_at.is_none()),
            "the site with the id {cell} is closed, which is permanent; to set up a new site with \
             its name: --new-site {}",
            quoted(&name)
        );

        if !self.is_rebuild
            && !self.dial
            && listed.is_some_and(|site| !site.offline && site.members.is_empty())
        {
            let order = fetch_machines(client, cell).await?.rebuild;
            let mut stores = order.iter().flat_map(|order| order.stores.values());
            ensure!(
                !stores.any(|store| matches!(store.source, RebuildSource::Replica { .. })),
                "{name} is being rebuilt over a line, so this stick would lack its data; instead, run: wattle site \
                 rebuild {} --stick STICK",
                quoted(&name)
            );
        }

        let declarations = Declarations::fetch(client).await?;
        let mut site = declarations.of(cell);
        ensure!(
            site.via == own.cell,
            "{name} exchanges bundles with the site {}: run this there",
            sites.name(&site.via)
        );
        // Only an offline site starts its stores without the office, so an online one becomes one that dials.
        if self.dial || site.is_online() {
            declarations.set_line(&mut site, SiteLine::Sometimes, &self.join)?;
        }
        site.expect_seconds = self.expect.map(|time| time.as_secs()).or(site.expect_seconds);

        let mut labels: Labels = self.labels.iter().cloned().collect();
        let other = labels.insert(CellName::LABEL.into(), cell.to_string());
        ensure!(
            other.is_none_or(|other| other == cell.as_str()),
            "--new-site sets the label `cell`: leave it out of --labels"
        );
        let (key, issued) = (SigningKey::generate()?, timestamp::now());
        let body = InvitationBody {
            mesh: own.mesh,
            key: InviteKey::from_bytes(key.public()),
            invited: Invited::Node,
            labels,
            uses: self.uses.unwrap_or(1),
            issued,
            expires: issued.plus(self.expires.unwrap_or(renewal_lead(&site).max(MIN_LIFETIME))),
            certificate_lifetime: self.papers,
        };
        let token = Token::new(Invitation::sign(&authority, body.clone())?, &key, Vec::new())?;
        let code = (!is_clear).then(SetupCode::generate).transpose()?;

        let mut warnings = Vec::new();
        if let Some(count) = listed.map(|site| site.members.len()).filter(|count| *count > 0) {
            warnings.push(format!(
                "{name} has {count} machine(s), which the new ones will wait for. If those are lost, \
                 first run this (see: wattle help lost-site): wattle site rebuild {}",
                quoted(&name)
            ));
        }
        if let Some(earlier) = site.invitations.last().filter(|earlier| earlier.expires > issued) {
            let key = earlier.key;
            warnings.push(format!("the previous invitation to {name} has not expired; if its stick is lost: wattle access revoke {key}"));
        }
        if self.papers.is_some_and(|lifetime| lifetime < renewal_lead(&site)) {
            warnings.push("--papers is less than twice the time between two bundles, so the certificates may expire on the way".into());
        }

        let programs = Kit::on(stick).write_programs(&programs)?;
        let (backups, stores) = Backups::on(stick, cell, node).draft(code.as_ref()).await?;
        if !stores.is_empty() {
            warnings.push(
                "set up all machines from this one stick. With another, or a copy of it, each would restore a store of its own"
                    .into(),
            );
        }

        site.invitations.drain(..site.invitations.len().saturating_sub(MAX_INVITATIONS - 1));
        site.invitations.push(SiteInvitation::of(&body));
        eprint!("{}", notes(&declare(client, cell, &site).await?.notes));

        let report = Prepared {
            cell: cell.clone(),
            name,
            invitation: body.key,
            uses: body.uses,
            expires: body.expires,
            code: code.as_ref().map(ToString::to_string),
            programs,
            backups: stores,
            warnings,
        };
        Ok(Some(Declared { token, code, backups, report }))
    }
}

impl Declared {
    pub(super) fn cell(&self) -> &CellName {
        &self.report.cell
    }

    /// Replaces the stick's invitation and backups, once it has the site's bundle.
    pub(super) fn commit(self, stick: &Stick) -> Result<Prepared> {
        let Self { token, code, backups, report } = self;
        // After an interruption between the two, the earlier code is refused before a machine has joined with it.
        Kit::on(stick).write_invitation(&report.cell, &report.name, &token, code.as_ref())?;
        backups.commit()?;
        Ok(report)
    }
}

impl Prepared {
    pub(super) fn text(&self) -> String {
        let Self { name, invitation, uses, .. } = self;
        let programs = self
            .programs
            .iter()
            .map(|(processor, digest)| format!("added the program for {processor} ({digest})\n"));
        let backups =
            self.backups.iter().map(|store| format!("added the office's copy of {store}\n"));
        let protection = match &self.code {
            Some(code) => format!(
                "it asks for this code, which is shown only now. Send it by another way than the stick:\n\n  {code}\n\n\
                 if both get lost"
            ),
            None => "the invitation is not encrypted, so whoever finds the stick can join. If it gets lost".into(),
        };
        format!(
            "{}{}to set up {uses} machine(s) of {name}, run this on each before {}:\n\n  sh STICK/wattle/setup --site {}\n\n\
             {protection}: wattle access revoke {invitation}\n",
            programs.chain(backups).collect::<String>(),
            super::labelled("warning", &self.warnings),
            rfc3339(self.expires.0),
            quoted(name),
        )
    }
}
