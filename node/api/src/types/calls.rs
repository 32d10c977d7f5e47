//! Calls and questions of operators.

use serde::{Deserialize, Serialize};
use wattle_contracts::call::{CallError, ErrorKind, OperatorCallProof};
use wattle_contracts::id::{ComponentId, ContractId, MeshId, NodeId};

use crate::{Base64Wire, Base64WireError};

/// A call by an operator.
#[derive(Debug, Serialize, Deserialize)]
pub struct CallRequest {
    /// The component to call.
    pub target: ComponentId,
    /// `name` or `contract#name`.
    pub function: String,
    /// WAVE text, separated by commas.
    pub arguments: String,
    /// The timeout of the call.
    pub timeout_millis: u64,
    /// The node that is to run it, for the instance of another site. By default, the receiving node chooses one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// The operator's signature, if the call goes to another node of a mesh with operators.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed: Option<SignedCallRequest>,
}

/// A query about a node, which the receiving node answers or forwards.
#[derive(Debug, Serialize, Deserialize)]
pub struct QuestionRequest {
    /// The node that is to answer.
    pub node: NodeId,
    /// The component or provider that it is about.
    pub target: ComponentId,
    /// The name of the query.
    pub question: String,
    /// The arguments as JSON text, which is signed verbatim.
    pub arguments: String,
    /// The operator's signature, if the query goes to another node of a mesh with operators.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<Base64Wire>,
}

/// Maximum number of questions in one request.
pub const MAX_QUESTIONS: usize = 4096;

/// One line of the merged responses of several nodes. A line with neither `line` nor `failed` ends a response.
#[derive(Debug, Serialize, Deserialize)]
pub struct AnswerLine<T> {
    /// The node that was asked.
    pub node: NodeId,
    /// One line of the node's answer.
    #[serde(default = "none", skip_serializing_if = "Option::is_none")]
    pub line: Option<T>,
    /// The reason for a missing or incomplete answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
    /// Whether that reason is the lack of a right.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refused: bool,
}

/// A serde default that does not require `T: Default`.
fn none<T>() -> Option<T> {
    None
}

/// An operator's signature of a call.
#[derive(Debug, Serialize, Deserialize)]
pub struct SignedCallRequest {
    /// The node that it is for.
    pub to: NodeId,
    /// The encoded [`OperatorCallProof`].
    pub proof: Base64Wire,
}

impl SignedCallRequest {
    /// Decodes the proof.
    pub fn read(self) -> Result<SignedCall, Base64WireError> {
        Ok(SignedCall { to: self.to, proof: self.proof.read()? })
    }
}

/// The signature that a call needs, if any.
#[derive(Debug, Serialize, Deserialize)]
pub struct CallWayReply {
    /// The addressee of the signature; `None` if the call needs none.
    pub sign: Option<CallWay>,
}

/// The addressee of a signed call.
#[derive(Debug, Serialize, Deserialize)]
pub struct CallWay {
    /// The mesh in which the signature is valid.
    pub mesh: MeshId,
    /// The node that will run the call.
    pub to: NodeId,
}

/// The result of a call.
#[derive(Debug, Serialize, Deserialize)]
pub struct CallReply {
    /// WAVE text.
    pub result: String,
}

/// An operator's signature of a call, decoded.
pub struct SignedCall {
    /// The node that it is for.
    pub to: NodeId,
    /// The proof that this node verifies.
    pub proof: OperatorCallProof,
}

/// The contract of all questions. An operator signs it, together with the question.
pub const QUESTIONS: &str = "wattle:node/questions";

/// The placeholder for any contract of the component in a call by an operator.
pub const ANY_CONTRACT: &str = "wattle:any";

/// Parses `name` or `contract#name` into a contract and a function. Without a contract, the callee's node searches
/// all contracts for the function.
pub fn addressed(function: &str) -> Result<(ContractId, &str), CallError> {
    let (contract, function) = function.split_once('#').unwrap_or((ANY_CONTRACT, function));
    let contract = contract
        .parse::<ContractId>()
        .map_err(|error| CallError::new(ErrorKind::NotLinked, error.to_string()))?;
    Ok((contract, function))
}
