//! The sockets of real components: the grants of a node, and the scenario's scripts as their peers.
//!
//! A peer works out its events, each with its time, as soon as it has a request. The component then only sleeps until
//! the next one is due.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::future::ready;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{AccessRequest, SocketProtocol};
use wattle_mesh_core::authorization::egress::EgressCall;
use wattle_mesh_core::authorization::sockets::{ResolvedNames, SOCKETS, SocketGrant, SocketLinks};
use wattle_mesh_core::time::Time;
use wattle_runtime::{
    CallContext, LookupError, Network, PeerAccess, SimulatedConnection, SocketEvent, SocketPermit,
    SocketRefusal,
};

use super::host_call_queue::{HostCall, Moment, Shared};
use super::http::BODY;
use crate::machine::{Settings, spend};
use crate::outside::{Outage, Reply, unscripted_host, unscripted_request};
use crate::simulated_mesh::fabric::draw;
use crate::simulated_mesh::observation::Observation;

/// The address of the first scripted host, in the range that RFC 2544 reserves for tests.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
/// The time after which Linux gives up connecting to a silent host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(127);
/// Maximum number of events that wait for a component. Further responses are lost.
const MAX_EVENTS: usize = 1024;

/// The network of one instance.
pub(super) struct ScriptedNetwork {
    queue: Shared,
    source: ComponentId,
    settings: Arc<Settings>,
    lookups: Mutex<Lookups>,
}

#[derive(Default)]
struct Lookups {
    names: ResolvedNames,
    /// The script behind each address.
    hosts: BTreeMap<IpAddr, String>,
}

/// A scripted host, as the far end of one socket.
struct Peer {
    queue: Shared,
    source: ComponentId,
    settings: Arc<Settings>,
    protocol: SocketProtocol,
    host: String,
    port: u16,
    /// The bytes of a TCP stream that have no reply yet, and the time of the last one.
    request: Option<(Vec<u8>, Moment)>,
    /// The events for the component, each with its time on the node's clock in nanoseconds.
    events: VecDeque<(u64, SocketEvent)>,
    /// The time for which a wake-up was last requested.
    wakes: Option<u64>,
}

impl ScriptedNetwork {
    pub(super) fn new(queue: Shared, source: ComponentId, settings: Arc<Settings>) -> Self {
        Self { queue, source, settings, lookups: Mutex::default() }
    }

    fn resolve(&self, name: &str) -> Result<Vec<IpAddr>, LookupError> {
        let desired = Arc::clone(&self.queue.lock().desired);
        if let Err(denial) = SocketLinks::of(&desired, &self.source).allow_lookup(name) {
            self.deny(format_args!("look up `{name}`: {denial}"));
            return Err(LookupError::Denied);
        }

        let host = name.to_ascii_lowercase();
        let mut scripts = self.settings.outside.keys().zip(FIRST_ADDRESS.to_bits()..);
        let Some((_, bits)) = scripts.find(|(known, _)| **known == host) else {
            self.queue.lock().lacks(&self.source, unscripted_host(&host));
            return Err(LookupError::Unresolvable);
        };
        let address = IpAddr::from(Ipv4Addr::from_bits(bits));
        let mut lookups = self.lookups();
        lookups.names.insert(name, address);
        lookups.hosts.insert(address, host);
        Ok(vec![address])
    }

    fn deny(&self, what: impl Display) {
        let what = format!("it may not {what}");
        let mut queue = self.queue.lock();
        queue.say(&self.source, what.clone());
        queue.observe(Observation::Denied { component: self.source.clone(), what });
    }

    fn lookups(&self) -> MutexGuard<'_, Lookups> {
        self.lookups.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Network for ScriptedNetwork {
    fn open(&self, protocol: SocketProtocol) -> Result<SocketPermit, SocketRefusal> {
        let desired = Arc::clone(&self.queue.lock().desired);
        if let Err(denial) = SocketLinks::of(&desired, &self.source).allow_protocol(protocol) {
            self.deny(format_args!("open a {} socket: {denial}", protocol.name()));
            return Err(SocketRefusal::Denied);
        }
        Ok(Box::new(()))
    }

    fn lookup(
        self: Arc<Self>,
        _: CallContext,
        name: String,
    ) -> BoxFuture<'static, Result<Vec<IpAddr>, LookupError>> {
        Box::pin(ready(self.resolve(&name)))
    }

    fn admit(&self, protocol: SocketProtocol, peer: SocketAddr) -> PeerAccess {
        let desired = Arc::clone(&self.queue.lock().desired);
        let links = SocketLinks::of(&desired, &self.source);
        let granted = links.allow_peer(protocol, peer, &self.lookups().names);
        let SocketGrant { link, host, is_listed } = match granted {
            Ok(granted) => granted,
            Err(denial) => {
                self.deny(format_args!("reach {peer}: {denial}"));
                return PeerAccess::Denied;
            }
        };

        let asked = AccessRequest::Socket { host: &host, port: Some(peer.port()) };
        let call = EgressCall {
            source: &self.source,
            contract: &SOCKETS,
            function: protocol.name(),
            asked,
        };
        let mut queue = self.queue.lock();
        let now = Time::since_start(Duration::from_nanos(queue.moment.monotonic));
        match spend(&mut queue.socket_meters, now, None, &call, [link].into_iter(), 0) {
            Ok(()) if is_listed => PeerAccess::Listed,
            Ok(()) => PeerAccess::Wildcard,
            Err(_) => PeerAccess::Denied,
        }
    }

    fn grants(&self, protocol: SocketProtocol, peer: SocketAddr) -> bool {
        let desired = Arc::clone(&self.queue.lock().desired);
        let links = SocketLinks::of(&desired, &self.source);
        links.allow_peer(protocol, peer, &self.lookups().names).is_ok()
    }

    fn refused_to_listen(&self, local: SocketAddr) {
        self.deny(format_args!("listen on {local}: sockets are outbound only"));
    }

    fn simulate(
        &self,
        protocol: SocketProtocol,
        address: SocketAddr,
    ) -> Option<Box<dyn SimulatedConnection>> {
        let ip = address.ip().to_canonical();
        let mut peer = Peer {
            queue: self.queue.clone(),
            source: self.source.clone(),
            settings: Arc::clone(&self.settings),
            protocol,
            host: self.lookups().hosts.get(&ip).cloned().unwrap_or_else(|| ip.to_string()),
            port: address.port(),
            request: None,
            events: VecDeque::new(),
            wakes: None,
        };
        if protocol == SocketProtocol::Tcp {
            peer.accept();
        }
        Some(Box::new(peer))
    }
}

impl Peer {
    /// Responds to the attempt to connect.
    fn accept(&mut self) {
        let now = self.queue.lock().moment;
        if !self.is_reached(now, None) {
            return;
        }
        let settings = Arc::clone(&self.settings);
        let Some(host) = settings.outside.get(&self.host) else { return };
        self.plan(now, host.takes, SocketEvent::Connected);

        let greets = |reply: &&Reply| reply.request.as_ref().is_some_and(|it| it.is_empty());
        if let Some(greeting) = host.replies_at(now.caller, self.port).find(greets) {
            self.record(&[], true);
            self.respond(now, greeting, &[]);
        }
    }

    /// Whether a `request`, or else an attempt to connect, reaches the host. If not, plans what the component notices.
    fn is_reached(&mut self, now: Moment, request: Option<&[u8]>) -> bool {
        let settings = Arc::clone(&self.settings);
        let Some(host) = settings.outside.get(&self.host) else {
            self.queue.lock().lacks(&self.source, unscripted_host(&self.host));
            self.plan(now, Duration::ZERO, SocketEvent::Refused);
            return false;
        };

        let is_attempt = request.is_none() || self.protocol == SocketProtocol::Udp;
        let fails = is_attempt && draw(host.fails_ppm, &mut self.queue.lock().rng);
        match host.outage(now.caller).or(fails.then_some(Outage::Refusal)) {
            None => return true,
            Some(Outage::Refusal) => self.plan(now, host.takes, SocketEvent::Refused),
            Some(Outage::Silence) if request.is_none() => {
                self.plan(now, CONNECT_TIMEOUT, SocketEvent::TimedOut);
            }
            Some(Outage::Silence) => {}
        }
        self.record(request.unwrap_or_default(), false);
        false
    }

    /// Handles a `request` that was sent at `now`. Returns false if no reply fits it.
    fn handle(&mut self, now: Moment, request: &[u8]) -> bool {
        if !self.is_reached(now, Some(request)) {
            return true;
        }
        let settings = Arc::clone(&self.settings);
        let host = settings.outside.get(&self.host);
        let Some(reply) = host.and_then(|host| host.reply(now.caller, self.port, request)) else {
            return false;
        };
        self.record(request, !reply.is_silent);
        self.respond(now, reply, request);
        true
    }

    /// Handles the bytes of a TCP stream. If no reply fits them, the rest of the request may still follow.
    fn handle_stream(&mut self) {
        if let Some((request, sent)) = self.request.take()
            && !self.handle(sent, &request)
        {
            self.request = Some((request, sent));
        }
    }

    fn respond(&mut self, now: Moment, reply: &Reply, request: &[u8]) {
        let body = reply.body.fill(request);
        if !body.is_empty() {
            self.plan(now, reply.takes, SocketEvent::Data(body));
        }
        if reply.closes {
            self.plan(now, reply.takes, SocketEvent::Closed);
        }
    }

    fn plan(&mut self, now: Moment, delay: Duration, event: SocketEvent) {
        let delay = u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX);
        if self.events.len() < MAX_EVENTS {
            self.events.push_back((now.monotonic.saturating_add(delay), event));
        }
    }

    fn record(&self, bytes: &[u8], is_answered: bool) {
        let request = format!("{} {}", self.protocol.name(), self.port);
        self.queue.lock().observe(Observation::exchange(&self.host, request, bytes, is_answered));
    }

    fn report_unscripted(&self, request: &[u8]) {
        self.record(request, false);
        self.queue.lock().lacks(&self.source, unscripted_request(&self.host, self.port, request));
    }
}

impl SimulatedConnection for Peer {
    fn send(&mut self, bytes: &[u8]) {
        let now = self.queue.lock().moment;
        if self.protocol == SocketProtocol::Udp {
            if !self.handle(now, bytes) {
                self.report_unscripted(bytes);
            }
        } else if !bytes.is_empty() {
            // A stream has no boundaries, so a request is all that the component writes before it reads.
            let mut request = self.request.take().map(|(bytes, _)| bytes).unwrap_or_default();
            request.extend(bytes.iter().take(BODY.saturating_sub(request.len())));
            self.request = Some((request, now));
        }
    }

    fn poll_event(&mut self, _: &mut Context<'_>) -> Poll<SocketEvent> {
        self.handle_stream();

        let mut queue = self.queue.lock();
        let now = queue.moment.monotonic;
        if let Some((_, event)) = self.events.pop_front_if(|(due, _)| *due <= now) {
            return Poll::Ready(event);
        }
        // The node polls the component again at that time, so no waker is needed.
        if let Some(&(until, _)) = self.events.front()
            && self.wakes.replace(until) != Some(until)
        {
            queue.push(HostCall::Sleep { until });
        }
        Poll::Pending
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.handle_stream();
        if let Some((request, _)) = &self.request {
            self.report_unscripted(request);
        }
    }
}
