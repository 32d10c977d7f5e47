//! The segments that cross an air gap in bundles. One follower takes them, and the others at its site fetch them from it.

use std::sync::Arc;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::following::{Point, Progress, Purpose, Segment, SourceRole};

use super::FollowerHost;
use super::protocol::{LOCAL_SEGMENT_BYTES, Want};

/// The part of a node in the exchange of one store's segments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holder {
    /// It has a replica of the store.
    Store {
        /// Whether that serves.
        serves: bool,
    },
    /// It follows the store from this place on.
    Follower(Option<Progress>),
}

/// Reads segments of a store up to its present state.
pub struct Packer {
    host: Arc<FollowerHost>,
    instance: StoreInstance,
    purpose: Purpose,
    /// The next request; `None` at the end.
    want: Option<Want>,
    reached: Option<(Point, SourceRole)>,
}

impl FollowerHost {
    /// The stores of this node that have followers, and its own followers of the stores that `is_relevant` selects.
    pub async fn holders(
        &self,
        is_relevant: &(dyn Fn(Purpose, &StoreInstance) -> bool + Sync),
    ) -> Vec<(Purpose, StoreInstance, Holder)> {
        let desired = self.data.refresher.fresh_desired_state();
        let mut holders = Vec::new();
        for store in self.add_wanted(&self.data.state.view().unwrap_or_default()) {
            let Some(instance) = self.data.state.own_instance(&store) else { continue };
            let role = self.data.providers.replicas().source_role(&instance);
            let serves = role == Some(SourceRole::Leader) || self.takes_snapshots(&instance);
            for purpose in Purpose::ALL {
                if (serves || role.is_some()) && purpose.declaration(&desired, &store).is_some() {
                    holders.push((purpose, instance.clone(), Holder::Store { serves }));
                }
            }
        }

        for follower in self.followers.all() {
            let purpose = follower.id.purpose;
            let instance = &follower.id.instance;
            let has_store = holders
                .iter()
                .any(|(_, own, holder)| own == instance && matches!(holder, Holder::Store { .. }));
            if !has_store
                && is_relevant(purpose, instance)
                && self.followers.is_active(&follower)
                && let Ok(archive) = self.followers.archive(&follower).await
            {
                holders.push((
                    purpose,
                    instance.clone(),
                    Holder::Follower(archive.progress().cloned()),
                ));
            }
        }
        holders
    }

    /// Whether this node feeds the followers of `instance` for `purpose` from a log, and not with snapshots.
    pub fn has_log(&self, purpose: Purpose, instance: &StoreInstance) -> bool {
        let replicas = self.data.providers.replicas();
        replicas.source_role(instance).is_some()
            && (purpose != Purpose::OfficeCopy || replicas.feeds_office(instance))
    }

    /// The states at which the last `count` bases of the history of `instance` were begun on any replica, the oldest first.
    pub async fn last_bases(&self, instance: &StoreInstance, count: usize) -> Result<Vec<Point>> {
        Box::pin(self.data.providers.replicas().last_marks(instance, count)).await
    }

    /// Begins to read the changes of `instance` after `place`, or all its data.
    pub fn packer(
        self: &Arc<Self>,
        instance: &StoreInstance,
        purpose: Purpose,
        place: Option<Progress>,
    ) -> Packer {
        Packer {
            host: Arc::clone(self),
            instance: instance.clone(),
            purpose,
            want: Some(place.map_or(Want::Base, Want::After)),
            reached: None,
        }
    }
}

impl Packer {
    /// The next segment; `None` at the end, or if the store does not have the place.
    pub async fn next(&mut self) -> Result<Option<Segment>> {
        let Some(want) = self.want.take() else { return Ok(None) };
        let replicas = self.host.data.providers.replicas();
        let answer =
            Box::pin(replicas.feed(&self.instance, self.purpose, want, true, LOCAL_SEGMENT_BYTES))
                .await?;
        let Some(segment) = answer.segment else { return Ok(None) };
        let Some(end) = segment.end() else { return Ok(None) };

        // Only changes tell up to which time they are all.
        if segment.from.piece.is_none() && end.is_whole() && Some(end.last) == answer.head {
            self.reached = Some((end.last, answer.role));
        } else {
            self.want = Some(Want::After(end));
        }
        Ok(Some(segment))
    }

    /// The replica's newest state and its role, if the segments have led to that state.
    pub fn reached(&self) -> Option<(Point, SourceRole)> {
        self.reached
    }
}
