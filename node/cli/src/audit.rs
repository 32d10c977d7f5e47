//! `wattle access audit`: the log of a node's admissions, refusals, changes and runs. It is read from the data folder,
//! whether or not the node is running.

mod names;
mod query;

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

use self::query::Query;
use super::output::{print, print_json};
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
    /// With --site, only the log of the node with this name, id or short id.
    #[arg(long, value_name = "NODE", requires = "SiteArgs")]
    of: Option<String>,
}

/// The log of one node.
struct Log {
    /// The node, if this is the office's copy.
    node: Option<NodeId>,
    /// The contradicted copies, and then the present log.
    folders: Vec<Folder>,
}

impl Log {
    fn latest(&self) -> Result<&Folder> {
        self.folders.last().context("the copy of the log was moved away")
    }
}

impl Data {
    /// The selected logs, at least one.
    async fn logs(&self) -> Result<Vec<Log>> {
        let Some(cell) = &self.site.cell()? else {
            return Ok(vec![Log {
                node: None,
                folders: vec![Folder::new(DataDir::audit_of(&self.data))],
            }]);
        };
        let site = DataDir::audit_copies_of(&self.data, cell);
        let all = AuditCopy::nodes_in(&site)?;
        ensure!(
            !all.is_empty(),
            "{} has no audit log of {cell}: the oldest node of the office keeps those of a connected site, and the node that took \
             its first bundle those of an offline one. For this node's own log, omit --site",
            self.data.display()
        );

        // An id comes first, or a node could take another's for its name.
        let is_id = |of: &str| all.iter().any(|node| node.short() == of || node.to_string() == of);
        let named = names::ids_of(&self.data, self.of.as_deref().filter(|of| !is_id(of))).await;
        let is_selected = |node: &&NodeId| {
            let id = node.to_string();
            if named.is_empty() {
                self.of.as_ref().is_none_or(|of| id.ends_with(of))
            } else {
                named.contains(&id)
            }
        };
        let logs: Vec<_> = all
            .iter()
            .filter(is_selected)
            .map(|node| Log { node: Some(*node), folders: AuditCopy::folders(&site, *node) })
            .filter(|log| !log.folders.is_empty())
            .collect();
        ensure!(
            !logs.is_empty(),
            "--of names none of the logs of {cell}: {}; {}",
            listed(all.into_iter()),
            names::LIMIT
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
    pub(super) async fn run(self) -> Result<ExitCode> {
        match self {
            AuditVerb::Verify(verb) => verb.run().await,
            AuditVerb::Query(verb) => verb.run().await,
            AuditVerb::Export(verb) => verb.run().await,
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
    /// The number of checkpoints. The signature of the head is stored beside the log, and is not counted.
    signatures: u64,
    signed_through: u64,
    problems: Vec<String>,
    more_problems: u64,
}

impl Verify {
    async fn run(self) -> Result<ExitCode> {
        let keep = |_: AuditLine<'_>| Ok(());
        let mut reports = Vec::new();
        if self.files.is_empty() {
            for log in self.data.logs().await? {
                reports.push(AuditReport::of_folder(log.latest()?, keep)?);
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
                signed_through: report.signed_through,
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
    let Verdict { node, first, last, hash, problems, more_problems, .. } = verdict;
    let mut text = format!("{node}: entries {first} to {last}; the last one is {hash}\n");
    if problems.is_empty() {
        let lacks_start = is_copy && *first > 1;
        text.push_str(&format!("  {}\n", proven(verdict, lacks_start)));
        if lacks_start {
            text.push_str("  not whole: the earlier entries are on another node of the office, were pruned, or have not arrived\n");
        }
    } else {
        problems.iter().for_each(|problem| text.push_str(&format!("  {problem}\n")))
    }
    if *more_problems > 0 {
        text.push_str(&format!("  and {more_problems} more\n"));
    }
    text
}

/// The signature status of a log without problems.
fn proven(verdict: &Verdict, lacks_start: bool) -> String {
    let state = if lacks_start { "intact" } else { "whole" };
    match verdict.signed_through {
        0 => "NOT SIGNED: the hashes match, but anybody could have written these entries".into(),
        signed if signed < verdict.last => {
            format!(
                "{state} and signed by its node up to entry {signed}; of the later ones, only the hashes match"
            )
        }
        _ => format!("{state}, and signed by its node"),
    }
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

impl Export {
    async fn run(self) -> Result<ExitCode> {
        let logs = self.data.logs().await?;
        let [log] = logs.as_slice() else {
            bail!(
                "an export has one log: choose it with --of: {}",
                listed(logs.iter().filter_map(|log| log.node))
            );
        };
        let folder = log.latest()?;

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
    fn a_log_is_called_whole_only_as_far_as_it_is_signed() {
        let text = |signed_through| {
            let verdict = Verdict {
                node: NodeId::from_bytes([1; 32]),
                first: 1,
                last: 9,
                hash: String::new(),
                signatures: 0,
                signed_through,
                problems: Vec::new(),
                more_problems: 0,
            };
            verdict_text(&verdict, false)
        };
        assert!(text(0).contains("\n  NOT SIGNED"));
        assert!(text(4).contains("up to entry 4"));
        assert!(text(9).ends_with("1 to 9; the last one is \n  whole, and signed by its node\n"));
    }

    #[test]
    fn a_moment_is_a_date_or_a_time_ago() {
        assert_eq!(moment("1970-01-02T00:00:00Z"), Ok(86_400_000));
        let hour_ago = moment("1h").unwrap();
        assert!(moment("2h").unwrap() < hour_ago && hour_ago < moment("0s").unwrap());
        assert!(moment("yesterday").unwrap_err().contains("2h"));
    }
}
