//! The contents of a node's data folder: the database, artifacts and the audit log.
//!
//! Nothing here knows the running node. An operation that reports success is on disk.

pub mod audit;
pub mod cost;
pub mod polling;
pub mod rotation;
pub mod state;
