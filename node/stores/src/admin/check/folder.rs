//! The integrity check of everything that a data folder stores, whether its node runs or not.

use std::collections::BTreeSet;

use anyhow::Result;
use wattle_contracts::id::AppName;
use wattle_node_api::Findings;
use wattle_node_base::holds::missing_files;
use wattle_node_base::store_homes::StoreHomes;
use wattle_node_local::data_dir::{self, DataDir};
use wattle_node_local::store_report::Damage;
use wattle_node_providers::backends::check_files;
use wattle_node_storage::state::{
    ARTIFACTS, ArtifactStore, DATABASE, Database, IsCancelled, ProviderFiles,
};

use super::replicas::wrong_files;
use crate::replica_files::{mismatched_replicas, unsound_copies};

/// Whether `store` belongs to `app`; without an app, every store does.
pub(super) fn is_of(store: &str, app: Option<&AppName>) -> bool {
    app.is_none_or(|app| store.split_once('/').is_some_and(|(of, _)| of == app.as_str()))
}

/// The key-value stores whose home this node is or was, also those of which no row is readable.
pub(super) fn key_value_stores(data_dir: &DataDir) -> Result<BTreeSet<String>> {
    let here = data_dir::node_id(&data_dir.known_node_key()?);
    let files = ProviderFiles::new(data_dir.providers());
    let stores = StoreHomes::open(data_dir.homes()).stores_on(here).into_iter();
    Ok(stores.filter(|store| !files.of(store).exists()).map(|store| store.to_string()).collect())
}

/// Checks a folder on which no node runs: its data, and that the files of its replicas belong to their logs. Blocks.
pub fn check_folder(
    data_dir: &DataDir,
    database: &Database,
    app: Option<&AppName>,
    is_cancelled: &IsCancelled,
) -> Result<Findings> {
    let mut findings = check_data(data_dir, database, app, is_cancelled)?;
    let damage = mismatched_replicas(data_dir, database).map(|found| {
        let all =
            found.iter().map(|(name, why)| wrong_files(&name.storage.to_string(), why, false));
        all.filter(|damage| is_of(&damage.store, app)).collect()
    });
    findings.add(DATABASE, damage);
    Ok(findings)
}

/// Reads all stored data, or that of one app, and compares it with its checksums. Blocks.
pub(super) fn check_data(
    data_dir: &DataDir,
    database: &Database,
    app: Option<&AppName>,
    is_cancelled: &IsCancelled,
) -> Result<Findings> {
    let mut findings = Findings::default();
    let known = key_value_stores(data_dir)?;
    let damage = database.inspect(&**is_cancelled).map(|inspection| {
        findings.checked.extend(inspection.stores.iter().cloned());
        inspection.damage(&known)
    });
    findings.add(DATABASE, damage);
    let files = ProviderFiles::new(data_dir.providers());
    let unsound = unsound_copies(database);
    for store in files.providers()? {
        let name = store.to_string();
        if is_of(&name, app) && !unsound.contains(&store) {
            findings.add(&name, check_files(&name, &files.of(&store), is_cancelled));
            findings.checked.insert(name);
        }
    }
    for (store, loss) in missing_files(data_dir)? {
        let remedy = format!(
            "stop the node and put the files back, or accept what is there: wattle store repair {store}; wattle store \
             restore can then load a backup"
        );
        let problem = loss.to_string();
        findings.damaged.push(Damage { remedy, ..Damage::lost(&store.to_string(), problem) });
    }
    if is_of(ARTIFACTS, app) {
        findings.add(ARTIFACTS, ArtifactStore::open(data_dir.artifacts())?.check(&**is_cancelled));
    }
    findings.checked.retain(|store| is_of(store, app));
    findings.damaged.retain(|damage| is_of(&damage.store, app));
    Ok(findings)
}
