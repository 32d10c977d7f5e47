//! Describes the histories of stores, and the data that nodes have set aside, for operators.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_contracts::store_identity::StoreId;
use wattle_mesh_core::consensus::Timeline;
use wattle_mesh_core::homes::{HomeState, HomeWait};
use wattle_mesh_core::stores::declaration;
use wattle_node_api::{KeptCopyInfo, StoreFork, StoreIdentity};
use wattle_node_storage::state::KeptCopy;

use super::ReplicaHost;
use super::transport::{self, Request};

/// The timeout of a request for a node's holdings.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum number of copies in a response.
const MAX_COPIES: usize = 32;

/// A node's data of one store, beyond its replica's status. It travels as JSON, so that it can gain fields.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Holdings {
    /// The time of its replica's last write, in milliseconds since the Unix epoch.
    pub(crate) last_write: Option<u64>,
    /// The newest copies with which the store could continue.
    pub(crate) kept: Vec<KeptCopyInfo>,
    /// The terms of its replica's log.
    pub(super) timeline: Option<Timeline>,
}

impl ReplicaHost {
    /// The forks of all stores, by this node's records.
    pub fn recorded_forks(&self) -> Vec<(StoreInstance, StoreFork)> {
        let epochs = self.epochs();
        let mut all = Vec::new();
        for instance in epochs.instances() {
            all.extend(self.forks_of(instance).into_iter().map(|fork| (instance.clone(), fork)));
        }
        all
    }

    /// The identity of `instance`, by this node's records.
    pub(crate) fn identity(&self, instance: &StoreInstance) -> StoreIdentity {
        let epochs = self.epochs();
        let histories = epochs.of(instance, self.state.published().deletions());
        let desired = self.state.published();
        let homes = desired.homes();
        let awaits_backup = homes.rebuilds().contains_key(instance)
            && homes.state(instance, &Default::default())
                == HomeState::Waiting(HomeWait::AwaitsBackup);
        StoreIdentity {
            id: Some(StoreId::new(instance, histories.incarnation()).to_string()),
            epoch: Some(histories.floor().0.to_string()),
            restored: histories.restored().map(|at| at.0),
            forks: self.forks_of(instance),
            awaits_backup,
        }
    }

    /// The data that this node has set aside, of the `wanted` stores.
    pub(crate) fn kept_copies(&self, wanted: impl Fn(&StoreInstance) -> bool) -> Vec<KeptCopyInfo> {
        let all = self.asides.all().into_iter().filter(|(_, copy)| wanted(&copy.instance));
        all.map(|(name, copy)| self.describe_copy(name, copy)).collect()
    }

    /// The holdings of `node`, which may be this one; `None` if it is too old to tell.
    pub(crate) async fn holdings_of(
        &self,
        node: NodeId,
        instance: &StoreInstance,
    ) -> Result<Option<Holdings>, CallError> {
        if node == self.state.id() {
            return Ok(Some(self.holdings(instance)));
        }
        if !self.state.reads_0_4(node) {
            return Ok(None);
        }

        let request = Request::Holdings(instance.store.clone(), instance.site.clone());
        let reply = transport::call(&self.state, node, request, TIMEOUT).await?;
        serde_json::from_slice(&reply)
            .map_err(|error| CallError::new(ErrorKind::Internal, error.to_string()))
    }

    pub(super) fn holdings(&self, instance: &StoreInstance) -> Holdings {
        let mut kept = self.kept_copies(|of| of == instance);
        kept.retain(|copy| copy.usable && !copy.of_deleted);
        kept.sort_by_key(|copy| std::cmp::Reverse(copy.log));
        kept.truncate(MAX_COPIES);

        let last_write = self.group(instance).and_then(|group| group.with(|it| it.last_write));
        let timeline = self.group(instance).map(|group| group.with(|it| it.timeline.clone()));
        Holdings { last_write: last_write.map(|at| at.0), kept, timeline }
    }

    fn forks_of(&self, instance: &StoreInstance) -> Vec<StoreFork> {
        let Some(mesh) = self.state.mesh() else { return Vec::new() };
        let epochs = self.epochs();
        let recorded = epochs.of(instance, self.state.published().deletions()).forks();
        // A node records its forks again under a new key. It can't withdraw those under the old one.
        let current = recorded
            .filter(|(node, ..)| mesh.present(*node) == *node && !self.state.is_gone(*node));
        let forks = current.map(|(node, name, last_write)| StoreFork {
            node,
            kept_as: name.clone(),
            last_write: last_write.map(|at| at.0),
        });
        forks.collect()
    }

    fn describe_copy(&self, name: ComponentId, copy: KeptCopy) -> KeptCopyInfo {
        let desired = self.state.published();
        let epochs = self.epochs();
        let histories = epochs.of(&copy.instance, desired.deletions());
        let spec = declaration(&desired, &copy.instance);
        let usable = copy.aside.is_whole
            && desired.target(&name).is_err()
            && spec.is_some_and(|spec| spec.kind.contract() == copy.contract)
            && self.with_facts(&desired, &copy.instance, |facts| facts.own_role().is_some());

        let last = copy.aside.last;
        KeptCopyInfo {
            node: self.state.id(),
            name,
            of_deleted: copy.incarnation < histories.incarnation(),
            log: copy.aside.lineage.map(|lineage| (lineage.epoch().0, last.term, last.index)),
            last_write: copy.last_write.map(|at| at.0),
            usable,
            temporary: spec.is_some() && self.is_temporary(&copy, histories),
            of: copy.instance,
        }
    }
}
