//! `wasi:config/store` over the configuration of the component.

use wasmtime::component::{HasSelf, Linker};
use wattle_runtime_wasi::StoreData;

use self::wasi::config::store;
use crate::state::State;

wasmtime::component::bindgen!({
    path: "../contracts/wit/wasi-config-0.2.0-rc.1",
    world: "wasi:config/imports",
    imports: { default: trappable },
});

/// The version of the WIT that the bindings are generated from.
pub(super) const VERSION: &str = "0.2.0-rc.1";

pub(super) fn add(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    store::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

impl store::Host for StoreData {
    fn get(&mut self, key: String) -> wasmtime::Result<Result<Option<String>, store::Error>> {
        Ok(Ok(State::of(self)?.actor().config.get(&key).cloned()))
    }

    fn get_all(&mut self) -> wasmtime::Result<Result<Vec<(String, String)>, store::Error>> {
        let config = State::of(self)?.actor().config.iter();
        Ok(Ok(config.map(|(key, value)| (key.clone(), value.clone())).collect()))
    }
}
