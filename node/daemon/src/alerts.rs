//! Sends alerts to the webhooks of this node's site, as [`wattle_mesh_core::alerts`] describes.
//!
//! Each webhook has a [`Channel`] with this node's copy of its ledger, and a task of its own ([`sender`]), so a slow one
//! delays no other. Neighbours copy the ledger by [`exchange`].

mod channel;
mod exchange;
mod sender;
mod webhook;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use wattle_contracts::id::{CellName, LocalName, NodeId};
use wattle_contracts::record::{AlertDestination, AlertSilence};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::alerts::Silences;
use wattle_mesh_net::{Mesh, RecordSnapshot, WallClock};
use wattle_node_api::{AlertsReply, DeliveryInfo, DestinationInfo, NodesReply};
use wattle_node_base::change_error::ChangeError;
use wattle_node_base::state::NodeState;
use wattle_node_storage::audit::Audit;

use self::channel::Channel;
pub(crate) use self::sender::run;
use self::webhook::{Webhook, WebhookError};
use crate::api::describe_nodes;
use crate::secrets::Secrets;

/// The destinations and silences of the mesh, and the channels to those of this node's site.
pub(crate) struct Alerts {
    state: Arc<NodeState>,
    keys: Secrets,
    audit: Arc<Audit>,
    /// The folder of the ledgers.
    folder: PathBuf,
    known: Mutex<Known>,
}

/// The admins' records about alerts.
#[derive(Default)]
pub(crate) struct Declared {
    pub(crate) destinations: BTreeMap<LocalName, AlertDestination>,
    pub(crate) silences: Silences,
}

#[derive(Default)]
struct Known {
    /// The records from which the other fields were derived.
    records: Weak<RecordSnapshot>,
    declared: Arc<Declared>,
    channels: Vec<Arc<Channel>>,
}

impl Alerts {
    pub(crate) fn new(
        state: Arc<NodeState>,
        keys: Secrets,
        audit: Arc<Audit>,
        folder: PathBuf,
    ) -> Self {
        Self { state, keys, audit, folder, known: Mutex::default() }
    }

    /// The present destinations and silences.
    pub(crate) fn declared(&self) -> Arc<Declared> {
        self.with_known(|known| Arc::clone(&known.declared))
    }

    /// The channels to the destinations of this node's site.
    pub(crate) fn channels(&self) -> Vec<Arc<Channel>> {
        self.with_known(|known| known.channels.clone())
    }

    /// The destinations that are known not to get their alerts, each with the time of the first failed request.
    pub(crate) fn failing(&self, nodes: &NodesReply) -> BTreeMap<LocalName, Option<UnixMillis>> {
        let mut failing = BTreeMap::new();
        for (name, destination) in &self.declared().destinations {
            if is_abandoned(&destination.site, nodes) {
                failing.insert(name.clone(), None);
            }
        }

        let Some(mesh) = self.state.mesh() else { return failing };
        for channel in self.channels() {
            let since = channel.lock().ledger.failure().map(|failure| failure.since);
            let has_no_sender = !mesh.view().alive().any(|node| channel.admits(mesh, node.id));
            if since.is_some() || has_no_sender || channel.lock().lacks_url {
                failing.insert(channel.name.clone(), since);
            }
        }
        failing
    }

    /// The destinations and silences, for the API.
    pub(crate) fn describe(&self, mesh: &Mesh) -> AlertsReply {
        let view = mesh.view();
        let rights = mesh.rights();
        let site = self.state.cell();
        let neighbours = || view.nodes.values().filter(|node| node.cell == site);

        let delivery = |channel: &Arc<Channel>| {
            let sender = self.senders(mesh, channel).first().copied();
            let excluded = neighbours().map(|node| node.id).filter(|id| !channel.admits(mesh, *id));
            let excluded = excluded.collect();
            let copy = channel.lock();
            DeliveryInfo {
                sender,
                firing: copy
                    .ledger
                    .notifier()
                    .firing()
                    .map(|it| it.problem.id.to_string())
                    .collect(),
                waiting: copy.ledger.notifier().waiting(),
                error: match copy.ledger.failure() {
                    Some(failure) => Some(failure.why.clone()),
                    None => copy.lacks_url.then(|| WebhookError::NoUrl.to_string()),
                },
                save_error: copy.save_error.clone(),
                excluded,
            }
        };
        let declared = self.declared();
        let channels = self.channels();
        let desired = self.state.desired();
        let nodes = describe_nodes(&self.state);
        let info = |(name, destination): (&LocalName, &AlertDestination)| DestinationInfo {
            name: name.clone(),
            format: destination.format.to_string(),
            site: destination.site.clone(),
            site_name: desired.site_titles().of(&destination.site).to_string(),
            abandoned: nodes.as_ref().is_some_and(|nodes| is_abandoned(&destination.site, nodes)),
            delivery: channels.iter().find(|channel| channel.name == *name).map(delivery),
        };

        // Any node can claim a site, so a claim counts only where no machine has a signed label.
        let is_bound = |node: NodeId| rights.site_of(node).as_ref() == Some(&site);
        let has_bound = neighbours().any(|node| is_bound(node.id));
        let is_recipient =
            |node: NodeId| if has_bound { is_bound(node) } else { rights.is_at(node, &site) };

        let silences = declared.silences.active(WallClock::default().now());
        AlertsReply {
            destinations: declared.destinations.iter().map(info).collect(),
            silences: silences.map(|(id, until)| (id.to_string(), until.0)).collect(),
            recipients: neighbours()
                .filter(|node| node.is_self || is_recipient(node.id))
                .map(|node| node.id)
                .collect(),
            names: neighbours().filter_map(|node| Some((node.id, node.name.clone()?))).collect(),
            site: site.clone(),
        }
    }

    /// Sends a test to the destination `name` from this node, and waits for the response.
    pub(crate) async fn test(&self, mesh: &Mesh, name: &LocalName) -> Result<(), ChangeError> {
        let Some(channel) = self.channels().into_iter().find(|channel| channel.name == *name)
        else {
            let declared = self.declared();
            let destination = declared.destinations.get(name).ok_or_else(|| not_there(name))?;
            let site = self.state.desired().site_titles().of(&destination.site);
            return Err(ChangeError::Unknown(format!(
                "only the nodes of {site} have the URL of `{name}`: run the command there"
            )));
        };

        let sent = async {
            let webhook = Webhook::new(channel.url(&self.keys)?)?;
            webhook.post(&channel.format_with(mesh, |formatter| formatter.test())).await
        };
        let failed =
            |why| ChangeError::Unknown(format!("the test has not reached `{name}`: {why}"));
        sent.await.map_err(failed)
    }

    /// Deletes the ledgers of destinations that were removed while no task ran for them.
    fn delete_orphans(&self) {
        let channels = self.channels();
        for entry in std::fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            // The temporary file of a save is hidden.
            let is_hidden = entry.file_name().to_string_lossy().starts_with('.');
            if !is_hidden && channels.iter().all(|channel| channel.file != entry.path()) {
                _ = std::fs::remove_file(entry.path());
            }
        }
    }

    /// The live nodes that can send to `channel`, in the order of their turns.
    fn senders(&self, mesh: &Mesh, channel: &Channel) -> Vec<NodeId> {
        let view = mesh.view();
        let site = &channel.destination.site;
        let near = view.alive().filter(|node| node.cell == *site).map(|node| node.id);
        let holders: Vec<NodeId> = near
            .filter(|node| self.state.reads_0_4(*node) && channel.admits(mesh, *node))
            .collect();
        channel.lock().ledger.senders(site, holders)
    }

    fn with_known<T>(&self, read: impl FnOnce(&Known) -> T) -> T {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(records) = self.state.mesh().map(Mesh::records)
            && !known.records.ptr_eq(&Arc::downgrade(&records))
        {
            self.follow(&mut known, &records);
        }
        read(&known)
    }

    /// Opens the channels of new destinations, and closes those of removed ones.
    fn follow(&self, known: &mut Known, records: &Arc<RecordSnapshot>) {
        let silences = records.iter().filter_map(AlertSilence::of);
        let declared = Declared {
            destinations: records.iter().filter_map(AlertDestination::of).collect(),
            silences: silences.filter_map(|(id, it)| Some((id.parse().ok()?, it.until))).collect(),
        };

        known.channels.retain(|channel| {
            let stays = declared.destinations.get(&channel.name) == Some(&channel.destination);
            if !stays {
                channel.removed.cancel();
            }
            stays
        });
        let site = self.state.cell();
        for (name, destination) in declared.destinations.iter().filter(|(_, it)| it.site == site) {
            if known.channels.iter().all(|channel| channel.name != *name) {
                let channel = Channel::open(&self.folder, name.clone(), destination.clone());
                known.channels.push(Arc::new(channel));
            }
        }
        known.declared = Arc::new(declared);
        known.records = Arc::downgrade(records);
    }
}

/// Whether `site` is closed, or all its machines were revoked or moved. A leaf does not know those of other sites.
fn is_abandoned(site: &CellName, nodes: &NodesReply) -> bool {
    nodes.closed_sites.contains(site)
        || (!nodes.partial && nodes.nodes.iter().all(|node| node.cell != *site))
}

/// The error for a name that no destination has.
pub(crate) fn not_there(name: &LocalName) -> ChangeError {
    ChangeError::NotThere(format!("there is no webhook `{name}`; see: wattle alert ls"))
}
