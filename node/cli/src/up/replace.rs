//! `wattle up --replaces`: revokes a dead node, and takes over its name and labels.
//!
//! A node's labels are fixed while it runs, and only a member can learn those of another node. So the new node first
//! runs for a moment in the background, and then starts as usual.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};
use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{Record, RecordKey, Revoked};
use wattle_contracts::trust::{AuthoritySigner as _, Token};
use wattle_mesh_core::names::is_name;
use wattle_mesh_core::rights::RESERVED_LABEL_PREFIX;
use wattle_mesh_net::JoinTarget;
use wattle_node_api::{Client, NodeInfo, NodesReply};
use wattle_node_daemon::process;
use wattle_node_local::data_dir;

use super::Complete;
use super::background::{Background, POLL_INTERVAL};
use super::before::Before;
use super::detach::started;
use super::joining::{self, Joining};
use super::options::Options;
use crate::invite::read_token;
use crate::operator::{causal_context, publish};
use crate::output::{self, shown};
use crate::revoke::invitation::{advise_revocation, publish_at_replacement};
use crate::revoke::replacement::{check_dead, find, is_named, revocations};
use crate::settings::{self, FILE};
use crate::site::fetch_roster;
use crate::user_keys::UserKeys;

/// The file in the data folder that names the node which this one has replaced, with its [`Identity`].
const REPLACED: &str = "replaces";

/// Timeout for the mesh to tell the new node about the old one, and to notice that it has died.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(20);

/// Time for a node that has joined to hear of all live nodes.
const LISTEN_TIME: Duration = Duration::from_secs(4);

/// The name and the labels of a replaced node.
type Identity = (Option<String>, Labels);

/// Replaces the node that `--replaces` names, if any, and adds its name and labels to the settings.
pub(super) async fn run(complete: &mut Complete) -> Result<()> {
    let Complete { options, settings, known } = complete;
    let (Some(old), Some(token)) = (options.replaces.clone(), &options.invite) else {
        return Ok(());
    };
    let token = read_token(token)?;
    // Standard input can be read only once.
    options.invite = Some(token.to_text()?);
    let data = std::path::absolute(&options.data)?;
    // The same command may start the node again.
    let saved = std::fs::read(data.join(REPLACED)).ok();
    let saved = saved.and_then(|text| serde_json::from_slice::<(String, Identity)>(&text).ok());
    let (name, mut labels) = match saved.filter(|(replaced, _)| *replaced == old) {
        Some((_, identity)) => identity,
        None => {
            let signer =
                token.revocations.is_empty().then(|| admin_key(&token, &old)).transpose()?;
            let (before, mut up) = (Before::of(&data)?, options.clone().read()?);
            process::admit(&mut up)?;
            settings.say("join", up.join.iter().map(ToString::to_string).collect());
            settings::remember(&data.join(FILE), settings.told(known))?;
            let (mut node, own) = (Background::Process(None), &up.labels);
            let replacement = Replacement { data: &data, old: &old, token: &token, signer, own };
            let mut terminate = signal(SignalKind::terminate())?;
            let identity = tokio::select! {
                identity = replacement.run(&mut node, &up.join) => identity,
                _ = tokio::signal::ctrl_c() => Err(anyhow!("interrupted: repeat this command")),
                _ = terminate.recv() => Err(anyhow!("terminated: repeat this command")),
            };
            node.stop();
            let has_stopped = node.has_stopped().await?;
            before.put_back_settings();
            let identity = identity?;
            settings::replace(&data.join(REPLACED), &serde_json::to_vec(&(&old, &identity))?)?;
            ensure!(has_stopped, "the node has not stopped for its restart: repeat this command");
            identity
        }
    };
    // The invitation and the flags come first.
    labels.retain(|key, _| !token.invitation.body.labels.contains_key(key));
    labels.extend(std::mem::take(&mut options.labels));
    if !labels.is_empty() {
        settings.say("label", labels.iter().map(|(key, value)| format!("{key}={value}")).collect());
    }
    options.labels = labels.into_iter().collect();
    options.name = options.name.take().or(name);
    settings.say("name", Vec::from_iter(options.name.clone()));
    Ok(())
}

/// Warns if the invitation replaces a node, but `--replaces` is missing. A revocation is permanent, so it is not implied.
pub(super) fn warn_if_omitted(options: &mut Options) -> Result<()> {
    if options.replaces.is_some() {
        return Ok(());
    }

    let Some(token) = &options.invite else { return Ok(()) };
    let token = read_token(token)?;
    // Standard input can be read only once.
    options.invite = Some(token.to_text()?);

    if let Some(old) = revoked_by(&token).filter(|_| !options.data.join(REPLACED).exists()) {
        eprintln!(
            "wattle: warning: this invitation replaces the node {0}, but without --replaces that node is not revoked, \
             and this one gets none of its replicas; to replace it, stop this node (wattle node leave), and repeat \
             this command with --replaces {0}",
            old.short()
        );
    }
    Ok(())
}

/// The node that `token` revokes.
fn revoked_by(token: &Token) -> Option<NodeId> {
    match token.revocations.last()?.key {
        RecordKey::Revocation(Revoked::Node(id)) => Some(id),
        _ => None,
    }
}

/// The user's own key, with which a plain invitation can replace a node.
fn admin_key(token: &Token, old: &str) -> Result<SigningKey> {
    let keys = UserKeys::open()?;
    let is_of_mesh = keys.mesh_key()?.is_some_and(|key| key.mesh() == token.invitation.body.mesh);
    let path = if is_of_mesh { keys.mesh_key_path() } else { keys.operator_key_path() };
    ensure!(
        path.exists(),
        "only an admin may revoke a node, and neither this invitation nor a key of yours allows it; on the machine with \
         the mesh's key, create another one: wattle invite --replaces {}",
        shown(old)
    );
    data_dir::read_key(&path)
}

/// Fails unless an invitation with the labels `bound` sets all `labels` of the node `old`. A hardened mesh ignores others.
fn check_binds(bound: &Labels, labels: &Labels, old: &str) -> Result<()> {
    let mut missing = labels.clone();
    missing.retain(|key, _| !key.starts_with(RESERVED_LABEL_PREFIX) && !bound.contains_key(key));
    ensure!(
        missing.is_empty(),
        "nothing was replaced: in a hardened mesh, a node has only the labels of its invitation, and this one lacks {}. \
         Repeat this command with an invitation from: wattle invite --replaces {}",
        shown(&output::labels(&missing)),
        shown(old)
    );
    Ok(())
}

struct Replacement<'a> {
    data: &'a Path,
    /// The old node, as the operator has named it.
    old: &'a str,
    token: &'a Token,
    /// The key that signs the revocation, unless the token has it.
    signer: Option<SigningKey>,
    /// The labels that the new node has anyway.
    own: &'a Labels,
}

impl Replacement<'_> {
    /// Starts `node`, and revokes the old one through it.
    async fn run(&self, node: &mut Background, join: &[JoinTarget]) -> Result<Identity> {
        let client = Client::new(&self.data.join("api.sock"), None);
        node.start(self.data)?;
        let nodes = started(&client, node, self.data).await?;
        match joining::join(&client, nodes, join).await? {
            Joining::GoesOn(nodes) if nodes.nodes.iter().any(|node| node.connected) => {}
            Joining::GoesOn(nodes) => {
                bail!("nothing was replaced: {}", joining::silence(&nodes, join))
            }
            Joining::Refused(why) => bail!(why),
            Joining::Interrupted => bail!("interrupted: nothing was replaced"),
        }
        let (id, identity) = self.wait_until_dead(&client).await.map_err(|error| {
            anyhow!("{error:#}. This machine has joined the mesh, and its node is stopped: repeat this command to go on")
        })?;
        if fetch_roster(&client).await?.hardening.is_some() {
            check_binds(&self.token.invitation.body.labels, &identity.1, self.old)?;
        }

        let records = match &self.signer {
            Some(signer) => {
                advise_revocation(&client, id).await?;
                revocations(&client, signer, id).await?
            }
            None => self.token.revocations.clone(),
        };
        for record in &records {
            publish_revocation(&client, record).await?;
        }
        eprintln!(
            "revoked {}; this node takes over its name, labels and replicas (see: wattle store ls)",
            shown(self.old)
        );
        Ok(identity)
    }

    async fn wait_until_dead(&self, client: &Client) -> Result<(NodeId, Identity)> {
        let begun = Instant::now();
        loop {
            let nodes: NodesReply = client.get("/v1/nodes").await?;
            // The node that the token revokes counts, whatever its name is by now.
            let meant = revoked_by(self.token).map_or(self.old.to_owned(), |id| id.to_string());
            let has_listened = begun.elapsed() >= nodes.timeout(LISTEN_TIME);
            let refusal = match (find(&nodes, &meant), revoked_by(self.token)) {
                // The roster lists a live node before this one has heard of it.
                (Ok(node), _) if node.is_only_on_roster() && !has_listened => {
                    anyhow!("nothing is known of {} yet", shown(self.old))
                }
                (Ok(node), Some(id)) if node.is_only_on_roster() && node.name.is_none() => {
                    return Ok((id, self.identity_by_token(id)));
                }
                (Ok(node), _) => {
                    self.check_is_meant(node)?;
                    match check_dead(&nodes, node) {
                        Ok(()) => return Ok((node.id, (node.name.clone(), node.labels.clone()))),
                        // A node that has just died still counts as alive, but can't have accepted a connection.
                        Err(why) if node.connected || node.is_self => return Err(why),
                        Err(why) => why,
                    }
                }
                // A node learns of a dead one in its own cell only from a neighbour that has met it.
                (Err(_), Some(id)) if has_listened => return Ok((id, self.identity_by_token(id))),
                (Err(why), _) => anyhow!(
                    "{why}; if it is dead, use `wattle invite --replaces` on a node that lists it"
                ),
            };
            if begun.elapsed() >= nodes.timeout(DETECTION_TIMEOUT) {
                return Err(refusal);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The identity of the old node `id`, if the mesh does not describe it. The token has its labels.
    fn identity_by_token(&self, id: NodeId) -> Identity {
        let is_name = is_name(self.old) && !id.to_string().ends_with(self.old);
        (is_name.then(|| self.old.to_owned()), Labels::new())
    }

    fn check_is_meant(&self, node: &NodeInfo) -> Result<()> {
        ensure!(
            is_named(node, self.old),
            "this invitation replaces another node than {}",
            shown(self.old)
        );
        let cell = CellName::LABEL;
        ensure!(
            self.own.get(cell).is_none_or(|own| own == node.cell.as_str()),
            "{} is at the site {}, and this node would be at another one",
            shown(self.old),
            node.cell
        );
        Ok(())
    }
}

/// Publishes one revocation. The replacement does not depend on that of the old node's invitation.
async fn publish_revocation(client: &Client, record: &Record) -> Result<()> {
    let outcome = match record.key {
        RecordKey::Revocation(Revoked::Invitation(key)) => {
            publish_at_replacement(client, record, key).await
        }
        _ => publish(client, record).await,
    };
    let Err(error) = outcome else { return Ok(()) };

    // An operator, or an interrupted run of this command, has revoked it since the token was signed.
    if causal_context(client, &record.key).await?.previous.is_some() {
        return Ok(());
    }

    let RecordKey::Revocation(Revoked::Invitation(key)) = record.key else {
        return Err(
            error.context("the mesh has refused the revocation; see: wattle invite --replaces")
        );
    };
    eprintln!(
        "wattle: warning: the old node's invitation is not revoked: {error:#}. Once the office lists all machines of \
         this site, check that they are yours, and run there: wattle access revoke {key}"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_needs_an_invitation_with_each_label_of_the_old_node() {
        let labels = |keys: &[&str]| -> Labels {
            keys.iter().map(|key| ((*key).to_owned(), "x".to_owned())).collect()
        };
        let old = labels(&["cell", "role", "wattle.name"]);
        check_binds(&labels(&["cell", "role"]), &old, "till").unwrap();
        let refusal = check_binds(&labels(&["cell"]), &old, "till").unwrap_err().to_string();
        assert!(refusal.contains("lacks role=x."), "{refusal}");
    }
}
