//! `wattle access audit query`.

use std::collections::BTreeSet;
use std::fmt;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::Args;
use serde::Serialize;
use wattle_contracts::audit::{AuditEvent, Entry};
use wattle_contracts::id::NodeId;

use super::{Data, Log, last_in, moment, names};
use crate::output::{print, rfc3339};

/// The value of `--what` that selects all kinds of refusal.
const REFUSALS: &str = "refusals";

#[derive(Args)]
pub(crate) struct Query {
    /// Only entries of this kind, such as `store-accessed`; `refusals` selects all that was refused. Repeatable.
    #[arg(long, value_name = "NAME")]
    what: Vec<String>,
    /// Only entries that contain this text, such as an app or a key, or the node or operator with this name.
    #[arg(long, value_name = "TEXT")]
    about: Option<String>,
    /// Only entries since this time: an age such as `2h` or `7d`, or a timestamp such as 2026-01-31T12:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = moment)]
    since: Option<u64>,
    /// Only entries before this time.
    #[arg(long, value_name = "TIME", value_parser = moment)]
    until: Option<u64>,
    /// Number of most recent entries to show.
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 100)]
    last: usize,
    #[command(flatten)]
    data: Data,
    /// Print JSON, one entry per line.
    #[arg(long)]
    json: bool,
}

/// An entry, and the place in which it was found.
#[derive(Serialize)]
struct LogEntry {
    /// The node of its log, if that is a copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    log: Option<NodeId>,
    /// The ending of the copy's folder, if the log has contradicted that copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    copy: Option<String>,
    #[serde(flatten)]
    entry: Entry,
}

impl Query {
    pub(super) async fn run(self) -> Result<ExitCode> {
        let logs = self.data.logs().await?;
        let ids = names::ids_of(&self.data.data, self.about.as_deref()).await;

        let mut found = Vec::new();
        let mut is_intact = true;
        for log in &logs {
            is_intact &= self.search(log, &ids, &mut found)?;
        }
        self.check_kinds(&found)?;
        if logs.iter().flat_map(|log| &log.folders).count() > 1 {
            found.sort_by_key(|one| one.entry.at);
        }

        for one in found.iter().skip(found.len().saturating_sub(self.last)) {
            let line = if self.json { serde_json::to_string(one)? } else { one.to_string() };
            print(&(line + "\n"))?;
        }
        if self.about.is_some() && ids.is_empty() && found.is_empty() {
            eprintln!("wattle: no entry matches; {}", names::LIMIT);
        }
        if !is_intact {
            eprintln!("wattle: this log is not intact: see `wattle access audit verify`");
            return Ok(ExitCode::FAILURE);
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Adds the last matches in each copy of `log` to `found`, and returns whether the log is intact.
    fn search(&self, log: &Log, ids: &[String], found: &mut Vec<LogEntry>) -> Result<bool> {
        let mut is_intact = true;
        // The copies of a restored node begin with the same entries. Those count for the present copy.
        let mut seen = BTreeSet::new();
        for folder in log.folders.iter().rev() {
            let (entries, is_good) =
                last_in(folder, self.last, |line, entry| self.wants(ids, line, entry))?;
            is_intact &= is_good;

            let copy =
                folder.path().extension().map(|ending| ending.to_string_lossy().into_owned());
            for mut entry in entries {
                // A forged entry must not claim another place.
                entry.event.retain(|name, _| name != "log" && name != "copy");
                if seen.insert(serde_json::to_string(&entry)?) {
                    found.push(LogEntry { log: log.node, copy: copy.clone(), entry });
                }
            }
        }
        Ok(is_intact)
    }

    fn wants(&self, ids: &[String], line: &str, entry: &Entry) -> bool {
        let is_in_line = |text: &String| line.contains(text.as_str());
        (self.what.is_empty() || self.what.iter().any(|what| is_of_kind(entry, what)))
            && (self.about.is_none() || self.about.iter().chain(ids).any(is_in_line))
            && self.since.is_none_or(|since| entry.at >= since)
            && self.until.is_none_or(|until| entry.at < until)
    }

    /// Refuses an unknown kind, unless it was found: another version may have written it.
    fn check_kinds(&self, found: &[LogEntry]) -> Result<()> {
        for what in self.what.iter().map(String::as_str) {
            ensure!(
                what == REFUSALS
                    || AuditEvent::KINDS.contains(&what)
                    || found.iter().any(|one| one.entry.what() == what),
                "`{what}` is no kind of entry; --what takes: {REFUSALS}, {}",
                AuditEvent::KINDS.join(", ")
            );
        }
        Ok(())
    }
}

impl fmt::Display for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { log, copy, entry } = self;
        if let Some(node) = log {
            write!(f, "{} ", node.short())?;
        }
        if let Some(copy) = copy {
            write!(f, "({copy}) ")?;
        }

        let what = entry.what().escape_debug().to_string();
        write!(f, "{:>7}  {}  {what:18}", entry.n, rfc3339(entry.at))?;
        let mut details = entry.event.iter().filter(|(name, _)| *name != "what");
        details.try_for_each(|(name, value)| write!(f, " {}={value}", name.escape_debug()))
    }
}

fn is_of_kind(entry: &Entry, what: &str) -> bool {
    match entry.what() {
        kind if what != REFUSALS => kind == what,
        "call-denied" => true,
        "api-used" => entry.event.get("status").is_some_and(|status| *status == 403),
        kind => kind.contains("refused"),
    }
}
