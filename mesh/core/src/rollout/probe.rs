//! The startup probe that a new version of a component must pass on a node before it replaces the
//! previous one.

use std::fmt;
use std::time::Duration;

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{AppName, LocalName};
use wattle_contracts::record::{App, UpdatePolicy};

use crate::error_texts::see_log;

/// Maximum number of bytes of a response that an error quotes.
const MAX_QUOTED_BYTES: usize = 120;

/// The check that a component must pass before it serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartupProbe {
    /// The component must instantiate.
    Instantiate,
    /// It has to answer a request.
    Request(ProbeRequest),
}

/// A request that has to be answered with a status below 400.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeRequest {
    /// The host that it is for.
    pub host: String,
    /// The path, including the query.
    pub path: String,
}

/// A failed startup probe.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProbeError {
    /// No instance could be created.
    #[error("{0}")]
    Instance(String),
    /// The request for this path had this outcome.
    #[error("the request for {0} {1}")]
    Request(String, String),
}

impl ProbeError {
    /// Adds the start of the response's `body`, in which an app may explain which of its values is wrong.
    pub fn with_body(self, body: &[u8]) -> Self {
        let text = String::from_utf8_lossy(body.get(..MAX_QUOTED_BYTES).unwrap_or(body));
        let line = text.trim().split(char::is_control).next().unwrap_or_default();
        match self {
            Self::Request(path, outcome) if !line.is_empty() => {
                Self::Request(path, format!("{outcome}: {line}"))
            }
            error => error,
        }
    }

    /// Replaces the outcome of a request, which may quote data, with a pointer to the log of `app`.
    pub fn without_outcome(self, app: &AppName) -> Self {
        match self {
            Self::Request(path, _) => Self::Request(path, format!("has failed; {}", see_log(app))),
            error => error,
        }
    }
}

impl StartupProbe {
    /// Timeout of the probe.
    pub const TIMEOUT: Duration = Duration::from_secs(10);

    /// The probe of `component` in this version of an app: a request if the policy's probe is routed to it.
    pub fn of(app: &App, policy: &UpdatePolicy, component: &LocalName) -> Self {
        let Some(route) = policy.probed_of(&app.http, component) else { return Self::Instantiate };
        // Any name below a wildcard host.
        let host = route.host.as_deref().unwrap_or("localhost").replacen('*', "probe", 1);
        Self::Request(ProbeRequest { host, path: policy.probe.clone().unwrap_or_default() })
    }

    /// Judges the result of instantiation. A lack of free instances says nothing about the
    /// component.
    pub fn judge_instance(made: Result<(), CallError>) -> Result<(), ProbeError> {
        match made {
            Err(error) if error.kind != ErrorKind::Overloaded => {
                Err(ProbeError::Instance(error.message))
            }
            _ => Ok(()),
        }
    }
}

impl ProbeRequest {
    /// The full URI of the request.
    pub fn uri(&self) -> String {
        format!("http://{}{}", self.host, self.path)
    }

    /// The error for this request, where `why` describes its outcome.
    pub fn failed(&self, why: impl fmt::Display) -> ProbeError {
        ProbeError::Request(self.path.clone(), why.to_string())
    }

    /// Judges the response by its status.
    pub fn judge<S>(&self, answered: Result<S, CallError>) -> Result<(), ProbeError>
    where
        S: Into<u16> + Copy + fmt::Display,
    {
        let status = answered.map_err(|error| self.failed(format_args!("has failed: {error}")))?;
        let code: u16 = status.into();
        if code < 400 {
            Ok(())
        } else {
            Err(self.failed(format_args!("was answered with {status}")))
        }
    }
}
