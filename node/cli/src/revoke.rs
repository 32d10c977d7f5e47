//! `wattle access revoke`.

mod exposure;
pub(crate) mod invitation;
mod names;
mod preview;
mod publisher;
pub(crate) mod replacement;
pub(crate) mod safeguards;
pub(crate) mod stores;

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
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

use self::preview::{Confirmation, Preview};
use self::safeguards::Safeguards;
use self::stores::Holdings;
use super::NodeArgs;
use super::deploy::{confirm, is_interactive};
use super::operator::{Signer, prints, put};
use super::output::{notes, print_outcome, shown};
use super::questions::Asker;
use super::store::moment::Moment;

/// Timeout for a node to list its stores before it is revoked.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The warning before the advice to give up the data folder of a revoked node.
pub(crate) const IF_REVOKED_BY_THIEF: &str =
    "if a thief has revoked it with an admin's key, keep its data, and see: wattle help stolen-key";

/// Permanently revoke the key of a node, invitation, publisher or operator. Its owner needs a new key to return.
///
/// It shows what stops, and the stores and secrets that a node has. In a hardened mesh, a node's invitation is
/// revoked with it.
#[derive(Args)]
pub(super) struct Revoke {
    /// A node's name, short id or id; invite:…, publisher:… or operator:…; or renewer/NODE, to revoke only its right
    /// to renew certificates.
    #[arg(value_name = "NODE|INVITE|PUBLISHER|OPERATOR|renewer/NODE")]
    what: String,
    /// The reason, for other operators.
    #[arg(long, default_value = "")]
    reason: String,
    /// Retain nothing that it signed, because the key was compromised earlier. An admin's hardening of the mesh and
    /// bindings of labels are shown, and signed again. In a hardened mesh, so are its revocations.
    #[arg(long)]
    keep_nothing: bool,
    /// Don't sign an admin's revocations and bindings from this time on again: '2026-12-28 14:00', or '2h ago'.
    #[arg(long, value_name = "TIME", requires = "keep_nothing")]
    stolen_at: Option<Moment>,
    /// Revoke only this key of a node, not its previous keys. Use this if a thief rotated the key of a node that
    /// should return.
    #[arg(long)]
    only_this_key: bool,
    /// Revoke a node although it is running and has the only copy of a store, or is needed for a quorum.
    /// `--keep-nothing` implies this.
    #[arg(long)]
    abandon_stores: bool,
    /// Show the consequences, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Don't ask. In a hardened mesh, a script needs this to revoke a publisher that apps still need, or to
    /// keep or end an admin's revocations.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    signer: Signer,
    #[command(flatten)]
    node: NodeArgs,
}

impl Revoke {
    pub(super) async fn run(self) -> Result<()> {
        let signer = if self.dry_run { None } else { Some(self.signer.read(&self.node)?) };
        let client = self.node.client()?;
        let (revoked, name) = self.resolve(&client).await?;
        let subjects = self.subjects(&client, revoked).await?;
        let safeguards = match subjects.first() {
            Some(Revoked::Admin(key)) if self.keep_nothing => {
                Safeguards::of_admin(&client, *key, self.stolen_at).await?
            }
            _ if self.stolen_at.is_some() => {
                bail!("--stolen-at is for an admin's key, so nothing was revoked")
            }
            _ => Safeguards::default(),
        };

        let mut preview = self.preview(&client, revoked, &safeguards).await?;
        let mut lost = Vec::new();
        if let Revoked::Node(node) = revoked {
            let holdings = Holdings::of(&client, node).await?;
            lost = self.check_stores(&client, node, &holdings).await?;
            let listed = preview.add_node(&client, node, &node_keys(&subjects), &holdings).await;
            self.tolerate(listed, &mut preview)?;
            let listed = preview.add_invitation_of(&client, node).await;
            self.tolerate(listed.context("its invitation may still be valid"), &mut preview)?;
        }

        let Some(signer) = signer else {
            let outcome =
                json!({ "would_revoke": revoked.to_string(), "effects": preview, "notes": lost });
            let afterwards: Vec<String> =
                lost.iter().map(|note| format!("afterwards, {note}")).collect();
            let text =
                format!("would revoke {revoked}{name}\n{}{}", preview.text(), notes(&afterwards));
            return print_outcome(self.node.json, &outcome, &text);
        };
        let was_shown = self.ask(&preview)?;

        let mut retained = safeguards.fingerprints()?;
        for what in subjects {
            if !self.keep_nothing {
                retained = prints(&client, &what.to_string()).await?.retained;
            }
            let revocation = Revocation { reason: self.reason.clone(), retained: retained.clone() };
            let body = RecordBody::Revocation(revocation);
            let written = put(&client, &signer, RecordKey::Revocation(what), body).await;
            match what {
                Revoked::Admin(_) => {
                    written.context("can't revoke the admin, which needs --key mesh.key")?
                }
                _ => written?,
            }
        }
        safeguards.sign_again(&client, &signer).await?;
        if let Some(invitation) = preview.invitation {
            invitation::revoke(&client, &signer, invitation).await.with_context(|| {
                format!(
                    "the node is revoked, but not its invitation: wattle access revoke {invitation}"
                )
            })?;
        }

        let stays = match (revoked, retained.len()) {
            (Revoked::Publisher(_), _) => String::new(),
            (Revoked::Invitation(_), count) => format!("; {count} members that it admitted stay"),
            (Revoked::Renewer(_), count) => {
                format!("; {count} certificates that it had renewed stay")
            }
            (_, count) => format!("; {count} records that it had signed stay"),
        };
        let outcome = json!({
            "revoked": revoked.to_string(),
            "retained": retained.len(),
            "effects": preview,
            "notes": lost,
        });
        let effects = if was_shown { String::new() } else { preview.text() };
        print_outcome(
            self.node.json,
            &outcome,
            &format!("revoked {revoked}{name}{stays}\n{effects}{}", notes(&lost)),
        )?;
        if !self.node.json {
            eprintln!("wattle: if someone else has this key, see: wattle help stolen-key");
        }
        Ok(())
    }

    /// The revocations that together shut `revoked` out, in the order in which they are signed.
    async fn subjects(&self, client: &Client, revoked: Revoked) -> Result<Vec<Revoked>> {
        let mut all = vec![revoked];
        match revoked {
            Revoked::Operator(key) => {
                // One key may be both.
                let known: OperatorsReply = client.get("/v1/operators").await?;
                let text = key.to_string();
                let is =
                    |role| known.operators.iter().any(|one| one.key == text && one.role == role);
                if is("admin") {
                    all.insert(0, Revoked::Admin(key));
                }
                if is("admin") && !is("operator") && !is("viewer") {
                    all.truncate(1);
                }
            }
            Revoked::Node(node) if !self.only_this_key => {
                // Anyone with the node's disk also has its old keys. Nothing else would keep those out, since their
                // successor is no longer valid.
                let former = prints(client, &node.to_string()).await?.former;
                all.splice(0..0, former.into_iter().rev().map(Revoked::Node));
            }
            _ => {}
        }
        Ok(all)
    }

    /// The consequences for the things that the key has signed.
    async fn preview(
        &self,
        client: &Client,
        revoked: Revoked,
        safeguards: &Safeguards,
    ) -> Result<Preview> {
        let mut preview = safeguards.preview();
        if let Revoked::Publisher(key) = revoked {
            let listed = preview.add_publisher(client, key).await;
            if self.yes {
                self.tolerate(listed, &mut preview)?;
            } else {
                listed
                    .context("can't tell what would stop; to revoke the key anyway, add --yes")?;
            }
        }

        if self.keep_nothing {
            let listed = match revoked {
                Revoked::Operator(key) | Revoked::Admin(key) => {
                    preview.add_declarations(client, *key.as_bytes()).await
                }
                Revoked::Node(node) => preview.add_declarations(client, *node.as_bytes()).await,
                Revoked::Invitation(key) => preview.add_invited(client, key).await,
                Revoked::Publisher(_) | Revoked::Renewer(_) => Ok(()),
            };
            self.tolerate(listed, &mut preview)?;
        }
        Ok(preview)
    }

    /// Turns the failure of a list into a note, since it must not keep a thief in the mesh.
    fn tolerate(&self, listed: Result<()>, preview: &mut Preview) -> Result<()> {
        match listed {
            Err(error) if !self.dry_run => {
                preview
                    .advice
                    .push(format!("the list of the consequences is incomplete: {error:#}"));
                Ok(())
            }
            listed => listed,
        }
    }

    /// Gets the consent that `preview` needs, and returns whether it was shown for that.
    fn ask(&self, preview: &Preview) -> Result<bool> {
        let is_needed = match preview.confirmation {
            Confirmation::Unneeded => false,
            Confirmation::AtTerminal => is_interactive(),
            Confirmation::Always => true,
        };
        if self.yes || !is_needed {
            return Ok(false);
        }

        let text = preview.text();
        ensure!(
            is_interactive(),
            "the mesh still depends on this key, so nothing was revoked; to accept the following, add --yes\n{}",
            text.trim_end()
        );
        eprint!("{text}");
        confirm().map(|()| true)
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
        if !nodes.nodes.iter().any(|node| replacement::is_named(node, text)) {
            let advice = names::advice(client, &nodes, text).await?;
            bail!(
                "`{}` is not a key, nor the name or short id of a known node, so nothing was revoked\n{advice}",
                shown(text)
            );
        }

        let node = replacement::find(&nodes, text)?.id;
        let revoked = if renewer.is_some() { Revoked::Renewer } else { Revoked::Node };
        Ok((revoked(node), format!(" ({})", shown(&nodes.names().short(node)))))
    }

    /// Refuses to strand stores that could still be saved, and returns notes about the stores that are lost with `node`.
    async fn check_stores(
        &self,
        client: &Client,
        node: NodeId,
        holdings: &Holdings,
    ) -> Result<Vec<String>> {
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let is_urgent = self.abandon_stores || self.keep_nothing;
        let on_disk = if is_urgent { None } else { self.stores_on(&nodes, node).await? };
        if let Some(objection) = holdings.objection().filter(|_| on_disk.is_some()) {
            ensure!(self.dry_run, objection);
            eprintln!("wattle: this would be refused: {objection}");
        }
        if !is_urgent && !self.yes && !self.dry_run {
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

/// The ids of the nodes among `subjects`.
fn node_keys(subjects: &[Revoked]) -> Vec<NodeId> {
    let id = |subject: &Revoked| match subject {
        Revoked::Node(node) => Some(*node),
        _ => None,
    };
    subjects.iter().filter_map(id).collect()
}
