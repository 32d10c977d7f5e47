//! Converts the node's state into API responses.

use std::collections::BTreeMap;

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{App, ReplicaRange, TimerSpec};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::desired_state::{AppUpdate, DesiredState};
use wattle_mesh_core::placement;
use wattle_mesh_core::rollout::{Outcome, in_words};
use wattle_mesh_core::timers::TimerId;
use wattle_mesh_net::{AdmissionRefusal, Mesh, NodeView, ReachReport, View, WallClock};
use wattle_node_api::{
    AppInfo, AppsReply, CertificateInfo, CompilingInfo, ComponentInfo, Difference, HOME_IS_GONE,
    MetricsReply, NodeInfo, NodesReply, ProviderInfo, RangeInfo, RefusalInfo, TimerInfo,
    TimerOutcome, TimerRunInfo, UpdateInfo, UpdateState,
};
use wattle_runtime::Allocator;

use crate::api::caller::Caller;
use crate::apps::{Replicas, Running, Updates, call_stats};
use crate::artifacts::ArtifactLoader;
use crate::exporters::{self, MetricSources};
use crate::memory::resident_memory;
use crate::state::{NodeState, homes};
use crate::timers::{LastRun, last_runs};
use crate::updates::progress;

pub(super) fn nodes(state: &NodeState) -> Option<NodesReply> {
    let mesh = state.mesh()?;
    let view = mesh.view();
    let now = WallClock::default().now();
    let of = |node: &NodeView| describe(node, &view, describe_certificate(mesh, node.id, now));
    Some(NodesReply {
        mesh: mesh.mesh_id().to_string(),
        nodes: view.nodes.values().map(of).collect(),
        differs: differences(&view, state.id()),
        partial: view.is_partial,
        renewers: mesh.rights().renewers(now).collect(),
        clock_off: mesh.wrong_clock().map(|off| off.to_string()),
        refused_by: mesh.refusals().into_iter().map(describe_refusal).collect(),
        split_cells: mesh.split_cells().into_iter().map(|one| (one.cell, one.writers)).collect(),
    })
}

fn describe_refusal(refusal: AdmissionRefusal) -> RefusalInfo {
    let AdmissionRefusal { peer, address, knows_mesh, reason } = refusal;
    let address = address.map(|address| address.to_string());
    RefusalInfo { node: peer, address, other_mesh: !knows_mesh, reason }
}

fn describe_certificate(mesh: &Mesh, node: NodeId, now: UnixMillis) -> Option<CertificateInfo> {
    let certificate = mesh.certificate(node)?;
    let validity = mesh.rights().validity(&certificate)?;
    Some(CertificateInfo {
        until: validity.until.0,
        renewed_by: certificate.renewal.as_ref().map(|renewal| renewal.renewer()),
        late: validity.is_late(now),
        expired: validity.left(now).is_zero(),
    })
}

/// The differences between other nodes' views of a node and the view of `me`.
fn differences(view: &View, me: NodeId) -> Vec<Difference> {
    let Some(own) = view.node(me) else { return Vec::new() };
    let (Some(mine), cell) = (own.sees.as_ref(), &own.cell) else { return Vec::new() };
    let others = view.alive().filter(|node| !node.is_self);
    let reports = others.filter_map(|other| Some((other.id, other.sees.as_ref()?)));
    reports
        .flat_map(|(by, report)| {
            view.nodes.keys().filter(move |of| **of != by).filter_map(move |of| {
                // Most nodes do not observe other cells directly.
                if [by, *of].iter().any(|id| view.node(*id).is_none_or(|n| n.cell != *cell)) {
                    return None;
                }
                let (here, there) = (mine.of(*of)?, report.of(*of)?);
                let differs = !here.is_like(there);
                differs.then_some(Difference {
                    by,
                    of: *of,
                    here: here.into(),
                    there: there.into(),
                })
            })
        })
        .collect()
}

fn describe(node: &NodeView, view: &View, certificate: Option<CertificateInfo>) -> NodeInfo {
    let seen = |report: &ReachReport| {
        let others = view.nodes.keys().filter(|other| **other != node.id);
        others.filter_map(|other| Some((*other, report.of(*other)?.into()))).collect()
    };
    let damaged =
        node.runs.failing.iter().filter(|(_, failure)| Reason::Damaged.matches(&failure.why));
    NodeInfo {
        id: node.id,
        name: node.name.clone(),
        is_self: node.is_self,
        cell: node.cell.clone(),
        from_summary: node.from_summary,
        bridge: node.bridge,
        status: node.status.into(),
        last_contact: node.last_contact.map(|at| at.0),
        connected: node.connected,
        via: node.via,
        one_way: node.one_way,
        duplicate_key: node.duplicate_key,
        damaged: damaged.map(|(store, _)| store.clone()).collect(),
        sees: node.sees.as_deref().map(seen).unwrap_or_default(),
        rtt_micros: node.rtt.and_then(|rtt| u64::try_from(rtt.as_micros()).ok()),
        addresses: node.addresses.iter().map(ToString::to_string).collect(),
        found_by: node.found_by.name().into(),
        labels: node.about.labels.clone(),
        version: node.about.version.clone(),
        reads: Some(node.reads),
        http: node.about.http.clone(),
        runs: node.runs.components.keys().cloned().collect(),
        busy: node.load.busy,
        memory_bytes: node.load.memory_bytes,
        certificate,
    }
}

pub(super) fn apps(
    state: &NodeState,
    loader: &ArtifactLoader,
    running: &Running,
    replicas: &Replicas,
    updates: &Updates,
    caller: &Caller,
) -> AppsReply {
    let desired = state.desired();
    let view = state.mesh().map(|mesh| mesh.view()).unwrap_or_default();
    let runs = state.mesh().map(|mesh| last_runs(&mesh.records())).unwrap_or_default();
    let with_timers = |app: &App| {
        let update = desired.update(&app.name);
        // During a rollout, this is the target version.
        let new = update.filter(|update| update.outcome.is_mixed()).map(|update| &update.declared);
        let app = new.unwrap_or(app);
        AppInfo {
            timers: app.timers.iter().map(|spec| describe_timer(app, spec, &runs)).collect(),
            update: update
                .and_then(|one| describe_update(state, replicas, updates, one, &view, caller)),
            ..describe_app(state, running, replicas, updates, &desired, app, &view)
        }
    };
    let mut apps: Vec<AppInfo> = desired.apps().map(with_timers).collect();
    for app in &mut apps {
        app.may_ask = caller.covers(&app.name);
        caller.filter_app(app);
    }
    let here = loader.compiling().list().into_iter().map(|(component, time)| CompilingInfo {
        component,
        node: state.id(),
        millis: u64::try_from(time.as_millis()).ok(),
    });
    let components = apps.iter().flat_map(|app| &app.components);
    let elsewhere = components.flat_map(|component| compiling_elsewhere(component, &view));
    let compiling = here.chain(elsewhere).collect();
    let named = |node: &NodeView| Some((node.id, node.name.clone()?));
    let clock_off = state.mesh().and_then(Mesh::wrong_clock).map(|wrong| wrong.to_string());
    AppsReply { apps, compiling, clock_off, names: view.nodes.values().filter_map(named).collect() }
}

/// The other nodes that are compiling a component. Nodes don't report this, so it is inferred: the node should run the
/// component and has fetched it, but does not run it, reports no failure, and is not waiting for its turn in an
/// update.
fn compiling_elsewhere(component: &ComponentInfo, view: &View) -> Vec<CompilingInfo> {
    let compiles = |node: &&NodeId| {
        !component.running.contains(node)
            && !component.former.contains(node)
            && !component.failing.contains_key(node)
            && view.node(**node).is_some_and(|node| {
                !node.is_self && node.runs.artifacts.contains(&component.digest)
            })
    };
    let info = |node: &NodeId| CompilingInfo {
        component: component.id.clone(),
        node: *node,
        millis: None,
    };
    component.placed.iter().filter(compiles).map(info).collect()
}

fn describe_app(
    state: &NodeState,
    running: &Running,
    replicas: &Replicas,
    updates: &Updates,
    desired: &DesiredState,
    app: &App,
    view: &View,
) -> AppInfo {
    let statuses = running.statuses();
    let homes = homes(view);
    let components = app.components.iter().map(|(name, spec)| {
        let id = ComponentId::new(app.name.clone(), name.clone());
        let spec = replicas.scaled(&id, spec);
        let placed = placement::place(&id, &spec, &homes);
        let (current, outdated) = by_version(view, desired, &id);
        ComponentInfo {
            digest: spec.digest,
            publisher: spec.publisher,
            replicas: placed.wanted(),
            on: spec.on.clone(),
            placed: placed.nodes,
            running: current,
            outdated,
            former: former(updates, view, desired, &id),
            shortfall: placed.reason.map(|reason| reason.to_string()),
            failing: failing(view, desired, &id),
            here: statuses.get(&id).cloned(),
            range: spec.range.as_ref().map(|range| describe_range(range, &id, view)),
            spread: spec.spread.clone(),
            calls: call_stats(state, running, &id)
                .map(|stats| (state.id(), stats))
                .into_iter()
                .collect(),
            id,
        }
    });
    let providers = app.providers.iter().map(|(name, spec)| {
        let id = ComponentId::new(app.name.clone(), name.clone());
        let gone = spec.node.filter(|home| state.is_gone(*home));
        let gone = gone.map(|home| (home, HOME_IS_GONE.to_owned()));
        ProviderInfo {
            contract: spec.kind.contract().into(),
            home: spec.node,
            on: spec.on.clone(),
            connected: if spec.kind.is_broker() { serving(view, desired, &id) } else { Vec::new() },
            failing: failing(view, desired, &id).into_iter().chain(gone).collect(),
            id,
        }
    });
    AppInfo {
        name: app.name.clone(),
        components: components.collect(),
        providers: providers.collect(),
        http: app.http.clone(),
        timers: Vec::new(),
        update: None,
        may_ask: false,
    }
}

fn describe_update(
    state: &NodeState,
    replicas: &Replicas,
    updates: &Updates,
    update: &AppUpdate,
    view: &View,
    caller: &Caller,
) -> Option<UpdateInfo> {
    let (declared, mut outcome) = (update.update()?, update.outcome.clone());
    if let Outcome::WentBack(failure) | Outcome::Stopped(failure) = &mut outcome
        && !caller.covers(&update.declared.name)
    {
        failure.why = "the new version has failed".into();
    }
    let progress = progress(state, replicas, updates, view, &update.declared);
    let state = match &outcome {
        Outcome::UnderWay if progress.waits_for_nodes() => UpdateState::Stopped,
        Outcome::UnderWay if declared.is_paused => UpdateState::Paused,
        Outcome::UnderWay => UpdateState::Updating,
        Outcome::Done => UpdateState::Done,
        Outcome::WentBack(_) => UpdateState::RolledBack,
        Outcome::Stopped(_) => UpdateState::Stopped,
    };
    Some(UpdateInfo {
        state,
        text: with_names(in_words(declared, &outcome, progress), view),
        proven: progress.proven,
        nodes: progress.nodes,
    })
}

/// Prefixes the short node ids in `text` with the nodes' names.
fn with_names(text: String, view: &View) -> String {
    let named = view.nodes.values().filter_map(|node| Some((node.id.short(), node.name.as_ref()?)));
    named.fold(text, |text, (short, name)| text.replace(&short, &format!("{name} {short}")))
}

fn describe_range(range: &ReplicaRange, id: &ComponentId, view: &View) -> RangeInfo {
    // Nodes of other cells don't report their load.
    let runs = |node: &&NodeView| !node.from_summary && node.runs.components.contains_key(id);
    let busy = view.alive().filter(runs).map(|node| u32::from(node.load.of(id).busy_percent));
    let busy: Vec<u32> = busy.collect();
    let count = u32::try_from(busy.len()).unwrap_or(u32::MAX);
    let busy_percent = busy.iter().sum::<u32>().checked_div(count);
    RangeInfo { min: range.min, max: range.max, busy_percent }
}

fn describe_timer(app: &App, spec: &TimerSpec, runs: &BTreeMap<TimerId, LastRun>) -> TimerInfo {
    let id = TimerId { app: app.name.clone(), name: spec.name.clone() };
    let last = runs.get(&id).map(|LastRun { node, run }| TimerRunInfo {
        planned: run.planned.0,
        node: *node,
        outcome: match (run.ended, &run.failure) {
            (Some(_), Some(_)) => TimerOutcome::Failed,
            (Some(_), None) => TimerOutcome::Done,
            (None, _) if run.interrupted => TimerOutcome::Interrupted,
            (None, _) => TimerOutcome::Running,
        },
        failure: run.failure.clone(),
    });
    let next = spec.schedule().ok().and_then(|due| due.next_after(WallClock::default().now()));
    TimerInfo {
        component: ComponentId::new(app.name.clone(), spec.component.clone()),
        schedule: spec.when(),
        name: id.name,
        next: next.map(|at| at.0),
        last,
    }
}

/// The live nodes that report serving `id` in a version that is in force.
pub(super) fn serving(view: &View, desired: &DesiredState, id: &ComponentId) -> Vec<NodeId> {
    let serves = |node: &&NodeView| {
        node.runs.components.get(id).is_some_and(|said| desired.accepts(id, said))
    };
    view.alive().filter(serves).map(|node| node.id).collect()
}

/// The nodes that serve the target version of `id`, and those that serve another version.
fn by_version(view: &View, desired: &DesiredState, id: &ComponentId) -> (Vec<NodeId>, Vec<NodeId>) {
    let wanted = desired.wanted_declaration(id);
    let (mut current, mut others) = (Vec::new(), Vec::new());
    for node in view.alive() {
        match node.runs.components.get(id) {
            Some(served) if Some(*served) == wanted => current.push(node.id),
            Some(_) => others.push(node.id),
            None => {}
        }
    }
    (current, others)
}

/// The nodes that serve the previous version. A node's verdict on the new version may arrive before its report of what
/// it runs.
fn former(updates: &Updates, view: &View, desired: &DesiredState, id: &ComponentId) -> Vec<NodeId> {
    let update = desired.update(&id.app).filter(|_| desired.is_on_trial(id));
    let Some(update) = update.and_then(AppUpdate::update) else { return Vec::new() };
    let waits = |other: &&NodeView| {
        other.runs.components.get(id).is_some_and(|said| said.app == update.since)
            && !updates.with(|all| all.is_proven(other.id, &id.app, &update.id, &id.name))
    };
    view.alive().filter(waits).map(|other| other.id).collect()
}

/// The live nodes that report failing to run the current declaration of `id`, with the reasons. Failures of earlier
/// declarations are ignored.
fn failing(view: &View, desired: &DesiredState, id: &ComponentId) -> BTreeMap<NodeId, String> {
    let current = desired.wanted_declaration(id);
    let failed = |node: &NodeView| {
        let failure = node.runs.failing.get(id)?;
        (Some(failure.declaration) == current).then(|| (node.id, failure.why.clone()))
    };
    view.alive().filter_map(failed).collect()
}

pub(super) fn metrics(
    state: &NodeState,
    loader: &ArtifactLoader,
    sources: &MetricSources,
    caller: &Caller,
) -> MetricsReply {
    MetricsReply {
        uptime_seconds: state.uptime().as_secs(),
        memory_bytes: resident_memory(),
        allocator: match loader.allocator() {
            Allocator::Pooling { instances } => format!("pooling ({instances} instances)"),
            Allocator::OnDemand { .. } if caller.is_viewer() => "on demand".into(),
            Allocator::OnDemand { why } => format!("on demand: {why}"),
        },
        counters: exporters::counters(&exporters::families(sources)),
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::CellName;
    use wattle_contracts::key::SigningKey;
    use wattle_contracts::record::{Hlc, Record, RecordBody, RecordKey};
    use wattle_mesh_net::{About, FoundBy, Load, NodeStatus, Runs, StartFailure};

    use super::*;

    #[test]
    fn a_failure_of_an_earlier_declaration_is_not_reported_for_the_current_one() {
        let id: ComponentId = "shop/basket".parse().unwrap();
        let declared = |millis| {
            let key = SigningKey::from_seed([1; 32]).unwrap();
            let app = RecordBody::App(Box::new(App::new(id.app.clone())));
            let about = RecordKey::App(id.app.clone());
            DesiredState::new(
                [&Record::sign(&key, about, Hlc { millis, counter: 0 }, app).unwrap()],
            )
        };
        let (before, now) = (declared(1), declared(2));
        let declaration = before.declaration(&id).unwrap();
        let failure = StartFailure { declaration, why: "out of memory".into() };
        let node = NodeView {
            backlog: Default::default(),
            last_contact: None,
            id: NodeId::from_bytes([1; 32]),
            name: None,
            is_self: false,
            cell: CellName::default(),
            from_summary: false,
            bridge: false,
            status: NodeStatus::Alive,
            connected: true,
            via: None,
            one_way: false,
            duplicate_key: false,
            sees: None,
            addresses: Vec::new(),
            reads: 6,
            found_by: FoundBy::Peer,
            rtt: None,
            about: About::default(),
            runs: Runs { failing: [(id.clone(), failure)].into(), ..Runs::default() },
            load: Load::default(),
            audit: None,
        };
        let view = View { nodes: [(node.id, node)].into(), ..View::default() };
        let told: Vec<String> = failing(&view, &before, &id).into_values().collect();
        assert_eq!(told, ["out of memory"]);
        assert!(failing(&view, &now, &id).is_empty());
        assert!(failing(&view, &DesiredState::default(), &id).is_empty());
    }
}
