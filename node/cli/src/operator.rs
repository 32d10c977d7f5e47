//! `wattle access operator`: manages operators and their rights. Private keys stay with the operators; nodes only see signed
//! records.

mod accept;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Result, bail, ensure};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;
use wattle_contracts::id::{AppName, Fingerprint, InviteKey, NodeId, OperatorKey};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    Admin, CausalContext, Operator, OperatorsOnlyPolicy, RecordBody, RecordKey, SiteOperator,
};
use wattle_node_api::{
    Base64Wire, CausalContextReply, Client, FingerprintsReply, OperatorInfo, OperatorsReply,
    RecordReply, RecordRequest, SitesReply, signing,
};
use wattle_node_local::data_dir;

use self::accept::Accept;
use super::NodeArgs;
use super::output::{print, print_json, print_outcome, rfc3339, table};
use super::site::{NamedSite, fetch_roster};

#[derive(Subcommand)]
pub(super) enum OperatorVerb {
    /// Generate an operator key, and print its public key.
    New(New),
    /// Add an operator of some apps or of one site, an admin or a viewer.
    ///
    /// Once a mesh has an admin, only operators may declare anything.
    Add(Add),
    /// Become an operator by accepting an invitation.
    Accept(Accept),
    /// List the operators and the revoked keys.
    Ls(Ls),
}

#[derive(Args)]
pub(super) struct New {
    /// The file for the private key.
    #[arg(long, value_name = "FILE", default_value = data_dir::OPERATOR_KEY)]
    out: PathBuf,
}

#[derive(Args)]
pub(super) struct Add {
    /// The public key, as printed by `wattle access operator new`.
    #[arg(value_name = "OPERATOR-KEY")]
    key: OperatorKey,
    /// The operator's name.
    #[arg(long)]
    name: String,
    /// The role. Default: deployer, if --app is given.
    #[arg(long, value_enum, value_name = "ROLE", required_unless_present_any = ["apps", "admin", "site"])]
    role: Option<As>,
    /// The same as `--role admin`.
    #[arg(long, conflicts_with = "role")]
    admin: bool,
    /// An app that a deployer may declare. Repeatable.
    #[arg(long = "app", value_name = "APP")]
    apps: Vec<AppName>,
    /// Limit the operator to the data of this site. Such an operator declares nothing, and without --app has all apps.
    #[arg(long, value_name = "SITE", conflicts_with_all = ["role", "admin"])]
    site: Option<NamedSite>,
    #[command(flatten)]
    signer: Signer,
    #[command(flatten)]
    node: NodeArgs,
}

/// The role of an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum As {
    /// Has read-only access.
    Viewer,
    /// Declares some apps (`--app`).
    Deployer,
    /// Declares everything, and manages other operators. Needs the mesh's private key (`--key
    /// mesh.key`).
    Admin,
}

/// The key that signs changes to the rights of others.
#[derive(Args)]
pub(super) struct Signer {
    /// The private key that signs: the mesh's, or an admin's. Default: the operator key used for this node.
    #[arg(long = "key", value_name = "FILE")]
    file: Option<PathBuf>,
}

impl Signer {
    pub(super) fn read(&self, node: &NodeArgs) -> Result<SigningKey> {
        match self.file.clone().or_else(|| node.operator_key()) {
            Some(path) => data_dir::read_key(&path),
            None => bail!("a signing key is required: use --key mesh.key, or an admin's key"),
        }
    }
}

#[derive(Args)]
pub(super) struct Ls {
    #[command(flatten)]
    node: NodeArgs,
}

impl OperatorVerb {
    pub(super) async fn run(self) -> Result<()> {
        match self {
            Self::New(verb) => verb.run(),
            Self::Add(verb) => verb.run().await,
            Self::Accept(verb) => verb.run().await,
            Self::Ls(verb) => verb.run().await,
        }
    }
}

impl New {
    fn run(self) -> Result<()> {
        let key = SigningKey::generate()?;
        data_dir::write_private(&self.out, key.to_text().as_bytes())?;
        print(&format!("{}\n", OperatorKey::from_bytes(key.public())))
    }
}

impl Add {
    async fn run(self) -> Result<()> {
        if let Some(site) = &self.site {
            return self.add_at(site).await;
        }

        let role = self.role()?;
        let signer = self.signer.read(&self.node)?;
        let client = self.node.client()?;
        let (about, body) = match role {
            As::Admin => {
                let admin = Admin { name: self.name.clone() };
                (RecordKey::Admin(self.key), RecordBody::Admin(admin))
            }
            As::Deployer | As::Viewer => {
                let apps = self.apps.iter().cloned().collect();
                let operator = Operator { apps, name: self.name.clone(), accepted: None };
                (RecordKey::Operator(self.key), RecordBody::Operator(operator))
            }
        };
        put(&client, &signer, about, body).await?;
        let known: OperatorsReply = client.get("/v1/operators").await?;
        let mut note = "";
        if role == As::Admin && !known.only_operators {
            // Existing declarations are retained by fingerprint, because anything else could be forged later.
            let retained = prints(&client, "charter").await?.retained;
            put(
                &client,
                &signer,
                RecordKey::OperatorsOnly,
                RecordBody::OperatorsOnly(OperatorsOnlyPolicy { retained }),
            )
            .await?;
            note = "from now on only operators declare; existing declarations are kept\n";
        }
        let (role, what) = match role {
            As::Viewer => ("viewer", "a viewer"),
            As::Deployer => ("operator", "an operator"),
            As::Admin => ("admin", "an admin"),
        };
        let outcome = json!({ "key": self.key.to_string(), "role": role, "apps": self.apps });
        print_outcome(self.node.json, &outcome, &format!("{} is {what}\n{note}", self.key))
    }

    async fn add_at(&self, site: &NamedSite) -> Result<()> {
        let signer = self.signer.read(&self.node)?;
        let client = self.node.client()?;
        let roster = fetch_roster(&client).await?;
        let site = site.find_open(&roster)?;

        let apps = self.apps.iter().cloned().collect();
        let right = SiteOperator { name: self.name.clone(), site: site.id.clone(), apps };
        let (about, body) = right.to_record(self.key)?;
        put(&client, &signer, about, body).await?;

        let key = self.key.to_string();
        let known: OperatorsReply = client.get("/v1/operators").await?;
        ensure!(
            known.operators.iter().any(|one| one.key == key && one.site.as_ref() == Some(&site.id)),
            "{key} has another right with a later date, which stays: use a new key, and revoke this one"
        );

        let outcome = json!({ "key": key, "role": "operator", "apps": self.apps, "site": site.id });
        print_outcome(
            self.node.json,
            &outcome,
            &format!("{key} is an operator of the site {}\n", site.name),
        )
    }

    fn role(&self) -> Result<As> {
        let role = match (self.role, self.admin) {
            (_, true) => As::Admin,
            (Some(role), false) => role,
            (None, false) => As::Deployer,
        };
        match (role, self.apps.is_empty()) {
            (As::Deployer, true) => bail!("a deployer needs at least one app: use --app"),
            (As::Viewer | As::Admin, false) => {
                bail!("--app is for deployers: a viewer declares nothing, an admin everything")
            }
            _ => Ok(role),
        }
    }
}

impl Ls {
    async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let reply: OperatorsReply = client.get("/v1/operators").await?;
        if self.node.json {
            return print_json(&reply);
        }
        let rows: Vec<[String; 4]> = reply
            .operators
            .iter()
            .map(|one| {
                let apps = match one.role.as_str() {
                    "admin" => "all".into(),
                    "viewer" => "-".into(),
                    _ if one.apps.is_empty() => "all".into(),
                    _ => one.apps.join(","),
                };
                let role = if one.revoked { "revoked" } else { one.role.as_str() };
                [one.name.clone(), role.into(), apps, one.key.clone()]
            })
            .collect();
        let mut text = if reply.only_operators {
            String::new()
        } else {
            "no admin yet: every member may declare (wattle access operator add --admin)\n".into()
        };
        if reply.operators.iter().any(|one| one.site.is_some()) {
            let roster = fetch_roster(&client).await?;
            let sites = reply.operators.iter().map(|one| site_column(one, &roster));
            let rows = rows.into_iter().zip(sites);
            let rows: Vec<_> =
                rows.map(|([name, role, apps, key], site)| [name, role, apps, key, site]).collect();
            text.push_str(&table(["NAME", "ROLE", "APPS", "KEY", "SITE"], &rows));
        } else if !rows.is_empty() {
            text.push_str(&table(["NAME", "ROLE", "APPS", "KEY"], &rows));
        }
        if !reply.former_authorities.is_empty() {
            text.push_str(&format!("the mesh's authority: {}\n", reply.authority));
        }
        for one in &reply.former_authorities {
            let (key, until) = (one.key, rfc3339(one.until));
            text.push_str(&format!(
                "before: {key}, whose certificates are accepted until {until}\n"
            ));
        }
        for one in reply.renewers.iter().filter(|one| !one.revoked) {
            let (node, days, until) =
                (one.node, one.certificate_lifetime_secs / 86_400, rfc3339(one.until));
            text.push_str(&format!(
                "renews certificates: {node}, each for {days} days, until {until}\n"
            ));
        }
        for one in &reply.revoked {
            let (key, reason) = (&one.key, &one.reason);
            text.push_str(&format!(
                "revoked: {key}{}{reason}\n",
                if reason.is_empty() { "" } else { ": " }
            ));
        }
        print(&text)
    }
}

fn site_column(operator: &OperatorInfo, roster: &SitesReply) -> String {
    let Some(id) = &operator.site else { return "all".into() };
    match roster.site(id) {
        Some(site) if site.closed_at.is_some() => format!("{} (closed)", site.name),
        Some(site) => site.name.to_string(),
        None => id.to_string(),
    }
}

/// Signs a record, and hands it to a node.
pub(super) async fn put(
    client: &Client,
    signer: &SigningKey,
    about: RecordKey,
    body: RecordBody,
) -> Result<()> {
    let causal_context = causal_context(client, &about).await?;
    publish(client, &signing::sign(&causal_context, signer, about, body)?).await
}

/// Fetches the causal context for the next record of a key.
pub(super) async fn causal_context(client: &Client, about: &RecordKey) -> Result<CausalContext> {
    let reply: CausalContextReply = client.get(&format!("/v1/stamps/{about}")).await?;
    Ok(reply.causal_context.read()?)
}

/// Hands a signed record to the node.
pub(super) async fn publish(
    client: &Client,
    record: &wattle_contracts::record::Record,
) -> Result<()> {
    let request = RecordRequest { record: Base64Wire::of(record)?, preconditions: None };
    let _: RecordReply = client.post("/v1/records", &request).await?;
    Ok(())
}

/// The things signed by a key that remain valid.
pub(super) struct Stays {
    /// The records and the members that it admitted, as far as the node knows.
    pub(super) retained: BTreeSet<Fingerprint>,
    /// The node's previous keys, newest first.
    pub(super) former: Vec<NodeId>,
    /// The node's invitation, if that could still admit its thief.
    pub(super) open_invitation: Option<InviteKey>,
    /// Whether the node was moved away from the site of its invitation.
    pub(super) invited_elsewhere: bool,
}

/// Fetches the fingerprints of the records to retain.
pub(super) async fn prints(client: &Client, of: &str) -> Result<Stays> {
    let FingerprintsReply { prints, former, open_invitation, invited_elsewhere } =
        client.get(&format!("/v1/prints/{of}")).await?;
    Ok(Stays { retained: prints.read()?, former, open_invitation, invited_elsewhere })
}
