//! Secrets: their content keys, re-sealed to the nodes at the other end that may run their components and can't open them.
//!
//! A section has the keys for one node or invitation, and is named after it. A node's holding lists the tags of the secrets
//! that it opens with carried keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use wattle_contracts::bundle::{CargoKind, Holding, Section, Tag};
use wattle_contracts::call::CallError;
use wattle_contracts::id::{CellName, Digest, Labels, NodeId};
use wattle_contracts::record::{ConfigKey, RecordBody, RecordKey, ResealedKey, Secret, Version};
use wattle_contracts::wire;
use wattle_mesh_core::bundles::{Route, Senders, open_invitations};
use wattle_mesh_net::{Mesh, NodeStatus, RecordSnapshot, WallClock};
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::state::NodeState;

use super::callers::refused;
use super::cargo::{Cargo, Frame, Frames, Source, Taken, Turn, Work};
use super::protocol::internal;
use crate::secrets::{SecretService, bound_site, reader};

/// Maximum number of keys in a frame.
const KEYS_PER_FRAME: usize = 1000;

/// The keys of secrets as cargo.
pub(crate) struct SecretCargo {
    pub(crate) state: Arc<NodeState>,
    pub(crate) refresher: Arc<StateRefresher>,
    pub(crate) secrets: Arc<SecretService>,
}

/// The current version of a secret.
struct Sealed<'a> {
    about: &'a ConfigKey,
    secret: &'a Secret,
    version: Version,
    tag: Tag,
}

/// A member or an open invitation at the other end.
struct Recipient {
    labels: Labels,
    /// The site to which a signed label binds it.
    bound_site: Option<CellName>,
}

impl SecretCargo {
    /// The secrets that `recipient` may have by its labels, and can't open.
    fn lacking<'r>(
        &self,
        mesh: &Mesh,
        turn: &Turn,
        records: &'r RecordSnapshot,
        (recipient, Recipient { labels, bound_site }): (NodeId, &Recipient),
    ) -> Vec<Sealed<'r>> {
        let desired = self.refresher.fresh_desired_state();
        let held = held_tags(&turn.known.theirs).remove(&recipient).unwrap_or_default();
        let is_lacking = |one: &Sealed<'_>| {
            reader(&desired, &one.about.component).is_ok_and(|reader| reader.may_run_on(labels))
                && one.about.site().is_none_or(|site| Some(site) == *bound_site)
                && !held.contains(&one.tag)
                && one.secret.keys.iter().all(|key| mesh.present(key.node) != recipient)
        };
        sealed(records).filter(is_lacking).collect()
    }

    fn choose_sources(&self, turn: &Turn) -> Result<Vec<Source>, CallError> {
        let mesh = self.state.mesh_started()?;
        let (records, view, carried) = (mesh.records(), mesh.view(), held_tags(&turn.known.ours));
        let rights = mesh.rights();
        let mut sources = Vec::new();
        for (recipient, known) in recipients(mesh, turn) {
            let mut chosen = BTreeSet::new();
            for one in self.lacking(mesh, turn, &records, (recipient, &known)) {
                let carriers = carried.iter().filter(|(_, tags)| tags.contains(&one.tag));
                let holders = one.secret.keys.iter().map(|key| mesh.present(key.node));
                let holders = holders.chain(carriers.map(|(node, _)| *node));
                let holders = holders.filter(|node| !self.state.is_gone(*node));
                // An unreachable holder is chosen last, and then reported. A shop could withhold the key, so it comes after the office.
                let best = holders
                    .filter_map(|node| view.node(node))
                    .filter(|node| node.cell == *turn.route.near() || node.is_reachable())
                    // During a port call, the other side can be reached too, but packs nothing for this one.
                    .filter(|node| (node.cell == turn.route.site) == turn.route.is_at_site)
                    .max_by_key(|node| {
                        let is_central = rights.is_central(node.id);
                        (node.is_self, node.is_reachable(), is_central, chosen.contains(&node.id))
                    });
                chosen.extend(best.map(|node| node.id));
            }
            sources.extend(
                chosen.into_iter().map(|node| Source { node, name: recipient.to_string() }),
            );
        }
        Ok(sources)
    }

    fn seal_for(&self, turn: &Turn, name: &str) -> Result<Vec<ResealedKey>, CallError> {
        let (mesh, recipient) = (self.state.mesh_started()?, name.parse().map_err(internal)?);
        let known = recipients(mesh, turn).remove(&recipient);
        let known =
            known.ok_or_else(|| internal(format!("it does not know the node {name} yet")))?;
        let records = mesh.records();
        let seal = |Sealed { about, secret, version, .. }: Sealed<'_>| {
            let key = self.secrets.hand_over(about, secret, version, recipient).ok()?.keys.pop()?;
            Some(ResealedKey { about: about.clone(), version, key })
        };
        Ok(self
            .lacking(mesh, turn, &records, (recipient, &known))
            .into_iter()
            .filter_map(seal)
            .collect())
    }
}

impl Cargo for SecretCargo {
    fn kind(&self) -> CargoKind {
        CargoKind::SECRETS
    }

    fn senders(&self) -> Senders {
        Senders::EitherSide
    }

    /// Each key is tried on its signed secret before it is kept, whoever has sent it.
    fn check_signer<'a>(&'a self, _: &'a Turn, _: &'a Section, _: NodeId) -> Work<'a, ()> {
        Box::pin(future::ok(()))
    }

    fn is_divisible(&self, _: &str) -> bool {
        true
    }

    fn holdings<'a>(&'a self, _: &'a Route) -> Work<'a, Vec<(String, Vec<u8>)>> {
        Box::pin(async move {
            let records = self.state.mesh_started()?.records();
            let opens = |one: &Sealed<'_>| {
                self.secrets.open_carried(one.about, one.secret, one.version).is_ok()
            };
            let tags: Vec<u8> = sealed(&records).filter(opens).flat_map(|one| one.tag.0).collect();
            Ok(if tags.is_empty() { Vec::new() } else { vec![(String::new(), tags)] })
        })
    }

    fn sources<'a>(&'a self, turn: &'a Turn) -> Work<'a, Vec<Source>> {
        Box::pin(future::ready(self.choose_sources(turn)))
    }

    fn pack<'a>(&'a self, turn: &'a Turn, name: &'a str) -> Work<'a, Frames> {
        let frame = |keys: &[ResealedKey]| {
            let bytes = wire::encode(&keys).map_err(internal)?.into();
            Ok(Frame { items: u32::try_from(keys.len()).unwrap_or(u32::MAX), bytes })
        };
        let frames =
            self.seal_for(turn, name).map(|keys| keys.chunks(KEYS_PER_FRAME).map(frame).collect());
        Box::pin(future::ready(frames.map(|frames: Vec<_>| stream::iter(frames).boxed())))
    }

    /// The node with the stick keeps the keys of an invitation and of a node that is away, which then asks for them.
    fn destination<'a>(&'a self, turn: &'a Turn, section: &'a Section) -> Work<'a, Option<NodeId>> {
        let view = self.state.view().unwrap_or_default();
        let recipient = section.name.parse().ok().and_then(|node| view.node(node));
        let recipient = recipient.filter(|node| node.cell == *turn.route.near());
        let recipient =
            recipient.filter(|node| node.is_reachable() && node.status == NodeStatus::Alive);
        Box::pin(future::ok(recipient.map(|node| node.id)))
    }

    fn take<'a>(&'a self, _: &'a Turn, _: &'a Section, mut frames: Frames) -> Work<'a, Taken> {
        Box::pin(async move {
            let mut taken = Taken::default();
            while let Some(frame) = frames.try_next().await? {
                let keys = wire::decode(&frame.bytes).map_err(internal)?;
                let records = self.state.mesh_started()?.records();
                let kept = self.secrets.keep_carried(keys, &records).await;
                let kept = kept.map_err(|error| internal(format!("{error:#}")))?;
                if let Some(about) = kept.forged {
                    return Err(refused(format!(
                        "its key for `{about}` does not open that secret"
                    )));
                }
                taken.items += kept.added;
            }
            Ok(taken)
        })
    }
}

fn sealed(records: &RecordSnapshot) -> impl Iterator<Item = Sealed<'_>> {
    records.iter().filter_map(|record| {
        let (RecordKey::Secret(about), RecordBody::Secret(secret)) = (&record.key, &record.body)
        else {
            return None;
        };
        let tag = Tag::of(&Digest::of(&wire::encode(&(about, record.version)).ok()?));
        Some(Sealed { about, secret, version: record.version, tag })
    })
}

fn held_tags(holdings: &[Holding]) -> BTreeMap<NodeId, BTreeSet<Tag>> {
    let tags = |bytes: &[u8]| bytes.as_chunks().0.iter().copied().map(Tag).collect();
    holdings.iter().map(|one| (one.node, tags(&one.position))).collect()
}

/// The members and open invitations at the other end, with their labels by this node's own records.
fn recipients(mesh: &Mesh, turn: &Turn) -> BTreeMap<NodeId, Recipient> {
    let (route, view, records, rights) = (&turn.route, mesh.view(), mesh.records(), mesh.rights());
    let listed = match records.get(&RecordKey::Cell(route.peer().clone())).map(|one| &one.body) {
        Some(RecordBody::Cell(summary)) => summary.members.as_slice(),
        _ => &[],
    };
    let roster = mesh.roster();
    let describe = |node: NodeId| {
        rights.admitted(rights.first(node))?;
        let reported = view.node(node).map(|known| &known.about.labels);
        let reported =
            reported.or_else(|| Some(&listed.iter().find(|one| one.node == node)?.labels));
        let of_cell = || [(CellName::LABEL.into(), route.peer().to_string())].into();
        let mut labels: Labels = reported.cloned().unwrap_or_else(of_cell);
        rights.bound_labels(node).apply(&mut labels, route.peer());
        Some((node, Recipient { labels, bound_site: bound_site(&roster, node) }))
    };
    // The list comes from the node with the stick.
    let is_there = |node: &NodeId| !rights.is_expelled(*node) && rights.is_at(*node, route.peer());
    let members = turn.known.recipients.iter().copied().filter(is_there);
    let mut all: BTreeMap<NodeId, Recipient> = members.filter_map(describe).collect();
    if !route.is_at_site {
        let open =
            open_invitations(&route.site, &route.declared, &rights, WallClock::default().now());
        all.extend(open.into_iter().map(|one| {
            let bound_site = one.labels.get(CellName::LABEL).and_then(|id| id.parse().ok());
            (one.recipient(), Recipient { labels: one.labels.clone(), bound_site })
        }));
    }
    all
}
