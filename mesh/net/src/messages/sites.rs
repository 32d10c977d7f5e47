//! Keeps the directory of sites current, and on disk.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::Notify;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{RecordBody, RecordKey};
use wattle_mesh_core::outbox::{SiteDirectory, Subscriptions};
use wattle_mesh_core::rights::Rights;

use super::Messenger;
use crate::records::RecordSnapshot;
use crate::view::View;

/// Minimum interval between two writes of the directory.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The directory, with the inputs of its last update.
#[derive(Default)]
pub(super) struct SiteTracker {
    state: Mutex<TrackedSites>,
    updated: Notify,
}

#[derive(Default)]
struct TrackedSites {
    directory: Arc<SiteDirectory>,
    view: Weak<View>,
    subscriptions: Weak<Subscriptions>,
    rights: Weak<Rights>,
    /// The records whose summaries were read last.
    records: Option<Weak<RecordSnapshot>>,
}

impl SiteTracker {
    pub(super) fn load(stored: Option<&[u8]>) -> Self {
        let directory = stored.map(SiteDirectory::from_bytes).transpose().unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read the saved sites; they are taken from the records");
            None
        });
        let state = TrackedSites {
            directory: Arc::new(directory.unwrap_or_default()),
            ..Default::default()
        };
        Self { state: Mutex::new(state), updated: Notify::new() }
    }

    fn locked(&self) -> MutexGuard<'_, TrackedSites> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Remembers `now`, and returns whether it differs from the `known` value.
pub(super) fn replace<T>(known: &mut Weak<T>, now: &Arc<T>) -> bool {
    !std::ptr::eq(std::mem::replace(known, Arc::downgrade(now)).as_ptr(), Arc::as_ptr(now))
}

/// The current id of a node, unless it was revoked. An expired certificate does not count, since it can be renewed.
fn present(rights: &Rights, node: NodeId) -> Option<NodeId> {
    Some(rights.present(node)).filter(|node| !rights.is_expelled(*node))
}

impl Messenger {
    /// The last known labels of all members, if an app has per-site parts.
    pub fn sites(&self) -> Arc<SiteDirectory> {
        self.view_and_sites(&self.subscriptions()).1
    }

    /// The current view, and the directory as of that view.
    pub(super) fn view_and_sites(
        &self,
        subscriptions: &Arc<Subscriptions>,
    ) -> (Arc<View>, Arc<SiteDirectory>) {
        let mut tracked = self.inner.sites.locked();
        // Read under the lock, so that an older view never follows a newer one.
        let view = self.inner.mesh.view();
        if tracked.directory.is_needed(subscriptions) {
            self.update_sites(&mut tracked, &view, subscriptions);
        }
        (view, Arc::clone(&tracked.directory))
    }

    fn update_sites(
        &self,
        tracked: &mut TrackedSites,
        view: &Arc<View>,
        subscriptions: &Arc<Subscriptions>,
    ) {
        let rights = self.inner.mesh.rights();
        let has_new_rights = replace(&mut tracked.rights, &rights);
        let is_new =
            replace(&mut tracked.view, view) | replace(&mut tracked.subscriptions, subscriptions);
        // The members of an offline site are known only by the summaries that bundles bring.
        let follows = tracked.records.is_none() || !subscriptions.offline_sites().is_empty();
        let has_new_summaries =
            follows && replace(tracked.records.get_or_insert_default(), &self.inner.mesh.records());
        if !is_new && !has_new_rights && !has_new_summaries {
            return;
        }
        let (time, directory) = (self.time(), Arc::make_mut(&mut tracked.directory));
        if has_new_rights {
            directory.update_members(time, |node| present(&rights, node));
        }
        // A node that has not spoken since this one started has no labels of its own in the view.
        let heard =
            view.nodes.values().filter(|node| node.from_summary || !node.about.version.is_empty());
        for node in heard {
            if directory.labels(node.id).is_some() || present(&rights, node.id) == Some(node.id) {
                directory.hear(time, (node.id, &node.about.labels, &node.runs), subscriptions);
            }
        }
        if has_new_summaries {
            self.read_summaries(directory, &rights);
        }
        if has_new_rights && !view.is_partial {
            for node in rights.recorded().filter_map(|node| present(&rights, node)) {
                let bound = rights.bound_labels(node);
                if !bound.labels().is_empty() {
                    directory.presume(node, bound.labels());
                }
            }
        }
        self.inner.sites.updated.notify_one();
    }

    /// Lists the members that the stored summaries name, since the view is incomplete after a start.
    fn read_summaries(&self, directory: &mut SiteDirectory, rights: &Rights) {
        let records = self.inner.mesh.records();
        let members = records
            .iter()
            .filter_map(|record| match (&record.key, &record.body) {
                (RecordKey::Cell(cell), RecordBody::Cell(summary)) => Some(
                    summary.members.iter().filter(move |member| rights.is_at(member.node, cell)),
                ),
                _ => None,
            })
            .flatten();
        for member in members.filter(|member| rights.admitted(rights.first(member.node)).is_some())
        {
            let mut labels = rights.labels_of(member.node, &member.labels);
            labels.extend(rights.bound_labels(member.node).labels().clone());
            present(rights, member.node).inspect(|node| directory.presume(*node, &labels));
        }
    }

    /// Saves the directory whenever it has changed.
    pub(super) async fn keep_sites_saved(&self) {
        let mut unsaved = None;
        loop {
            if unsaved.is_none() {
                self.inner.sites.updated.notified().await;
            }
            unsaved = self.save_sites(unsaved).await;
            tokio::time::sleep(SAVE_INTERVAL).await;
        }
    }

    /// Saves the changed directory, or else `unsaved`. Returns the bytes that the disk refused.
    pub(super) async fn save_sites(&self, unsaved: Option<Vec<u8>>) -> Option<Vec<u8>> {
        let changed = Arc::make_mut(&mut self.inner.sites.locked().directory).take_changes();
        let is_retry = unsaved.is_some();
        let bytes = changed.or(unsaved)?;
        let error = self.inner.store.save_sites(bytes.clone()).await.err()?;
        if !is_retry {
            tracing::warn!(%error, "failed to save the known sites; retrying");
        }
        Some(bytes)
    }
}
