//! `wattle node rotate-key`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use wattle_node_local::data_dir::DataDir;
use wattle_node_storage::rotation;
use wattle_node_stores::backup::check_database;

use super::output::print;

/// Give a stopped node a new key; it keeps its data and rights. The old key becomes invalid when the node restarts
/// and the others learn of the change.
#[derive(Args)]
pub(super) struct RotateKey {
    /// The node's data folder.
    #[arg(long, value_name = "FOLDER", default_value_os_t = DataDir::default_root())]
    data: PathBuf,
}

impl RotateKey {
    pub(super) fn run(self) -> Result<()> {
        check_database(&DataDir::open(&self.data)?)?;
        let rotated = rotation::rotate(&self.data)?;
        let (former, node) = (rotated.former, rotated.node);
        print(&format!("{node}\n"))?;
        // On standard error, so that the id alone can be piped.
        eprintln!(
            "{former} is {node} from now on; start it as usual (wattle up) to notify the other \
             nodes. Until then the old key remains valid"
        );
        if rotated.was_renewer {
            eprintln!(
                "its right to renew certificates is not transferred: wattle mesh renewer {node} \
                 (with the mesh's key)"
            );
        }
        Ok(())
    }
}
