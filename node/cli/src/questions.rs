//! Queries any node, through the node that the command line is connected to.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};
use wattle_contracts::call::{OperatorCall, OperatorCallProof};
use wattle_contracts::id::{ComponentId, ContractId, MeshId, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_node_api::{
    AnswerLine, AppsReply, Base64Wire, Client, ClientError, DataLine, MAX_QUESTIONS, Names,
    NodesReply, QUESTIONS, QuestionRequest, STORES_OF_ALL,
};
use wattle_node_local::data_dir;
use wattle_node_local::timestamp;

use super::NodeArgs;
use super::output::shown;
use super::site::fetch_roster;

/// Maximum number of nodes that a note names, and of notes about missing responses.
const MAX_NAMED: usize = 5;

/// Maximum number of nodes in other cells that a status command queries unasked. Each query opens a connection over a
/// site's line.
const MAX_FAR_NODES: usize = 32;

/// Queries the nodes of one mesh. With an operator's key, it signs each query for the node that will answer it.
pub(crate) struct Asker {
    client: Client,
    mesh: MeshId,
    contract: ContractId,
    key: Option<SigningKey>,
    /// The nodes of other cells, if they are too many to be queried for a status.
    far: BTreeSet<NodeId>,
    /// The longest round trip to a node.
    round_trip: Duration,
}

/// One event in the response of one of several queried nodes.
pub(super) enum Answer<T> {
    Line(T),
    /// The reason for a missing or incomplete response.
    Failed(String),
    /// The reason why the operator may not ask this node.
    Refused(String),
    /// The end of the response.
    End,
}

/// The answers of several nodes, as they come.
pub(super) type Answers<T> = BoxStream<'static, Result<(NodeId, Answer<T>), ClientError>>;

/// The collected responses of several nodes.
pub(super) struct Gathered<T> {
    pub(super) lines: Vec<(NodeId, T)>,
    /// The reasons for missing or incomplete responses.
    pub(super) failed: BTreeMap<NodeId, String>,
    /// Those of the failed nodes that the operator may not ask.
    pub(super) refused: BTreeSet<NodeId>,
}

impl Asker {
    /// Creates an asker for the mesh of `nodes`, as listed by the node that `args` select.
    pub(super) fn new(args: &NodeArgs, nodes: &NodesReply) -> Result<Self> {
        let cell = nodes.nodes.iter().find(|node| node.is_self).map(|node| &node.cell);
        let far = nodes.nodes.iter().filter(|node| Some(&node.cell) != cell);
        let far: BTreeSet<NodeId> = far.map(|node| node.id).collect();
        Ok(Self {
            far: if far.len() > MAX_FAR_NODES { far } else { BTreeSet::new() },
            round_trip: nodes.longest_round_trip(),
            client: args.client()?,
            mesh: nodes.mesh.parse().context("the node's response has no valid mesh id")?,
            contract: QUESTIONS.parse()?,
            key: args.operator_key().map(|path| data_dir::read_key(&path)).transpose()?,
        })
    }

    /// Whether a status command queries `node`. In a large mesh, it keeps to the cell of the connected node.
    pub(super) fn is_in_range(&self, node: NodeId) -> bool {
        !self.far.contains(&node)
    }

    /// Makes status commands query only `site` among `nodes`, wherever that is.
    pub(super) fn keep_to(&mut self, site: &[NodeId], nodes: &NodesReply) {
        self.far = nodes.nodes.iter().map(|node| node.id).filter(|id| !site.contains(id)).collect();
    }

    /// The timeout of a query, which is `base` on a local network.
    pub(super) fn timeout(&self, base: Duration) -> Duration {
        wattle_mesh_core::line::timeout(base, self.round_trip)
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
        let arguments = serde_json::to_string(arguments)
            .map_err(|error| ClientError::Unsigned(error.to_string()))?;
        self.question_in_json(node, target, question, arguments)
    }

    /// The same with `arguments` that are encoded already.
    pub(super) fn question_in_json(
        &self,
        node: NodeId,
        target: &ComponentId,
        question: &str,
        arguments: String,
    ) -> Result<QuestionRequest, ClientError> {
        let asks = OperatorCall {
            mesh: self.mesh,
            to: node,
            target,
            contract: &self.contract,
            function: question,
            arguments: &arguments,
        };
        let proof = self
            .key
            .as_ref()
            .map(|key| sign(key, &asks))
            .transpose()
            .map_err(ClientError::Unsigned)?;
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

    /// The same for a question about a store's data.
    pub(super) async fn ask_for_data(
        &self,
        node: NodeId,
        target: &ComponentId,
        question: &str,
        arguments: &impl Serialize,
    ) -> Result<BoxStream<'static, Result<DataLine, ClientError>>, ClientError> {
        self.client.ask_for_data(&self.question(node, target, question, arguments)?).await
    }

    /// The answers to all of these questions, over one connection.
    pub(super) async fn ask_all<T: DeserializeOwned + Send + 'static>(
        &self,
        questions: Vec<QuestionRequest>,
    ) -> Result<Answers<T>, ClientError> {
        let lines = self.client.post_lines::<AnswerLine<T>, _>("/v1/questions/all", &questions);
        let lines = lines.await?;
        let answer = |AnswerLine { node, line, failed, refused }| match (line, failed) {
            (Some(line), _) => (node, Answer::Line(line)),
            (None, Some(why)) if refused => (node, Answer::Refused(why)),
            (None, Some(why)) => (node, Answer::Failed(why)),
            (None, None) => (node, Answer::End),
        };
        Ok(lines.map_ok(answer).boxed())
    }

    /// Collects the responses to `questions`. Gives up if none ends within `patience`.
    pub(super) async fn gather<T: DeserializeOwned + Send + 'static>(
        &self,
        mut questions: Vec<QuestionRequest>,
        patience: Duration,
    ) -> Gathered<T> {
        let patience = self.timeout(patience);
        let mut pending: Vec<NodeId> = questions.iter().map(|question| question.node).collect();
        let mut lines = Vec::new();
        let mut failed = BTreeMap::new();
        let mut refused = BTreeSet::new();

        let all = async {
            while !questions.is_empty() {
                let next = questions.split_off(questions.len().saturating_sub(MAX_QUESTIONS));
                let mut until = Instant::now() + patience;
                let mut answers = timeout_at(until, self.ask_all(next)).await??;
                while let Some((node, answer)) = timeout_at(until, answers.try_next()).await?? {
                    match answer {
                        Answer::Line(line) => lines.push((node, line)),
                        Answer::Failed(why) => _ = failed.insert(node, why),
                        Answer::Refused(why) => {
                            refused.insert(node);
                            failed.insert(node, why);
                        }
                        Answer::End => {
                            until = Instant::now() + patience;
                            if let Some(at) = pending.iter().position(|other| *other == node) {
                                pending.swap_remove(at);
                            }
                        }
                    }
                }
            }
            anyhow::Ok(())
        };
        let why = match all.await {
            Ok(()) => "its response was interrupted".into(),
            Err(error) if error.is::<Elapsed>() => format!("no response within {patience:.0?}"),
            Err(error) => {
                if let Some(ClientError::Refused(_)) = error.downcast_ref::<ClientError>() {
                    refused.extend(pending.iter().copied());
                }
                error.to_string()
            }
        };
        for node in pending {
            failed.entry(node).or_insert_with(|| why.clone());
        }
        Gathered { lines, failed, refused }
    }
}

/// The target of a question about a node as a whole. The right to query any one of `apps` is enough for that.
pub(super) fn status_target(apps: &AppsReply) -> Result<ComponentId> {
    let mut components = apps.apps.iter().filter(|app| app.may_ask).flat_map(|app| &app.components);
    Ok(components.next().map_or_else(|| STORES_OF_ALL.parse(), |one| Ok(one.id.clone()))?)
}

/// Fails if a query `is_refused` in a hardened mesh. In any other, released scripts rely on getting only a note.
pub(super) async fn check_allowed(client: &Client, is_refused: bool) -> Result<()> {
    // An earlier release has no roster.
    let is_failure =
        is_refused && fetch_roster(client).await.is_ok_and(|it| it.hardening.is_some());
    ensure!(
        !is_failure,
        "the result is incomplete, since a node has refused the request: use a key with the right (--operator-key), or \
         ask fewer nodes (--site, --here)"
    );
    Ok(())
}

/// Reports the nodes whose responses are missing from `what`, grouped by reason.
pub(super) fn name_unanswered(what: &str, failed: &BTreeMap<NodeId, String>, names: &Names) {
    for note in unanswered_notes(what, failed, names) {
        eprintln!("{note}");
    }
}

fn unanswered_notes(what: &str, failed: &BTreeMap<NodeId, String>, names: &Names) -> Vec<String> {
    let mut reasons: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (node, why) in failed {
        reasons.entry(why).or_default().push(names.short(*node));
    }
    let mut reasons: Vec<_> = reasons.into_iter().collect();
    reasons.sort_by_key(|(_, nodes)| Reverse(nodes.len()));
    let rare = reasons.split_off(reasons.len().min(MAX_NAMED));
    if !rare.is_empty() {
        reasons.push(("various reasons", rare.into_iter().flat_map(|(_, nodes)| nodes).collect()));
    }
    let note = |(why, nodes)| format!("{what} of {} are missing: {}", first_few(nodes), shown(why));
    reasons.into_iter().map(note).collect()
}

/// The first few of these names in alphabetical order, and the number of the others.
pub(super) fn first_few(mut names: Vec<String>) -> String {
    names.sort();
    let more = names.split_off(names.len().min(MAX_NAMED)).len();
    let names = names.join(", ");
    if more == 0 { names } else { format!("{names} and {more} more") }
}

fn sign(key: &SigningKey, asks: &OperatorCall<'_>) -> Result<Base64Wire, String> {
    let nonce = rand::random();
    let now = timestamp::now();
    OperatorCallProof::sign(key, nonce, now, asks)
        .and_then(|proof| Base64Wire::of(&proof))
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_missing_responses_take_a_few_short_lines() {
        let why = |byte| if byte < 200 { "unreachable".into() } else { format!("error {byte}") };
        let failed = (0..=255).map(|byte| (NodeId::from_bytes([byte; 32]), why(byte))).collect();
        let notes = unanswered_notes("log lines", &failed, &Names::default());
        assert_eq!(notes.len(), MAX_NAMED + 1);
        assert!(notes[0].ends_with(" and 195 more are missing: unreachable"), "{notes:?}");
        assert!(notes[5].ends_with(" and 47 more are missing: various reasons"), "{notes:?}");
    }
}
