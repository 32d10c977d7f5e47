//! `async` functions, and results as streams. A stream starts once the whole result has arrived.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wasmtime::StoreContextMut;
use wasmtime::component::{
    Accessor, ComponentNamedList, Destination, FutureReader, Lift, Lower, StreamProducer,
    StreamReader, StreamResult, VecBuffer,
};
use wattle_contracts::provider::{SqlRows, SqlValue};
use wattle_runtime_wasi::StoreData;

use super::functions::{Body, Functions, begin};
use crate::state::State;

/// Maximum size of one call's waiting statements and unread rows, in bytes. They are in the host's memory.
const MAX_PENDING_BYTES: usize = 64 << 20;

#[derive(Debug, thiserror::Error)]
#[error(
    "its waiting SQL statements and unread rows exceed {} MiB: read or drop each result before running more statements",
    MAX_PENDING_BYTES >> 20
)]
struct TooMuchPending;

/// The rest of [`MAX_PENDING_BYTES`].
#[derive(Clone)]
pub(super) struct Budget(Arc<Semaphore>);

impl Budget {
    fn of(state: &mut State) -> Self {
        let full = || Self(Arc::new(Semaphore::new(MAX_PENDING_BYTES)));
        state.transactions().adapters.budget.get_or_insert_with(full).clone()
    }

    fn take(&self, bytes: usize) -> Result<OwnedSemaphorePermit, TooMuchPending> {
        let bytes = u32::try_from(bytes).map_err(|_| TooMuchPending)?;
        Arc::clone(&self.0).try_acquire_many_owned(bytes).map_err(|_| TooMuchPending)
    }
}

/// Converts a row, given the types of its columns.
type ConvertRow<R> = fn(&[String], Vec<SqlValue>) -> R;

impl Functions<'_> {
    /// Defines an `async` function, on an engine that has them.
    pub(super) fn concurrent<P, R>(&mut self, name: &str, body: Body<P, R>) -> wasmtime::Result<()>
    where
        P: ComponentNamedList + Lift + 'static,
        R: Lower + 'static,
    {
        if !self.has_concurrency {
            return Ok(());
        }
        self.instance.func_wrap_concurrent(name, move |store, arguments| {
            Box::pin(async move { Ok((run(store, body, arguments, |_| 0).await?.0,)) })
        })
    }

    /// Defines an `async` query that returns its columns, a stream of rows, and a future of its outcome.
    pub(super) fn streaming<P, C, R, E>(
        &mut self,
        name: &str,
        body: Body<P, Result<SqlRows, E>>,
        columns: fn(Vec<String>, &[String]) -> Vec<C>,
        convert: ConvertRow<R>,
    ) -> wasmtime::Result<()>
    where
        P: ComponentNamedList + Lift + 'static,
        C: Lower + 'static,
        R: Lower + Lift + 'static,
        E: Lower + Lift + 'static,
    {
        if !self.has_concurrency {
            return Ok(());
        }
        self.instance.func_wrap_concurrent(name, move |store, arguments| {
            Box::pin(async move {
                let (found, _held) = run(store, body, arguments, size_of_rows).await?;
                let SqlRows { columns: names, types, rows } = match found {
                    Ok(found) => found,
                    Err(error) => return Ok((Err(error),)),
                };
                let columns = columns(names, &types);
                let rows = RowStream { types, rows: rows.into_iter(), convert, _held };
                store.with(|mut store| {
                    let rows = StreamReader::new(&mut store, rows)?;
                    let done = std::future::ready(wasmtime::Result::<Result<(), E>>::Ok(Ok(())));
                    Ok((Ok((columns, rows, FutureReader::new(&mut store, done)?)),))
                })
            })
        })
    }
}

fn size_of_rows<E>(found: &Result<SqlRows, E>) -> usize {
    found.iter().flat_map(|found| found.rows.iter().flatten()).map(SqlValue::size).sum()
}

/// Runs a body, and takes the `size` of its result from the budget.
async fn run<P, R: Send + 'static>(
    store: &Accessor<StoreData>,
    body: Body<P, R>,
    arguments: P,
    size: fn(&R) -> usize,
) -> wasmtime::Result<(R, OwnedSemaphorePermit)> {
    let work = store.with(|mut store| begin(store.data_mut(), body, arguments))?;
    let budget = store.with(|mut store| State::of(store.data_mut()).map(Budget::of))?;
    let waiting = budget.take(work.bytes)?;
    // In a task, which is aborted with this future. The instance polls nothing during a blocking import, which may wait for
    // this statement, and a component that acts as the provider can't run inside this one's event loop.
    let running = wasmtime_wasi::runtime::spawn(async move {
        let result = work.future.await;
        drop(waiting);
        budget.take(size(&result)).map(|held| (result, held))
    });
    Ok(running.await?)
}

struct RowStream<R> {
    types: Vec<String>,
    rows: std::vec::IntoIter<Vec<SqlValue>>,
    convert: ConvertRow<R>,
    _held: OwnedSemaphorePermit,
}

impl<R: Send + Sync + 'static> StreamProducer<StoreData> for RowStream<R> {
    type Item = R;
    type Buffer = VecBuffer<R>;

    fn poll_produce<'a>(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        store: StoreContextMut<'a, StoreData>,
        mut destination: Destination<'a, R, VecBuffer<R>>,
        _finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let Self { types, rows, convert, .. } = self.get_mut();
        let wanted = rows.by_ref().take(destination.remaining(store)?.unwrap_or(1));
        destination.set_buffer(wanted.map(|row| convert(types, row)).collect::<Vec<_>>().into());
        let is_over = rows.as_slice().is_empty();
        Poll::Ready(Ok(if is_over { StreamResult::Dropped } else { StreamResult::Completed }))
    }
}
