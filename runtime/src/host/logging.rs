//! `wasi:logging/logging` to the node's log.

use wasmtime::StoreContextMut;
use wasmtime::component::{HasSelf, Linker};
use wattle_runtime_wasi::StoreData;

use self::wasi::logging::logging::{self, Level};
use crate::host_services::LogLevel;
use crate::state::State;

wasmtime::component::bindgen!({
    path: "../contracts/wit/wasi-logging-0.1.0-draft",
    world: "wasi:logging/imports",
    imports: { default: trappable },
});

/// The version of the WIT that the bindings are generated from.
pub(super) const VERSION: &str = "0.1.0-draft";

pub(super) fn add(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    logging::add_to_linker::<_, HasSelf<_>>(linker, |data| data)?;
    // Guests in the wild also import it without a version, as the proposal was first published.
    linker.instance("wasi:logging/logging")?.func_wrap(
        "log",
        |mut store: StoreContextMut<'_, StoreData>,
         (level, context, message): (Level, String, String)| {
            logging::Host::log(store.data_mut(), level, context, message)
        },
    )
}

impl logging::Host for StoreData {
    fn log(&mut self, level: Level, context: String, message: String) -> wasmtime::Result<()> {
        let state = State::of(self)?;
        let level = match level {
            Level::Trace => LogLevel::Trace,
            Level::Debug => LogLevel::Debug,
            Level::Info => LogLevel::Info,
            Level::Warn => LogLevel::Warn,
            Level::Error => LogLevel::Error,
            Level::Critical => LogLevel::Critical,
        };
        state.log(level, &context, &message);
        state.count_host_call();
        Ok(())
    }
}
