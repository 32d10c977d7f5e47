//! The task of one follower: it fetches changes over the line whenever a source has any.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use tokio::time::{Instant, sleep, timeout};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::ReplicationMode;
use wattle_mesh_core::following::{Point, Purpose, SourceReport, SourceSearch, Urgency};
use wattle_mesh_core::routing::carries;
use wattle_mesh_core::stores::Writers;
use wattle_mesh_net::{NodeStatus, NodeView};

use super::FollowerHost;
use super::follower::{Follower, Identity};
use super::protocol::{Pull, Want};

/// The interval of rounds without news, in case some got lost.
const POLL_INTERVAL: Duration = Duration::from_secs(300);

/// The pause after a round, in which further changes gather. It doubles with each failed one.
const PAUSE: Duration = Duration::from_millis(500);

/// The interval at which the leader confirms that a store is unchanged, and that of the snapshots of an `each-side` store.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(3600);
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(6 * 3600);

/// The minimum number of either within `keep`.
const CONFIRMATIONS_PER_KEEP: u32 = 24;

/// The time that the other replicas get to apply a change which the leader's journal lacks, before all data is fetched again.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);

/// A node to ask. They are asked in the order of these fields.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    is_far: bool,
    is_replica: bool,
    is_unproven: bool,
    node: NodeId,
}

/// One attempt of a follower to catch up.
struct Round<'a> {
    host: &'a FollowerHost,
    follower: &'a Follower,
    urgency: Urgency,
    confirmation: Option<u64>,
    /// The follower's newest whole state.
    own: Option<Point>,
    /// The last failure of a source.
    failure: Option<String>,
}

impl FollowerHost {
    /// Keeps `follower` up to date for as long as it is polled.
    pub(super) async fn fetch(self: &Arc<Self>, follower: &Follower) {
        let mut confirmed: Option<Instant> = None;
        let mut confirmation: u64 = rand::random();
        let mut retry = PAUSE;
        loop {
            let (demands, tried) = *follower.demands.borrow();
            let interval = self.confirm_interval(follower);
            let urgency = match confirmed {
                _ if demands > tried => Urgency::Demanded,
                Some(at) if at.elapsed() < interval => Urgency::Routine,
                _ => Urgency::Due,
            };
            let confirms = urgency != Urgency::Routine;
            let round = Round {
                host: self,
                follower,
                urgency,
                confirmation: confirms.then_some(confirmation),
                own: None,
                failure: None,
            };
            let outcome = Box::pin(round.run()).await;

            let wait = if matches!(outcome, Ok(Some(_))) {
                if confirms {
                    confirmed = Some(Instant::now());
                    confirmation = rand::random();
                }
                retry = PAUSE;
                POLL_INTERVAL.min(interval)
            } else {
                // The next round also has the replicas look for a leader.
                confirmed = confirmed.filter(|_| self.is_each_side(follower));
                retry = POLL_INTERVAL.min(2 * retry);
                retry
            };
            self.report(follower, outcome);
            follower.demands.send_modify(|(_, tried)| *tried = demands);

            sleep(PAUSE).await;
            _ = timeout(wait, follower.wake.notified()).await;
        }
    }

    fn is_each_side(&self, follower: &Follower) -> bool {
        let desired = self.data.state.published();
        let spec = follower.id.purpose.declaration(&desired, &follower.id.instance.store);
        spec.and_then(|spec| spec.replication_mode()) == Some(ReplicationMode::EachSide)
    }

    fn confirm_interval(&self, follower: &Follower) -> Duration {
        let longest =
            if self.is_each_side(follower) { SNAPSHOT_INTERVAL } else { CONFIRM_INTERVAL };
        let keep = self.followers.keep(follower).map_or(Duration::MAX, Duration::from_millis);
        longest.min(keep / CONFIRMATIONS_PER_KEEP)
    }

    fn report(&self, follower: &Follower, outcome: Result<Option<NodeId>>) {
        let Identity { purpose, instance, .. } = &follower.id;
        let problem = outcome.as_ref().err().map(|error| format!("{error:#}"));
        let source = outcome.ok().flatten();
        let has_changed = follower.with(|status| {
            if let Some(problem) = problem.as_ref().filter(|_| status.problem.is_none()) {
                tracing::info!("the {} of {instance} gets no changes: {problem}", purpose.word());
            }
            status.problem = problem;
            status.source = source;
            std::mem::replace(&mut status.is_stalled, source.is_none()) != source.is_none()
        });
        // Those that wait for this follower must find another source.
        if has_changed {
            self.news().tell(instance);
        }
    }
}

impl Round<'_> {
    /// Returns the source to wait for; `None` if the follower is inactive, or waits for a bundle.
    async fn run(mut self) -> Result<Option<NodeId>> {
        let opened = self.update_copy().await;
        self.follower.end_opening();
        if !self.host.followers.is_active(self.follower) {
            return opened.map(|()| None);
        }

        // New data may be what a copy needs after a failure.
        let source = self.find_source().await;
        self.update_copy().await?;
        source
    }

    async fn update_copy(&self) -> Result<()> {
        let followers = &self.host.followers;
        let mut archive = followers.archive(self.follower).await?;
        followers.update_copy(self.follower, &mut archive).await
    }

    async fn find_source(&mut self) -> Result<Option<NodeId>> {
        let mut has_waited = self.host.is_each_side(self.follower);
        loop {
            let (sources, is_across_gap) = self.sources();
            let mut search = SourceSearch::new(self.host.data.state.id(), self.urgency);
            if let Some(epoch) = self.recorded_epoch() {
                search.trust_epoch(epoch);
            }
            for source in sources {
                if self
                    .drain(source, None)
                    .await?
                    .is_some_and(|report| search.settles(report, self.own))
                {
                    return Ok(Some(source.node));
                }
            }

            let Some(base) = search.base_source(self.own) else {
                if is_across_gap {
                    return Ok(None);
                }
                let failure =
                    self.failure.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
                bail!("no node that serves the store responds{failure}; see: wattle store ls");
            };
            if self.own.is_some() && !std::mem::replace(&mut has_waited, true) {
                sleep(CATCH_UP_TIME).await;
                continue;
            }

            let source = Source {
                is_far: !base.is_near,
                is_replica: !base.role.is_follower(),
                is_unproven: false,
                node: base.node,
            };
            let before = self.own;
            let report = self.drain(source, Some(Want::Base)).await?;
            let report = report.with_context(|| self.failure.clone().unwrap_or_default())?;
            if search.settles(report, self.own) {
                return Ok(Some(source.node));
            }
            if self.own == before {
                return Err(anyhow!(
                    "the store's node could not keep its changes while the data was copied; see: wattle help full-disk"
                ));
            }
        }
    }

    /// The store's current epoch, if the mesh is hardened.
    fn recorded_epoch(&self) -> Option<u64> {
        let desired = self.host.data.state.published();
        let epochs = desired.hardening().map(|_| self.host.data.providers.replicas().epochs())?;
        Some(epochs.of(&self.follower.id.instance, desired.deletions()).current()?.epoch().0)
    }

    /// The live sources in order, and whether an air gap lies before all nodes of the store.
    fn sources(&self) -> (Vec<Source>, bool) {
        let Identity { purpose, instance, .. } = &self.follower.id;
        let state = &self.host.data.state;
        let (desired, view, cell) =
            (state.published(), state.view().unwrap_or_default(), state.cell());
        let Some(spec) = purpose.declaration(&desired, &instance.store) else {
            return (Vec::new(), false);
        };

        let tiebreaker = spec.replication.as_ref().and_then(|it| it.tiebreaker.as_ref());
        let writers = Writers::of(&desired, &instance.store);
        let has_store = |node: &NodeView| {
            instance.is_used_by(&node.about.labels)
                && writers.include(&node.about.labels)
                && carries(&node.about.labels, &spec.on)
                && node.runs.components.contains_key(&instance.store)
        };
        let last = self.follower.with(|status| status.source);
        let mut sources = Vec::new();
        for node in
            view.nodes.values().filter(|node| node.is_self || node.status == NodeStatus::Alive)
        {
            let labels = &node.about.labels;
            let is_far = node.cell != cell;
            let source = Source {
                is_far,
                is_replica: true,
                is_unproven: last != Some(node.id),
                node: node.id,
            };
            if has_store(node)
                || (*purpose == Purpose::History
                    && tiebreaker.is_some_and(|on| carries(labels, on)))
            {
                sources.push(source);
            }
            if !is_far && !node.is_self && purpose.selects(spec, instance, labels) {
                sources.push(Source { is_replica: false, ..source });
            }
        }
        sources.retain(|source| !state.is_gone(source.node));
        if self.follower.with(|status| status.is_unfit)
            && sources.iter().any(|source| source.is_replica)
        {
            // Its neighbours may have the same run, and would pass it back and forth.
            sources.retain(|source| source.is_replica);
        }
        sources.sort_unstable();

        let mut homes = view
            .nodes
            .values()
            .filter(|node| {
                instance.is_used_by(&node.about.labels) && carries(&node.about.labels, &spec.on)
            })
            .peekable();
        (sources, homes.peek().is_some() && homes.all(|node| view.is_across_gap(node)))
    }

    /// Takes all that `source` has, beginning with the `first` request. `None` if it has failed.
    async fn drain(
        &mut self,
        source: Source,
        mut first: Option<Want>,
    ) -> Result<Option<SourceReport>> {
        let Self { host, follower, confirmation, .. } = *self;
        let Identity { purpose, instance, .. } = &follower.id;
        let mut place = host.followers.archive(follower).await?.progress().cloned();
        loop {
            let want = first.take().or(place.map(Want::After)).unwrap_or(Want::Nothing);
            let wants_base = matches!(want, Want::Base);
            let pull =
                Pull { purpose: *purpose, is_for_follower: !source.is_replica, want, confirmation };
            let answer = match host.pull(source.node, instance, pull).await {
                Ok(answer) => answer,
                Err(error) => {
                    tracing::debug!(store = %instance, node = %source.node, "a follower's source has failed: {error:#}");
                    self.failure =
                        Some(format!("{}: {error:#}", host.data.state.node_name(source.node)));
                    return Ok(None);
                }
            };

            let mut archive = host.followers.archive(follower).await?;
            let segment = answer.segment.filter(|it| it.from.is_start() == wants_base);
            // The time of a confirmation comes with the changes after the base.
            let awaits_time =
                segment.as_ref().is_some_and(|it| it.from.piece.is_some() && !it.from.is_snapshot);
            let is_new = match segment {
                Some(segment) => archive.append(segment, host.followers.keep(follower)).await?,
                None => false,
            };
            self.own = archive.head();
            place = archive.progress().cloned();
            if is_new && self.own.is_some() {
                host.news().tell(instance);
            }
            if !is_new || (self.own == answer.head && !awaits_time) {
                return Ok(Some(SourceReport {
                    node: source.node,
                    role: answer.role,
                    is_near: !source.is_far,
                    head: answer.head,
                }));
            }
        }
    }
}
