//! `spin:key-value@3.0.0`, whose functions are `async` and which lists keys as a stream.

use std::future::ready;
use std::mem::take;
use std::pin::Pin;
use std::task::{Context, Poll};

use wasmtime::StoreContextMut;
use wasmtime::component::{
    Destination, FutureReader, Linker, StreamProducer, StreamReader, StreamResult, VecBuffer,
};
use wattle_runtime_wasi::StoreData;

use super::{Error, Handle, add_common, get_keys};
use crate::adapters::caller::Caller;
use crate::adapters::error::returned;
use crate::adapters::functions::{Functions, run_concurrently};
use crate::state::State;

pub(in crate::adapters) fn add(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut functions = Functions::concurrent(linker, "spin:key-value/key-value@3.0.0")?;
    add_common(&mut functions)?;
    functions.instance.func_wrap_concurrent(
        "[method]store.get-keys",
        |accessor, handle: (Handle,)| {
            Box::pin(async move {
                let mut caller = Caller::running(accessor);
                let listed = run_concurrently(&mut caller, handle, get_keys).await;
                let (keys, end) = match returned::<_, Error>(listed)? {
                    Ok(keys) => (KeyStream { keys, held: take(&mut caller.held) }, Ok(())),
                    Err(error) => (KeyStream::default(), Err(error)),
                };
                caller.release()?;
                accessor.with(|mut store| {
                    let keys = StreamReader::new(&mut store, keys)?;
                    let end = FutureReader::new(&mut store, ready(Ok::<_, wasmtime::Error>(end)))?;
                    Ok(((keys, end),))
                })
            })
        },
    )
}

/// Listed keys. They count towards the instance's memory until it has read them all.
#[derive(Default)]
struct KeyStream {
    keys: Vec<String>,
    held: usize,
}

impl StreamProducer<StoreData> for KeyStream {
    type Item = String;
    type Buffer = VecBuffer<String>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        mut store: StoreContextMut<'a, StoreData>,
        mut destination: Destination<'a, String, Self::Buffer>,
        _finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        if self.keys.is_empty() {
            State::of(store.data_mut())?.return_memory(take(&mut self.held));
            return Poll::Ready(Ok(StreamResult::Dropped));
        }
        destination.set_buffer(take(&mut self.keys).into());
        Poll::Ready(Ok(StreamResult::Completed))
    }
}
