//! The tables and columns that the new migrations of a version would drop.

use std::fmt;

use anyhow::Result;
use serde::Serialize;
use wattle_contracts::id::LocalName;
use wattle_contracts::provider::{MigrationDrop, SqlDialect};
use wattle_contracts::record::{Migrations, VersionHealth};
use wattle_node_api::HistoryReply;

use super::SignedApp;
use super::migrations::migration_sets;
use crate::versions;

/// A drop in a database of a provider.
#[derive(Serialize)]
pub(crate) struct PlannedDrop {
    provider: LocalName,
    #[serde(flatten)]
    drop: MigrationDrop,
}

impl fmt::Display for PlannedDrop {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "provider `{}`: {}", self.provider, self.drop)
    }
}

/// The drops in the migrations that `app` adds to those of its `history`.
pub(crate) fn planned_drops(app: &SignedApp, history: &HistoryReply) -> Result<Vec<PlannedDrop>> {
    let mut planned = Vec::new();
    for (name, dialect, files) in migration_sets(app)? {
        let states = possible_states(name, history)?;
        // A new embedded database is empty, unlike one on a server.
        let states = match dialect {
            SqlDialect::Postgres if states.is_empty() => vec![None],
            _ => states,
        };

        let mut drops = Vec::new();
        for drop in states.iter().flat_map(|applied| files.drops(applied.as_ref())) {
            if !drops.contains(&drop) {
                drops.push(drop);
            }
        }
        planned.extend(drops.into_iter().map(|drop| PlannedDrop { provider: name.clone(), drop }));
    }
    Ok(planned)
}

/// The migrations that a database of `provider` may have: those of any version since the last healthy one.
fn possible_states(
    provider: &LocalName,
    history: &HistoryReply,
) -> Result<Vec<Option<Migrations>>> {
    let mut states = Vec::new();
    for version in &history.versions {
        let Some(app) = versions::app_of(version)? else { continue };
        let Some(spec) = app.providers.get(provider) else { continue };
        states.push(spec.migrations.clone());
        let has_failed = version.is_current && history.unmigrated.contains(provider);
        let is_healthy =
            matches!(version.health, Some(VersionHealth::Healthy | VersionHealth::MostSites));
        if is_healthy && !has_failed {
            break;
        }
    }
    states.dedup();
    Ok(states)
}
