//! The node's side of call authorization: counters, logs, cached decisions and waiting for records to propagate. The
//! decisions are in [`wattle_mesh_core::authorization`].

mod ingress;
mod operator_call;

use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use wattle_contracts::audit::AuditEvent;
use wattle_contracts::call::{CallError, CallRoute, ErrorKind, Source, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId, NodeId};
use wattle_contracts::provider::{KeyValueRequest, SqlError};
use wattle_contracts::record::{AccessRequest, Denial, Rule};
use wattle_mesh_core::authorization::egress::EgressCall;
use wattle_mesh_core::authorization::{self, Granted};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::grants::Meters;
use wattle_mesh_core::links::{Import, ImportTarget};
use wattle_mesh_core::routing::replay_cache::ReplayCache;
use wattle_mesh_net::WallClock;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::rpc::Protocol;
use wattle_node_base::state::NodeState;
use wattle_node_storage::audit::Audit;

use self::ingress::DecisionCache;
pub(super) use self::ingress::{AuthorizedCall, component};
use crate::providers::ProviderHost;
use crate::telemetry::Logs;

/// Minimum interval between two log lines about one rule.
const LOG_INTERVAL_MILLIS: u64 = 1000;

/// The end of a call at which it is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// On its caller's node.
    Out,
    /// On its callee's node.
    In,
}

#[derive(Default)]
struct Refused {
    count: AtomicU64,
    /// The time of its last log line, in milliseconds since the node started.
    told: AtomicU64,
}

impl End {
    fn name(self) -> &'static str {
        match self {
            End::Out => "out",
            End::In => "in",
        }
    }
}

/// Grants and refuses calls at both ends, and remembers what it has decided.
pub(crate) struct CallAuthorizer {
    state: Arc<NodeState>,
    refresher: Arc<StateRefresher>,
    providers: Arc<ProviderHost>,
    audit: Arc<Audit>,
    logs: Arc<Logs>,
    meters: Mutex<Meters>,
    decisions: Mutex<DecisionCache>,
    /// The signed operator calls that this node has accepted.
    operator_calls: Mutex<ReplayCache>,
    /// The number of refused calls, by end and rule.
    refused: [[Refused; Rule::ALL.len()]; 2],
    /// Whether operators may call this node's components through other nodes.
    remote_operators: bool,
}

impl CallAuthorizer {
    pub(crate) fn new(
        state: Arc<NodeState>,
        refresher: Arc<StateRefresher>,
        providers: Arc<ProviderHost>,
        audit: Arc<Audit>,
        logs: Arc<Logs>,
        remote_operators: bool,
    ) -> Self {
        Self {
            state,
            refresher,
            providers,
            audit,
            logs,
            meters: Mutex::default(),
            decisions: Mutex::default(),
            operator_calls: Mutex::new(ReplayCache::new(WallClock::default().now())),
            refused: Default::default(),
            remote_operators,
        }
    }

    /// The number of refused calls, by end and rule.
    pub(crate) fn counts(&self) -> Vec<(&'static str, &'static str, u64)> {
        let ends = [End::Out, End::In].into_iter().zip(&self.refused);
        ends.flat_map(|(end, refused)| {
            Rule::ALL.iter().zip(refused).map(move |(rule, refused)| {
                (end.name(), rule.name(), refused.count.load(Ordering::Relaxed))
            })
        })
        .collect()
    }

    /// Counts and logs a refused call, and returns the error.
    pub(super) fn denied(
        &self,
        end: End,
        source: &Source,
        (function, contract, target): (&str, &ContractId, &ComponentId),
        denial: &Denial,
    ) -> CallError {
        let function: String = function.chars().take(80).collect();
        let message =
            format!("{source} may not call `{function}` of `{contract}` of `{target}`: {denial}");
        self.refuse(end, source, target, denial.rule, message)
    }

    /// Like [`Self::denied`], with a complete `message`.
    pub(super) fn refuse(
        &self,
        end: End,
        source: &Source,
        target: &dyn Display,
        rule: Rule,
        message: String,
    ) -> CallError {
        let place = Rule::ALL.iter().position(|other| *other == rule).unwrap_or_default();
        let [out, arrived] = &self.refused;
        let refused = if end == End::Out { out } else { arrived };
        if let Some(refused) = refused.get(place) {
            refused.count.fetch_add(1, Ordering::Relaxed);
            let now = u64::try_from(self.state.uptime().as_millis()).unwrap_or(u64::MAX).max(1);
            let told = refused.told.load(Ordering::Relaxed);
            // A flood of refusals must not flood the log.
            if told == 0 || now.saturating_sub(told) >= LOG_INTERVAL_MILLIS {
                refused.told.store(now, Ordering::Relaxed);
                tracing::warn!(end = end.name(), rule = rule.name(), message, "refused");
                if let (End::Out, Source::Component(id)) = (end, source) {
                    self.logs.push(id, TraceContext::default(), "warn", "wattle", &message);
                }
            }
        }
        let error = CallError::new(ErrorKind::NotAllowed, message);
        // Incoming calls are audited where their origin node is known.
        if end == End::Out {
            self.note_denied(source, None, &target.to_string(), &error);
        }
        error
    }

    fn denied_route(&self, end: End, route: &CallRoute, denial: &Denial) -> CallError {
        // A question about a whole app has a placeholder as its component.
        let app = &route.target.app;
        if Protocol::of(route) == Some(Protocol::Questions)
            && route.target.name.as_str() == app.as_str()
        {
            let message = format!(
                "{} may not ask for `{:.80}` of `{app}`: {denial}",
                route.source, route.function
            );
            return self.refuse(end, &route.source, app, denial.rule, message);
        }

        let what = (route.function.as_str(), &route.contract, &route.target);
        self.denied(end, &route.source, what, denial)
    }

    /// Charges the call to the first of `links` of the component `of` that grants it. `from` is the origin node of an
    /// incoming call, and `None` for an outgoing one.
    fn spend<'t>(
        &self,
        from: Option<NodeId>,
        of: &ComponentId,
        links: impl IntoIterator<Item = Granted<'t>>,
        function: &str,
        asked: &AccessRequest<'_>,
        bytes: u64,
    ) -> Result<&'t ImportTarget, Denial> {
        authorization::authorize(of, links, function, asked, bytes, |link, grant| {
            let mut meters = self.meters.lock().unwrap_or_else(PoisonError::into_inner);
            meters.take(self.state.now(), link, from, grant, bytes)
        })
    }
}

impl CallAuthorizer {
    /// The import of `source` for `contract`. A missing import is recorded as a refused call.
    pub(super) fn import<'t>(
        &self,
        desired: &'t DesiredState,
        source: &ComponentId,
        contract: &ContractId,
    ) -> Result<&'t Import, CallError> {
        desired.import(source, contract).inspect_err(|error| {
            let source = Source::Component(source.clone());
            self.note_denied(&source, None, &contract.to_string(), error);
        })
    }

    /// Refuses a call that a component of this node wants to make.
    pub(super) fn deny_egress(
        &self,
        leaving: &EgressCall<'_>,
        target: &ComponentId,
        denial: &Denial,
    ) -> CallError {
        let what = (leaving.function, leaving.contract, target);
        self.denied(End::Out, &Source::Component(leaving.source.clone()), what, denial)
    }

    /// Counts a call that leaves along one of `links`, each of which leads to `target`; refuses it
    /// where none of them grants it.
    pub(super) fn authorize_egress<'t>(
        &self,
        leaving: &EgressCall<'_>,
        target: &ComponentId,
        links: impl IntoIterator<Item = Granted<'t>>,
        bytes: u64,
    ) -> Result<&'t ImportTarget, CallError> {
        let EgressCall { source, function, asked, .. } = leaving;
        self.spend(None, source, links, function, asked, bytes)
            .map_err(|denial| self.deny_egress(leaving, target, &denial))
    }

    /// Counts an outgoing store operation, and returns the link that grants it; `None` if no link leads to the store.
    pub(super) fn authorize_store_egress<'t>(
        &self,
        desired: &'t DesiredState,
        source: &ComponentId,
        store: &ComponentId,
        request: &KeyValueRequest,
    ) -> Result<Option<&'t ImportTarget>, CallError> {
        let (contract, function, asked, bytes) = request.access();
        let leaving = EgressCall { source, contract, function, asked };
        let mut links = desired.links_between(source, contract, store, self.state.now()).peekable();
        if links.peek().is_none() {
            return Ok(None);
        }
        if request.operation.is_write() {
            self.authorize_write_egress(desired, &leaving, store)?;
        }
        self.authorize_egress(&leaving, store, links, bytes).map(Some)
    }

    /// Refuses a write to `store` unless this node is among its writers.
    pub(super) fn authorize_write_egress(
        &self,
        desired: &DesiredState,
        leaving: &EgressCall<'_>,
        store: &ComponentId,
    ) -> Result<(), CallError> {
        let checked = self.state.check_writer(desired, store, self.state.id());
        checked.map_err(|denial| self.deny_egress(leaving, store, &denial))
    }

    /// A function that counts and audits a statement with which a component on the node `origin` would change `store`.
    pub(super) fn sql_refusal(
        self: &Arc<Self>,
        (origin, caller): (NodeId, &ComponentId),
        store: &ComponentId,
        denial: Denial,
    ) -> impl Fn() -> SqlError + Send + Sync + use<> {
        let this = Arc::clone(self);
        let source = Source::Component(caller.clone());
        let store = store.to_string();
        move || {
            let message = format!("{source} may only read `{store}`: {denial}");
            let error = this.refuse(End::In, &source, &store, denial.rule, message);
            this.note_denied(&source, Some(origin), &store, &error);
            SqlError::of_call(error)
        }
    }

    /// Refuses an operation on a store to which no link leads.
    pub(super) fn deny_store_egress(
        &self,
        source: &ComponentId,
        store: &ComponentId,
        request: &KeyValueRequest,
    ) -> CallError {
        let (contract, function, asked, _) = request.access();
        let leaving = EgressCall { source, contract, function, asked };
        self.deny_egress(&leaving, store, &Denial::new(Rule::Contract, "no link grants it"))
    }

    /// Records in the audit log that `caller`, on the node `from` or on this one, was not allowed to call `target`.
    /// Other call failures are not audited.
    pub(crate) fn note_denied(
        &self,
        caller: &Source,
        from: Option<NodeId>,
        target: &str,
        error: &CallError,
    ) {
        if !matches!(error.kind, ErrorKind::NotAllowed | ErrorKind::NotLinked) {
            return;
        }
        self.audit.note(AuditEvent::CallDenied {
            caller: caller.to_string(),
            from: from.filter(|from| *from != self.state.id()),
            target: target.to_string(),
            why: error.message.clone(),
        });
    }
}
