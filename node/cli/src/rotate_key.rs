//! `wattle rotate-key`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use wattle_node_local::data_dir::DataDir;
use wattle_node_storage::rotation;

use super::output::print;

/// Gives a stopped node a new key; its data and rights stay. The old key is invalid as soon as the
/// other nodes hear of it, when this one starts again.
#[derive(Args)]
pub(super) struct RotateKey {
    /// The node's data folder.
    #[arg(long, value_name = "FOLDER", default_value_os_t = DataDir::default_root())]
    data: PathBuf,
}

impl RotateKey {
    pub(super) fn run(self) -> Result<()> {
        let rotated = rotation::rotate(&self.data)?;
        let (former, node) = (rotated.former, rotated.node);
        print(&format!("{node}\n"))?;
        // On standard error, so that the id alone can be piped.
        eprintln!(
            "{former} is {node} from now on; start it as ever (wattle up), and the others hear of it. \
             Until then the old key is as good as before"
        );
        if rotated.was_renewer {
            eprintln!(
                "its right to renew certificates does not pass on: wattle mesh renewer {node} (with the \
                 mesh's key)"
            );
        }
        Ok(())
    }
}
