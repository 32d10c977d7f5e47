//! Components that an operator runs as commands.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, Digest, NodeId};

use crate::SignedCallRequest;

/// The contract under which nodes forward commands to each other. Version 0.1 does not know it.
pub const COMMAND: &str = "wattle:command";

/// The function of [`COMMAND`].
pub const RUN: &str = "run";

/// Maximum size of a command's standard input, in bytes.
pub const MAX_STDIN: usize = 16 << 20;

/// A request to run a component as a command. Each line of the response is a [`CommandLine`].
#[derive(Debug, Serialize, Deserialize)]
pub struct CommandRequest {
    /// The component to run.
    pub target: ComponentId,
    /// The command-line arguments.
    #[serde(default)]
    pub arguments: Vec<String>,
    /// Environment variables, in addition to the component's configuration.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// The standard input, in Base64 (RFC 4648, section 4).
    #[serde(default)]
    pub stdin: String,
    /// The timeout; by default, that of the component's limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_millis: Option<u64>,
    /// The node that is to run it, for the instance of another site. By default, the receiving node chooses one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// The operator's signature, if the command goes to another node of a mesh with operators.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed: Option<SignedCallRequest>,
}

/// The parameters of a command, which the operator signs in a mesh with operators. The standard input follows them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandStart {
    /// The command-line arguments.
    pub arguments: Vec<String>,
    /// Environment variables, in addition to the component's configuration.
    pub environment: BTreeMap<String, String>,
    /// The hash of the standard input.
    pub stdin: Digest,
}

impl CommandStart {
    /// Describes a command that reads `stdin`.
    pub fn new(
        arguments: Vec<String>,
        environment: BTreeMap<String, String>,
        stdin: &[u8],
    ) -> Self {
        Self { arguments, environment, stdin: Digest::of(stdin) }
    }

    /// The deterministic text form, which is signed.
    pub fn text(&self) -> Result<String, CallError> {
        serde_json::to_string(self)
            .map_err(|error| CallError::new(ErrorKind::Internal, error.to_string()))
    }
}

/// One event of a command, as a line of JSON in the response of the API or of another node.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CommandLine {
    /// Data written to standard output, in Base64.
    Stdout(String),
    /// Data written to standard error, in Base64.
    Stderr(String),
    /// The command has exited with this status. This is the last line.
    Exit(u8),
    /// The command did not finish. This is the last line.
    Failed(CallError),
}

impl CommandLine {
    /// The line, with its newline.
    pub fn to_bytes(&self) -> Bytes {
        let mut line = serde_json::to_vec(self).unwrap_or_default();
        line.push(b'\n');
        line.into()
    }
}
