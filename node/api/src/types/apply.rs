//! The declaration of an app.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, Digest, LabelSelector, PublisherKey};

use crate::AppFiles;

/// A manifest and its artifacts, which have already been uploaded to the node.
#[derive(Debug, Serialize, Deserialize)]
pub struct ApplyRequest {
    /// The manifest's name in errors.
    pub file: String,
    /// Its text.
    pub manifest: String,
    /// The newest wire version that the client reads. One that knows less may not drop newer settings of an app.
    #[serde(default)]
    pub reads: u16,
    /// The artifacts of its components.
    #[serde(flatten)]
    pub files: AppFiles,
    /// Whether it takes HTTP routes over from other apps.
    #[serde(default)]
    pub take_over: bool,
    /// Whether the app may continue without the data of a store that is lost or replaced.
    #[serde(default)]
    pub new_stores: bool,
    /// Whether every node switches to the new version at once, without a health check.
    #[serde(default)]
    pub at_once: bool,
    /// Whether an update stops before its next wave.
    #[serde(default)]
    pub pause: bool,
    /// Whether the sites switch without waiting for their maintenance window.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub now: bool,
    /// The sites to which `now` applies, while the others wait for their window; empty for all.
    #[serde(default, skip_serializing_if = "LabelSelector::is_empty")]
    pub now_at: LabelSelector,
    /// The nodes or sites to which the update is confined; empty for no limit. Nodes before version 0.3 ignore it.
    #[serde(default, skip_serializing_if = "LabelSelector::is_empty")]
    pub only: LabelSelector,
    /// The expected current version of the app; 0 if it must not be declared.
    #[serde(default, rename = "if", skip_serializing_if = "Option::is_none")]
    pub if_version: Option<u64>,
    /// The operator's command, for errors that suggest repeating it with another flag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

impl ApplyRequest {
    /// The operator's command, for errors that suggest repeating it with another flag.
    pub fn command(&self) -> String {
        self.command.clone().unwrap_or_else(|| format!("wattle app apply {}", self.file))
    }
}

/// The response to `POST /v1/apps`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ApplyReply {
    /// The app that was declared or removed.
    pub app: AppName,
    /// Notes for the operator who applied it.
    pub notes: Vec<String>,
}

/// The response to `PUT /v1/artifacts/DIGEST`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ArtifactReply {
    /// The digest of the stored artifact.
    pub digest: Digest,
    /// The trusted publishers that have signed it.
    pub publishers: Vec<PublisherKey>,
}
