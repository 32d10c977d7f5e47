//! `wattle access revoke`.

pub(crate) mod replacement;
pub(crate) mod stores;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use futures::TryStreamExt as _;
use serde_json::json;
use tokio::time::timeout;
use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{RecordBody, RecordKey, Revocation, Revoked};
use wattle_node_api::{
    Client, ClientError, MemberStatus, NodesReply, OperatorsReply, STORES_OF_ALL, StoreInfo,
    StoreState,
};

use self::stores::Holdings;
use super::NodeArgs;
use super::operator::{Signer, prints, put};
use super::output::{notes, print_outcome, shown};
use super::questions::Asker;

/// Timeout for a node to list its stores before it is revoked.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Permanently revoke the key of a node, invitation, publisher or operator. Its owner needs a new key to return.
#[derive(Args)]
pub(super) struct Revoke {
    /// A node's name, short id or id; invite:…, publisher:… or operator:…; or renewer/NODE, to revoke only its right
    /// to renew certificates.
    #[arg(value_name = "NODE|INVITE|PUBLISHER|OPERATOR|renewer/NODE")]
    what: String,
    /// The reason, for other operators.
    #[arg(long, default_value = "")]
    reason: String,
    /// Retain nothing that it signed, because the key was compromised earlier.
    #[arg(long)]
    keep_nothing: bool,
    /// Revoke only this key of a node, not its previous keys. Use this if a thief rotated the key of a node that
    /// should return.
    #[arg(long)]
    only_this_key: bool,
    /// Revoke a node although it is running and has the only copy of a store, or is needed for a quorum.
    /// `--keep-nothing` implies this.
    #[arg(long)]
    abandon_stores: bool,
    #[command(flatten)]
    signer: Signer,
    #[command(flatten)]
    node: NodeArgs,
}

impl Revoke {
    pub(super) async fn run(self) -> Result<()> {
        let signer = self.signer.read(&self.node)?;
        let client = self.node.client()?;
        let (revoked, name) = self.resolve(&client).await?;
        let lost = match revoked {
            Revoked::Node(node) => self.check_stores(&client, node).await?,
            _ => Vec::new(),
        };
        let mut all = vec![revoked];
        if let Revoked::Operator(key) = revoked {
            // One key may be both.
            let known: OperatorsReply = client.get("/v1/operators").await?;
            let text = key.to_string();
            let is = |role| known.operators.iter().any(|one| one.key == text && one.role == role);
            if is("admin") {
                all.insert(0, Revoked::Admin(key));
            }
            if is("admin") && !is("operator") && !is("viewer") {
                all.truncate(1);
            }
        }
        let stays = async |what: Revoked| prints(&client, &what.to_string()).await;
        if let Revoked::Node(_) = revoked
            && !self.only_this_key
        {
            // Anyone with the node's disk also has its old keys. Nothing else would keep those out, since their
            // successor is no longer valid.
            let former = stays(revoked).await?.former;
            all.splice(0..0, former.into_iter().rev().map(Revoked::Node));
        }
        let mut retained = BTreeSet::new();
        for what in all {
            if !self.keep_nothing {
                retained = stays(what).await?.retained;
            }
            let revocation = Revocation { reason: self.reason.clone(), retained: retained.clone() };
            let body = RecordBody::Revocation(revocation);
            put(&client, &signer, RecordKey::Revocation(what), body).await?;
        }
        let stays = match (revoked, retained.len()) {
            (Revoked::Publisher(_), _) => String::new(),
            (Revoked::Invitation(_), count) => format!("; {count} members that it admitted stay"),
            (Revoked::Renewer(_), count) => {
                format!("; {count} certificates that it had renewed stay")
            }
            (_, count) => format!("; {count} records that it had signed stay"),
        };
        let outcome =
            json!({ "revoked": revoked.to_string(), "retained": retained.len(), "notes": lost });
        print_outcome(
            self.node.json,
            &outcome,
            &format!("revoked {revoked}{name}{stays}\n{}", notes(&lost)),
        )?;
        if !self.node.json {
            eprintln!("wattle: if someone else has this key, see: wattle help stolen-key");
        }
        Ok(())
    }

    /// The key that the operator means, and the name to show after it if that was used. A revocation is permanent, so no
    /// abbreviation but the short id is accepted.
    async fn resolve(&self, client: &Client) -> Result<(Revoked, String)> {
        let renewer = self.what.strip_prefix("renewer/");
        let text = renewer.unwrap_or(&self.what);
        match self.what.parse::<Revoked>() {
            Ok(revoked) => return Ok((revoked, String::new())),
            Err(error) if text.contains([':', '/']) => return Err(error.into()),
            Err(_) => {}
        }
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let node = replacement::find(&nodes, text)?.id;
        let revoked = if renewer.is_some() { Revoked::Renewer } else { Revoked::Node };
        Ok((revoked(node), format!(" ({})", shown(&nodes.names().short(node)))))
    }

    /// Refuses to strand stores that could still be saved, and returns notes about the stores that are lost with `node`.
    async fn check_stores(&self, client: &Client, node: NodeId) -> Result<Vec<String>> {
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let holdings = Holdings::of(client, node).await?;
        let is_urgent = self.abandon_stores || self.keep_nothing;
        let on_disk = if is_urgent { None } else { self.stores_on(&nodes, node).await? };
        if let Some(objection) = holdings.objection().filter(|_| on_disk.is_some()) {
            bail!(objection);
        }
        if !is_urgent {
            holdings.confirm_loss()?;
        }
        let unused = on_disk.into_iter().flatten();
        let unused = unused.filter(|info| info.state == StoreState::Undeclared).map(|info| {
            format!(
                "the data of store `{}`, which no app declares, is gone with the node",
                info.store
            )
        });
        Ok(holdings.notes().into_iter().chain(unused).collect())
    }

    /// The stores that `node` lists, or `None` if it does not respond. It is asked because a node that has just died still
    /// counts as alive.
    async fn stores_on(&self, nodes: &NodesReply, node: NodeId) -> Result<Option<Vec<StoreInfo>>> {
        if !nodes
            .nodes
            .iter()
            .any(|one| one.id == node && (one.is_self || one.status == MemberStatus::Alive))
        {
            return Ok(None);
        }
        let (asker, all) = (Asker::new(&self.node, nodes)?, STORES_OF_ALL.parse()?);
        let asked = asker.ask::<StoreInfo, _>(node, &all, "stores", &());
        let is_silent = |kind| matches!(kind, Some(ErrorKind::Unreachable | ErrorKind::Deadline));
        Ok(match timeout(asker.timeout(ANSWER_TIMEOUT), asked).await {
            Err(_) => None,
            Ok(Err(ClientError::Refused(error))) if is_silent(error.kind) => None,
            // A refusal of the question says nothing against the node being alive, and neither does a slow count.
            Ok(Err(_)) => Some(Vec::new()),
            Ok(Ok(lines)) => {
                let stores = timeout(asker.timeout(ANSWER_TIMEOUT), lines.try_collect()).await;
                Some(stores.ok().and_then(Result::ok).unwrap_or_default())
            }
        })
    }
}
