//! Converts the node's state into API responses.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{CellName, ComponentId, NodeId};
use wattle_contracts::record::{
    App, OfflineSite, RecordBody, RecordKey, Site, SiteRecord as _, SiteValues, TimerSpec,
    ValuePlace,
};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::backlog;
use wattle_mesh_core::cells::listing;
use wattle_mesh_core::deployment::ReplicaTrouble;
use wattle_mesh_core::desired_state::{AppUpdate, DesiredState};
use wattle_mesh_core::membership::reach;
use wattle_mesh_core::rollout::{Outcome, in_words, site_label};
use wattle_mesh_core::timers::TimerId;
use wattle_mesh_net::{
    AdmissionRefusal, FailedDial, Mesh, NodeStatus, NodeView, ReachReport, RecordSnapshot, View,
    WallClock,
};
use wattle_node_api::{
    AppInfo, AppsReply, CertificateInfo, CompilingInfo, ComponentInfo, Difference, FailedDialInfo,
    MemberStatus, MetricsReply, NodeInfo, NodesReply, RefusalInfo, TimerInfo, TimerOutcome,
    TimerRunInfo, UpdateInfo, UpdateState,
};
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_base::updates::Updates;
use wattle_node_local::system::resident_memory;
use wattle_runtime::Allocator;

use super::link_warnings::link_warnings;
use crate::api::caller::Caller;
use crate::apps::{Replicas, call_stats};
use crate::artifacts::ArtifactLoader;
use crate::exporters::{self, MetricSources};
use crate::snapshot::{MeshSnapshot, SnapshotSources};
use crate::timers::{LastRun, last_runs};
use crate::updates::{NodeNamer, describe_sites, placed, progress};

pub(crate) fn nodes(state: &NodeState) -> Option<NodesReply> {
    let mesh = state.mesh()?;
    let now = WallClock::default().now();
    let certificate = |node| describe_certificate(mesh, node, now);
    // A site that dials from sea is expected to reach nobody.
    let is_offline = state.is_at_offline_site();
    let failed_dials = mesh.failed_dials().into_iter().map(describe_dial);
    let failed_dials = failed_dials.filter(|dial| !is_offline || dial.misconfigured);
    let view = mesh.view();
    let is_absent = |node: &NodeId| !view.alive().any(|alive| alive.id == *node);
    let records = mesh.records();
    let awaited_members = records.site_wait().into_iter().flat_map(|wait| &wait.awaited_members);
    let mut reply = NodesReply {
        mesh: mesh.mesh_id().to_string(),
        ending_renewers: mesh.rights().ending_renewers(now).map(|(id, at)| (id, at.0)).collect(),
        renewers: mesh.rights().renewers(now).collect(),
        clock_off: mesh.wrong_clock().map(|off| off.to_string()),
        revoked: state.is_gone(state.id()),
        refused_by: mesh.refusals().into_iter().map(describe_refusal).collect(),
        handshake_rtt_millis: mesh
            .handshake_round_trip()
            .and_then(|rtt| rtt.as_millis().try_into().ok()),
        failed_dials: failed_dials.collect(),
        split_cells: mesh.split_cells().into_iter().map(|one| (one.cell, one.writers)).collect(),
        offline_sites: records.iter().filter_map(OfflineSite::of).collect(),
        site_names: records.iter().filter_map(Site::of).map(|(id, site)| (id, site.name)).collect(),
        withheld_apps: records.withheld_apps().cloned().collect(),
        withholds_secrets: records.may_lack_site_secrets(),
        awaited_members: awaited_members.copied().filter(is_absent).collect(),
        ..MeshSnapshot::describe_nodes(&view, state.id(), &certificate)
    };
    super::members::complete(&mut reply, mesh, &view, state.desired().closed_sites(), now);
    Some(reply)
}

impl MeshSnapshot<'_> {
    /// The nodes in the view of `me`, without what only a running node knows.
    pub fn describe_nodes(
        view: &View,
        me: NodeId,
        certificate: &dyn Fn(NodeId) -> Option<CertificateInfo>,
    ) -> NodesReply {
        let ids = view.nodes.keys().map(|id| (reach::short(*id), *id)).collect();
        let of = |node: &NodeView| {
            let mut info = describe(node, &ids, certificate(node.id));
            info.status = member_status(view, node);
            info.bridge &= info.status != MemberStatus::Offline;
            info
        };
        NodesReply {
            mesh: String::new(),
            nodes: view.nodes.values().map(of).collect(),
            differs: differences(view, me),
            partial: view.is_partial,
            leaves: view.leaves.clone(),
            closed_sites: BTreeSet::new(),
            moving: BTreeMap::new(),
            renewers: Vec::new(),
            ending_renewers: BTreeMap::new(),
            clock_off: None,
            revoked: false,
            refused_by: Vec::new(),
            handshake_rtt_millis: None,
            failed_dials: Vec::new(),
            split_cells: BTreeMap::new(),
            offline_sites: BTreeMap::new(),
            site_names: BTreeMap::new(),
            link_warnings: link_warnings(view),
            withheld_apps: Vec::new(),
            withholds_secrets: false,
            awaited_members: Vec::new(),
        }
    }
}

/// The status of a node, which is `offline` if only bundles tell of it.
pub(super) fn member_status(view: &View, node: &NodeView) -> MemberStatus {
    if view.is_offline(node) && node.status != NodeStatus::Left {
        MemberStatus::Offline
    } else {
        node.status.into()
    }
}

fn describe_refusal(refusal: AdmissionRefusal) -> RefusalInfo {
    let AdmissionRefusal { peer, address, knows_mesh, reason } = refusal;
    let address = address.map(|address| address.to_string());
    RefusalInfo { node: peer, address, other_mesh: !knows_mesh, reason }
}

fn describe_dial(FailedDial { address, failure }: FailedDial) -> FailedDialInfo {
    let (reason, misconfigured) = (failure.to_string(), failure.is_misconfiguration());
    FailedDialInfo { address, reason, misconfigured }
}

pub(super) fn describe_certificate(
    mesh: &Mesh,
    node: NodeId,
    now: UnixMillis,
) -> Option<CertificateInfo> {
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
    // Most nodes do not observe other cells directly.
    let near: Vec<&NodeView> = view.nodes.values().filter(|node| node.cell == *cell).collect();
    let others = near.iter().filter(|node| !node.is_self && node.status == NodeStatus::Alive);
    let reports = others.filter_map(|other| Some((other.id, other.sees.as_ref()?)));
    reports
        .flat_map(|(by, report)| {
            near.iter().map(|node| &node.id).filter(move |of| **of != by).filter_map(move |of| {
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

/// Describes a node. `ids` has all nodes, by the short ids that reports use.
pub(super) fn describe(
    node: &NodeView,
    ids: &BTreeMap<u64, NodeId>,
    certificate: Option<CertificateInfo>,
) -> NodeInfo {
    let seen = |report: &ReachReport| {
        let all =
            report.entries().filter_map(|(short, seen)| Some((*ids.get(&short)?, seen.into())));
        all.filter(|(other, _)| *other != node.id).collect()
    };
    let damaged = node
        .runs
        .failing
        .iter()
        .filter(|(_, failure)| failure.trouble() == ReplicaTrouble::Damaged);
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
        transport: node.transport,
        metered: node.is_metered,
        via: node.via,
        one_way: node.one_way,
        duplicate_key: node.duplicate_key,
        metered_link: node.has_metered_link,
        slow_link: node.has_slow_link,
        damaged: damaged.map(|(store, _)| store.clone()).collect(),
        conditions: node.conditions.names().map(Into::into).collect(),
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
    snapshots: &SnapshotSources,
    loader: &ArtifactLoader,
    running: &Running,
    caller: &Caller,
) -> AppsReply {
    snapshots.read(|snapshot| describe_apps(snapshots, snapshot, loader, running, caller))
}

/// Adds what only this node knows to the apps of `snapshot`.
fn describe_apps(
    SnapshotSources { state, replicas, updates, .. }: &SnapshotSources,
    snapshot: &MeshSnapshot<'_>,
    loader: &ArtifactLoader,
    running: &Running,
    caller: &Caller,
) -> AppsReply {
    let MeshSnapshot { view, desired, .. } = *snapshot;
    let records = state.mesh().map(|mesh| mesh.records()).unwrap_or_default();
    let runs = state.mesh().map(last_runs).unwrap_or_default();
    let (mut apps, statuses) = (snapshot.describe_apps(), running.statuses());
    for (info, app) in apps.iter_mut().zip(snapshot.apps) {
        info.timers =
            app.timers.iter().map(|spec| describe_timer(app, spec, &runs, &records)).collect();
        let update = desired.update(&app.name);
        info.update =
            update.and_then(|one| describe_update(state, replicas, updates, one, view, caller));
        for component in &mut info.components {
            let id = &component.id;
            component.here = statuses.get(id).cloned();
            component.calls.extend(call_stats(state, running, id).map(|stats| (state.id(), stats)));
            if site_label(app).is_none() {
                component.former = former(updates, view, desired, id);
            }
        }
        info.may_ask = caller.covers(&app.name);
        caller.filter_app(info);
    }
    let here = loader.compiling().list().into_iter().map(|(component, time)| CompilingInfo {
        component,
        node: state.id(),
        millis: u64::try_from(time.as_millis()).ok(),
    });
    // A start that waits for migrations looks the same from here.
    let is_migrating = |app: &AppInfo| {
        let mut reports = app.providers.iter().flat_map(|provider| provider.failing.values());
        reports.any(|why| ReplicaTrouble::of(why) == ReplicaTrouble::Migrating)
    };
    let ready = apps.iter().filter(|app| !is_migrating(app));
    let may_compile = ready.clone().filter(|app| is_starting_in_other_cell(app, view));
    let may_compile = may_compile.map(|app| app.name.clone()).collect();
    let components = ready.flat_map(|app| &app.components);
    let elsewhere = components.flat_map(|component| compiling_elsewhere(component, view));
    let compiling = here.chain(elsewhere).collect();
    let clock_off = state.mesh().and_then(Mesh::wrong_clock).map(|wrong| wrong.to_string());
    let unreported = desired.own_offline_site().zip(state.mesh()).is_some_and(|(cell, mesh)| {
        updates.with(|rollouts| rollouts.has_unwritten()) || !is_summarised(mesh, view, cell)
    });
    AppsReply { unreported, apps, compiling, may_compile, clock_off, names: snapshot.names() }
}

/// Whether the summary of `cell` lists what its live nodes run, what fails on them, and the gaps in their messages.
fn is_summarised(mesh: &Mesh, view: &View, cell: &CellName) -> bool {
    let records = mesh.records();
    let record = records.get(&RecordKey::Cell(cell.clone()));
    let Some(RecordBody::Cell(summary)) = record.map(|record| &record.body) else { return false };
    view.alive().filter(|node| node.cell == *cell).all(|node| {
        let listed = summary.members.iter().find(|member| member.node == node.id);
        listed.filter(|member| !listing::has_left(member)).is_some_and(|member| {
            let runs = listing::runs(member);
            runs.components == node.runs.components
                && runs.failing.is_empty() == node.runs.failing.is_empty()
                && backlog::has_same_gaps(&backlog::take(&mut member.labels.clone()), &node.backlog)
        })
    })
}

/// The other nodes that should run a component, but don't, and report no failure.
fn starting_elsewhere<'a>(
    component: &'a ComponentInfo,
    view: &'a View,
) -> impl Iterator<Item = &'a NodeView> {
    let serving: BTreeSet<NodeId> = component.serving().into_iter().collect();
    let is_starting =
        move |node: &&NodeId| !serving.contains(node) && !component.failing.contains_key(node);
    let nodes = component.placed.iter().filter(is_starting).filter_map(|node| view.node(*node));
    nodes.filter(|node| !node.is_self)
}

/// The other nodes that are compiling a component. Nodes don't report this, so it is inferred: the node is starting the
/// component, and has fetched it.
fn compiling_elsewhere(component: &ComponentInfo, view: &View) -> Vec<CompilingInfo> {
    let has_fetched = |node: &&NodeView| node.runs.artifacts.contains(&component.digest);
    let info = |node: &NodeView| CompilingInfo {
        component: component.id.clone(),
        node: node.id,
        millis: None,
    };
    starting_elsewhere(component, view).filter(has_fetched).map(info).collect()
}

/// Whether a live node is starting a component of `app`, and only its cell's summary is known, which lists no files.
fn is_starting_in_other_cell(app: &AppInfo, view: &View) -> bool {
    let mut nodes = app.components.iter().flat_map(|component| starting_elsewhere(component, view));
    nodes.any(|node| node.from_summary && node.status == NodeStatus::Alive)
}

fn describe_update(
    state: &NodeState,
    replicas: &Replicas,
    updates: &Updates,
    update: &AppUpdate,
    view: &View,
    caller: &Caller,
) -> Option<UpdateInfo> {
    let (app, with_reasons) = (&update.declared, caller.covers(&update.declared.name));
    let desired = state.desired();
    let at = desired.version(&app.name)?.at;
    let records = state.mesh().map(|mesh| mesh.records()).unwrap_or_default();
    if let Some(info) =
        describe_sites(updates, (view, &*records), desired.site_titles(), (app, at), with_reasons)
    {
        return Some(info);
    }
    let (declared, mut outcome) = (update.update()?, update.outcome.clone());
    if let Outcome::WentBack(failure) | Outcome::Stopped(failure) = &mut outcome
        && !with_reasons
    {
        failure.why = "the new version has failed".into();
    }
    let progress = progress(state, replicas, updates, view, &update.declared);
    let confined = updates.with(|rollouts| {
        let within =
            rollouts.confinement(app, declared).filter(|_| outcome == Outcome::UnderWay)?;
        let placed = |id: &_, spec: &_| placed(state, replicas, view, id, spec);
        Some((within, rollouts.confined_progress(app, placed)?))
    });
    let mut text = in_words(declared, &outcome, progress);
    let state = match &outcome {
        Outcome::UnderWay if confined.is_some_and(|(_, there)| there.unplaced > 0) => {
            let within = confined.map(|(within, _)| within.to_string()).unwrap_or_default();
            text = format!(
                "the update waits for a reachable node with {within} that can run the new version"
            );
            UpdateState::Stopped
        }
        Outcome::UnderWay
            if !declared.only.is_empty()
                && confined.is_some_and(|(_, there)| there.proven == there.nodes) =>
        {
            text = format!("the update is confined to {}, {progress}", declared.only);
            UpdateState::Paused
        }
        Outcome::UnderWay if progress.waits_for_nodes() => UpdateState::Stopped,
        Outcome::UnderWay if declared.is_paused => UpdateState::Paused,
        Outcome::UnderWay => UpdateState::Updating,
        Outcome::Done => UpdateState::Done,
        Outcome::WentBack(_) => UpdateState::RolledBack,
        Outcome::Stopped(_) => UpdateState::Stopped,
    };
    Some(UpdateInfo {
        state,
        text: NodeNamer::new(view).in_text(&text),
        sites: None,
        proven: progress.proven,
        nodes: progress.nodes,
    })
}

fn describe_timer(
    app: &App,
    spec: &TimerSpec,
    runs: &BTreeMap<TimerId, LastRun>,
    records: &RecordSnapshot,
) -> TimerInfo {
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

    let now = WallClock::default().now();
    let next_of = |spec: &TimerSpec| spec.schedule().ok()?.next_after(now);
    let in_zone = |zone: String| TimerSpec { zone: Some(zone), ..spec.clone() };
    let (schedule, next) = match app.site.at(ValuePlace::TimerZone(spec.name.clone())).next() {
        None => (spec.when(), next_of(spec)),
        // Its next run is the first at any site.
        Some(value) => {
            let sites = records.iter().filter_map(SiteValues::of);
            let zones = sites.filter_map(|(_, mut site)| site.values.remove(value));
            let zones: BTreeSet<String> =
                zones.chain(app.site.default_of(value).map(Into::into)).collect();
            let next = zones.into_iter().filter_map(|zone| next_of(&in_zone(zone))).min();
            (in_zone(format!("in each site's `{value}`")).when(), next)
        }
    };
    TimerInfo {
        component: ComponentId::new(app.name.clone(), spec.component.clone()),
        schedule,
        name: id.name,
        next: next.map(|at| at.0),
        last,
    }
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
