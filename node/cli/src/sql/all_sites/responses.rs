//! Sends one query to many nodes over one connection, and collects their responses.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::TryStreamExt as _;
use tokio::time::timeout;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::wire::reasons::Reason;
use wattle_node_api::{DataLine, MAX_QUESTIONS, READ_ONLY_SQL_QUESTION, SqlCell, SqlQuery};

use crate::questions::{Answer, Asker};
use crate::sql::add_line;
use crate::sql::results::StatementResult;

/// Maximum size of the rows of all sites in memory, in bytes.
const MAX_BYTES: usize = 256 << 20;

/// The size of one request, and that of a signed question without its script, in bytes and before escaping.
const REQUEST_BYTES: usize = 512 << 10;
const QUESTION_BYTES: usize = 512;

/// The time that a node has to respond on a local network, beyond the timeout of the query.
const GRACE: Duration = Duration::from_secs(15);

/// The response of one node.
pub(super) enum Response {
    Done(Vec<StatementResult>),
    /// The query has failed there.
    Failed(String),
    /// The node has not taken the query, or its response is incomplete.
    Silent(String),
    /// Another replica serves the store now.
    NotLeading,
}

impl Default for Response {
    fn default() -> Self {
        Self::Silent("its node has stopped responding".into())
    }
}

/// Collects the responses to one query.
pub(super) struct Collector<'a> {
    asker: &'a Asker,
    query: &'a SqlQuery,
    /// The size of all rows so far.
    bytes: usize,
}

impl<'a> Collector<'a> {
    pub(super) fn new(asker: &'a Asker, query: &'a SqlQuery) -> Self {
        Self { asker, query, bytes: 0 }
    }

    /// Runs the query on one store or copy of each node. A node that stops responding has no entry.
    pub(super) async fn ask(
        &mut self,
        targets: BTreeMap<NodeId, &ComponentId>,
    ) -> Result<BTreeMap<NodeId, Response>> {
        let patience = Duration::from_millis(self.query.timeout_millis)
            .saturating_add(self.asker.timeout(GRACE));
        let mut responses = BTreeMap::new();
        for batch in Vec::from_iter(&targets).chunks(self.batch_size()) {
            let questions = batch.iter().map(|(node, target)| {
                self.asker.question(**node, target, READ_ONLY_SQL_QUESTION, self.query)
            });
            let questions = questions.collect::<Result<_, _>>()?;
            let mut answers = self.asker.ask_all::<DataLine>(questions).await?;

            let mut incomplete: BTreeMap<NodeId, Vec<StatementResult>> = BTreeMap::new();
            while let Some((node, answer)) =
                timeout(patience, answers.try_next()).await.unwrap_or(Ok(None))?
            {
                let Some(&target) = targets.get(&node) else { continue };
                let has_moved = |why: &str| {
                    why.ends_with(&Reason::NotLeading.to_string())
                        || why.ends_with(&Reason::NotRunning { target, node }.to_string())
                };
                let response = match answer {
                    Answer::Line(DataLine::Failed(why)) | Answer::Failed(why)
                        if has_moved(&why) =>
                    {
                        Response::NotLeading
                    }
                    Answer::Line(DataLine::Failed(why)) => Response::Failed(why),
                    Answer::Line(DataLine::Done) => {
                        Response::Done(incomplete.remove(&node).unwrap_or_default())
                    }
                    Answer::Line(line) => {
                        self.count(&line)?;
                        add_line(incomplete.entry(node).or_default(), line);
                        continue;
                    }
                    Answer::Failed(why) | Answer::Refused(why) => Response::Silent(why),
                    Answer::End => continue,
                };
                responses.entry(node).or_insert(response);
            }
        }
        Ok(responses)
    }

    /// The number of questions in one request. Each has the whole script.
    fn batch_size(&self) -> usize {
        (REQUEST_BYTES / (self.query.script.len() + QUESTION_BYTES)).clamp(1, MAX_QUESTIONS)
    }

    fn count(&mut self, line: &DataLine) -> Result<()> {
        let DataLine::Rows(rows) = line else { return Ok(()) };
        for cell in rows.iter().flatten() {
            self.bytes += size_of::<SqlCell>();
            self.bytes += match cell {
                SqlCell::Real(text) | SqlCell::Text(text) => text.len(),
                SqlCell::Blob(bytes) => bytes.0.len(),
                SqlCell::Null | SqlCell::Boolean(_) | SqlCell::Integer(_) => 0,
            };
        }
        ensure!(
            self.bytes <= MAX_BYTES,
            "the results of all sites have more than {} MiB together: select less",
            MAX_BYTES >> 20
        );
        Ok(())
    }
}
