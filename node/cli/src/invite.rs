//! `wattle invite`, and the parsing of invitation tokens.

mod labels;
mod signed;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::{Args, ValueEnum};
use tokio::time::timeout;
use wattle_contracts::credential::Credential;
use wattle_contracts::id::{AppName, CellName, InviteKey, Labels, MeshId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{Record, StoreSite};
use wattle_contracts::trust::{
    Authority, AuthoritySigner as _, Invitation, InvitationBody, Invited, Token,
};
use wattle_mesh_core::line::Transport;
use wattle_mesh_net::JoinTarget;
use wattle_node_api::{AppsReply, Client, MemberStatus, NodeInfo, NodesReply};
use wattle_node_local::data_dir::DataDir;
use wattle_node_local::input::credential_argument;
use wattle_node_local::timestamp;

use self::labels::InvitedSite;
pub(crate) use self::labels::bound_label;
pub(crate) use self::signed::InvitationArgs;
use self::signed::Terms;
use super::node_args::socket_of;
use super::output::shown;
use super::revoke::invitation::sign_for_replacement;
use super::revoke::replacement;
use super::site::{NamedSite, fetch_roster};

/// Timeout for the local node to report its addresses.
const LOCAL_NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// The role that an invitation gives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum As {
    /// A node.
    Node,
    /// An operator of some apps (`--app`), or of one site (`--site`).
    Operator,
    /// An operator with read-only access.
    Viewer,
}

/// Create an invitation: one line with everything that a new machine or operator needs. This requires the mesh's
/// private key, but no network.
#[derive(Args)]
pub(super) struct Invite {
    /// The role that the invitation gives.
    #[arg(long = "role", value_enum, value_name = "ROLE", default_value = "node")]
    invited: As,
    /// Labels for the admitted node, which it can't override: KEY=VALUE[,KEY=VALUE…]. Repeatable.
    #[arg(long, value_name = "LABELS", value_delimiter = ',', value_parser = bound_label)]
    labels: Vec<(String, String)>,
    /// An app that the operator may declare. Repeatable.
    #[arg(long = "app", value_name = "APP")]
    apps: Vec<AppName>,
    /// Limit the operator to the data of this site. Such an operator declares nothing, and without --app has all apps.
    #[arg(long, value_name = "SITE", conflicts_with = "replaces")]
    site: Option<NamedSite>,
    /// Number of nodes or operators that may use it.
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=i64::from(Invitation::MAX_USES)))]
    uses: u32,
    #[command(flatten)]
    invitation: InvitationArgs,
    /// A dead node that the invited one replaces. The invitation binds its labels, and allows `wattle up --replaces` to
    /// revoke it. This needs a running node.
    #[arg(long, value_name = "NODE", conflicts_with_all = ["invited", "uses", "apps"])]
    replaces: Option<String>,
    /// The data folder of the running node that is asked for addresses, sites and the replaced node.
    #[arg(long, value_name = "FOLDER", default_value_os_t = DataDir::default_root())]
    data: PathBuf,
}

impl Invite {
    pub(super) async fn run(self) -> Result<()> {
        let authority = self.invitation.authority()?;
        let invited = match self.invited {
            As::Node | As::Viewer if !self.apps.is_empty() => {
                bail!("--app is for operators: --role operator")
            }
            As::Node | As::Viewer if self.site.is_some() => {
                bail!(
                    "--site is for operators (--role operator); a node gets its site from --labels cell=SITE"
                )
            }
            As::Operator | As::Viewer if !self.labels.is_empty() => {
                bail!(
                    "an operator can't have labels; to limit one to a site: --role operator --site SITE"
                )
            }
            As::Node => Invited::Node,
            As::Operator if self.apps.is_empty() && self.site.is_none() => {
                bail!(
                    "specify the apps that the operator may declare with --app (to add an admin: \
                     wattle access operator add --admin)"
                )
            }
            As::Operator | As::Viewer => Invited::Operator(self.apps.into_iter().collect()),
        };
        let is_for_node = invited == Invited::Node;
        // The mesh's key signs the name of a new site, as it does the invitation.
        let client = Client::new(&socket_of(&self.data), Some(self.invitation.key.clone()));

        let (mut labels, revocations) = match &self.replaces {
            Some(old) => replace(&client, &authority, old).await?,
            None => Default::default(),
        };
        let mut typed: Labels = self.labels.into_iter().collect();
        let site = InvitedSite::of(&client, authority.mesh(), &mut typed).await?;
        labels.extend(typed);
        if let Some(named) = &self.site {
            let id = site_id(&client, authority.mesh(), named).await?;
            labels.insert(CellName::LABEL.into(), id.to_string());
        }

        let terms = Terms { invited, labels: labels.clone(), uses: self.uses, revocations };
        let invitation = self.invitation.sign(&authority, &client, terms).await?;
        if let Some(site) = site {
            site.record(&client).await?;
        }

        let flag = self.replaces.as_ref().map(|old| format!(" --replaces {}", shown(old)));
        invitation.print(&flag.unwrap_or_default())?;
        if is_for_node && self.replaces.is_none() {
            note_existing_site(&client, authority.mesh(), &labels).await;
        }
        Ok(())
    }
}

/// The id of an open site. It is never guessed from a name, which may have passed to another site.
async fn site_id(client: &Client, mesh: MeshId, site: &NamedSite) -> Result<CellName> {
    let roster = fetch_roster(client).await.ok().filter(|roster| roster.mesh == mesh.to_string());
    if let (None, NamedSite::Id(id)) = (&roster, site) {
        return Ok(id.clone());
    }

    let roster = roster
        .context("no node of this mesh runs here, so name the site by its id: --site cell=ID")?;
    Ok(site.find_open(&roster)?.id.clone())
}

/// The labels of the dead node `old`, and the records that revoke it.
async fn replace(
    client: &Client,
    authority: &Authority,
    old: &str,
) -> Result<(Labels, Vec<Record>)> {
    let nodes: NodesReply = client.get("/v1/nodes").await?;
    ensure!(nodes.mesh == authority.mesh().to_string(), "the running node belongs to another mesh");
    let node = replacement::find(&nodes, old).map_err(|error| {
        anyhow!("{error}. For a node that is revoked already, use --labels instead of --replaces")
    })?;
    // The new node checks it again, at the site.
    ensure!(
        !node.is_self && node.status != MemberStatus::Alive,
        "node {} is alive, so it can't be replaced: stop it first",
        shown(&nodes.names().short(node.id))
    );
    let labels = node.labels.clone().into_iter().take(Invitation::MAX_NAMED).collect();

    let of_keys = replacement::revocations(client, authority.key(), node.id).await?;
    let of_invitation = sign_for_replacement(client, authority.key(), node.id).await?;
    Ok((labels, of_invitation.into_iter().chain(of_keys).collect()))
}

/// The token of an invitation for one node, which finds the mesh at one of the addresses in `join`.
pub(super) fn for_one_node(authority: &Authority, join: Vec<String>) -> Result<String> {
    let key = SigningKey::generate()?;
    let issued = timestamp::now();
    let body = InvitationBody {
        mesh: authority.mesh(),
        key: InviteKey::from_bytes(key.public()),
        invited: Invited::Node,
        labels: Labels::default(),
        uses: 1,
        issued,
        expires: issued.plus(Duration::from_secs(7 * 24 * 3600)),
        certificate_lifetime: None,
    };
    Ok(Token::new(Invitation::sign(authority, body)?, &key, join)?.to_text()?)
}

/// Warns if the invited nodes join a site that has stores already: a second shop with that name would share them.
async fn note_existing_site(client: &Client, mesh: MeshId, labels: &Labels) {
    let find = async {
        let reply: NodesReply = client.get("/v1/nodes").await.ok()?;
        let apps: AppsReply = client.get("/v1/apps").await.ok()?;
        let stores = apps.apps.iter().flat_map(|app| &app.providers);
        let mut stores = stores.filter(|one| one.is_store && reply.mesh == mesh.to_string());
        stores.find_map(|store| {
            let site = StoreSite::of(store.per.as_ref()?, labels)?;
            let mut holders = reply.nodes.iter().filter(|node| node.runs.contains(&store.id));
            holders.any(|node| site.contains(&node.labels)).then_some(site)
        })
    };
    if !labels.is_empty()
        && let Ok(Some(site)) = timeout(LOCAL_NODE_TIMEOUT, find).await
    {
        eprintln!(
            "the site {site} exists: these nodes will share its stores; a new site needs a name of its own"
        );
    }
}

/// The addresses at which another machine reaches a node; loopback only if there is no other. A port that is open for
/// both transports is written as `HOST:PORT`. Wattle 0.2 reads that as QUIC, and skips TCP addresses.
pub(super) fn addresses(node: &NodeInfo) -> Vec<String> {
    const MOST: usize = 4;
    let is_local = |address: &&String| {
        ["/ip4/127.", "/ip6/::1/", "/ip6/fe80:"].iter().any(|start| address.starts_with(start))
    };
    let (local, far): (Vec<&String>, Vec<&String>) = node.addresses.iter().partition(is_local);
    let all = if far.is_empty() { local } else { far };
    let all: Vec<JoinTarget> = all.into_iter().filter_map(|text| text.parse().ok()).collect();
    let (tcp, quic): (Vec<_>, Vec<_>) =
        all.iter().partition(|target| target.transport() == Some(Transport::Tcp));
    let has = |targets: &[&JoinTarget], socket: &str| {
        targets.iter().any(|target| target.host_and_port() == socket)
    };
    let first = quic.iter().take(MOST).map(|target| match target.host_and_port() {
        socket if has(&tcp, &socket) => socket,
        _ => target.to_string(),
    });
    let only_tcp = tcp.iter().filter(|target| !has(&quic, &target.host_and_port()));
    first.chain(only_tcp.take(MOST).map(ToString::to_string)).collect()
}

/// Reads a token from the argument itself, a file, or (`-`) standard input.
pub(super) fn read_token(said: &str) -> Result<Token> {
    Ok(Token::from_text(&credential_argument(Credential::Invitation, said)?)?)
}
