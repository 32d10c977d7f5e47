//! The worker thread of a model. It loads the model, and then executes one request at a time. The graph has a thread
//! pool of its own, and none of this runs on the threads that serve the network.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};
use wattle_contracts::wire::reasons::Reason;
use wattle_node_providers::error::BackendError;
use wattle_runtime::value::inference::{InferenceError, InferenceReply, InferenceRequest};

use super::files::ModelFiles;
use super::model::Model;

/// Maximum number of queued requests for a model.
const MAX_WAITING: usize = 64;

/// The time that a health check waits for the model to load, before it reports that loading continues.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

const BROKEN: &str = "the model's thread stopped unexpectedly: see the node's log";

/// A handle to the thread, which exits when the last handle is dropped.
#[derive(Clone)]
pub(super) struct Worker {
    jobs: mpsc::Sender<Job>,
    state: watch::Receiver<State>,
}

#[derive(Debug, Clone)]
enum State {
    Loading,
    Loaded,
    Failed(Arc<BackendError>),
}

struct Job {
    request: InferenceRequest,
    /// Closed when the request is cancelled.
    answer: oneshot::Sender<Result<InferenceReply, InferenceError>>,
}

impl Worker {
    /// Starts the thread, which loads the model.
    pub(super) fn start(files: ModelFiles) -> io::Result<Self> {
        let (jobs, waiting) = mpsc::channel(MAX_WAITING);
        let (is, state) = watch::channel(State::Loading);
        let work = move || run(&files, waiting, &is);
        thread::Builder::new().name("inference".into()).spawn(work)?;
        Ok(Self { jobs, state })
    }

    /// Whether it has a model, or is still loading it.
    pub(super) fn is_alive(&self) -> bool {
        !self.jobs.is_closed()
    }

    pub(super) async fn ask(
        &self,
        request: InferenceRequest,
    ) -> Result<InferenceReply, InferenceError> {
        let (answer, answered) = oneshot::channel();
        if let Err(TrySendError::Full(_)) = self.jobs.try_send(Job { request, answer }) {
            let why =
                format!("{MAX_WAITING} other requests are waiting for the model: try again later");
            return Err(InferenceError::Busy(why));
        }
        answered.await.unwrap_or_else(|_| {
            Err(InferenceError::Failed(match &*self.state.borrow() {
                State::Failed(why) => why.to_string(),
                State::Loading | State::Loaded => BROKEN.into(),
            }))
        })
    }

    /// Checks that the model is loaded. The error is meant for an operator.
    pub(super) async fn check(&self) -> Result<(), BackendError> {
        let mut state = self.state.clone();
        let known = async {
            let known = state.wait_for(|state| !matches!(state, State::Loading)).await;
            known.map(|state| state.clone())
        };
        match timeout(CHECK_TIMEOUT, known).await {
            Ok(Ok(State::Failed(error))) => Err(error.variant()(error.into())),
            Ok(Ok(State::Loading | State::Loaded)) => Ok(()),
            Ok(Err(_)) => Err(BackendError::Other(BROKEN.into())),
            Err(_) => Err(BackendError::Unreachable(
                Reason::LoadingModel.with(", and calls wait for it").into(),
            )),
        }
    }
}

/// The thread's main loop. It returns when the last handle is dropped.
fn run(files: &ModelFiles, mut waiting: mpsc::Receiver<Job>, is: &watch::Sender<State>) {
    let begun = Instant::now();
    let model = match Model::load(files) {
        Ok(model) => model,
        Err(error) => {
            tracing::warn!(why = error.to_string(), "failed to load a model");
            is.send_replace(State::Failed(Arc::new(error)));
            return;
        }
    };
    tracing::info!(model = files.name(), took = ?begun.elapsed(), "loaded a model");
    is.send_replace(State::Loaded);
    while let Some(Job { request, answer }) = waiting.blocking_recv() {
        let done = model.ask(request, &|| answer.is_closed());
        // The caller may have been cancelled.
        _ = answer.send(done);
    }
}
