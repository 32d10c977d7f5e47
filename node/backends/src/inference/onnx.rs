//! `wattle:inference` in this process: models that embed or classify texts, from ONNX files as PyTorch and TensorFlow
//! export them.

mod files;
mod folder;
mod labels;
mod model;
mod tokenizer;
mod worker;

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use wattle_contracts::id::ComponentId;
use wattle_node_providers::backends::{Kind, Service, Settings};
use wattle_node_providers::error::{BackendError, SettingsError};
use wattle_node_providers::inference::Models;
use wattle_runtime::value::inference::{InferenceError, InferenceReply, InferenceRequest};

use self::files::{MODEL, ModelFiles, SETTINGS};
use self::worker::Worker;
use crate::inference::named;
use crate::registry::INFERENCE;

pub(crate) const KIND: Kind = Kind {
    name: "onnx",
    contract: INFERENCE,
    settings: SETTINGS,
    open: |provider, _, settings| Ok(Service::Inference(Arc::new(Onnx::open(provider, settings)?))),
};

/// The model of one provider.
struct Onnx {
    files: ModelFiles,
    /// The model's name.
    names: [String; 1],
    /// `None` until the first request.
    worker: Mutex<Option<Worker>>,
}

impl Onnx {
    fn open(provider: &ComponentId, settings: &Settings) -> Result<Self, SettingsError> {
        if !settings.contains_key(MODEL) {
            return Err(SettingsError::Incomplete(format!(
                "`{provider}` has no model folder: add settings = {{ {MODEL} = \"/FOLDER\" }} to \
                 it in the manifest"
            )));
        }
        let files = ModelFiles::new(settings)
            .map_err(|why| SettingsError::unusable(format!("`{provider}`"), why))?;
        Ok(Self { names: [files.name().to_owned()], files, worker: Mutex::default() })
    }

    /// Returns the model's worker thread. A worker that failed to load the model is replaced, since the files may
    /// exist now.
    fn worker(&self) -> Result<Worker, BackendError> {
        let mut worker = self.worker.lock();
        if let Some(alive) = worker.as_ref().filter(|worker| worker.is_alive()) {
            return Ok(alive.clone());
        }
        let started = Worker::start(self.files.clone()).map_err(|error| {
            BackendError::Other(error.into()).context("can't start a thread for a model")
        })?;
        Ok(worker.insert(started).clone())
    }
}

impl Models for Onnx {
    fn ask<'a>(
        &'a self,
        model: &'a str,
        request: InferenceRequest,
    ) -> BoxFuture<'a, Result<InferenceReply, InferenceError>> {
        Box::pin(async move {
            named(&self.names, model)?;
            if let InferenceRequest::Generate { .. } = request {
                let why = "the backend `onnx` can't generate text: link `generate` to a provider \
                     with the backend `openai`";
                return Err(InferenceError::Unsupported(why.into()));
            }
            self.worker()
                .map_err(|error| InferenceError::Failed(error.to_string()))?
                .ask(request)
                .await
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move { self.worker()?.check().await })
    }
}
