//! The segments that cross an air gap in bundles. One follower takes them, and the others at its site fetch them from it.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::following::{Point, Progress, Purpose, Segment, SourceRole};

use super::FollowerHost;
use super::follower::Follower;
use super::protocol::{LOCAL_SEGMENT_BYTES, Pull, Want};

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
    /// The next request; `None` at the end.
    pull: Option<Pull>,
    /// The last state that was packed, if it was the store's newest.
    reached: Option<Point>,
}

/// Adds the segments of one section to a follower.
pub struct Taker {
    host: Arc<FollowerHost>,
    follower: Arc<Follower>,
    /// The end of the last segment.
    end: Option<Progress>,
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

    /// Begins to read the changes of `instance` after `place`, or all its data.
    pub fn packer(
        self: &Arc<Self>,
        purpose: Purpose,
        instance: &StoreInstance,
        place: Option<Progress>,
    ) -> Packer {
        let want = place.map_or(Want::Base, Want::After);
        let pull =
            Pull { purpose, is_for_follower: false, want, confirmation: Some(rand::random()) };
        Packer {
            host: Arc::clone(self),
            instance: instance.clone(),
            pull: Some(pull),
            reached: None,
        }
    }

    /// Begins to take segments; `None` if this node does not follow `instance`.
    pub fn taker(self: &Arc<Self>, purpose: Purpose, instance: &StoreInstance) -> Option<Taker> {
        Some(Taker {
            host: Arc::clone(self),
            follower: self.followers.ensure(purpose, instance)?,
            end: None,
        })
    }
}

impl Packer {
    /// The next segment; `None` at the end, or if the store does not have the place.
    pub async fn next(&mut self) -> Result<Option<Segment>> {
        let Some(pull) = self.pull.take() else { return Ok(None) };
        // No node has this id, so a snapshot for a bundle replaces none for a follower.
        let bundle = NodeId::from_bytes([0; 32]);
        let answer = Box::pin(self.host.answer_from_store(
            bundle,
            &self.instance,
            &pull,
            LOCAL_SEGMENT_BYTES,
        ))
        .await?;
        let answer = answer.context("its node has no working replica")?;
        let Some(end) = answer.segment.as_ref().and_then(Segment::end) else { return Ok(None) };

        let is_confirmed =
            end.is_snapshot || answer.segment.as_ref().is_some_and(|it| it.from.piece.is_none());
        if is_confirmed && end.is_whole() && Some(end.last) == answer.head {
            self.reached = answer.head;
        } else {
            self.pull = Some(Pull { want: Want::After(end), ..pull });
        }
        Ok(answer.segment)
    }

    /// The store's newest state, if the segments have led to it.
    pub fn reached(&self) -> Option<Point> {
        self.reached
    }
}

impl Taker {
    /// Stores the part of `segment` that is new. Returns whether there was one.
    pub async fn take(&mut self, segment: Segment) -> Result<bool> {
        self.end = segment.end();
        // A bundle may be taken twice, or be packed before the answer to the previous one has arrived.
        if segment.from.is_start() && self.has(&segment.from).await? {
            return Ok(false);
        }
        let followers = &self.host.followers;
        let mut archive = followers.archive(&self.follower).await?;
        archive.append(segment, followers.keep(&self.follower)).await
    }

    /// Puts the segments to use. Fails if they did not continue the archive.
    pub async fn finish(self) -> Result<()> {
        let followers = &self.host.followers;
        let mut archive = followers.archive(&self.follower).await?;
        Box::pin(followers.update_copy(&self.follower, &mut archive)).await?;
        drop(archive);
        self.host.news().tell_all(&self.follower.id.instance);

        let Some(end) = self.end.as_ref().filter(|end| end.is_whole()) else { return Ok(()) };
        ensure!(
            self.has(end).await?,
            "it has only the changes since a state that this node lacks: carry this side's answer back, and the next \
             bundle has all that is missing"
        );
        Ok(())
    }

    /// Whether the archive has the whole state after which `place` continues.
    async fn has(&self, place: &Progress) -> Result<bool> {
        let mut archive = self.host.followers.archive(&self.follower).await?;
        let whole = Progress { pending: None, piece: None, ..*place };
        Ok(archive.head() == Some(place.last) || archive.next(&Want::After(whole)).await?.is_some())
    }
}
