//! Administration of stores: locating, moving and copying them.

mod assignment;
mod check;
mod copy;
mod election;
mod file_departure;
mod group_lookup;
mod group_move;
mod holds;
mod home_lookup;
mod list;
mod missing_files;
mod move_recovery;
mod move_sender;
mod move_steps;
mod move_task;
mod propagation;
mod questions;
mod rebuild;
mod replica_sets;
mod requests;
mod restored_mesh;
mod sessions;
mod site_handover;
mod sweep;
mod take_over;
mod transfer_protocol;

use std::sync::Arc;

use tokio::sync::{Mutex, Notify};
use wattle_contracts::key::SigningKey;
use wattle_mesh_core::homes::HomeElection;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::state::NodeState;
use wattle_node_base::store_homes::StoreHomes;
use wattle_node_local::data_dir::DataDir;
use wattle_node_storage::state::{
    ArtifactStore, Database, KeyValueTables, KnownDamage, ProviderFiles,
};

pub use self::check::check_folder;
pub use self::check::check_stores;
pub use self::election::elect_homes;
pub use self::group_lookup::FoundReplicas;
pub use self::holds::end_holds;
pub use self::home_lookup::find_switched;
pub use self::missing_files::watch_files;
pub use self::move_recovery::recover_moves;
pub use self::rebuild::rebuild_sites;
pub use self::requests::{check_moves, keeps_date};
use self::sessions::StoreSessions;
pub use self::sweep::sweep_stores;
use crate::ProviderAccess;

/// Administers the stores of this node: lists, checks, repairs, moves, copies and deletes them.
pub struct StoreAdmin {
    state: Arc<NodeState>,
    refresher: Arc<StateRefresher>,
    pub(crate) providers: Arc<dyn ProviderAccess>,
    data_dir: DataDir,
    database: Database,
    keyvalue: KeyValueTables,
    artifacts: ArtifactStore,
    homes: Arc<StoreHomes>,
    known_damage: Arc<KnownDamage>,
    key: Arc<SigningKey>,
    provider_files: ProviderFiles,
    store_sessions: Arc<StoreSessions>,
    /// Held while this node's claims to homes change.
    election: Mutex<HomeElection>,
    /// Notified when a move or a deletion has changed the inputs of the election.
    election_due: Notify,
    /// Held during a repair that discards data. A second one would replay a log that the first has dropped.
    repair: Mutex<()>,
}

impl StoreAdmin {
    /// The administration of the stores in `data_dir`.
    #[expect(clippy::too_many_arguments, reason = "each handle is an argument of its own type")]
    pub fn new(
        state: Arc<NodeState>,
        refresher: Arc<StateRefresher>,
        providers: Arc<dyn ProviderAccess>,
        data_dir: DataDir,
        database: Database,
        keyvalue: KeyValueTables,
        artifacts: ArtifactStore,
        homes: Arc<StoreHomes>,
        known_damage: Arc<KnownDamage>,
        key: Arc<SigningKey>,
    ) -> Self {
        let provider_files = state.provider_files();
        Self {
            election: Mutex::new(HomeElection::new(state.id())),
            election_due: Notify::new(),
            repair: Mutex::default(),
            state,
            refresher,
            providers,
            data_dir,
            database,
            keyvalue,
            artifacts,
            homes,
            known_damage,
            key,
            provider_files,
            store_sessions: Arc::default(),
        }
    }
}
