//! The API: HTTP and JSON on a Unix socket that only the node's owner can open, on a group socket if the node runs as
//! the machine's service, and optionally over the network with TLS and a token or key. The command line is its client, and
//! has no other access to the node.

mod auth;
mod caller;
mod credentials;
mod handlers;
mod hosts;
mod rules;
mod server;
mod socket_auth;
mod tcp;
mod uploads;
mod visibility;

pub(crate) use handlers::describe::nodes as describe_nodes;
pub use hosts::HostName;
pub(crate) use server::Socket;
pub(crate) use socket_auth::FROM_SOCKET;
pub(crate) use tcp::RemoteListener;
