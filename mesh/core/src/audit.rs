//! The delivery of audit logs from connected sites to the office: to which node, when, and how much.

mod delivery;
mod quota;

pub use delivery::{AuditDelivery, KeeperCandidate, keepers};
pub use quota::{AuditLimit, AuditQuota};
