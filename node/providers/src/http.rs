//! `wasi:http`: outgoing requests of components, and HTTP messages between nodes.

pub mod forwarding_headers;
pub mod grpc;
pub mod http_client;
pub mod http_message;
pub mod outgoing;
