//! `wattle logs --follow`: the lines of all nodes as they come.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use futures::TryStreamExt as _;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use wattle_contracts::id::{AppName, NodeId};
use wattle_node_api::{ClientError, LogLine, Names, NodesReply};

use super::merge::MergeBuffer;
use super::nodes::{LastLines, LogReader, is_there};
use super::{NodeLine, Wanted};
use crate::NodeArgs;
use crate::questions::{Answer, Asker, name_unanswered};

/// Interval between two queries of the nodes that run the components.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Delay before a node that failed is queried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Capacity of the queue of lines that wait to be merged.
const QUEUE: usize = 1024;

type News = (NodeId, Answer<LogLine>);

/// A node, and the number of its last line that was read.
type ReadNode = (NodeId, u64);

/// Passes the last `count` lines of an app on all nodes to `show`, and then all new ones.
pub(crate) async fn follow_app(
    node: &NodeArgs,
    app: &AppName,
    count: usize,
    show: impl Fn(&NodeLine) -> Result<()>,
) -> Result<()> {
    let nodes: NodesReply = node.client()?.get("/v1/nodes").await?;
    let here = nodes.nodes.iter().find(|node| node.is_self).map(|node| node.id);
    let here = here.context("the node's response does not identify the node")?;
    let reader = LogReader::new(Asker::new(node, &nodes)?, Wanted::parse(app.as_str())?, here);
    let last = reader.last_lines(&nodes, count).await?;
    last.lines.iter().skip(last.lines.len().saturating_sub(count)).try_for_each(&show)?;
    follow(reader, last, |line, _| show(line)).await
}

/// Passes the lines after `last` to `show`, until the node that the command line is connected to stops.
pub(super) async fn follow(
    reader: LogReader,
    last: LastLines,
    show: impl Fn(&NodeLine, &Names) -> Result<()>,
) -> Result<()> {
    let (reader, (news, mut queue)) = (Arc::new(reader), mpsc::channel(QUEUE));
    let (mut nodes, mut tasks) = (FollowedNodes::after(last)?, JoinSet::new());
    let mut buffer = MergeBuffer::default();
    let mut look = interval(POLL_INTERVAL);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let due = buffer.next_due();
        let due = async {
            match due {
                Some(due) => sleep_until(due).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = look.tick() => {
                name_unanswered("log lines", &std::mem::take(&mut nodes.unreported), &nodes.names);
                let Ok(reply) = reader.nodes().await else { break };
                let unread = nodes.take_unread(&reader, &reply);
                for nodes in unread.into_iter().filter(|nodes| !nodes.is_empty()) {
                    tasks.spawn(read_on(Arc::clone(&reader), nodes, news.clone()));
                }
            }
            Some(news) = queue.recv() => {
                buffer.extend(nodes.receive(news).map(|line| (Instant::now(), line)));
            }
            () = due => {
                let lines = buffer.take_due(Instant::now());
                lines.iter().try_for_each(|line| show(line, &nodes.names))?;
            }
        }
        while tasks.try_join_next().is_some() {}
    }
    while let Ok(news) = queue.try_recv() {
        buffer.extend(nodes.receive(news).map(|line| (Instant::now(), line)));
    }
    buffer.take_all().iter().try_for_each(|line| show(line, &nodes.names))
}

/// The position in each node's log, and the nodes that are being read.
struct FollowedNodes {
    /// The number of the last line.
    read: BTreeMap<NodeId, u64>,
    /// The starting position for a node that has not responded yet: the current time, by its own clock.
    start: u64,
    followed: BTreeSet<NodeId>,
    /// The nodes that failed, and the time of the next attempt.
    failed: BTreeMap<NodeId, Instant>,
    /// The failures since the last note. One note covers all nodes that a partition has cut off.
    unreported: BTreeMap<NodeId, String>,
    names: Names,
}

impl FollowedNodes {
    fn after(last: LastLines) -> Result<Self> {
        let start = SystemTime::now().duration_since(UNIX_EPOCH)?;
        Ok(Self {
            read: last.read,
            start: u64::try_from(start.as_micros())?,
            followed: BTreeSet::new(),
            failed: last.failed.into_keys().map(|node| (node, Instant::now())).collect(),
            unreported: BTreeMap::new(),
            names: Names::default(),
        })
    }

    /// The nodes that run the components and are not being read, with their positions: the connected node, and the
    /// others.
    fn take_unread(&mut self, reader: &LogReader, reply: &NodesReply) -> [Vec<ReadNode>; 2] {
        let (mut here, mut others) = (Vec::new(), Vec::new());
        let now = Instant::now();
        self.names = reply.names();
        for node in reply.nodes.iter().filter(|node| is_there(node) && reader.runs_on(node)) {
            let waits = self.failed.get(&node.id).is_some_and(|again| now < *again);
            if !waits && self.followed.insert(node.id) {
                let after = self.read.get(&node.id).copied().unwrap_or(self.start);
                let asked = if node.is_self { &mut here } else { &mut others };
                asked.push((node.id, after));
            }
        }
        [here, others]
    }

    /// Records an event of a node, and returns the line in it, if any.
    fn receive(&mut self, (node, news): News) -> Option<NodeLine> {
        match news {
            Answer::Line(line) => {
                self.failed.remove(&node);
                let read = self.read.entry(node).or_default();
                *read = line.number.max(*read);
                return Some(NodeLine { node, line });
            }
            Answer::Failed(why) | Answer::Refused(why) => {
                // Reported once, until it has responded again.
                if self.failed.insert(node, Instant::now() + RETRY_INTERVAL).is_none() {
                    self.unreported.insert(node, why);
                }
            }
            Answer::End => _ = self.followed.remove(&node),
        }
        None
    }
}

/// Reads the logs of `nodes`, each after the given line number, until all have ended.
async fn read_on(reader: Arc<LogReader>, nodes: Vec<ReadNode>, news: mpsc::Sender<News>) {
    let mut left: BTreeSet<NodeId> = nodes.iter().map(|(node, _)| *node).collect();
    let reading = async {
        let mut answers = reader.follow(&nodes).await?;
        while let Some((node, answer)) = answers.try_next().await? {
            if matches!(answer, Answer::End) {
                left.remove(&node);
            }
            let _ = news.send((node, answer)).await;
        }
        Ok::<_, ClientError>(())
    };
    let outcome = reading.await;
    for node in left {
        if let Err(error) = &outcome {
            let _ = news.send((node, Answer::Failed(error.to_string()))).await;
        }
        let _ = news.send((node, Answer::End)).await;
    }
}
