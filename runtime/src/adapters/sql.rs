//! The SQL interfaces of Spin and wasmCloud, on the sessions of `wattle:sql`.
//!
//! The types are generated from the makers' WIT. The functions are [defined by name](functions), so that one body serves
//! all versions of a function, both blocking and `async`.

mod connection;
mod counters;
mod dates;
mod functions;
mod literals;
mod postgres;
mod postgres_older;
mod postgres_values;
mod server_error;
mod sqlite;
#[cfg(feature = "wasi-0-3")]
mod streaming;
mod wasmcloud;
mod wasmcloud_values;

use wattle_runtime_wasi::{HostInterface, interfaces};

pub(crate) use self::connection::CallState;

mod wit {
    wasmtime::component::bindgen!({
        path: "wit",
        interfaces: "
            import fermyon:spin/postgres;
            import fermyon:spin/rdbms-types@2.0.0;
            import spin:postgres/postgres@3.0.0;
            import spin:postgres/postgres@4.1.0;
            import spin:sqlite/sqlite@3.0.0;
            import wasmcloud:postgres/types@0.1.1-draft;
            import wasmcloud:postgres/types@0.2.0;
        ",
    });
}

/// The interfaces that have blocking functions. The engine for WASI 0.3 also gets their `async` ones.
pub(super) const INTERFACES: &[HostInterface] = interfaces! {
    "fermyon:spin/postgres" "2.0.0" => postgres::add_2;
    "fermyon:spin/postgres" "" => postgres::add_1;
    "fermyon:spin/sqlite" "2.0.0" => sqlite::add_2;
    "fermyon:spin/sqlite" "" => sqlite::add_1;
    "spin:postgres/postgres" "3.0.0" => postgres::add_3;
    "spin:postgres/postgres" "4.0.0" => |l| postgres::add_4(l, "4.0.0");
    "spin:postgres/postgres" "4.1.0" => |l| postgres::add_4(l, "4.1.0");
    "spin:postgres/postgres" "4.2.0" => |l| postgres::add_4(l, "4.2.0");
    "spin:sqlite/sqlite" "3.0.0" => |l| sqlite::add_3(l, "3.0.0");
    "spin:sqlite/sqlite" "3.1.0" => |l| sqlite::add_3(l, "3.1.0");
    "wasmcloud:postgres/prepared" "0.1.1-draft" => wasmcloud::add_prepared;
    "wasmcloud:postgres/query" "0.1.1-draft" => wasmcloud::add_query;
};

/// The interfaces that have only `async` functions.
#[cfg(feature = "wasi-0-3")]
pub(super) const ASYNC_INTERFACES: &[HostInterface] = interfaces! {
    "wasmcloud:postgres/prepared" "0.2.0" => wasmcloud::version_2::add_prepared;
    "wasmcloud:postgres/query" "0.2.0" => wasmcloud::version_2::add_query;
};
