//! `wasi:sockets` for components: name lookups, limits and the log of denials. The decisions are in
//! [`wattle_mesh_core::authorization::sockets`].

mod quota;

use std::fmt::Display;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use futures::future::BoxFuture;
use wattle_contracts::call::{Source, TraceContext};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{AccessRequest, Denial, Rule, SocketProtocol, allowed_addresses};
use wattle_mesh_core::authorization::egress::EgressCall;
use wattle_mesh_core::authorization::sockets::{ResolvedNames, SOCKETS, SocketGrant, SocketLinks};
use wattle_runtime::{CallContext, LookupError, Network, PeerAccess, SocketPermit, SocketRefusal};

use self::quota::InstanceQuota;
pub(super) use self::quota::SocketQuotas;
use super::CallRouter;
use super::grants::End;

/// Maximum number of addresses that one lookup returns.
const MAX_ADDRESSES: usize = 32;

/// The network of one instance.
pub(super) struct InstanceNetwork {
    router: Weak<CallRouter>,
    source: ComponentId,
    quota: InstanceQuota,
    names: Mutex<ResolvedNames>,
    has_logged_limit: AtomicBool,
}

impl InstanceNetwork {
    pub(super) fn new(router: &Arc<CallRouter>, source: &ComponentId) -> Self {
        Self {
            router: Arc::downgrade(router),
            source: source.clone(),
            quota: router.socket_quotas.instance(&source.app),
            names: Mutex::default(),
            has_logged_limit: AtomicBool::new(false),
        }
    }

    async fn resolve(&self, context: &CallContext, name: &str) -> Result<Vec<IpAddr>, LookupError> {
        let denied = |denial: Denial| {
            self.deny(format_args!("look up `{name}`"), &denial);
            LookupError::Denied
        };
        let is_listed = {
            let desired = self.router.upgrade().ok_or(LookupError::Denied)?.state.desired();
            let granted = SocketLinks::of(&desired, &self.source).allow_lookup(name);
            granted.map_err(denied)?.is_listed
        };
        let (turn, host) = (self.quota.lookup().await, name.to_owned());
        // The thread holds the turn, since it outlives a cancelled call.
        let found = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            (host, 0).to_socket_addrs()
        });
        let Ok(Ok(found)) = found.await else {
            if is_listed {
                context.note_outage(format_args!("`{name}` does not resolve"));
            }
            return Err(LookupError::Unresolvable);
        };
        let allowed = allowed_addresses(name, found.take(MAX_ADDRESSES).collect());
        let allowed = allowed.map_err(|why| denied(Denial::new(Rule::Host, why.to_string())))?;
        let addresses: Vec<IpAddr> = allowed.iter().map(|at| at.ip().to_canonical()).collect();
        for address in &addresses {
            self.names().insert(name, *address);
        }
        Ok(addresses)
    }

    fn deny(&self, action: impl Display, denial: &Denial) {
        let Some(router) = self.router.upgrade() else { return };
        let source = Source::Component(self.source.clone());
        let message = format!("{source} may not {action}: {denial}");
        router.authorizer.refuse(End::Out, &source, &*SOCKETS, denial.rule, message);
    }

    fn names(&self) -> MutexGuard<'_, ResolvedNames> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Network for InstanceNetwork {
    fn open(&self, protocol: SocketProtocol) -> Result<SocketPermit, SocketRefusal> {
        let router = self.router.upgrade().ok_or(SocketRefusal::Denied)?;
        let desired = router.state.desired();
        if let Err(denial) = SocketLinks::of(&desired, &self.source).allow_protocol(protocol) {
            self.deny(format_args!("open a {} socket", protocol.name()), &denial);
            return Err(SocketRefusal::Denied);
        }
        let permits = self.quota.socket().map_err(|limit| {
            if !self.has_logged_limit.swap(true, Ordering::Relaxed) {
                let message = format!("{} can't open a socket: {limit}", self.source);
                router.logs.push(&self.source, TraceContext::default(), "warn", "wattle", &message);
            }
            SocketRefusal::Limit
        })?;
        Ok(Box::new(permits))
    }

    fn lookup(
        self: Arc<Self>,
        context: CallContext,
        name: String,
    ) -> BoxFuture<'static, Result<Vec<IpAddr>, LookupError>> {
        Box::pin(async move { self.resolve(&context, &name).await })
    }

    fn admit(&self, protocol: SocketProtocol, peer: SocketAddr) -> PeerAccess {
        let Some(router) = self.router.upgrade() else { return PeerAccess::Denied };
        let (desired, source, function) = (router.state.desired(), &self.source, protocol.name());
        let granted = SocketLinks::of(&desired, source).allow_peer(protocol, peer, &self.names());
        let deny = |denial| self.deny(format_args!("reach {peer} over {function}"), &denial);
        let Ok(SocketGrant { link, host, is_listed }) = granted.map_err(deny) else {
            return PeerAccess::Denied;
        };
        let asked = AccessRequest::Socket { host: &host, port: Some(peer.port()) };
        let leaving = EgressCall { source, contract: &SOCKETS, function, asked };
        match router.authorizer.authorize_egress(&leaving, &link.1.to, [link], 0) {
            Ok(_) if is_listed => PeerAccess::Listed,
            Ok(_) => PeerAccess::Wildcard,
            Err(_) => PeerAccess::Denied,
        }
    }

    fn grants(&self, protocol: SocketProtocol, peer: SocketAddr) -> bool {
        let Some(router) = self.router.upgrade() else { return false };
        let desired = router.state.desired();
        SocketLinks::of(&desired, &self.source).allow_peer(protocol, peer, &self.names()).is_ok()
    }

    fn refused_to_listen(&self, local: SocketAddr) {
        let denial =
            Denial::new(Rule::Function, "sockets are outbound only, and may bind only to port 0");
        self.deny(format_args!("listen on {local}"), &denial);
    }
}
