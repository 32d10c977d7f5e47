//! An operator's question to a node, as it travels between nodes.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId, OperatorKey};
use wattle_mesh_core::authorization::operators::Requester;

/// An operator's query.
#[derive(Debug, Clone)]
pub struct Question {
    /// The component or provider that it is about. Its app determines who may ask.
    pub target: ComponentId,
    /// The name of the query.
    pub name: String,
    /// The arguments, as the JSON that the operator has signed.
    pub arguments: String,
    /// The operator who has signed it, or whose token or key came with it.
    pub operator: Option<OperatorKey>,
    /// The node that has forwarded it, if any.
    pub from: Option<NodeId>,
    /// Whether it was asked on a socket of this node.
    pub on_socket: bool,
}

impl Question {
    /// The person who asks.
    pub fn requester(&self) -> Requester {
        Requester { operator: self.operator, on_socket: self.on_socket }
    }

    /// The arguments of this question.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, CallError> {
        serde_json::from_str(&self.arguments).map_err(|error| {
            let message = format!("the arguments of `{}` can't be read: {error}", self.name);
            CallError::new(ErrorKind::NotLinked, message)
        })
    }
}

/// One line of an answer.
pub fn json_line(value: &impl Serialize) -> Result<Bytes, CallError> {
    let mut line = serde_json::to_vec(value)
        .map_err(|error| CallError::new(ErrorKind::Internal, error.to_string()))?;
    line.push(b'\n');
    Ok(line.into())
}
