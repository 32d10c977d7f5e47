//! Outbound calls during which the component keeps running: functions that are `async` in WIT.

use std::sync::Arc;

use tokio::task::JoinSet;
use wasmtime::component::{LinkerInstance, Val};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_runtime_wasi::StoreData;

use super::{Begun, ImportedFunction, begin, call};
use crate::state::State;

/// Defines `import` in its interface.
pub(in crate::bind) fn define(
    interface: &mut LinkerInstance<'_, StoreData>,
    import: Arc<ImportedFunction>,
) -> wasmtime::Result<()> {
    interface.func_new_concurrent(
        &import.function.clone(),
        move |accessor, _ty, arguments, results| {
            let import = Arc::clone(&import);
            Box::pin(async move {
                let (begun, place) = accessor.with(|mut store| {
                    let data = store.data_mut();
                    Ok::<_, CallError>((begin(data)?, State::of(data)?.under_way()))
                })?;
                // Limit concurrent calls, because each holds its arguments outside the component's memory.
                let _place = place.ok_or_else(|| too_many_outstanding(&begun))?;
                let answer = in_task(begun, import, arguments.to_vec(), results.len()).await?;
                results.iter_mut().zip(answer).for_each(|(result, value)| *result = value);
                Ok(())
            })
        },
    )
}

/// Runs [`call`] in its own task, which is aborted with this future. The callee may also be on an
/// asynchronous engine, and one of those can't run inside a future that another awaits.
async fn in_task(
    begun: Begun,
    import: Arc<ImportedFunction>,
    arguments: Vec<Val>,
    results: usize,
) -> Result<Vec<Val>, CallError> {
    let mut task = JoinSet::new();
    let called = Arc::clone(&import);
    task.spawn(async move {
        let mut answer = vec![Val::Bool(false); results];
        call(begun, &called, &arguments, &mut answer).await.map(|()| answer)
    });
    match task.join_next().await {
        Some(Ok(answer)) => answer,
        ended => {
            let message = format!("the call of `{}` was interrupted: {ended:?}", import.function);
            Err(CallError::new(ErrorKind::Internal, message))
        }
    }
}

fn too_many_outstanding((_, caller): &Begun) -> CallError {
    let message = format!(
        "{} exceeded its limit of {} concurrent calls, HTTP requests and object transfers per call",
        caller.id, caller.limits.outstanding
    );
    CallError::new(ErrorKind::Trapped, message)
}
