//! Drives the election of store homes (`wattle_mesh_core::homes`): writes this node's claims, and talks to witnesses.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{HomeClaims, HomeRole, Record, Version};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::homes::{
    ElectionInputs, ElectionOutput, Introduction, LocalStores, ROUND_TIMEOUT,
};
use wattle_mesh_core::placement::Candidate;
use wattle_mesh_net::{Mesh, WallClock};
use wattle_node_base::pace::Pace;
use wattle_node_storage::state::Handoff;

use super::StoreAdmin;
use super::requests::is_replicated;
use super::transfer_protocol::{Answer, Transfer, ask_node};

/// Maximum interval between two steps of a node that uses elected stores. No event tells when data was deleted, or when
/// another version of an app has come into force.
const MAX_STEP_INTERVAL: Duration = Duration::from_secs(5);

/// The witness, the round, and the versions of the records in its response.
type Response = (NodeId, u64, Vec<Version>);

/// Takes part in the elections of homes until `stop`.
pub async fn elect_homes(stores: Arc<StoreAdmin>, mesh: Mesh, stop: CancellationToken) {
    let (mut view, mut records) = (mesh.watch_view(), mesh.watch_records());
    let (mut pace, mut requests) = (Pace::new(), JoinSet::new());
    loop {
        view.mark_unchanged();
        records.mark_unchanged();
        let desired = pace.run_throttled(|| stores.refresher.fresh_desired_state()).await;
        let is_idle = stores.election.lock().await.is_idle(&desired);
        let is_open = desired.elected_stores().any(|store| {
            store.home.is_none() && wattle_mesh_core::routing::carries(desired.labels(), &store.on)
        });
        let due =
            if is_idle { None } else { Some(stores.step_election(&mesh, &mut requests).await) };
        tokio::select! {
            () = stop.cancelled() => return,
            changed = records.changed() => if changed.is_err() { return },
            changed = view.changed(), if is_open => if changed.is_err() { return },
            () = stores.election_due.notified() => {}
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            Some(Ok((from, round, versions))) = requests.join_next() => {
                let mut election = stores.election.lock().await;
                election.handle_response(stores.state.now(), from, round, &versions);
            }
        }
    }
}

impl StoreAdmin {
    /// Does the work that is due, and returns the time of the next step.
    async fn step_election(
        self: &Arc<Self>,
        mesh: &Mesh,
        requests: &mut JoinSet<Response>,
    ) -> Instant {
        let mut election = self.election.lock().await;
        let latest = Instant::now() + MAX_STEP_INTERVAL;
        let desired = self.refresher.fresh_desired_state();
        // The labels of an invitation can become known after the desired state was built.
        if self.state.with_labels(|labels| labels != desired.labels()) {
            self.refresher.reconsider_desired_state(mesh);
            return Instant::now();
        }
        let local = match self.local_stores(election.stores_to_inspect(&desired)).await {
            Ok(local) => local,
            Err(error) => {
                tracing::warn!(error = format!("{error:#}"), "can't read the state of store moves");
                return latest;
            }
        };
        let (view, wall, mut out) = (mesh.view(), WallClock::default().now(), Vec::new());
        let known =
            view.others().map(|node| Candidate { node: node.id, labels: &node.about.labels });
        let peers = view.others().filter(|node| node.connected && !view.is_across_gap(node));
        let peers = peers.map(|node| (node.id, !node.from_summary));
        let (known, peers): (Vec<_>, Vec<_>) = (known.collect(), peers.collect());
        let is_only_member =
            view.others().all(|node| view.is_across_gap(node)) && self.state.is_only_member();
        let inputs = ElectionInputs {
            desired: &desired,
            known: &known,
            peers: &peers,
            round_timeout: mesh.longest_timeout(ROUND_TIMEOUT),
            is_only_member,
            local: &local,
        };
        election.advance((self.state.now(), wall), &inputs, &mut out);
        // A replicated store needs its home only to begin.
        let mut problems = election.problems().to_vec();
        problems.retain(|(store, _)| !is_replicated(&desired, store));
        self.providers.set_home_problems(&problems);
        for output in out {
            match output {
                ElectionOutput::Write(claims) => {
                    if let Err(error) = self.write_claims(&desired, &claims).await {
                        tracing::warn!(
                            error = format!("{error:#}"),
                            "failed to record the homes of stores; trying again"
                        );
                    }
                }
                ElectionOutput::Introduce(to, request) => {
                    let (stores, mesh, round) = (Arc::clone(self), mesh.clone(), request.round);
                    requests.spawn(async move {
                        let versions = timeout(
                            mesh.timeout(to, ROUND_TIMEOUT),
                            stores.introduce(&mesh, to, request),
                        )
                        .await;
                        (to, round, versions.ok().flatten().unwrap_or_default())
                    });
                }
            }
        }
        let due = election.next_deadline().since(self.state.now());
        latest.min(Instant::now() + due.min(MAX_STEP_INTERVAL))
    }

    async fn local_stores(
        &self,
        inspected: impl IntoIterator<Item = ComponentId>,
    ) -> Result<LocalStores> {
        let (handoffs, mut local) = (self.keyvalue.handoffs()?, LocalStores::default());
        for store in inspected {
            let handoff = handoffs.get(&store.to_string());
            // A store that can't be read may have data.
            if matches!(handoff, None | Some(Handoff::Moved { record: None, .. }))
                && !self.has_data(&store).await.unwrap_or(true)
            {
                local.empty.insert(store);
            }
        }
        for (name, handoff) in handoffs {
            let Ok(store) = name.parse() else { continue };
            match handoff {
                Handoff::Moved { to, attempt, record: Some(record) } if record.is_empty() => {
                    local.sent.insert(store, (to, attempt));
                }
                Handoff::Received { from } => {
                    _ = local.received.insert(store, (from.node, from.attempt))
                }
                _ => {}
            }
        }
        Ok(local)
    }

    /// Writes this node's record. The caller holds the lock of the election.
    pub(super) async fn write_claims(
        &self,
        desired: &DesiredState,
        claims: &HomeClaims,
    ) -> Result<()> {
        let (mesh, me) = (self.state.mesh_started()?, self.state.id());
        let held = claims.roles.iter().filter(|(_, role)| **role == HomeRole::Home);
        let new = held.filter(|(one, _)| desired.homes().role(me, one) != Some(HomeRole::Home));
        let new: Vec<_> = new.map(|(instance, _)| instance).collect();
        for name in new.iter().map(|instance| instance.store.to_string()) {
            // An earlier move away from this node says nothing about the store that begins here.
            if matches!(self.keyvalue.handoff(&name)?, Some(Handoff::Moved { .. })) {
                self.keyvalue.stay(&name).await?;
            }
        }
        let (key, body) = claims.to_record(me);
        mesh.put_record(key, body).await?;
        for instance in new {
            tracing::info!("this node is the home of {instance}");
        }
        self.refresher.refresh_desired_state(mesh);
        self.state.wake_scheduler();
        Ok(())
    }

    /// Sends this node's record to a witness, and accepts the records of its response. Returns their versions.
    async fn introduce(
        &self,
        mesh: &Mesh,
        to: NodeId,
        request: Introduction,
    ) -> Option<Vec<Version>> {
        let store = request.elections.first()?.0.store.clone();
        let record = {
            let (desired, records) = (self.state.desired(), mesh.records());
            Box::new(desired.homes().record_of(self.state.id(), |key| records.get(key))?.clone())
        };
        let request =
            Transfer::Introduce { request: serde_json::to_string(&request).ok()?, record };
        let Ok(Answer::Records(records)) = ask_node(&self.state, to, &store, &request).await else {
            return None;
        };
        let versions = records.iter().map(|record| record.version).collect();
        take_claims(mesh, records).await;
        Some(versions)
    }

    /// Answers the introduction of the candidate `from`.
    pub(super) async fn witness(
        &self,
        from: NodeId,
        request: &str,
        record: Record,
    ) -> Result<Vec<Record>> {
        let (mesh, request) =
            (self.state.mesh_started()?, serde_json::from_str::<Introduction>(request)?);
        ensure!(record.version.writer == from, "a node introduces only itself");
        ensure!(request.elections.len() <= MAX_ELECTIONS, "the introduction names too many stores");
        take_claims(mesh, vec![record]).await;
        let (desired, records) = (self.refresher.fresh_desired_state(), mesh.records());
        Ok(request.answer(desired.homes(), |key| records.get(key)))
    }
}

/// Maximum number of stores in an introduction, which is more than a record has room for.
const MAX_ELECTIONS: usize = 512;

/// Accepts the records with claims that this node lacks. One that is refused comes again with the next round.
async fn take_claims(mesh: &Mesh, mut records: Vec<Record>) {
    let held = mesh.records();
    records.retain(|record| {
        HomeClaims::is_key(&record.key)
            && held.get(&record.key).is_none_or(|known| known.version < record.version)
    });
    drop(held);
    join_all(records.into_iter().map(|record| mesh.take_record(record))).await;
}
