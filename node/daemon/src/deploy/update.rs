//! Attaches the previous version to an app that is declared again, so that the new one goes on trial and can roll back.

use wattle_contracts::id::{LabelCondition as _, LabelSelector, NodeId};
use wattle_contracts::record::{App, Record, RecordBody, RecordKey, Update, UpdatePolicy};
use wattle_contracts::wire;
use wattle_mesh_core::app_versions::is_same_version;
use wattle_mesh_core::rollout::{UpdateRequest, needs_trial};
use wattle_mesh_net::{NodeStatus, WallClock};
use wattle_node_api::ApplyRequest;

use super::apply::{ApplyError, listed};
use super::versions::members_behind;
use super::{Deployer, Signer, counts_versions};
use crate::updates::{nodes_of_update, placed};

/// Space reserved in a record for its key, signature and history, in bytes.
const ROOM_AROUND_APP: usize = 16 * 1024;

/// The maximum size of both versions of an app together, in bytes.
const MAX_UPDATE_BYTES: usize = Record::MAX_SIZE - ROOM_AROUND_APP;

/// The reason why a change gets no probe and no rollback.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unguarded {
    #[error("these nodes are not known to run Wattle 0.2 or later: {}", listed(.0))]
    OldNodes(Vec<NodeId>),
    #[error(
        "it leaves the code and configuration of the components as they are, and these nodes are not known to run Wattle 0.3: {}",
        listed(.0)
    )]
    OnlyWiring(Vec<NodeId>),
    #[error("the command line is from Wattle 0.1")]
    OldClient,
    #[error("both versions together take more than {} KiB", MAX_UPDATE_BYTES / 1024)]
    TooLarge,
    #[error(
        "it gives no component anything to prove, or it is the first version of an app without `per`"
    )]
    NothingOnTrial,
    #[error("`first` and --only need Wattle 0.3 on every node, and these are not known to run it: {}", listed(.0))]
    NoStages(Vec<NodeId>),
    #[error(
        "it may run at an offline site, so it is updated site by site, and no connected node has a \
         label `cell` to pause at"
    )]
    NoSiteToPause,
}

impl Deployer {
    /// `app` as it is to be recorded, and a note for the operator if the change is not guarded as usual.
    pub(super) async fn updating(
        &self,
        signer: &Signer,
        app: App,
        policy: &UpdatePolicy,
        request: &ApplyRequest,
    ) -> Result<(App, Option<String>), ApplyError> {
        let Some(mesh) = self.state.mesh().filter(|_| !request.at_once) else {
            return Ok((app, None));
        };
        let only = &request.only;
        if !only.is_empty() || !policy.first.is_empty() {
            let behind = members_behind(mesh, wire::RELEASE_0_3).await;
            if !behind.is_empty() {
                return Err(ApplyError::Unguarded(Unguarded::NoStages(behind)));
            }
        }
        let (records, view, now) = (mesh.records(), mesh.view(), WallClock::default().now());
        let view = view.without_closed_sites(self.state.desired().closed_sites());
        let nodes = nodes_of_update(&view, &app).into_iter();
        let nodes: Vec<_> =
            nodes.map(|one| (&one.about.labels, one.status == NodeStatus::Alive)).collect();
        let is_known = |one: &LabelSelector| nodes.iter().any(|(labels, _)| one.matches(labels));
        // A pause confines the update to its pilots, as --only does. Without it, the update waits for them.
        let pilots = policy.first.alternatives().filter(|_| request.pause && !view.is_partial);
        let unknown = only
            .alternatives()
            .chain(request.now_at.alternatives())
            .chain(pilots)
            .find(|(_, _, it)| !is_known(it));
        if let Some((_, _, unknown)) = unknown {
            return Err(ApplyError::NoSuchSite(unknown));
        }
        let record = records.get(&RecordKey::App(app.name.clone()));
        let (desired, is_paused) = (self.state.desired(), request.pause);
        let offline = desired.offline_sites();
        let labels: Vec<_> = nodes.iter().map(|(labels, _)| *labels).collect();
        offline.check_pilots(&policy.first, &labels, desired.site_titles())?;
        let skips_window = request.now.then_some(&request.now_at);
        let asked =
            UpdateRequest { policy, is_paused, skips_window, only, nodes: &nodes, offline, now };
        let update = self.updates.with(|rollouts| rollouts.plan(record, &app, &asked));
        let Some(mut update) = update else {
            let is_same =
                record.and_then(Record::app).is_some_and(|old| is_same_version(old, &app));
            if only.is_empty() || is_same {
                return Ok((app, None));
            }
            return Err(ApplyError::Unguarded(Unguarded::NothingOnTrial));
        };
        let runs_offline = update.sites.as_ref().is_some_and(|plan| !plan.offline.is_empty());
        if is_paused && runs_offline && update.only.is_empty() {
            return Err(ApplyError::Unguarded(Unguarded::NoSiteToPause));
        }
        let is_staged = update.is_staged();
        let at_once = |app: App, why: Unguarded| {
            // A mesh with older members stays operable. Otherwise, a guard that was asked for is never dropped.
            let is_asked = matches!(why, Unguarded::TooLarge) && *policy != UpdatePolicy::default();
            if request.pause || is_asked || is_staged {
                return Err(ApplyError::Unguarded(why));
            }
            let note =
                format!("all nodes take this change at once, without probe or rollback: {why}");
            Ok((app, Some(note)))
        };
        if !signer.takes_versions() {
            return at_once(app, Unguarded::OldClient);
        }
        if !counts_versions(mesh).await {
            return at_once(app, Unguarded::OldNodes(mesh.behind(wire::OPEN_RECORDS, now)));
        }
        let behind = if update.affected.is_empty() {
            Vec::new()
        } else {
            members_behind(mesh, wire::RELEASE_0_3).await
        };
        let mut note = changed_window(record, policy).map(String::from);
        if !behind.is_empty() {
            // Those nodes would never report on these components.
            let affected = std::mem::take(&mut update.affected);
            if !needs_trial(&app, &update) {
                return at_once(app, Unguarded::OnlyWiring(behind));
            }
            let names: Vec<&str> = affected.iter().map(|name| name.as_str()).collect();
            note = Some(format!(
                "these unchanged components are not probed: {}; these nodes are not known to run Wattle 0.3: {}",
                names.join(", "),
                listed(&behind)
            ));
        }
        if update.is_paused {
            update.canaries = self.updates.with(|rollouts| {
                rollouts.canaries(&app, &update, |id, spec| {
                    placed(&self.state, &self.replicas, &view, id, spec)
                })
            });
        }
        let update = Update { mesh: Some(mesh.mesh_id()), ..update };
        let updating = App { update: Some(Box::new(update)), ..app.clone() };
        let has_room = fits(&RecordBody::of_app(updating.clone()));
        if has_room { Ok((updating, note)) } else { at_once(app, Unguarded::TooLarge) }
    }
}

/// A note if `policy` changes the maintenance window of a declared app. The window is no part of a version, so no plan shows that.
fn changed_window(record: Option<&Record>, policy: &UpdatePolicy) -> Option<&'static str> {
    let update = record.and_then(Record::app)?.update.as_ref();
    let before = update.and_then(|update| update.policy.window.as_ref());
    (before != policy.window.as_ref()).then_some(match policy.window {
        Some(_) => {
            "the maintenance window has changed: from now on, new versions and values wait for it"
        }
        None => "the maintenance window is removed: sites no longer wait for it",
    })
}

/// Whether an app's `body` has room in one record.
pub(super) fn fits(body: &RecordBody) -> bool {
    wire::encode(body).is_ok_and(|all| all.len() <= MAX_UPDATE_BYTES)
}
