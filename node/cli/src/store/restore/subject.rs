//! Finds in an app's history the migrations that an undo is about, and the version that fits the restored data.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use wattle_contracts::id::{ComponentId, LocalName};
use wattle_contracts::record::{
    App, Migration, RestoreAction, RestoreOrder, StoreInstance, VersionHealth,
};
use wattle_mesh_core::app_versions::is_same_version;
use wattle_mesh_core::restores::fits;
use wattle_node_api::{HistoryReply, VersionInfo};

use crate::versions;

/// The migrations of one undo.
pub(super) struct Subject {
    /// The version that is undone.
    pub(super) version: u64,
    /// The later versions that build on it.
    pub(super) successors: BTreeSet<u64>,
    /// The files that it has [added](RestoreOrder::added).
    pub(super) added: BTreeMap<LocalName, BTreeMap<String, String>>,
    /// The [files](RestoreOrder::files) of each store.
    pub(super) files: BTreeMap<LocalName, BTreeMap<String, String>>,
}

impl Subject {
    /// That of the earlier orders of `history` that are about the same migrations as `order`.
    pub(super) fn of_order(history: &HistoryReply, order: &RestoreOrder) -> Self {
        let alike = history.restore_orders.iter().filter(|one| one.added == order.added);
        let files = alike.map(|one| (one.store.name.clone(), one.files.clone())).collect();
        Self {
            version: order.version,
            successors: order.successors.clone(),
            added: order.added.clone(),
            files,
        }
    }

    /// The migrations that `version` has added to `store` alone.
    pub(super) fn of_store(
        history: &HistoryReply,
        store: &ComponentId,
        version: u64,
    ) -> Result<Self> {
        let (before, app) = step_to(history, store, version)?;
        let before = before.unwrap_or_else(|| App::new(store.app.clone()));
        let mut added = additions(&before, &app);
        added.retain(|name, _| *name == store.name);
        Self { version, successors: BTreeSet::new(), files: added.clone(), added }.including(store)
    }

    /// The migrations that `version` and its successors have added to `store` and the app's other stores.
    pub(super) fn of_version(
        history: &HistoryReply,
        store: &ComponentId,
        version: u64,
    ) -> Result<Self> {
        let (before, app) = step_to(history, store, version)?;
        let before = before.filter(|app| app.providers.contains_key(&store.name)).with_context(|| {
            format!("no version before {version} that has `{store}` is kept; see: wattle app history {}", store.app)
        })?;
        let mut added = additions(&before, &app);
        let mut files = added.clone();
        added.retain(|name, _| {
            before.providers.get(name).is_some_and(|spec| spec.kind.is_stateful())
        });

        let mut successors = BTreeSet::new();
        for info in history.versions.iter().rev().filter(|info| info.number > version) {
            let Some(later) = versions::app_of(info)? else { continue };
            // A revert or a correction does not build on it.
            if additions(&later, &app).is_empty() {
                successors.insert(info.number);
                for (name, first) in additions(&before, &later) {
                    files.entry(name).or_insert(first);
                }
            }
        }
        // The revert drops a store that is newer, and leaves its data alone.
        files.retain(|name, _| before.providers.contains_key(name));
        Self { version, successors, added, files }.including(store)
    }

    fn including(self, store: &ComponentId) -> Result<Self> {
        ensure!(
            !self.added.is_empty() && self.files.contains_key(&store.name),
            "version {} has added no migration to `{store}`; see: wattle app history {}",
            self.version,
            store.app
        );
        Ok(self)
    }
}

/// The version that fits the data after `order`, unless its sites get one already.
pub(super) fn version_for(history: &HistoryReply, order: &RestoreOrder) -> Result<Option<u64>> {
    let is_withdrawn = order.action == RestoreAction::Withdraw;
    let mut target = working_version(history, order)?;
    if target.is_none() && !is_withdrawn {
        target = newest(history, |_, app| fits(order, app))?;
    }

    if let Some(declared) = versions::current(history)?.filter(|app| fits(order, app)) {
        // The same command may have reverted another site alone, and a plain revert may have failed on the migrated data.
        let is_confined = declared.update.as_ref().is_some_and(|update| !update.only.is_empty());
        let health =
            history.versions.iter().find(|info| info.is_current).and_then(|info| info.health);
        let has_failed = matches!(
            health,
            Some(VersionHealth::Failed | VersionHealth::SomeSites | VersionHealth::MostSites)
        );
        let again = target.filter(|(_, app)| {
            health == Some(VersionHealth::Failed)
                || ((is_confined || has_failed) && is_same_version(app, &declared))
        });
        return Ok(again.map(|(number, _)| number));
    }

    let (number, _) = target.with_context(|| {
        format!(
            "no version that fits the restored data is kept; see: wattle app history {}",
            order.store.app
        )
    })?;
    Ok(Some(number))
}

/// The last version that has worked with the data to which `order` leads.
pub(super) fn working_version(
    history: &HistoryReply,
    order: &RestoreOrder,
) -> Result<Option<(u64, App)>> {
    let works = |info: &VersionInfo, app: &App| fits(order, app) && has_worked(info);
    if order.action == RestoreAction::Withdraw {
        return newest(history, |info, app| works(info, app) && info.number < order.version);
    }

    // An undone correction of an earlier version may have the reinstated files too.
    let restores = history.restores();
    let scope = StoreInstance { store: order.store.clone(), site: order.site.clone() };
    let mut others = restores.standing(&scope);
    others.retain(|one| one.action == RestoreAction::Withdraw && one.added != order.added);
    newest(history, |info, app| {
        works(info, app) && !others.iter().any(|one| one.is_declared_by(app))
    })
}

/// The last working version before `version` of the app of `store`, and that version itself.
fn step_to(
    history: &HistoryReply,
    store: &ComponentId,
    version: u64,
) -> Result<(Option<App>, App)> {
    let Some((_, app)) = newest(history, |info, _| info.number == version)? else {
        bail!(
            "`{0}` has no version {version}, or no longer keeps it; see: wattle app history {0}",
            store.app
        );
    };
    let before = newest(history, |info, _| info.number < version && has_worked(info))?;
    Ok((before.map(|(_, app)| app), app))
}

/// The migrations that `app` has and `before` lacks, by store.
fn additions(before: &App, app: &App) -> BTreeMap<LocalName, BTreeMap<String, String>> {
    let added_to = |name: &LocalName| {
        let mut added = app.migration_files(name).clone();
        added.retain(|path, checksum| {
            !Migration::is_among((path, &*checksum), before.migration_files(name))
        });
        (!added.is_empty()).then(|| (name.clone(), added))
    };
    app.providers.keys().filter_map(added_to).collect()
}

/// The newest kept version that `is_wanted`, with its number.
fn newest(
    history: &HistoryReply,
    is_wanted: impl Fn(&VersionInfo, &App) -> bool,
) -> Result<Option<(u64, App)>> {
    for info in &history.versions {
        if let Some(app) = versions::app_of(info)?.filter(|app| is_wanted(info, app)) {
            return Ok(Some((info.number, app)));
        }
    }
    Ok(None)
}

fn has_worked(version: &VersionInfo) -> bool {
    version.health != Some(VersionHealth::Failed)
}
