//! The PostgreSQL client, shared by the backends that use such a server.

mod address;
mod certificate;
pub(crate) mod connection;
pub(crate) mod connections;
pub(crate) mod endpoint;
pub(crate) mod failure;
mod login;
mod tls;
pub(crate) mod wire;

/// Maximum number of retries of a statement for one request.
pub(crate) const MAX_REPEATS: usize = 3;
