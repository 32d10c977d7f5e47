//! The revocation of a revoked node's invitation, with which its thief could join again under a new key.

use anyhow::{Result, ensure};
use wattle_contracts::id::{InviteKey, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{Record, RecordBody, RecordKey, Revocation, Revoked};
use wattle_node_api::{Client, signing};

use crate::operator::{causal_context, prints, publish};
use crate::site::fetch_roster;

/// Maximum number of members of an invitation whose revocation a token carries. Each adds 22 characters to it.
const MAX_CARRIED_MEMBERS: usize = 32;

/// The invitation of a node, which could still admit its thief.
pub(crate) struct OpenInvitation {
    pub(super) key: InviteKey,
    /// Whether it is revoked with the node. Without hardening, scripts may rely on its remaining uses.
    pub(super) ends: bool,
}

impl OpenInvitation {
    pub(super) async fn of(client: &Client, node: NodeId) -> Result<Option<Self>> {
        let Some(key) = prints(client, &node.to_string()).await?.open_invitation else {
            return Ok(None);
        };
        Ok(Some(Self { key, ends: fetch_roster(client).await?.hardening.is_some() }))
    }

    /// The same for a node that is replaced. That leaves another site's invitation valid, since machines may have used it
    /// there without contact.
    pub(crate) async fn of_replaced(client: &Client, node: NodeId) -> Result<Option<Self>> {
        let Some(mut open) = Self::of(client, node).await? else { return Ok(None) };
        open.ends &= !prints(client, &node.to_string()).await?.invited_elsewhere;
        Ok(Some(open))
    }

    /// Its fate, and what the operator may have to do.
    pub(crate) fn advice(&self) -> String {
        let key = self.key;
        if self.ends {
            format!(
                "its invitation {key} is revoked with it. A machine that has used it, and is not known here \
                 yet, needs a new one, and keeps its data: wattle node leave, then wattle up -d --invite TOKEN"
            )
        } else {
            format!(
                "a thief who has its invitation can join again; to prevent that: wattle access revoke {key}"
            )
        }
    }

    /// Revokes it, if it ends with the node.
    pub(crate) async fn end(&self, client: &Client, signer: &SigningKey) -> Result<()> {
        if self.ends { revoke(client, signer, self.key).await } else { Ok(()) }
    }
}

/// Revokes the invitation `key`. The members that are known to have joined with it stay.
pub(super) async fn revoke(client: &Client, signer: &SigningKey, key: InviteKey) -> Result<()> {
    publish(client, &sign(client, signer, key).await?).await
}

/// Signs the revocation of the invitation of `node`, if it ends when that is replaced, and reports its fate.
pub(crate) async fn sign_for_replacement(
    client: &Client,
    signer: &SigningKey,
    node: NodeId,
) -> Result<Option<Record>> {
    let Some(mut open) = OpenInvitation::of_replaced(client, node).await? else { return Ok(None) };
    open.ends &= prints(client, &open.key.to_string()).await?.retained.len() <= MAX_CARRIED_MEMBERS;
    eprintln!("wattle: note: the old node: {}", open.advice());

    if open.ends { sign(client, signer, open.key).await.map(Some) } else { Ok(None) }
}

/// Prints the command that revokes the invitation of `node`. A new machine knows too few members to sign that itself.
pub(crate) async fn advise_revocation(client: &Client, node: NodeId) -> Result<()> {
    if let Some(open) = OpenInvitation::of(client, node).await? {
        eprintln!(
            "wattle: note: the old node: {}",
            OpenInvitation { ends: false, ..open }.advice()
        );
    }
    Ok(())
}

/// Publishes the revocation of the invitation `key` through a new node.
///
/// It was signed earlier, perhaps without contact with this site. So it is refused if it would expel a member, which may
/// have the site's last replica.
pub(crate) async fn publish_at_replacement(
    client: &Client,
    record: &Record,
    key: InviteKey,
) -> Result<()> {
    let members = prints(client, &key.to_string()).await?.retained;
    let keeps_all =
        matches!(&record.body, RecordBody::Revocation(it) if members.is_subset(&it.retained));
    ensure!(keeps_all, "a further machine has joined with it");
    publish(client, record).await
}

async fn sign(client: &Client, signer: &SigningKey, key: InviteKey) -> Result<Record> {
    let retained = prints(client, &key.to_string()).await?.retained;
    let reason = "a node that joined with it was revoked".into();
    let body = RecordBody::Revocation(Revocation { reason, retained });

    let about = RecordKey::Revocation(Revoked::Invitation(key));
    signing::sign(&causal_context(client, &about).await?, signer, about, body)
}
