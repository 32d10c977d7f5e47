//! The components' logs, from a site's [spools](Spool) to their copies at its office.

mod copy;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use wattle_contracts::bundle::{CargoKind, Holding, Section};
use wattle_contracts::id::{AppName, NodeId};
use wattle_mesh_core::bundles::{Route, Senders};
use wattle_mesh_net::WallClock;
use wattle_node_api::LogLine;
use wattle_node_base::state::NodeState;

pub(crate) use self::copy::LogCopies;
use self::copy::LogCopy;
use super::cargo::{Cargo, Frame, Frames, Source, Taken, Turn, Work};
use super::journal::{self, on_disk};
use crate::telemetry::Logs;
use crate::telemetry::spool::{LinePosition, MAX_SPOOL_BYTES, Spool, SpooledLine};

/// The size at which a frame ends, in bytes. A bundle's size limit cuts a log between two frames.
const FRAME_BYTES: usize = 64 << 10;

/// Interval between two writes to the spool.
const SPOOL_INTERVAL: Duration = Duration::from_secs(1);

/// Component logs as cargo.
pub(crate) struct LogCargo {
    state: Arc<NodeState>,
    spooler: Arc<Spooler>,
    copies: LogCopies,
    taking: tokio::sync::Mutex<()>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum LogFrame {
    /// Lines of one app, each a [`SpooledLine`] in JSON.
    Lines(AppName, Vec<String>),
    /// The time of packing, in milliseconds since the Unix epoch. It is the last frame, unless a size limit cuts it off.
    CompleteAt(u64),
}

/// The position of a copy: its highest line number, and the last line of each app.
type Position = (u64, Vec<(AppName, LinePosition)>);

/// Moves this node's lines into its spool.
struct Spooler {
    logs: Arc<Logs>,
    folder: PathBuf,
    spool: Mutex<Option<Spool>>,
}

impl LogCargo {
    /// `spool` is the folder for this node's own lines.
    pub(crate) fn new(
        state: Arc<NodeState>,
        logs: Arc<Logs>,
        spool: PathBuf,
        copies: LogCopies,
    ) -> Self {
        let spooler = Arc::new(Spooler { logs, folder: spool, spool: Mutex::default() });
        Self { state, spooler, copies, taking: tokio::sync::Mutex::default() }
    }

    /// Spools this node's lines while its cell is offline, until `stop`.
    pub(crate) async fn spool(self: Arc<Self>, stop: CancellationToken) {
        let Some(mut records) = self.state.mesh().map(|mesh| mesh.watch_records()) else { return };
        let mut has_failed = false;
        while !stop.is_cancelled() {
            records.mark_unchanged();
            if !self.state.is_at_offline_site() {
                self.spooler.logs.end_backlog();
                stop.run_until_cancelled(records.changed()).await;
            } else {
                let spooler = Arc::clone(&self.spooler);
                let written = on_disk(move || spooler.write(|_| ())).await;
                if let (Err(error), false) = (&written, has_failed) {
                    tracing::warn!(
                        why = error.message,
                        "log lines for the next bundle are dropped"
                    );
                }
                has_failed = written.is_err();
            }
            stop.run_until_cancelled(tokio::time::sleep(SPOOL_INTERVAL)).await;
        }
    }
}

impl Spooler {
    /// Writes the new lines, and passes the spool to `read`.
    fn write<T>(&self, read: impl FnOnce(&Spool) -> T) -> Result<T> {
        let mut open = self.spool.lock().unwrap_or_else(PoisonError::into_inner);
        let failed = || format!("can't write the spool {}", self.folder.display());
        let spool = match &mut *open {
            Some(spool) => spool,
            None => open.insert(Spool::open(self.folder.clone()).with_context(failed)?),
        };
        let mut outcome = Ok(());
        for (app, backlog) in self.logs.take_backlog() {
            let last = spool.last(&app);
            let new = backlog.lines.iter().filter(|line| line.number > last.number);
            let new = new.zip(last.count + 1..);
            let new: Vec<_> = new
                .map(|(line, count)| SpooledLine { count, line: LogLine::clone(line) })
                .collect();
            outcome = outcome.and(spool.append(&app, &new));
            spool.skip(&app, backlog.dropped);
        }
        outcome.and(spool.prune(MAX_SPOOL_BYTES)).with_context(failed)?;
        Ok(read(spool))
    }
}

impl Cargo for LogCargo {
    fn kind(&self) -> CargoKind {
        CargoKind::LOGS
    }

    fn senders(&self) -> Senders {
        Senders::Site
    }

    /// Any node of a site may carry the logs of its neighbours.
    fn check_signer<'a>(&'a self, _: &'a Turn, _: &'a Section, _: NodeId) -> Work<'a, ()> {
        Box::pin(future::ok(()))
    }

    fn is_divisible(&self, _: &str) -> bool {
        true
    }

    fn holdings<'a>(&'a self, route: &'a Route) -> Work<'a, Vec<(String, Vec<u8>)>> {
        let (copies, site) = (self.copies.clone(), route.site.clone());
        Box::pin(on_disk(move || {
            let position = |folder| -> Result<Option<Position>> {
                let apps = Spool::open(folder)?.positions();
                Ok(Some((apps.iter().map(|(_, last)| last.number).max().unwrap_or(0), apps)))
            };
            let nodes = copies.of_site(&site)?.into_iter();
            Ok(nodes
                .filter_map(|(node, folder)| journal::holding(node, position(folder)))
                .collect())
        }))
    }

    fn sources<'a>(&'a self, turn: &'a Turn) -> Work<'a, Vec<Source>> {
        Box::pin(future::ready(journal::sources(&self.state, turn)))
    }

    fn pack<'a>(&'a self, turn: &'a Turn, _: &'a str) -> Work<'a, Frames> {
        Box::pin(async move {
            let (spooler, since) = (Arc::clone(&self.spooler), journal::window_start(turn));
            let held =
                furthest(&turn.known.theirs, self.state.mesh_started()?.first(self.state.id()));
            // After a restore on a machine whose clock is behind, new lines would pass for old ones.
            spooler.logs.number_after(held.values().map(|last| last.number).max().unwrap_or(0));
            let now = WallClock::default().now().0;
            let lacking = move |spool: &Spool| {
                let mut files = Vec::new();
                for (app, _) in spool.positions() {
                    let held = held.get(&app).map_or(0, |last| last.number);
                    // A line's number is at least its time in microseconds.
                    let after = since.map_or(held, |since| since.saturating_mul(1000));
                    files.extend(
                        spool
                            .files_after(&app, after)
                            .into_iter()
                            .map(|path| (app.clone(), path, after)),
                    );
                }
                files
            };
            let files = on_disk(move || spooler.write(lacking)).await?;
            let frames = files.into_iter().flat_map(|(app, path, after)| {
                match frames_of(&app, path, after) {
                    Ok(frames) => frames.into_iter().map(Ok).collect(),
                    Err(error) => vec![Err(error)],
                }
            });
            Ok(journal::from_disk(Box::new(
                frames.chain([journal::frame(0, &LogFrame::CompleteAt(now))]),
            )))
        })
    }

    fn destination<'a>(&'a self, turn: &'a Turn, section: &'a Section) -> Work<'a, Option<NodeId>> {
        let source = self.state.mesh_started().map(|mesh| mesh.first(section.node));
        Box::pin(future::ready(
            source.and_then(|source| journal::keeper(&self.state, turn, source)),
        ))
    }

    fn take<'a>(&'a self, turn: &'a Turn, section: &'a Section, frames: Frames) -> Work<'a, Taken> {
        Box::pin(async move {
            journal::check_is_office(turn)?;
            let _taking = self.taking.lock().await;
            let (site, node) = (&turn.route.site, self.state.mesh_started()?.first(section.node));
            let (folder, held) = (self.copies.folder(site, node), furthest(&turn.known.ours, node));
            let copy = on_disk(move || LogCopy::open(folder, held)).await?;
            let copy = journal::add_frames(copy, frames, LogCopy::add).await?;
            let source = section.node.short();
            let name = self.state.desired().site_titles().of(site);
            let gap = |(app, lines)| {
                let lines = CargoKind::LOGS.count(lines);
                format!(
                    "missing from {source} in {name}: {lines} of {app}; see: wattle logs {app} --cell {site}"
                )
            };
            Ok(Taken {
                items: copy.added,
                warnings: copy.missing.into_iter().map(gap).collect(),
                ..Taken::default()
            })
        })
    }
}

/// The last line of each app of `node` that any copy has.
fn furthest(holdings: &[Holding], node: NodeId) -> BTreeMap<AppName, LinePosition> {
    let copies = journal::positions::<Position>(holdings, node);
    let mut all: Vec<_> = copies.into_iter().flat_map(|(_, apps)| apps).collect();
    all.sort();
    // Of equal keys, the last one stays.
    all.into_iter().collect()
}

/// The frames with the lines of a file whose numbers are above `after`.
fn frames_of(app: &AppName, path: PathBuf, after: u64) -> Result<Vec<Frame>> {
    let lines =
        SpooledLine::read(&path).with_context(|| format!("can't read {}", path.display()))?;
    let mut lines = lines.iter().filter(|one| one.line.number > after).peekable();
    let mut frames = Vec::new();
    while lines.peek().is_some() {
        let (mut texts, mut bytes) = (Vec::new(), 0);
        while let Some(line) = lines.next_if(|_| bytes < FRAME_BYTES) {
            let text = serde_json::to_string(line)?;
            bytes += text.len();
            texts.push(text);
        }
        frames.push(journal::frame(texts.len(), &LogFrame::Lines(app.clone(), texts))?);
    }
    Ok(frames)
}
