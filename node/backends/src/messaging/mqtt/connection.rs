//! The task that drives a connection. Reading, writing and passing messages on never wait for each other, so
//! acknowledgements and pings go out while the node is behind.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use wattle_node_providers::messaging::Incoming;

use super::client::{Reply, Request, Requests};
use super::error::{Error, Reason};
use super::inbox::Inbox;
use super::link::MqttLink;
use super::packet::{Inbound, Message, Outbound};

/// The resolution of all timeouts here.
const TICK: Duration = Duration::from_millis(500);
const PING_INTERVAL: Duration = Duration::from_secs(4);
/// The time without a byte from the broker after which the connection counts as dead.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The slowest supported upload, in bytes per second. A ping waits behind the messages that are in flight.
const MIN_UPLOAD_RATE: usize = 16 * 1024;
/// The time after which a request that a live broker ignores ends the connection.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest time for which a full inbox pauses reading while a response is awaited or the node takes nothing.
const MAX_PAUSE: Duration = Duration::from_secs(3);
/// The maximum number of unacknowledged publishes, unless the broker allows fewer.
const MAX_IN_FLIGHT: u16 = 64;
/// The number of unwritten bytes at which further messages wait.
const MAX_UNWRITTEN: usize = 64 * 1024;

pub(super) struct Connection {
    link: MqttLink,
    inbox: Inbox,
    requests: Requests,
    incoming: mpsc::Sender<Incoming>,
    pending: HashMap<u16, Pending>,
    last_id: u16,
    /// The number of pending publishes.
    in_flight: u16,
    /// The numbers of pings sent and answered, and the callers that wait for a ping by its number.
    pings: u64,
    pongs: u64,
    awaited_pings: VecDeque<(u64, Reply)>,
    /// Counts ticks, so that a node that was suspended does not blame the broker. The other times are on this clock.
    now: Duration,
    heard: Duration,
    pinged: Duration,
    passed_on: Duration,
}

/// A request that the broker has not answered.
struct Pending {
    kind: Kind,
    sent: Duration,
    reply: Reply,
}

enum Kind {
    Publish { bytes: usize },
    Subscribe { filter: String },
    Unsubscribe,
}

impl Connection {
    pub(super) fn new(
        link: MqttLink,
        inbox: Inbox,
        requests: Requests,
        incoming: mpsc::Sender<Incoming>,
    ) -> Self {
        Self {
            link,
            inbox,
            requests,
            incoming,
            pending: HashMap::new(),
            last_id: 0,
            in_flight: 0,
            pings: 0,
            pongs: 0,
            awaited_pings: VecDeque::new(),
            now: Duration::ZERO,
            heard: Duration::ZERO,
            pinged: Duration::ZERO,
            passed_on: Duration::ZERO,
        }
    }

    /// Runs until the connection fails or `stop` is cancelled, and returns the reason.
    pub(super) async fn run(mut self, stop: CancellationToken) -> Arc<Error> {
        let mut error = match stop.run_until_cancelled(self.drive()).await {
            Some(Err(error)) => error,
            Some(Ok(())) | None => Error::Stopped,
        };
        if matches!(error, Error::Closed) {
            let subscriptions = self.pending.values().filter_map(|pending| match &pending.kind {
                Kind::Subscribe { filter } => Some(filter.as_str()),
                Kind::Publish { .. } | Kind::Unsubscribe => None,
            });
            if let Some(filters) = subscriptions.map(str::to_owned).min() {
                error = Error::ClosedAtSubscribe(filters);
            }
        }
        while let Ok(request) = self.requests.control.try_recv() {
            if matches!(request, Request::Acknowledge(_)) {
                _ = self.send(request);
            }
        }
        let error = Arc::new(error);
        for (_, pending) in self.pending {
            _ = pending.reply.send(Err(Arc::clone(&error)));
        }
        self.link.close();
        error
    }

    async fn drive(&mut self) -> Result<(), Error> {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let window =
            self.link.limits.max_in_flight.unwrap_or(MAX_IN_FLIGHT).clamp(1, MAX_IN_FLIGHT);
        let incoming = self.incoming.clone();
        loop {
            while !self.is_paused()
                && let Some(packet) = self.link.reader.decoder.next_packet()?
            {
                self.receive(packet)?;
            }
            while let Some(receipt) = self.inbox.next_skipped() {
                self.link.writer.push(Outbound::Acknowledge(receipt))?;
            }
            if self.inbox.needs_reconnect() {
                return Err(Error::Backlog);
            }
            let may_read = !self.is_paused();
            let may_write = !self.link.writer.is_flushed();
            let may_publish = self.in_flight < window && self.link.writer.backlog() < MAX_UNWRITTEN;
            tokio::select! {
                read = self.link.reader.fill(), if may_read => {
                    read?;
                    self.heard = self.now;
                }
                written = self.link.writer.flush(), if may_write => written?,
                room = incoming.reserve(), if !self.inbox.is_empty() => {
                    let mut room = Some(room.map_err(|_| Error::Stopped)?);
                    while let Some(permit) = room && let Some(message) = self.inbox.pop() {
                        permit.send(message);
                        room = incoming.try_reserve().ok();
                    }
                    self.passed_on = self.now;
                }
                Some(request) = self.requests.control.recv() => {
                    self.send(request)?;
                    while let Ok(request) = self.requests.control.try_recv() {
                        self.send(request)?;
                    }
                }
                Some((message, reply)) = self.requests.messages.recv(), if may_publish => {
                    self.publish(message, reply)?;
                }
                _ = ticks.tick() => self.tick()?,
            }
        }
    }

    /// Whether TCP is to hold the broker back. That also holds back its responses, and the node may be waiting for one
    /// to make room in its outbox, so a pause is bounded.
    fn is_paused(&self) -> bool {
        let is_recent = |time: Duration| self.now - time < MAX_PAUSE;
        self.inbox.is_full()
            && is_recent(self.passed_on)
            && self.awaited_pings.is_empty()
            && self.pending.values().all(|pending| is_recent(pending.sent))
    }

    fn receive(&mut self, packet: Inbound) -> Result<(), Error> {
        match packet {
            Inbound::Message(message, receipt) => self.inbox.push(message, receipt),
            Inbound::Skipped(topic, receipt) => self.inbox.skip(&topic, receipt),
            Inbound::Response(id, reason) => {
                if let Some(pending) = self.pending.remove(&id) {
                    self.in_flight -= u16::from(matches!(pending.kind, Kind::Publish { .. }));
                    _ = pending.reply.send(Ok(reason));
                }
            }
            Inbound::Release(id) => self.link.writer.push(Outbound::Complete(id))?,
            Inbound::Pong => {
                self.pongs += 1;
                if self.awaited_pings.front().is_some_and(|(number, _)| *number <= self.pongs)
                    && let Some((_, reply)) = self.awaited_pings.pop_front()
                {
                    _ = reply.send(Ok(Reason::SUCCESS));
                }
            }
            Inbound::Disconnect(Reason::TAKEN_OVER) => return Err(Error::TakenOver),
            Inbound::Disconnect(reason) => return Err(Error::Disconnected(reason)),
            Inbound::Accepted(_) | Inbound::Refused(_) => {
                return Err(Error::Packet("a second CONNACK".into()));
            }
        }
        Ok(())
    }

    fn send(&mut self, request: Request) -> Result<(), Error> {
        let packet = match request {
            Request::Subscribe(filter, reply) => Outbound::Subscribe(
                self.track(Kind::Subscribe { filter: filter.clone() }, reply)?,
                filter,
            ),
            Request::Unsubscribe(filter, reply) => {
                Outbound::Unsubscribe(self.track(Kind::Unsubscribe, reply)?, filter)
            }
            Request::Ping(reply) => {
                self.awaited_pings.push_back((self.pings + 1, reply));
                return self.ping();
            }
            Request::Acknowledge(receipt) => {
                self.inbox.acknowledged(receipt);
                Outbound::Acknowledge(receipt)
            }
        };
        self.link.writer.push(packet)
    }

    fn publish(&mut self, message: Message, reply: Option<Reply>) -> Result<(), Error> {
        let id = match reply {
            // The caller has timed out, and will publish it again.
            Some(reply) if reply.is_closed() => return Ok(()),
            Some(reply) => Some(self.track(Kind::Publish { bytes: message.body.len() }, reply)?),
            None => None,
        };
        self.in_flight += u16::from(id.is_some());
        self.inbox.note_published(&message);
        self.link.writer.push(Outbound::Publish(id, message))
    }

    /// Assigns a packet id to a request.
    fn track(&mut self, kind: Kind, reply: Reply) -> Result<u16, Error> {
        let mut ids = (1..=u16::MAX).map(|step| self.last_id.wrapping_add(step));
        let id = ids.find(|id| *id != 0 && !self.pending.contains_key(id));
        self.last_id = id.ok_or_else(|| Error::Packet("all packet ids are in use".into()))?;
        self.pending.insert(self.last_id, Pending { kind, sent: self.now, reply });
        Ok(self.last_id)
    }

    fn ping(&mut self) -> Result<(), Error> {
        self.pings += 1;
        self.pinged = self.now;
        self.link.writer.push(Outbound::Ping)
    }

    fn tick(&mut self) -> Result<(), Error> {
        self.now += TICK;
        if self.is_paused() {
            self.heard = self.now;
        }
        let uploading = self.pending.values().map(|pending| match pending.kind {
            Kind::Publish { bytes } => bytes,
            Kind::Subscribe { .. } | Kind::Unsubscribe => 0,
        });
        // The response to the first message ends the silence, so only the largest one counts.
        let upload = Duration::from_secs((uploading.max().unwrap_or(0) / MIN_UPLOAD_RATE) as u64);
        if self.now - self.heard > SILENCE_TIMEOUT + upload {
            return Err(Error::Timeout(SILENCE_TIMEOUT + upload));
        }
        if self.pending.values().any(|pending| self.now - pending.sent > RESPONSE_TIMEOUT) {
            return Err(Error::Timeout(RESPONSE_TIMEOUT));
        }
        let required = self.link.limits.keep_alive_seconds.filter(|seconds| *seconds > 0);
        let required =
            required.map_or(PING_INTERVAL, |seconds| Duration::from_secs(seconds.into()) / 2);
        if self.now - self.pinged >= PING_INTERVAL.min(required) {
            self.ping()?;
        }
        Ok(())
    }
}
