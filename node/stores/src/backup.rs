//! Backups of a node's data folder, made while the node runs, and their restoration.
//!
//! A backup has the layout of the data folder, plus a marker file that lists each of its files with a digest. No node starts
//! on a folder with a marker, because it would reuse the sequences of its messages.

mod files;
mod folder;
mod kind;
mod make;
mod marker;
mod owner;
mod restore;
#[cfg(test)]
mod tests;

use anyhow::Result;
use wattle_node_api::Progress;

pub use self::files::has_digest;
pub use self::make::make;
pub use self::make::{check_database, make_of_stopped, with_stopped};
pub use self::restore::{OnDamage, restore};

/// The only place in a data folder that may take a backup: one that is encrypted from there. Backups skip it.
pub const BEFORE_ENCRYPTION: &str = ".tmp-before-encryption";

/// Receives progress. An error aborts the operation.
pub type OnProgress<'a> = dyn FnMut(Progress) -> Result<()> + 'a;
