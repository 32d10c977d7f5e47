//! The backend in a component: the node's interfaces. It is public only for the `handler!` macros.
//!
//! The linker drops unused imports, so they share one world. It keeps exports, so each handler has its own.

pub(crate) mod blobs;
pub mod http;
pub(crate) mod kv;
pub mod messages;
pub(crate) mod outbox;
#[cfg(feature = "passwords")]
pub(crate) mod passwords;
#[cfg(feature = "sql")]
pub(crate) mod sql;
mod streams;
pub mod timers;
pub mod websockets;

use crate::log::Level;
use crate::{Error, ErrorKind, Result};

wit_bindgen::generate!({
    path: [
        "wit/wasi-io-0.2.12",
        "wit/wasi-blobstore-0.2.0-draft",
        "wit/wasi-config-0.2.0-rc.1",
        "wit/wasi-logging-0.1.0-draft",
        "wit/wattle-messaging-0.1.0",
        "wit/wattle-requests-0.1.0",
        "wit/wattle-secrets-0.1.0",
        "wit/wattle-sql-0.1.0",
        "wit-draft2/wasi-keyvalue-0.2.0-draft2",
        "wit-draft2/wattle-keyvalue-0.1.0",
    ],
    inline: "package wattle:sdk-imports;
        world sdk-imports {
            include wasi:blobstore/imports@0.2.0-draft;
            include wasi:config/imports@0.2.0-rc.1;
            include wasi:logging/imports@0.1.0-draft;
            include wattle:keyvalue/imports@0.1.0;
            include wattle:messaging/imports@0.1.0;
            include wattle:requests/imports@0.1.0;
            include wattle:secrets/imports@0.1.0;
            include wattle:sql/imports@0.1.0;
        }",
    generate_all,
});

pub(crate) fn config(name: &str) -> Result<Option<String>> {
    use wasi::config::store;
    store::get(name).map_err(|(store::Error::Upstream(why) | store::Error::Io(why))| {
        Error::new(ErrorKind::Unavailable, why)
    })
}

pub(crate) fn secret(name: &str) -> Result<Option<Vec<u8>>> {
    use wattle::secrets::store;
    store::get(name)
        .map_err(|store::Error::Unavailable(why)| Error::new(ErrorKind::Unavailable, why))
}

pub(crate) fn log(level: Level, context: &str, message: &str) {
    use wasi::logging::logging;
    let level = match level {
        Level::Debug => logging::Level::Debug,
        Level::Info => logging::Level::Info,
        Level::Warn => logging::Level::Warn,
        Level::Error => logging::Level::Error,
    };
    logging::log(level, context, message);
}
