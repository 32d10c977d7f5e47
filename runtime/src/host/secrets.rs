//! `wattle:secrets/store`, backed by the node's secrets.

use wasmtime::component::{HasSelf, Linker};
use wattle_runtime_wasi::StoreData;

use self::wattle::secrets::store;
use crate::state::State;

wasmtime::component::bindgen!({
    path: "../contracts/wit/wattle-secrets-0.1.0",
    world: "wattle:secrets/imports",
    imports: { default: async | trappable },
});

/// The version of the WIT that the bindings are generated from.
pub(super) const VERSION: &str = "0.1.0";

pub(super) fn add(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    store::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

/// The outer error traps the component. The inner one is returned to it.
type Outcome<T> = wasmtime::Result<Result<T, store::Error>>;

impl store::Host for StoreData {
    async fn get(&mut self, name: String) -> Outcome<Option<Vec<u8>>> {
        let state = State::of(self)?;
        let context = state.outbound()?.pass().await?;
        let actor = state.actor();
        let secret = actor.host_services.secret(context, &actor.id, &name).await;
        Ok(secret
            .inspect_err(|why| state.context().note_outage(why))
            .map_err(store::Error::Unavailable))
    }
}
