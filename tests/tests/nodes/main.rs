//! End-to-end tests of node processes, from the user's point of view.
//!
//! They are one binary, so that it is linked once, and so that the tests, which mostly wait, run concurrently.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod adapters;
mod all_sites;
mod api_tcp;
mod app_routes;
mod apply;
mod atomics;
mod audit;
mod authority_rotation;
mod backends;
mod background;
mod backup;
mod baseline;
mod blobs;
mod broker_sessions;
mod brokers;
mod bundles;
mod captured;
mod cells;
mod cells_from_afar;
mod clocks;
mod combinations;
mod commands;
mod counter;
mod damage;
mod databases;
mod detours;
mod dev;
mod discovery;
mod doctor;
mod each_side;
mod encrypted_backups;
mod exactly_once;
mod examples;
mod exit_status;
mod fallback;
mod file_moves;
mod followers;
mod full_disk;
mod full_receiver;
mod gateway;
mod growth;
mod grpc;
mod guarded_updates;
mod history;
mod http_clients;
mod http_proxy;
mod https;
mod import;
mod inbox_batches;
mod inference;
mod input;
mod integrations;
mod key_rotation;
mod languages;
mod late_records;
mod leaves;
mod lifecycle;
mod limits;
mod links;
mod logs;
mod lost_receivers;
mod machine;
mod manifests;
mod manual;
mod members;
mod message_log;
mod messages;
mod messages_at_sites;
mod metered;
mod migration_folders;
mod migrations;
mod missing_files;
mod nat;
mod neighbours;
mod networks;
mod old_backups;
mod operator_rights;
mod orphans;
mod outgoing_http;
mod parity;
mod per_site;
mod provider_settings;
mod providers;
mod proxy;
mod publisher_rotation;
mod registries;
mod rehearsal;
mod rehearsed;
mod released;
mod renewal;
mod replica_faults;
mod replica_operations;
mod request_reply;
mod retail;
mod returned_nodes;
mod revocations;
mod round_trips;
mod scaling;
mod secrets;
#[cfg(debug_assertions)]
mod sending;
mod shared_code;
mod shop;
mod site_health;
mod site_records;
mod site_stores;
mod site_updates;
mod sockets;
mod sql_adapters;
mod sql_replicas;
mod store_administration;
mod store_backups;
mod store_commands;
mod store_forks;
mod store_imports;
mod store_transfers;
mod stores;
mod streaming;
mod telemetry;
mod thin_line;
mod timers;
mod trust;
mod ui;
mod updates;
mod upgrade;
mod websockets;
