//! The task of one destination: takes the role of the sender when it is this node's turn, and delivers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::NodeId;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::alerts::{REFRESH_INTERVAL, Revision};
use wattle_mesh_core::problems::ProblemId;
use wattle_mesh_core::time::Time;
use wattle_mesh_net::{Mesh, WallClock};
use wattle_node_base::rpc::NodeClient;

use super::exchange::{EXCHANGE_TIMEOUT, Exchange, Response};
use super::webhook::{Webhook, WebhookError};
use super::{Alerts, Channel};
use crate::problems::Problems;

/// The pause between two steps. It also limits the requests to one a second, which all chat tools accept.
const STEP_INTERVAL: Duration = Duration::from_secs(1);

/// A pause this long means that the process was suspended, so another node may have sent meanwhile.
const SUSPENSION: Duration = Duration::from_secs(3);

/// The time that a node waits for the ledgers of neighbours: after its start, and before it takes the role.
const NEIGHBOUR_PATIENCE: Duration = Duration::from_secs(15);

/// The time for which a neighbour may go on sending when it is this node's turn. After that, repeated alerts are better
/// than none.
const HANDOVER_PATIENCE: Duration = Duration::from_secs(60);

/// The longest delay before another exchange with a neighbour that has failed one.
const MAX_EXCHANGE_DELAY: Duration = Duration::from_secs(60);

/// Interval at which the next node in line asks the sender whether it sends. It is longer for those behind it.
const WATCH_INTERVAL: Duration = Duration::from_secs(20);

/// Number of such questions in a row that a sender may leave unconfirmed, before it loses its turn.
const MAX_UNCONFIRMED: u32 = 3;

/// Interval between two refreshes without alerts, which only show whether the webhook would get one.
const IDLE_REFRESH_INTERVAL: Duration = Duration::from_secs(3600);

/// Interval between two requests for the key of the URL.
const KEY_INTERVAL: Duration = Duration::from_secs(5);

/// The time in which a request may finish when the node stops. One that is cut off is repeated.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// Runs a task for each destination of this node's site, until `stop`.
pub(crate) async fn run(
    alerts: Arc<Alerts>,
    problems: Arc<Problems>,
    mesh: Mesh,
    stop: CancellationToken,
) {
    let mut records = mesh.watch_records();
    let mut tasks = JoinSet::new();
    let mut running: Vec<Arc<Channel>> = Vec::new();

    let sweeper = Arc::clone(&alerts);
    let stop_sweep = stop.clone();
    tasks.spawn(async move {
        if stop_sweep.run_until_cancelled(sleep(NEIGHBOUR_PATIENCE)).await.is_some() {
            _ = tokio::task::spawn_blocking(move || sweeper.delete_orphans()).await;
        }
    });
    loop {
        running.retain(|channel| !channel.removed.is_cancelled());
        for channel in alerts.channels() {
            if !running.iter().any(|known| Arc::ptr_eq(known, &channel)) {
                running.push(Arc::clone(&channel));
                let task = Sender::new(alerts.clone(), problems.clone(), mesh.clone(), channel);
                tasks.spawn(Box::pin(task.run(stop.clone())));
            }
        }
        while tasks.try_join_next().is_some() {}

        let changed = async {
            sleep(STEP_INTERVAL).await;
            records.changed().await
        };
        if !matches!(stop.run_until_cancelled(changed).await, Some(Ok(()))) {
            break;
        }
    }
    _ = tokio::time::timeout(STOP_GRACE, tasks.join_all()).await;
}

struct Sender {
    alerts: Arc<Alerts>,
    problems: Arc<Problems>,
    mesh: Mesh,
    channel: Arc<Channel>,
    webhook: Option<Webhook>,
    /// The time since which it is this node's turn.
    turn_since: Option<Instant>,
    /// The revision that each live neighbour has taken.
    copied: BTreeMap<NodeId, Revision>,
    /// The neighbours whose last exchange has failed, each with the time of that and the delay before the next.
    failed: BTreeMap<NodeId, (Instant, Duration)>,
    /// The neighbours that still send, each with the time at which it first said so.
    rivals: BTreeMap<NodeId, Instant>,
    watch: Option<SenderWatch>,
    refreshed: Option<Instant>,
    asked_for_key: Option<Instant>,
}

/// The questions to another node whose turn it is.
struct SenderWatch {
    node: NodeId,
    asked: Instant,
    unconfirmed: u32,
}

impl Sender {
    fn new(
        alerts: Arc<Alerts>,
        problems: Arc<Problems>,
        mesh: Mesh,
        channel: Arc<Channel>,
    ) -> Self {
        Self {
            alerts,
            problems,
            mesh,
            channel,
            webhook: None,
            turn_since: None,
            copied: BTreeMap::new(),
            failed: BTreeMap::new(),
            rivals: BTreeMap::new(),
            watch: None,
            refreshed: None,
            asked_for_key: None,
        }
    }

    async fn run(mut self, stop: CancellationToken) {
        while !self.channel.removed.is_cancelled() {
            self.step().await;
            self.channel.save().await;

            let paused = Instant::now();
            if stop.run_until_cancelled(sleep(STEP_INTERVAL)).await.is_none() {
                return;
            }
            if paused.elapsed() >= SUSPENSION {
                self.resign();
            }
        }
        self.say_farewell().await;
        self.channel.delete().await;
    }

    async fn step(&mut self) {
        let me = self.mesh.node_id();
        let mut holders = self.alerts.senders(&self.mesh, &self.channel);
        let place = holders.iter().position(|node| *node == me);
        holders.retain(|node| *node != me);
        if place.is_some() {
            self.obtain_key(&holders).await;
        }
        let watch = self.watch.take();
        if place != Some(0) || self.alerts.state.stopping().is_cancelled() || self.may_miss_holder()
        {
            self.failed.clear();
            self.rivals.clear();
            self.resign();
            if let (Some(place @ 1..), Some(sender)) = (place, holders.first()) {
                self.watch = Some(self.watch_sender(*sender, place, watch).await);
            }
            return;
        }

        // A neighbour that has been away may have sent meanwhile, so its ledger comes before any decision.
        self.copied.retain(|node, _| holders.contains(node));
        self.failed.retain(|node, _| holders.contains(node));
        self.rivals.retain(|node, _| holders.contains(node));
        if !self.commit(&holders).await || !self.take_role(&holders) {
            return;
        }

        self.observe().await;
        // A notification is saved before it is sent, and again after the response.
        if self.commit(&holders).await {
            self.deliver().await;
            self.commit(&holders).await;
        }
    }

    /// Continues the `known` watch of `sender`, from this `place` in the line.
    ///
    /// A live node may lack the destination, or take the turn for another's because it has missed a copy of the ledger. The
    /// exchange mends the latter.
    async fn watch_sender(
        &self,
        sender: NodeId,
        place: usize,
        known: Option<SenderWatch>,
    ) -> SenderWatch {
        let new = |unconfirmed| SenderWatch { node: sender, asked: Instant::now(), unconfirmed };
        let watch = known.filter(|watch| watch.node == sender).unwrap_or_else(|| new(0));
        let interval = WATCH_INTERVAL.saturating_mul(place.try_into().unwrap_or(u32::MAX));
        if watch.asked.elapsed() < interval {
            return watch;
        }

        let request = Exchange::offer(&self.channel, &self.channel.lock().ledger);
        match NodeClient::new(&self.mesh).call(sender, &request, EXCHANGE_TIMEOUT).await {
            Ok(Response::Sending) => return new(0),
            Ok(Response::Ahead(ledger)) => _ = self.absorb(&ledger),
            _ => {}
        }
        let unconfirmed = watch.unconfirmed + 1;
        if unconfirmed < MAX_UNCONFIRMED {
            return new(unconfirmed);
        }

        let name = &self.channel.name;
        tracing::warn!(%name, node = %sender.short(), "a node does not send the alerts of a webhook, and loses its turn");
        self.channel.lock().ledger.pass_over(self.mesh.node_id(), sender);
        new(0)
    }

    async fn obtain_key(&mut self, holders: &[NodeId]) {
        let is_due = self.asked_for_key.is_none_or(|at| at.elapsed() >= KEY_INTERVAL);
        if self.webhook.is_some() || !is_due {
            return;
        }
        self.asked_for_key = Some(Instant::now());
        let lacks_url = || matches!(self.channel.url(&self.alerts.keys), Err(WebhookError::NoUrl));
        if lacks_url() {
            self.alerts.fetch_key(&self.channel, holders.to_vec()).await;
        }
        // A chat gets no request while all is well, so no failure would tell.
        let is_lacking = lacks_url();
        self.channel.lock().lacks_url = is_lacking;
    }

    /// Whether this node has only just started, and has not met a neighbour that may have been sending.
    fn may_miss_holder(&self) -> bool {
        if self.alerts.state.uptime() >= NEIGHBOUR_PATIENCE {
            return false;
        }
        let rights = self.mesh.rights();
        let site = &self.channel.destination.site;
        let sealed =
            self.channel.destination.url.keys.iter().map(|key| self.mesh.present(key.node));
        let bound = rights.roster().filter(|node| rights.site_of(*node).as_ref() == Some(site));
        let view = self.mesh.view();
        let known = view.nodes.values().filter(|node| node.cell == *site).map(|node| node.id);

        let met: BTreeSet<NodeId> =
            view.alive().filter(|node| node.has_known_version()).map(|node| node.id).collect();
        sealed
            .chain(bound)
            .chain(known)
            .any(|node| !met.contains(&node) && !rights.is_revoked(node))
    }

    fn resign(&mut self) {
        self.channel.lock().is_sending = false;
        self.turn_since = None;
        self.copied.clear();
    }

    /// Becomes the sender once all live `holders` have this node's ledger, and so none has a newer one.
    fn take_role(&mut self, holders: &[NodeId]) -> bool {
        let mut copy = self.channel.lock();
        if copy.is_sending {
            return true;
        }
        let waited = self.turn_since.get_or_insert_with(Instant::now).elapsed();
        let is_complete = holders.iter().all(|node| self.copied.contains_key(node));
        if is_complete || waited >= NEIGHBOUR_PATIENCE {
            tracing::info!(name = %self.channel.name, "this node now sends the alerts of a webhook");
            copy.is_sending = true;
            copy.ledger.take_over();
            self.refreshed = None;
        }
        copy.is_sending
    }

    async fn observe(&self) {
        let Some(survey) = self.problems.recent().await else { return };
        // A webhook that is back learns nothing from the news that it was down.
        let own = ProblemId::of_destination(self.channel.name.as_str());
        let survey =
            if survey.get(&own).is_some() { Arc::new(survey.without(&own)) } else { survey };

        let declared = self.alerts.declared();
        let me = self.mesh.node_id();
        let moment = self.moment();
        self.channel.lock().ledger.observe(me, moment, &survey, &declared.silences);
    }

    /// Copies the ledger to the `holders` that lack it, and then saves it. Returns whether this node may go on: no other
    /// is sending, or has had changes that were unknown here.
    ///
    /// In the other order, a crash would leave a change only on this disk, and the next sender would make it again.
    async fn commit(&mut self, holders: &[NodeId]) -> bool {
        let revision = self.channel.lock().ledger.revision().clone();
        let mut lacking = holders.to_vec();
        lacking.retain(|node| self.copied.get(node) != Some(&revision));
        lacking
            .retain(|node| self.failed.get(node).is_none_or(|(at, delay)| at.elapsed() >= *delay));

        let mut may_go_on = true;
        if !lacking.is_empty() {
            let request = Exchange::offer(&self.channel, &self.channel.lock().ledger);
            let client = NodeClient::new(&self.mesh);
            let responses = client.call_many(lacking, &request, EXCHANGE_TIMEOUT).await;
            for (node, response) in responses {
                let last_failure = self.failed.remove(&node);
                let rival_since = self.rivals.remove(&node).unwrap_or_else(Instant::now);
                let is_sending = matches!(response, Ok(Response::Sending));
                if is_sending {
                    self.rivals.insert(node, rival_since);
                }

                match response {
                    Ok(Response::Taken) => _ = self.copied.insert(node, revision.clone()),
                    Ok(Response::Ahead(ledger)) if self.absorb(&ledger) => may_go_on = false,
                    Ok(Response::Sending) if rival_since.elapsed() < HANDOVER_PATIENCE => {
                        self.resign();
                        may_go_on = false;
                    }
                    _ => {
                        let delay = last_failure.map_or(STEP_INTERVAL, |(_, delay)| 2 * delay);
                        self.failed.insert(node, (Instant::now(), delay.min(MAX_EXCHANGE_DELAY)));
                    }
                }
            }
        }

        self.channel.save().await;
        may_go_on
    }

    /// Takes a neighbour's ledger. Returns whether it could be read.
    fn absorb(&self, ledger: &str) -> bool {
        let Ok(ledger) = serde_json::from_str(ledger) else { return false };
        self.channel.lock().ledger.absorb(self.mesh.node_id(), ledger);
        true
    }

    /// Makes the next request, if one is due.
    async fn deliver(&mut self) {
        let is_idle = self.channel.lock().ledger.notifier().firing().next().is_none();
        let interval = if is_idle { IDLE_REFRESH_INTERVAL } else { REFRESH_INTERVAL };
        let is_refresh_due = self.refreshed.is_none_or(|at| at.elapsed() >= interval);
        let now = self.alerts.state.now();
        let request = self.channel.format_with(&self.mesh, |formatter| {
            let copy = self.channel.lock();
            let notifier = copy.ledger.notifier();
            match notifier.next() {
                _ if !copy.ledger.may_send(now) => None,
                Some(notification) => Some((formatter.notification(notification), true)),
                None if is_refresh_due => Some((formatter.refresh(notifier.firing())?, false)),
                None => None,
            }
        });
        let Some((body, is_notification)) = request else { return };

        let outcome = self.post(&body).await;
        let me = self.mesh.node_id();
        let moment = self.moment();
        let name = &self.channel.name;
        let mut copy = self.channel.lock();
        let was_failing = copy.ledger.failure().is_some();
        match outcome {
            Ok(()) if is_notification => copy.ledger.delivered(me),
            Ok(()) => {
                copy.ledger.reached(me);
                self.refreshed = Some(Instant::now());
            }
            Err(error) => {
                if !was_failing {
                    tracing::warn!(%name, %error, "a webhook does not get its alerts, which wait");
                }
                copy.ledger.failed(me, moment, error.to_string());
                // It may have restarted, and forgotten what fires.
                self.refreshed = None;
            }
        }
        if was_failing && copy.ledger.failure().is_none() {
            tracing::info!(%name, "a webhook gets its alerts again");
        }
    }

    /// Withdraws the firing alerts from a removed destination, in one attempt.
    async fn say_farewell(&mut self) {
        let body = self.channel.format_with(&self.mesh, |formatter| {
            let copy = self.channel.lock();
            formatter.farewell(copy.ledger.notifier().firing()).filter(|_| copy.is_sending)
        });
        if let Some(body) = body
            && let Err(error) = self.post(&body).await
        {
            tracing::info!(name = %self.channel.name, %error, "the alerts of a removed webhook are left to expire");
        }
    }

    async fn post(&mut self, body: &Value) -> Result<(), WebhookError> {
        let webhook = match self.webhook.take() {
            Some(webhook) => webhook,
            None => Webhook::new(self.channel.url(&self.alerts.keys)?)?,
        };
        self.webhook.insert(webhook).post(body).await
    }

    fn moment(&self) -> (Time, UnixMillis) {
        (self.alerts.state.now(), WallClock::default().now())
    }
}
