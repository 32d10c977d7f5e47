//! Reads the orders to restore stores, and the reports on them, from a node's records.

use std::cell::LazyCell;

use futures::future::BoxFuture;
use wattle_contracts::id::AppName;
use wattle_contracts::record::{App, Record, RecordKey, RestoreOrder, StoreInstance};
use wattle_mesh_core::restores::{Restores, Signer, Startability};
use wattle_mesh_net::Mesh;

/// Checks the version of an app that follows a restore.
pub trait StartCheck: Send + Sync {
    /// Whether the version that fits the data of `instance` after `order` can start. It returns within a few seconds.
    fn check<'a>(
        &'a self,
        mesh: &'a Mesh,
        instance: &'a StoreInstance,
        order: &'a RestoreOrder,
    ) -> BoxFuture<'a, Startability>;
}

/// The orders, with the reports that count by the roster.
pub fn read(mesh: &Mesh) -> Restores {
    let records = mesh.records();
    // Most meshes have no report.
    let roster = LazyCell::new(|| mesh.roster());
    let signer = |key| {
        let node = mesh.present(key);
        Some(Signer { node, labels: roster.member(node)?.labels() })
    };

    let mut restores = Restores::of(records.iter());
    for record in records.iter() {
        restores.add_reports(record, signer, |key| records.get(key));
    }
    restores
}

/// The newest version of `app`, which this node may not run yet; an empty one if it is not declared.
pub fn newest_version(mesh: &Mesh, app: &AppName) -> App {
    let records = mesh.records();
    let declared = records.get(&RecordKey::App(app.clone())).and_then(Record::app);
    declared.cloned().unwrap_or_else(|| App::new(app.clone()))
}
