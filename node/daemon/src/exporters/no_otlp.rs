//! A stub for the exporter in builds without OTLP.

use std::sync::Arc;

use anyhow::{Result, bail};
use tokio_util::sync::CancellationToken;

use super::OtlpSettings;
use super::families::MetricSources;
use crate::telemetry::{Logs, Telemetry};

/// Uninhabited: this build has no exporter.
pub(crate) enum Exporter {}

impl Exporter {
    pub(crate) fn new(_: OtlpSettings) -> Result<(Self, Telemetry)> {
        bail!("this wattle was built without OTLP (cargo feature `otlp`): leave out --otlp")
    }

    pub(crate) async fn run(
        self,
        _: Arc<MetricSources>,
        _: Arc<Logs>,
        _: String,
        _: CancellationToken,
    ) {
        match self {}
    }
}
