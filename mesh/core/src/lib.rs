//! Every decision of the mesh, as plain state machines.
//!
//! Nothing in here opens a socket or a file, reads a clock or draws a random number by itself:
//! time comes in as [`time::Time`] or [`wattle_contracts::trust::UnixMillis`], randomness as a
//! generator that the caller owns. So the code that decides on a real node is, byte for byte,
//! the code that decides in the simulator, and a run can be repeated from its seed. No decision
//! depends on the order in which a hash map is walked.
//!
//! Called by the driver of the network (`wattle_mesh_net`), by the node's scheduler and by the simulator.

pub mod admission;
pub mod alerts;
pub mod app_versions;
pub mod audit;
pub mod authorization;
pub mod backlog;
pub mod bundles;
pub mod cells;
pub mod clock;
pub mod consensus;
pub mod custodians;
pub mod declare;
pub mod deployment;
pub mod desired_state;
pub mod drain;
pub mod error_texts;
pub mod fault_tolerance;
pub mod following;
pub mod gateways;
pub mod gossip;
pub mod grants;
pub mod health;
pub mod hole_punching;
pub mod homes;
pub mod invoke;
pub mod keepalive;
pub mod line;
pub mod links;
pub mod live_nodes;
pub mod local_health;
pub mod membership;
pub mod merge;
pub mod migrations;
pub mod mux;
pub mod names;
pub mod node;
pub mod offline;
pub mod outbox;
pub mod outcomes;
pub mod pacer;
pub mod patch;
pub mod placement;
pub mod problems;
pub mod publishers;
pub mod rate_limiter;
pub mod reconciler;
pub mod records;
pub mod redial;
pub mod renewal;
pub mod replicator;
pub mod reservations;
pub mod restores;
pub mod rights;
pub mod rollout;
pub mod roster;
pub mod routes;
pub mod routing;
pub mod scaling;
pub mod sites;
pub mod slow_links;
pub mod statement;
pub mod stores;
pub mod time;
pub mod timers;
mod token_bucket;
pub mod transfers;
pub mod upgrade;
pub mod versions;
