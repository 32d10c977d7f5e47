//! The history of one record key.

use std::collections::BTreeSet;

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{App, AppVersion, Record, RecordBody, RecordKey, VersionHealth};
use wattle_mesh_core::app_versions::VersionHistory;
use wattle_node_api::{Change, HistoryReply, VersionInfo};
use wattle_node_base::restores;
use wattle_node_base::state::NodeState;

use crate::apps::signer;
use crate::deploy::{Deployer, counts_versions};

pub(super) async fn history(
    state: &NodeState,
    deployer: &Deployer,
    key: &RecordKey,
) -> HistoryReply {
    let mesh = state.mesh();
    // This may wait, so do it before reading the records.
    let has_versions = match mesh.filter(|_| matches!(key, RecordKey::App(_))) {
        Some(mesh) => counts_versions(mesh).await,
        None => false,
    };
    let records = mesh.map(|mesh| mesh.records()).unwrap_or_default();
    let rights = mesh.map(|mesh| mesh.rights());
    let by = |writer| signer(writer, &records, rights.as_deref());
    let change = |record: &Record| change(record, by(record.declared().writer));
    let versions = match key {
        RecordKey::App(app) if has_versions => Some(records.versions(app)),
        _ => None,
    };
    let listed = |all: &VersionHistory| -> Vec<VersionInfo> {
        let timeline = all.timeline();
        let current = all.current.iter().map(|version| (version, true));
        let all = current.chain(all.earlier.iter().rev().map(|version| (version, false)));
        let info = |(version, is_current): (&AppVersion, bool)| {
            let health = match key {
                RecordKey::App(app) if is_current => deployer.health_of(app),
                _ => timeline.health(version.number),
            };
            version_info(version, is_current, health, by(declared(version).writer))
        };
        all.map(info).collect()
    };
    let restores = mesh.map(restores::read).unwrap_or_default();
    let is_asked = |store: &ComponentId| matches!(key, RecordKey::App(app) if *app == store.app);
    let reported = restores.reported().filter(|one| is_asked(&one.store));
    HistoryReply {
        key: key.to_string(),
        current: records.get(key).map(change),
        lost: records.lost(key).map(change).collect(),
        held_back: records.held_back().filter(|held| held.key == *key).map(change).collect(),
        version: versions.as_ref().map(VersionHistory::number),
        versions: versions.as_ref().map(listed).unwrap_or_default(),
        unmigrated: match key {
            RecordKey::App(app) => deployer.unmigrated(app),
            _ => BTreeSet::new(),
        },
        restore_orders: restores.orders().filter(|one| is_asked(&one.store)).cloned().collect(),
        restore_reports: reported.map(|one| restores.report(one)).collect(),
        store_deletions: restores.deletions().all().filter(|one| is_asked(&one.store)).collect(),
    }
}

fn change(record: &Record, by: String) -> Change {
    let body = match (record.app(), &record.body) {
        (_, RecordBody::Tombstone) => None,
        (Some(app), _) => app_body(app),
        (None, body) => serde_json::to_value(body).ok(),
    };
    Change {
        at_millis: record.declared().at.written().0,
        counter: record.declared().at.counter,
        writer: record.declared().writer,
        by,
        is_delete: record.is_tombstone(),
        body,
    }
}

/// The time and author of a version, which a later move of a store does not change.
fn declared(version: &AppVersion) -> wattle_contracts::record::Version {
    version.record.as_deref().map_or(version.declared, Record::declared)
}

fn version_info(
    version: &AppVersion,
    is_current: bool,
    health: Option<VersionHealth>,
    by: String,
) -> VersionInfo {
    let app = version.record.as_deref().and_then(Record::app);
    let components = app.into_iter().flat_map(|app| &app.components);
    VersionInfo {
        number: version.number,
        is_current,
        health,
        at_millis: declared(version).at.written().0,
        writer: declared(version).writer,
        by,
        artifacts: components.map(|(name, spec)| (name.clone(), spec.digest)).collect(),
        body: app.and_then(app_body),
    }
}

/// An app in the canonical form for operators, regardless of its signed encoding.
fn app_body(app: &App) -> Option<serde_json::Value> {
    serde_json::to_value(RecordBody::App(Box::new(app.clone()))).ok()
}
