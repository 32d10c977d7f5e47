//! The services of a node that keep its stores: their replicas, their administration, operators' access to their data, and
//! backups.
//!
//! It reaches open backends only through [`ProviderAccess`], so a change in the daemon or in `node/backends` does not
//! recompile it.

pub mod admin;
pub mod asides;
pub mod backup;
mod compression;
pub mod data_access;
pub mod each_side;
pub mod followers;
mod keys;
pub mod office_copies;
mod provider_access;
mod replica_files;
pub mod replicas;

pub use provider_access::ProviderAccess;
