//! The office's copies of the logs of offline sites: a [`Spool`] for each node, in `CELL/NODE/`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use wattle_contracts::call::CallError;
use wattle_contracts::id::{AppName, CellName, ComponentId, NodeId};
use wattle_contracts::record::OfflineSite;
use wattle_contracts::wire;
use wattle_mesh_net::{BodyStream, Mesh};
use wattle_node_api::{LogLine, OfflineLogLine, OfflineLogQuery};
use wattle_node_base::question::{Question, json_line};
use wattle_node_local::data_dir::{make_private_folder, replace_file};

use super::LogFrame;
use crate::bundles::journal::{from_disk, on_disk};
use crate::telemetry::spool::{LinePosition, MAX_SPOOL_BYTES, Spool, SpooledLine, names_in};

/// The file with the time up to which a copy has all lines. No app has this name.
const COMPLETE_AT: &str = "complete.at";

/// The context of a line that stands for missing ones.
const GAP_CONTEXT: &str = "missing lines";

/// The folder of all copies.
#[derive(Clone)]
pub(crate) struct LogCopies(pub(crate) PathBuf);

/// The copy of one node's log, while a section is added.
pub(super) struct LogCopy {
    folder: PathBuf,
    spool: Spool,
    /// The last lines that any node of the office has.
    held: BTreeMap<AppName, LinePosition>,
    pub(super) added: u64,
    pub(super) missing: BTreeMap<AppName, u64>,
}

impl LogCopies {
    pub(super) fn folder(&self, site: &CellName, node: NodeId) -> PathBuf {
        self.0.join(site.as_str()).join(node.to_string())
    }

    /// The original ids of the nodes of `site` that have a copy here, with its folder.
    pub(super) fn of_site(&self, site: &CellName) -> Result<Vec<(NodeId, PathBuf)>> {
        let nodes =
            names_in(&self.0.join(site.as_str()))?.into_iter().filter_map(|name| name.parse().ok());
        Ok(nodes.map(|node| (node, self.folder(site, node))).collect())
    }

    /// Answers an operator's question with the offline sites, and the selected lines of their copies on this node.
    pub(crate) async fn answer(
        &self,
        mesh: &Mesh,
        question: &Question,
    ) -> Result<BodyStream, CallError> {
        let (query, target) = (question.read::<OfflineLogQuery>()?, question.target.clone());
        let sites: Vec<_> = mesh.records().iter().filter_map(OfflineSite::of).collect();
        let (this, rights) = (self.clone(), mesh.rights());
        let batches = on_disk(move || {
            let (mut first, mut copies) = (Vec::new(), Vec::new());
            for (cell, site) in sites {
                first.push(OfflineLogLine::Site { cell: cell.clone(), via: site.via });
                for (node, folder) in this.of_site(&cell)? {
                    let node = rights.present(node);
                    if query.selects(&cell, node) {
                        let at = complete_at(&folder);
                        first.push(OfflineLogLine::Copy {
                            cell: cell.clone(),
                            node,
                            complete_at: at,
                        });
                        copies.push((node, folder));
                    }
                }
            }
            let lines = copies.into_iter().flat_map(move |(node, folder)| {
                let wanted = Wanted { node, target: target.clone(), whole_app: query.whole_app };
                wanted
                    .last(folder, query.lines)
                    .unwrap_or_else(|error| Box::new([Err(error)].into_iter()))
            });
            Ok(from_disk(Box::new([Ok(first)].into_iter().chain(lines))))
        });
        let lines = batches.await?.map_ok(|batch| stream::iter(batch).map(|line| json_line(&line)));
        Ok(BodyStream::new(lines.try_flatten()))
    }
}

/// A selection of lines in one copy.
struct Wanted {
    node: NodeId,
    target: ComponentId,
    whole_app: bool,
}

type Batches = Box<dyn Iterator<Item = Result<Vec<OfflineLogLine>>> + Send>;

impl Wanted {
    /// The last `count` lines, one file at a time.
    fn last(self, folder: PathBuf, count: usize) -> Result<Batches> {
        let mut older = Spool::open(folder)?.files_after(&self.target.app, 0);
        let (mut files, mut found) = (Vec::new(), 0);
        while found < count
            && let Some(path) = older.pop()
        {
            found += self.read(&path)?.len();
            files.push((path, found.saturating_sub(count)));
        }
        let read = move |(path, excess): (PathBuf, usize)| {
            Ok(self.read(&path)?.into_iter().skip(excess).collect())
        };
        Ok(Box::new(files.into_iter().rev().map(read)))
    }

    fn read(&self, path: &Path) -> Result<Vec<OfflineLogLine>> {
        let lines = SpooledLine::read(path)?.into_iter().map(|one| one.line);
        let lines = lines.filter(|line| {
            self.whole_app || line.component == self.target || line.context == GAP_CONTEXT
        });
        Ok(lines.map(|line| OfflineLogLine::Line { node: self.node, line }).collect())
    }
}

impl LogCopy {
    pub(super) fn open(folder: PathBuf, held: BTreeMap<AppName, LinePosition>) -> Result<Self> {
        make_private_folder(&folder)?;
        Ok(Self {
            spool: Spool::open(folder.clone())?,
            folder,
            held,
            added: 0,
            missing: BTreeMap::new(),
        })
    }

    /// Stores the new lines of a frame, with a line in place of those that are missing before them.
    pub(super) fn add(&mut self, frame: &[u8]) -> Result<()> {
        let (app, texts) = match wire::decode(frame)? {
            LogFrame::Lines(app, texts) => (app, texts),
            LogFrame::CompleteAt(at) => {
                return replace_file(&self.folder.join(COMPLETE_AT), at.to_string().as_bytes());
            }
        };
        let before = self.spool.last(&app).max(self.held.get(&app).copied().unwrap_or_default());
        let (mut last, mut lines) = (before, Vec::new());
        for text in texts {
            let next: SpooledLine = serde_json::from_str(&text)?;
            ensure!(
                next.line.component.app == app,
                "a line of {} is among those of {app}",
                next.line.component
            );
            if next.line.number <= last.number {
                continue;
            }
            let missing = next.count.saturating_sub(last.count).saturating_sub(1);
            if missing > 0 {
                let total = self.missing.entry(app.clone()).or_default();
                *total = total.saturating_add(missing);
                lines.push(gap_before(&next, missing));
            }
            last = next.position();
            lines.push(next);
            self.added += 1;
        }
        self.spool.append(&app, &lines)?;
        self.spool.sync(&app, before.number)?;
        Ok(self.spool.prune(MAX_SPOOL_BYTES)?)
    }
}

fn gap_before(next: &SpooledLine, missing: u64) -> SpooledLine {
    let line = LogLine {
        level: "warn".into(),
        context: GAP_CONTEXT.into(),
        message: format!(
            "{missing} before this point: the site's spool was full, or no one-way bundle had them"
        ),
        number: next.line.number - 1,
        trace_id: None,
        span_id: None,
        ..next.line.clone()
    };
    SpooledLine { count: next.count - 1, line }
}

fn complete_at(copy: &Path) -> Option<u64> {
    std::fs::read_to_string(copy.join(COMPLETE_AT)).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(counts: std::ops::Range<u64>) -> Vec<u8> {
        let text = |count: u64| {
            let line = serde_json::json!({
                "at": count, "number": count * 1000, "component": "shop/till", "level": "info", "context": "",
                "message": count.to_string()
            });
            serde_json::json!({ "count": count, "line": line }).to_string()
        };
        wire::encode(&LogFrame::Lines("shop".parse().unwrap(), counts.map(text).collect())).unwrap()
    }

    #[test]
    fn repeated_lines_are_stored_once_and_missing_ones_are_counted_in_their_place() {
        let folder = tempfile::tempdir().unwrap();
        let take = |counts| {
            let mut copy = LogCopy::open(folder.path().into(), BTreeMap::new()).unwrap();
            copy.add(&frame(counts)).unwrap();
            (copy.added, copy.missing.into_values().sum::<u64>())
        };
        assert_eq!(
            [take(1..4), take(2..5), take(12..14), take(12..14)],
            [(3, 0), (1, 0), (2, 7), (0, 0)]
        );

        let (node, target) = (NodeId::from_bytes([1; 32]), "shop/till".parse().unwrap());
        let batches =
            Wanted { node, target, whole_app: false }.last(folder.path().into(), 4).unwrap();
        let message = |line| match line {
            OfflineLogLine::Line { line, .. } => line.message.split(':').next().unwrap().to_owned(),
            other => panic!("{other:?}"),
        };
        let messages: Vec<String> = batches.flat_map(Result::unwrap).map(message).collect();
        assert_eq!(messages, ["4", "7 before this point", "12", "13"]);
    }
}
