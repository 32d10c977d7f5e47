//! `wattle access audit`: the log of a node's admissions, refusals, changes and runs. It is read from the data folder,
//! whether or not the node is running.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use serde::Serialize;
use wattle_contracts::audit::{Entry, Header};
use wattle_contracts::id::NodeId;
use wattle_node_local::data_dir::DataDir;
use wattle_node_storage::audit::{AuditCopy, AuditLine, AuditReport, Folder, cross_check};

use super::output::{print, print_json, rfc3339};
use super::site::SiteArgs;

#[derive(Subcommand)]
pub(super) enum AuditVerb {
    /// Verify that no entry was changed, removed or inserted.
    ///
    /// Given the exported logs of several nodes, also verify that each contains the entries that the others have
    /// witnessed.
    Verify(Verify),
    /// Show entries.
    Query(Query),
    /// Export the log unchanged, to verify or archive it elsewhere.
    Export(Export),
}

/// The location of the log.
#[derive(Args)]
#[command(mut_arg("site_label", |site| {
    site.value_name("NAME")
        .help("Use the office's copies of the logs of this site, instead of this node's own log")
}))]
struct Data {
    /// The node's data folder.
    #[arg(long, value_name = "FOLDER", default_value_os_t = DataDir::default_root())]
    data: PathBuf,
    #[command(flatten)]
    site: SiteArgs,
    /// With --site, only the log of the node with this id, or short id.
    #[arg(long, value_name = "ID", requires = "SiteArgs")]
    of: Option<String>,
}

impl Data {
    /// The selected logs, at least one. A copy comes with its node.
    fn logs(&self) -> Result<Vec<(Option<NodeId>, Folder)>> {
        let Some(cell) = &self.site.cell()? else {
            return Ok(vec![(None, Folder::new(DataDir::audit_of(&self.data)))]);
        };
        let site = DataDir::audit_copies_of(&self.data, cell);
        let all = AuditCopy::nodes_in(&site)?;
        ensure!(
            !all.is_empty(),
            "{} has no audit log of {cell}: the oldest node of the office keeps those of a connected site, and the node that took \
             its first bundle those of an offline one",
            self.data.display()
        );
        let is_selected =
            |node: &&NodeId| self.of.as_ref().is_none_or(|of| node.to_string().ends_with(of));
        let logs: Vec<_> = all
            .iter()
            .filter(is_selected)
            .map(|node| (Some(*node), AuditCopy::folder(&site, *node)))
            .collect();
        ensure!(
            !logs.is_empty(),
            "--of names none of the logs of {cell}: {}",
            listed(all.into_iter())
        );
        Ok(logs)
    }
}

fn listed(nodes: impl Iterator<Item = NodeId>) -> String {
    nodes.map(|node| node.short()).collect::<Vec<_>>().join(", ")
}

#[derive(Args)]
pub(super) struct Verify {
    /// Exported logs. Default: the log in the data folder.
    #[arg(value_name = "FILE", conflicts_with = "SiteArgs")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    data: Data,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
pub(super) struct Query {
    /// Only entries of this kind, such as `refused`. Repeatable.
    #[arg(long, value_name = "NAME")]
    what: Vec<String>,
    /// Only entries that contain this text, such as a node, an app or a key.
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

#[derive(Args)]
pub(super) struct Export {
    /// Start at this time: an age such as `2h` or `7d`, or a timestamp such as 2026-01-31T12:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = moment)]
    since: Option<u64>,
    /// Write to this file, which must not exist. Default: standard output.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    data: Data,
}

impl AuditVerb {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self {
            AuditVerb::Verify(verb) => verb.run(),
            AuditVerb::Query(verb) => verb.run(),
            AuditVerb::Export(verb) => verb.run(),
        }
    }
}

/// The result of verifying one log.
#[derive(Serialize)]
struct Verdict {
    node: NodeId,
    first: u64,
    last: u64,
    hash: String,
    signatures: u64,
    problems: Vec<String>,
    more_problems: u64,
}

impl Verify {
    fn run(self) -> Result<ExitCode> {
        let keep = |_: AuditLine<'_>| Ok(());
        let mut reports = Vec::new();
        if self.files.is_empty() {
            for (_, folder) in self.data.logs()? {
                reports.push(AuditReport::of_folder(&folder, keep)?);
            }
        } else {
            for file in &self.files {
                reports.push(AuditReport::of_files(std::slice::from_ref(file), keep)?);
            }
        }
        let between = cross_check(&reports);
        let is_good = between.is_empty() && reports.iter().all(AuditReport::is_good);
        let verdicts: Vec<Verdict> = reports
            .into_iter()
            .map(|report| Verdict {
                node: report.node,
                first: report.first,
                last: report.last.number,
                hash: report.last.hash.to_string(),
                signatures: report.checkpoints,
                problems: report.problems,
                more_problems: report.more,
            })
            .collect();
        if self.json {
            print_json(&serde_json::json!({
                "good": is_good, "logs": verdicts, "between": between
            }))?;
        } else {
            let text: String = verdicts
                .iter()
                .map(|verdict| verdict_text(verdict, self.data.site.named().is_some()))
                .collect();
            let between: String = between.iter().map(|one| format!("  {one}\n")).collect();
            print(&(text + &between))?;
        }
        Ok(if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

fn verdict_text(verdict: &Verdict, is_copy: bool) -> String {
    let Verdict { node, first, last, hash, signatures, problems, more_problems } = verdict;
    let mut text = format!(
        "{node}: entries {first} to {last}, {signatures} signatures; the last one is {hash}\n"
    );
    if problems.is_empty() && is_copy && *first > 1 {
        text.push_str("  intact, but not whole: the earlier entries are on another node of the office, were pruned, or have not arrived\n")
    } else if problems.is_empty() {
        text.push_str("  whole\n")
    } else {
        problems.iter().for_each(|problem| text.push_str(&format!("  {problem}\n")))
    }
    if *more_problems > 0 {
        text.push_str(&format!("  and {more_problems} more\n"));
    }
    text
}

/// The last `count` entries that match `wants` in a data folder's log, and whether the log is intact.
pub(super) fn last_entries(
    data: &Path,
    count: usize,
    wants: impl Fn(&str, &Entry) -> bool,
) -> Result<(VecDeque<Entry>, bool)> {
    last_in(&Folder::new(DataDir::audit_of(data)), count, wants)
}

fn last_in(
    folder: &Folder,
    count: usize,
    wants: impl Fn(&str, &Entry) -> bool,
) -> Result<(VecDeque<Entry>, bool)> {
    let mut last = VecDeque::new();
    let report = AuditReport::of_folder(folder, |AuditLine { line, entry, .. }| {
        if let Some(entry) = entry.filter(|entry| wants(line, entry)) {
            last.push_back(entry.clone());
            if last.len() > count {
                last.pop_front();
            }
        }
        Ok(())
    })?;
    Ok((last, report.is_good()))
}

/// An entry, and the node of its log if that is a copy.
#[derive(Serialize)]
struct LogEntry {
    #[serde(skip_serializing_if = "Option::is_none")]
    log: Option<NodeId>,
    #[serde(flatten)]
    entry: Entry,
}

impl Query {
    fn run(self) -> Result<ExitCode> {
        let wants = |line: &str, entry: &Entry| self.wants(line, entry);
        let (logs, mut last, mut is_whole) = (self.data.logs()?, Vec::new(), true);
        for (log, folder) in &logs {
            let (entries, is_good) = last_in(folder, self.last, wants)?;
            last.extend(entries.into_iter().map(|entry| LogEntry { log: *log, entry }));
            is_whole &= is_good;
        }
        if logs.len() > 1 {
            last.sort_by_key(|one| one.entry.at);
        }
        for one @ LogEntry { log, entry } in last.iter().skip(last.len().saturating_sub(self.last))
        {
            let line = if self.json {
                serde_json::to_string(one)?
            } else {
                let details = entry.event.iter().filter(|(name, _)| *name != "what");
                let details: Vec<String> = details.map(|(k, v)| format!("{k}={v}")).collect();
                let (at, what) = (rfc3339(entry.at), entry.what());
                let log = log.map(|node| node.short() + " ").unwrap_or_default();
                format!("{log}{:>7}  {at}  {what:18} {}", entry.n, details.join(" "))
            };
            print(&(line + "\n"))?;
        }
        if !is_whole {
            eprintln!("wattle: this log is not intact: see `wattle access audit verify`");
            return Ok(ExitCode::FAILURE);
        }
        Ok(ExitCode::SUCCESS)
    }

    fn wants(&self, line: &str, entry: &Entry) -> bool {
        (self.what.is_empty() || self.what.iter().any(|what| what == entry.what()))
            && self.about.as_ref().is_none_or(|text| line.contains(text.as_str()))
            && self.since.is_none_or(|since| entry.at >= since)
            && self.until.is_none_or(|until| entry.at < until)
    }
}

impl Export {
    fn run(self) -> Result<ExitCode> {
        let logs = self.data.logs()?;
        let [(_, folder)] = logs.as_slice() else {
            bail!(
                "an export has one log: choose it with --of: {}",
                listed(logs.iter().filter_map(|(node, _)| *node))
            );
        };
        // A damaged log is exported too: it is evidence.
        let mut out: Box<dyn Write> = match &self.out {
            Some(path) => {
                let file = File::create_new(path)
                    .with_context(|| format!("can't create {}", path.display()))?;
                Box::new(BufWriter::new(file))
            }
            None => Box::new(BufWriter::new(std::io::stdout().lock())),
        };
        let node = AuditReport::of_folder(folder, |_| Ok(()))?.node;
        let mut begun = false;
        let report = AuditReport::of_folder(folder, |AuditLine { line, entry, before }| {
            let is_older = |entry: &Entry| self.since.is_some_and(|since| entry.at < since);
            if !begun && entry.is_some_and(is_older) {
                return Ok(());
            }
            if !begun {
                begun = true;
                writeln!(out, "{}", Header { node, after: before })?;
            }
            Ok(writeln!(out, "{line}")?)
        })?;
        out.flush()?;
        if !report.is_good() {
            eprintln!("wattle: this log is not intact: see `wattle access audit verify`");
            return Ok(ExitCode::FAILURE);
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Parses an RFC 3339 timestamp or an age into milliseconds since the Unix epoch.
pub(super) fn moment(text: &str) -> Result<u64, String> {
    let at = match humantime::parse_rfc3339_weak(text) {
        Ok(at) => at,
        Err(_) => {
            let ago = wattle_node_local::timestamp::parse_age(text).map_err(|_| {
                "expected an age such as 90s, 2h or 7d, or a timestamp such as \
                 2026-01-31T12:00:00Z"
                    .to_string()
            })?;
            SystemTime::now().checked_sub(ago).unwrap_or(UNIX_EPOCH)
        }
    };
    let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_a_date_or_a_time_ago() {
        assert_eq!(moment("1970-01-02T00:00:00Z"), Ok(86_400_000));
        let hour_ago = moment("1h").unwrap();
        assert!(moment("2h").unwrap() < hour_ago && hour_ago < moment("0s").unwrap());
        assert!(moment("yesterday").unwrap_err().contains("2h"));
    }
}
