//! Joins the mesh and the runtime into one process, and has the `wattle` command line.
//!
//! Called by operators, through the binary. It never decides who is alive, which record wins or
//! where a call goes (`wattle_mesh::core` does), and never touches a Wasm engine itself
//! (`wattle_runtime` does).
//!
//! Its folders stand on each other, and none imports from one above it:
//!
//! - `cli`: the commands;
//! - `ui`: the page that one of them serves;
//! - `daemon`: the life of a node's process;
//! - `api`: what operators ask of a node, and its client;
//! - `stores`, `secrets`, `scheduler`, `timers`, `updates`, `deploy`: what a node does with apps; `gateway`: HTTP from
//!   outside the mesh; `exporters`: what Prometheus and collectors of telemetry are told;
//! - `calls`: where a call goes, and the node that makes and answers it;
//! - `apps`, `providers`, `telemetry`, `audit`, `state`: what a node is made of, and works without one.

mod api;
mod apps;
mod audit;
mod backup;
mod calls;
pub mod cli;
mod daemon;
mod data_dir;
mod deploy;
mod exporters;
mod gateway;
mod input;
mod memory;
mod node_process;
mod pace;
mod providers;
mod rotation;
mod scheduler;
mod secrets;
mod settings;
mod state;
mod stores;
mod telemetry;
mod threads;
mod timers;
mod timestamp;
mod ui;
mod updates;
mod user_keys;
mod wired;
