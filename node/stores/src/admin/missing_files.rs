//! Notes the files of this node's unreplicated stores, and stops the use of a store that has lost any.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::ComponentId;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::stores::OtherHome;
use wattle_node_base::holds::Survey;
use wattle_node_storage::state::note_damage;

use super::StoreAdmin;

/// The interval of surveys. It is shortest after a new store was opened, whose first write creates its files.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
const MAX_INTERVAL: Duration = Duration::from_secs(5);

/// The number of homes for which those intervals hold. They grow with more, so that the processor's load does not.
const HOMES_PER_INTERVAL: usize = 50;

/// Surveys the files of unreplicated stores until `stop`, and once more then.
pub async fn watch_files(stores: Arc<StoreAdmin>, stop: CancellationToken) {
    let mut interval = MIN_INTERVAL;
    let mut stretch = 1_u32;
    let mut reported = BTreeSet::new();
    while !stop.is_cancelled() {
        tokio::select! {
            () = stop.cancelled() => {}
            () = sleep(interval * stretch) => interval = MAX_INTERVAL.min(interval * 2),
            () = stores.state.holds().survey_due(), if interval > MIN_INTERVAL => {
                interval = MIN_INTERVAL;
                continue;
            }
        }

        let surveyed = Arc::clone(&stores);
        let homes = spawn_blocking(move || surveyed.survey_files()).await.unwrap_or(0);
        stretch = u32::try_from(homes.div_ceil(HOMES_PER_INTERVAL)).unwrap_or(1).max(1);

        let missing = stores.state.holds().missing();
        if missing != reported {
            missing.difference(&reported).for_each(|store| stores.providers.close_store(store));
            // The background check logs and publishes the change.
            note_damage();
            stores.state.wake_scheduler();
            reported = missing;
        }
    }
}

impl StoreAdmin {
    /// Brings the ledger up to date for a check, and releases the stores whose files are back. Blocks.
    pub(super) fn review_files(&self) {
        self.survey_files();
        let missing = self.state.holds().missing();
        if !missing.is_empty() {
            // Open connections lead to the lost files.
            missing.iter().for_each(|store| self.providers.close_store(store));
            self.state.holds().review_files();
            self.state.wake_scheduler();
        }
    }

    /// Returns the number of this node's homes.
    fn survey_files(&self) -> usize {
        let desired = self.state.published();
        let known = self.state.holds().read(|ledger| ledger.files.clone());
        let homes = self.state.own_homes();
        let count = homes.len();

        let mut survey = Survey::default();
        let mut to_read = known.values().clone();
        for home in homes {
            let Ok(Target::Provider(spec)) = desired.target(&home.store) else { continue };
            if spec.replication.is_some() || self.has_joined_replicas(&home.store) {
                continue;
            }

            if !spec.kind.is_key_value() {
                survey.homes.push(home);
            } else if known.values().contains(&home.store) && !known.is_missing(&home.store) {
                to_read.remove(&home.store);
            } else {
                to_read.insert(home.store);
            }
        }
        for store in to_read {
            if let Ok(has_values) = self.keyvalue.has_values_now(&store.to_string()) {
                survey.values.push((store, has_values));
            }
        }

        // A declaration of replicas is not enough: a group must not be founded on missing files.
        let noted = known.folders().keys().chain(known.values());
        let replicas: Vec<ComponentId> =
            noted.filter(|store| self.has_joined_replicas(store)).cloned().collect();
        let view = self.state.view().unwrap_or_default();
        let copies = known.unused_losses(|store| {
            let home = view.node(self.home_of(&desired, store)?).filter(|home| !home.is_self)?;
            Some(OtherHome {
                status: home.status,
                runs: &home.runs,
                is_from_summary: home.from_summary,
            })
        });
        survey.ended = copies.chain(&replicas).cloned().collect();
        self.state.holds().survey_files(&survey);

        // Replicas prove their own data, and nothing would keep their ids current.
        replicas.iter().for_each(|store| self.provider_files.clear_id(store));
        count
    }

    fn has_joined_replicas(&self, store: &ComponentId) -> bool {
        let replicas = self.providers.replicas();
        replicas.has(store)
            || replicas.has_retired(store)
            || self.providers.each_side().has_data(store).unwrap_or(false)
    }
}
