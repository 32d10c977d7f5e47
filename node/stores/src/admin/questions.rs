//! Operators' queries about a node's stores.

use std::future::{pending, ready};
use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt as _, Stream, StreamExt as _, stream};
use serde::Serialize;
use tokio::sync::mpsc;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::StoreInstance;
use wattle_mesh_net::BodyStream;
use wattle_node_api::{
    AssignStatus, CheckStatus, ContinueStatus, ContinueWith, CopyStatus, DeleteStatus, MoveStatus,
    OpenStatus, STORES_OF_ALL,
};
use wattle_node_base::question::{Question, json_line};

use super::StoreAdmin;

impl StoreAdmin {
    /// Lists this node's stores of an app, or of all apps for [`STORES_OF_ALL`].
    pub fn answer_stores(self: &Arc<Self>, question: &Question) -> BodyStream {
        let (stores, target) = (Arc::clone(self), question.target.clone());
        let is_all = target.to_string() == STORES_OF_ALL;
        let wanted = move |store: &ComponentId| is_all || store.app == target.app;
        // Counting is slow, and the response must begin before it ends.
        lines(stream::once(async move { stores.stores_here(wanted).await }).flat_map(|stores| {
            let lines = match stores {
                Ok(stores) => stores.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(internal(&error))],
            };
            stream::iter(lines)
        }))
    }

    /// Checks the stores of an app, or all data for [`STORES_OF_ALL`].
    pub fn answer_check(self: &Arc<Self>, question: &Question) -> BodyStream {
        let (stores, target) = (Arc::clone(self), question.target.clone());
        let app = (target.to_string() != STORES_OF_ALL).then_some(target.app);
        lines(stream::once(
            async move { Ok(CheckStatus::from(stores.check_for_operator(app).await)) },
        ))
    }

    /// Repairs a store, and reports the damage that is left.
    pub fn answer_repair(self: &Arc<Self>, question: &Question) -> BodyStream {
        let (stores, store) = (Arc::clone(self), question.target.clone());
        run_to_end(async move { stores.repair_store(store).await }, CheckStatus::from)
    }

    /// Moves a store, and streams the progress.
    pub fn answer_move(self: &Arc<Self>, question: &Question) -> Result<BodyStream, CallError> {
        let stores = Arc::clone(self);
        let store = question.target.clone();
        let request = question.read()?;

        // The response begins at once, since the move may first wait for the new home.
        let progress = async move {
            match stores.move_store(&store, request).await {
                Ok(status) => told(status).left_stream(),
                Err(error) => {
                    let why = format!("{error:#}");
                    stream::iter([Ok(MoveStatus::Failed { why })]).right_stream()
                }
            }
        };
        Ok(lines(progress.flatten_stream()))
    }

    /// Lets another node use a store of this one, as long as the answer is read.
    pub fn answer_open(self: &Arc<Self>, question: &Question) -> Result<BodyStream, CallError> {
        self.state.check_writing_question(question)?;

        let (stores, store, request) =
            (Arc::clone(self), question.target.clone(), question.read()?);
        let open = async move {
            match stores.open_store(&store, &request).await {
                Ok(session) => (OpenStatus::Open { session: session.id() }, Some(session)),
                Err(error) => (OpenStatus::Failed { why: format!("{error:#}") }, None),
            }
        };
        Ok(lines(stream::once(open).flat_map(|(status, session)| {
            let held = stream::iter(session).then(async |_session| pending().await);
            stream::once(ready(Ok(status))).chain(held)
        })))
    }

    /// Copies a store, and streams the progress.
    pub fn answer_copy(self: &Arc<Self>, question: &Question) -> Result<BodyStream, CallError> {
        Ok(match self.copy_store(&question.target, question.read()?) {
            Ok(status) => lines(told(status)),
            Err(error) => {
                let why = format!("{error:#}");
                lines(stream::iter([Ok(CopyStatus::Failed { why })]))
            }
        })
    }

    /// Takes part in the assignment of an elected store's home.
    pub fn answer_assign(self: &Arc<Self>, question: &Question) -> Result<BodyStream, CallError> {
        let (stores, store, request) =
            (Arc::clone(self), question.target.clone(), question.read()?);
        let assign = async move { stores.assign_store(&store, request).await };
        Ok(run_to_end(assign, |outcome| match outcome {
            Ok(()) => AssignStatus::Done,
            Err(error) => AssignStatus::Failed { why: format!("{error:#}") },
        }))
    }

    /// Continues a store on this node, `with` other data or else with its replica.
    pub fn answer_take_over(
        self: &Arc<Self>,
        instance: StoreInstance,
        with: Option<ContinueWith>,
    ) -> BodyStream {
        let stores = Arc::clone(self);
        let take_over = async move { stores.take_over(&instance, with).await };
        run_to_end(take_over, |outcome| match outcome {
            Ok(epoch) => ContinueStatus::Done { epoch },
            Err(error) => ContinueStatus::Failed { why: format!("{error:#}") },
        })
    }

    /// Deletes this node's data of a store.
    pub fn answer_delete(self: &Arc<Self>, question: &Question) -> Result<BodyStream, CallError> {
        let (stores, store, request) =
            (Arc::clone(self), question.target.clone(), question.read()?);
        let delete = async move { stores.delete_store(&store, &request).await };
        Ok(run_to_end(delete, |outcome| match outcome {
            Ok(size) => DeleteStatus::Deleted { size },
            Err(error) => DeleteStatus::Failed { why: format!("{error:#}") },
        }))
    }
}

/// Makes a `change` to a store's data, and responds with its `status`.
///
/// It runs in a task of its own. A caller that disconnects would otherwise release its locks while its blocking steps
/// still write to the files.
fn run_to_end<T: Send + 'static, S: Serialize>(
    change: impl Future<Output = anyhow::Result<T>> + Send + 'static,
    status: impl FnOnce(anyhow::Result<T>) -> S + Send + 'static,
) -> BodyStream {
    let task = tokio::spawn(change);
    lines(stream::once(
        async move { Ok(status(task.await.unwrap_or_else(|error| Err(error.into())))) },
    ))
}

/// Streams the status updates of a task until it ends.
fn told<T>(status: mpsc::Receiver<T>) -> impl Stream<Item = Result<T, CallError>> {
    stream::unfold(status, async |mut status| {
        let line = status.recv().await?;
        Some((Ok(line), status))
    })
}

fn lines<T: Serialize>(
    values: impl Stream<Item = Result<T, CallError>> + Send + 'static,
) -> BodyStream {
    BodyStream::new(values.map(|value| -> Result<Bytes, CallError> { json_line(&value?) }))
}

fn internal(error: &anyhow::Error) -> CallError {
    CallError::new(ErrorKind::Internal, format!("{error:#}"))
}
