//! Queries any node, through the node that the command line is connected to.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use wattle_contracts::call::{OperatorCall, OperatorCallProof};
use wattle_contracts::id::{ComponentId, ContractId, MeshId, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_node_api::{
    AnswerLine, Base64Wire, Client, ClientError, MAX_QUESTIONS, Names, NodesReply, QUESTIONS,
    QuestionRequest,
};
use wattle_node_local::data_dir;
use wattle_node_local::timestamp;

use super::NodeArgs;
use super::output::shown;

/// Queries the nodes of one mesh. With an operator's key, it signs each query for the node that will answer it.
pub(super) struct Asker {
    client: Client,
    mesh: MeshId,
    contract: ContractId,
    key: Option<SigningKey>,
}

/// One event in the response of one of several queried nodes.
pub(super) enum Answer<T> {
    Line(T),
    /// The reason for a missing or incomplete response.
    Failed(String),
    /// The end of the response.
    End,
}

/// The answers of several nodes, as they come.
pub(super) type Answers<T> = BoxStream<'static, Result<(NodeId, Answer<T>), ClientError>>;

impl Asker {
    /// Creates an asker for the mesh of `nodes`, as listed by the node that `args` select.
    pub(super) fn new(args: &NodeArgs, nodes: &NodesReply) -> Result<Self> {
        Ok(Self {
            client: args.client()?,
            mesh: nodes.mesh.parse().context("the node's response has no valid mesh id")?,
            contract: QUESTIONS.parse()?,
            key: args.operator_key().map(|path| data_dir::read_key(&path)).transpose()?,
        })
    }

    /// The client of the connected node.
    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// A question about `target` for `node`, signed if there is a key.
    pub(super) fn question(
        &self,
        node: NodeId,
        target: &ComponentId,
        question: &str,
        arguments: &impl Serialize,
    ) -> Result<QuestionRequest, ClientError> {
        let unsigned = |error: String| ClientError::Unsigned(error);
        let arguments =
            serde_json::to_string(arguments).map_err(|error| unsigned(error.to_string()))?;
        let asks = OperatorCall {
            mesh: self.mesh,
            to: node,
            target,
            contract: &self.contract,
            function: question,
            arguments: &arguments,
        };
        let proof = self.key.as_ref().map(|key| sign(key, &asks)).transpose().map_err(unsigned)?;
        let (target, question) = (target.clone(), question.to_owned());
        Ok(QuestionRequest { node, target, question, arguments, proof })
    }

    /// The lines with which `node` answers a question about `target`.
    pub(super) async fn ask<T: DeserializeOwned, A: Serialize>(
        &self,
        node: NodeId,
        target: &ComponentId,
        question: &str,
        arguments: &A,
    ) -> Result<impl Stream<Item = Result<T, ClientError>> + use<T, A>, ClientError> {
        let request = self.question(node, target, question, arguments)?;
        self.client.post_lines("/v1/questions", &request).await
    }

    /// The answers to all of these questions, over one connection.
    pub(super) async fn ask_all<T: DeserializeOwned + Send + 'static>(
        &self,
        questions: Vec<QuestionRequest>,
    ) -> Result<Answers<T>, ClientError> {
        let lines = self.client.post_lines::<AnswerLine<T>, _>("/v1/questions/all", &questions);
        let lines = lines.await?;
        let answer = |AnswerLine { node, line, failed }| match (line, failed) {
            (Some(line), _) => (node, Answer::Line(line)),
            (None, Some(why)) => (node, Answer::Failed(why)),
            (None, None) => (node, Answer::End),
        };
        Ok(lines.map_ok(answer).boxed())
    }

    /// The lines that arrive within `patience`, and the reasons for missing or incomplete responses.
    pub(super) async fn gather<T: DeserializeOwned + Send + 'static>(
        &self,
        mut questions: Vec<QuestionRequest>,
        patience: Duration,
    ) -> (Vec<(NodeId, T)>, BTreeMap<NodeId, String>) {
        let mut pending: Vec<NodeId> = questions.iter().map(|question| question.node).collect();
        let (mut lines, mut failed) = (Vec::new(), BTreeMap::new());
        let all = async {
            while !questions.is_empty() {
                let next = questions.split_off(questions.len().saturating_sub(MAX_QUESTIONS));
                let mut answers = self.ask_all(next).await?;
                while let Some((node, answer)) = answers.try_next().await? {
                    match answer {
                        Answer::Line(line) => lines.push((node, line)),
                        Answer::Failed(why) => _ = failed.insert(node, why),
                        Answer::End => {
                            if let Some(at) = pending.iter().position(|other| *other == node) {
                                pending.swap_remove(at);
                            }
                        }
                    }
                }
            }
            Ok::<_, ClientError>(())
        };
        let why = match timeout(patience, all).await {
            Ok(Ok(())) => "its response was interrupted".into(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {patience:?}"),
        };
        for node in pending {
            failed.entry(node).or_insert_with(|| why.clone());
        }
        (lines, failed)
    }
}

/// Reports the nodes whose responses are missing from `what`, grouped by reason.
pub(super) fn name_unanswered(what: &str, failed: &BTreeMap<NodeId, String>, names: &Names) {
    let mut reasons: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (node, why) in failed {
        reasons.entry(why).or_default().push(names.short(*node));
    }
    for (why, nodes) in reasons {
        eprintln!("{what} of {} are missing: {}", nodes.join(", "), shown(why));
    }
}

fn sign(key: &SigningKey, asks: &OperatorCall<'_>) -> Result<Base64Wire, String> {
    let (nonce, now) = (SmallRng::from_os_rng().random(), timestamp::now());
    OperatorCallProof::sign(key, nonce, now, asks)
        .and_then(|proof| Base64Wire::of(&proof))
        .map_err(|error| error.to_string())
}
