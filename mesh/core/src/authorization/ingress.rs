//! Authorization on the callee's node. Whatever source a call claims, the node decides by its own
//! records and its own view of the mesh.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::call::{CallRoute, Encoding, Source};
use wattle_contracts::id::{CellName, ComponentId, Labels, NodeId};
use wattle_contracts::record::{AccessRequest, Declaration, Denial, Rule};
use wattle_contracts::websocket;

use super::Granted;
use crate::desired_state::{DesiredState, Target};
use crate::placement::{self, Candidate};
use crate::rollout::is_isolated;
use crate::statement::About;
use crate::time::Time;
use crate::{routing, sites};

/// The time that a new link, or the statement that a node runs a component, may take to reach the callee's node.
const PROPAGATION_TIME: Duration = Duration::from_secs(2);

/// The propagation time for a node that has just started, and hears from all others at once.
const PROPAGATION_TIME_AT_START: Duration = Duration::from_secs(10);

/// The time for which a node may still call for a component that it no longer runs, so that calls
/// in progress can finish.
const CALLER_GRACE_TIME: Duration = Duration::from_secs(60);

/// The number of recent callers above which the expired ones are dropped.
const MAX_RECENT_CALLERS: usize = 4096;

/// The links that grant the component `caller` the calls of `route`, as far as the route shows.
///
/// `is_provided` tells that the payload is a request to a provider, which a component may serve in
/// its place. Such a request is [authorized](super::authorize) once it has been decoded.
pub fn granted_links<'t>(
    desired: &'t DesiredState,
    caller: &ComponentId,
    route: &CallRoute,
    is_provided: bool,
    now: Time,
) -> Result<Vec<Granted<'t>>, Denial> {
    let mut links: Vec<_> =
        desired.links_between(caller, &route.contract, &route.target, now).collect();
    let target = desired.target(&route.target);
    let fits = match (&target, route.encoding) {
        (Ok(Target::Component(_)), Encoding::Values)
        | (Ok(Target::Provider(_)), Encoding::Message) => true,
        (Ok(Target::Component(_)), Encoding::Message) => {
            route.contract.is_http_handler() || is_provided
        }
        _ => false,
    };
    if links.is_empty() || !fits {
        let what = format!("no link grants `{}` of `{}`", route.contract, route.target);
        return Err(Denial::new(Rule::Contract, what));
    }
    if !is_provided && matches!(target, Ok(Target::Component(_))) {
        let mut denial = None;
        links.retain(|(_, link)| {
            let granted = link.options.grant.allows(&route.function, &AccessRequest::Function, 0);
            granted.map_err(|why| denial = Some(why)).is_ok()
        });
        if let Some(denial) = denial.filter(|_| links.is_empty()) {
            return Err(denial);
        }
    }
    Ok(links)
}

/// Checks that a component or gateway on a node with the labels `origin` calls the instance of its own site.
///
/// A caller that is refused has an outdated view or declaration. It is told that the target does not run here, so
/// that it retries at its own site.
pub fn check_site(
    desired: &DesiredState,
    target: &ComponentId,
    origin: &Labels,
) -> Result<(), Denial> {
    let Some(label) = desired.target(target).ok().and_then(|target| target.per()) else {
        return Ok(());
    };
    match (origin.get(label), desired.labels().get(label)) {
        (Some(theirs), Some(own)) if theirs == own => Ok(()),
        _ => {
            let what = format!("`{target}` here serves only nodes with the same label `{label}`");
            Err(Denial::new(Rule::Site, what))
        }
    }
}

/// Checks that the node `origin` follows the same homes as this one, if a store of their site has several. A caller that
/// is refused retries, as after [`check_site`].
pub fn check_side(
    desired: &DesiredState,
    target: &ComponentId,
    origin: NodeId,
) -> Result<(), Denial> {
    let Some(store) = desired.dividing_store(target, origin) else { return Ok(()) };
    let what =
        format!("`{target}` here serves only nodes with the same home of {}", store.instance);
    Err(Denial::new(Rule::Site, what))
}

/// Checks that an HTTP route leads to the component that a gateway with the labels `origin` calls.
pub fn check_gateway(
    desired: &DesiredState,
    route: &CallRoute,
    origin: &Labels,
) -> Result<(), Denial> {
    let is_handler = route.contract.is_http_handler() || route.contract == *websocket::HANDLER;
    let fits = route.encoding == Encoding::Message && is_handler;
    if fits && desired.answers_http(&route.target, origin) {
        return Ok(());
    }
    let what = format!("no [[http]] route leads to `{}` from that node", route.target);
    Err(Denial::new(Rule::Route, what))
}

/// Whether `route` carries a component's commands for the WebSockets of its own app. They need no link, and name their
/// caller as the target.
pub fn is_websocket_command(route: &CallRoute) -> bool {
    route.encoding == Encoding::Message
        && route.contract == *websocket::CONNECTIONS
        && matches!(&route.source, Source::Component(caller) if *caller == route.target)
}

/// Checks that a node with the labels `origin` may command the WebSockets that this one holds for the app of `caller`. In a
/// hardened mesh, a shared component reaches those of another site's handlers only from a central site.
pub fn check_websocket_site(
    desired: &DesiredState,
    caller: &ComponentId,
    origin: &Labels,
) -> Result<(), Denial> {
    check_site(desired, caller, origin)?;
    if desired.hardening().is_none_or(|it| it.central.contains(&CellName::of(origin))) {
        return Ok(());
    }

    let components = desired.app(&caller.app).into_iter().flat_map(|app| &app.components);
    components.filter(|(_, spec)| spec.handles_websockets()).try_for_each(|(name, _)| {
        check_site(desired, &ComponentId::new(caller.app.clone(), name.clone()), origin)
    })
}

/// Checks that another node, `origin`, has an HTTP gateway. `about` is its statement, if it is
/// known. Statements don't cross cells, so a node that `is_remote` passes, even before its cell's summary lists it.
pub fn check_gateway_node(
    origin: NodeId,
    about: Option<&About>,
    is_remote: bool,
) -> Result<(), Denial> {
    if is_remote || about.is_some_and(|about| about.http.is_some()) {
        return Ok(());
    }
    Err(Denial::new(Rule::Route, format!("node {} has no HTTP gateway", origin.short())))
}

/// The time for which a denied call with `time_left` waits to be granted, if it does. The caller's
/// node may have learned of a link, or started a component, just before the callee's node does.
pub fn propagation_wait(denial: &Denial, now: Time, time_left: Duration) -> Option<Duration> {
    (!matches!(denial.rule, Rule::Operator | Rule::Site))
        .then(|| propagation_time(now).min(time_left))
}

/// The time for which a call with `time_left` waits for the record of an operator whom this node has never heard of. The
/// rest of the time is for the refusal to reach the caller.
pub fn operator_wait(now: Time, time_left: Duration) -> Duration {
    propagation_time(now).min(time_left / 2)
}

fn propagation_time(now: Time) -> Duration {
    let is_starting = now.elapsed() < PROPAGATION_TIME_AT_START;
    if is_starting { PROPAGATION_TIME_AT_START } else { PROPAGATION_TIME }
}

/// The circumstances of an operator's call.
#[derive(Debug, Clone, Copy)]
pub struct OperatorAccess {
    /// The call was made through this node's own API.
    pub is_local: bool,
    /// This node accepts operators' calls through other nodes.
    pub accepts_remote: bool,
    /// The mesh has operators, so calls through other nodes must be signed.
    pub has_operators: bool,
    /// The call queries the node about its target, instead of calling the target.
    pub is_question: bool,
}

impl OperatorAccess {
    /// Checks the route of the call. The signature is in the payload, and is checked when that is read.
    pub fn check(self, desired: &DesiredState, route: &CallRoute) -> Result<(), Denial> {
        let denial = |what: &str| Err(Denial::new(Rule::Operator, what));
        if !self.is_local && !self.accepts_remote {
            return denial("this node accepts no operators' calls through other nodes");
        }
        match route.encoding {
            Encoding::Signed => {}
            Encoding::Wave if self.is_local || !self.has_operators => {}
            Encoding::Wave => {
                return denial("this mesh has operators, and none of them has signed the call");
            }
            _ => return denial("an operator's call must be encoded as text"),
        }
        match desired.target(&route.target) {
            Ok(Target::Provider(_)) if !self.is_question => {
                denial("it is a provider, which operators don't call")
            }
            _ => Ok(()),
        }
    }
}

/// Whether the node `origin` runs the component `caller`: it has stated so for a current
/// declaration, or the placement among `homes` puts the component there. In both cases it must
/// carry the component's labels. Sites update independently, so any version of a per-site component counts.
///
/// `member` is the node's labels and its statement about `caller`; `None` if the node is not a member of the mesh.
pub fn runs_caller<'v>(
    desired: &DesiredState,
    caller: &ComponentId,
    origin: NodeId,
    member: Option<(&Labels, Option<&Declaration>)>,
    homes: impl FnOnce() -> Vec<Candidate<'v>>,
) -> Result<bool, Denial> {
    let denial = |what: String| Denial::new(Rule::CallerIdentity, what);
    let app = desired.unlocalized(&caller.app);
    let Some(spec) = app.and_then(|app| app.components.get(&caller.name)) else {
        return Err(denial(format!("`{caller}` is not a declared component")));
    };
    // A former member can't call for any component, whatever it ran before.
    let Some((labels, said)) = member else {
        let node = origin.short();
        return Err(denial(format!("node {node} is not known here as a member of this mesh")));
    };
    let mut on = spec.on.clone();
    sites::confine(&mut on, spec.per.as_deref(), labels);
    let says = said.is_some_and(|said| spec.per.is_some() || desired.accepts(caller, said));
    let belongs = || {
        // The caller's node may learn of a higher number of replicas first.
        let (most, spread) = (spec.max_replicas(), spec.spread.as_deref());
        placement::place_replicas(caller, most, &on, spread, &homes()).nodes.contains(&origin)
    };
    // Each site then probes a new version on one of its nodes, wherever the replicas are.
    let may_probe = || {
        spec.max_replicas() > 0
            && desired.update(&caller.app).is_some_and(|it| is_isolated(&it.declared))
    };
    Ok(routing::carries(labels, &on) && (says || may_probe() || belongs()))
}

/// The times at which nodes were last seen to run the components that they call for.
#[derive(Debug, Default)]
pub struct RecentCallers(BTreeMap<(NodeId, ComponentId), Time>);

impl RecentCallers {
    /// Checks that `origin` may call for `caller`: it [`runs`](runs_caller) the component now, or did so recently.
    pub fn check(
        &mut self,
        now: Time,
        origin: NodeId,
        caller: &ComponentId,
        runs: bool,
    ) -> Result<(), Denial> {
        let key = (origin, caller.clone());
        if runs {
            if self.0.len() >= MAX_RECENT_CALLERS {
                self.0.retain(|_, seen| now.since(*seen) < CALLER_GRACE_TIME);
            }
            self.0.insert(key, now);
            return Ok(());
        }
        if self.0.get(&key).is_some_and(|seen| now.since(*seen) < CALLER_GRACE_TIME) {
            return Ok(());
        }
        let what = format!(
            "node {} does not run `{caller}` in its declared version, and the component is not \
             placed there",
            origin.short()
        );
        Err(Denial::new(Rule::CallerIdentity, what))
    }
}

#[cfg(test)]
mod tests;
