//! Command output: tables for operators, JSON for programs, and log lines on standard error.

mod progress;
mod table;

use std::io::{IsTerminal as _, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;
use serde::Serialize;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use wattle_contracts::redact::redact;
use wattle_node_api::ChangeReply;
use wattle_node_daemon::NodeLogExport;

pub(crate) use self::progress::{progress_bar, spinner};
use super::Verb;
pub(super) use wattle_node_local::timestamp::rfc3339;

/// Logs to standard error, filtered by `WATTLE_LOG` (tracing's filter syntax). By default a node logs what matters to
/// its operator, and other commands are quiet.
pub(super) fn start_log(verb: &Verb) {
    let default = match verb {
        Verb::Up(up) if up.is_node() => {
            "info,libp2p_mdns=error,chitchat=warn,quinn=warn,quinn_udp=error,libp2p_swarm=warn,async_nats=off,lapin=off"
        }
        // A command reports an invalid certificate itself.
        _ => "error,rustls_platform_verifier=off",
    };
    let filter = wattle_node_local::input::variable("WATTLE_LOG")
        .and_then(|filter| EnvFilter::try_new(filter.to_str()?).ok())
        .unwrap_or_else(|| EnvFilter::new(default));
    let json = matches!(verb, Verb::Up(up) if up.log_json());
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| RedactedStderr)
        .with_ansi(std::io::stderr().is_terminal());
    if json {
        log.json().finish().with(NodeLogExport).init()
    } else {
        log.finish().with(NodeLogExport).init()
    }
}

/// Standard error without secrets. The subscriber writes each log line with one call.
///
/// A line that can't be written (a full disk, a closed pipe) is dropped. The subscriber would report an error with
/// `eprintln!`, which panics then, and so ends the task that has logged.
struct RedactedStderr;

/// Whether the last log line has failed, and may lack its end.
static IS_LINE_CUT: AtomicBool = AtomicBool::new(false);

impl Write for RedactedStderr {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = redact(&text);
        let mut out = std::io::stderr().lock();
        let start: &[u8] = if IS_LINE_CUT.load(Ordering::Relaxed) { b"\n" } else { b"" };
        let written = out.write_all(start).and_then(|()| out.write_all(text.as_bytes()));
        IS_LINE_CUT.store(written.is_err(), Ordering::Relaxed);
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        std::io::stderr().flush()
    }
}

/// Prints an error to standard error, without secrets or control characters.
pub(super) fn print_error(error: &anyhow::Error) {
    eprintln!("{ERROR_PREFIX}{}", for_terminal(&redact(&format!("{error:#}"))));
}

/// Marks the first line of an error on standard error.
const ERROR_PREFIX: &str = "wattle: ";

/// The last error that [`print_error`] wrote among the lines of another `wattle` process.
pub(super) fn last_printed_error(lines: &[&str]) -> Option<String> {
    let first = lines.iter().rposition(|line| line.starts_with(ERROR_PREFIX))?;
    Some(lines.get(first..)?.join("\n").trim_start_matches(ERROR_PREFIX).into())
}

/// Writes `text` to standard output: unchanged to a pipe or a file, with control characters escaped to a terminal. A
/// reader that went away (`| head`) is no error.
pub(super) fn print(text: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    let escaped = out.is_terminal().then(|| for_terminal(text));
    let text = escaped.as_deref().unwrap_or(text);
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        other => Ok(other?),
    }
}

/// Escapes the control characters in untrusted text, so that the terminal shows them instead of obeying them.
pub(super) fn shown(text: &str) -> String {
    escape(text, &['\t'])
}

fn for_terminal(text: &str) -> String {
    escape(text, &['\t', '\n'])
}

/// Escapes the characters that move the cursor, command the terminal or reorder text, except those in `kept`.
fn escape(text: &str, kept: &[char]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        let is_layout = matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if (c.is_control() || is_layout) && !kept.contains(&c) {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Writes the outcome of a command: `value` if JSON was requested, else `text`.
pub(super) fn print_outcome(json: bool, value: &serde_json::Value, text: &str) -> Result<()> {
    if json { print_json(value) } else { print(text) }
}

/// A number with its noun, as in `2 rows`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Writes `value` as JSON.
pub(super) fn print_json(value: &impl Serialize) -> Result<()> {
    print(&(serde_json::to_string_pretty(value)? + "\n"))
}

/// Lines up `rows` under `header`. On a terminal, the table is fitted to its width.
pub(super) fn table<const N: usize>(header: [&str; N], rows: &[[String; N]]) -> String {
    let width = terminal_width();
    let header = if width.is_some() { header.map(terminal_heading) } else { header };
    table::lay_out(header, rows, width)
}

/// The heading of a column on a terminal. Pipes keep the released headings, which scripts depend on.
fn terminal_heading(heading: &str) -> &str {
    match heading {
        "IS" => "KIND",
        "SAID BY" => "SOURCE",
        "THROUGH" => "WRITTEN BY",
        "AT" => "CHANGED",
        "WHY" => "ERROR",
        other => other,
    }
}

/// The width of the terminal, if standard output is one. Unit tests don't depend on where they are run.
pub(super) fn terminal_width() -> Option<usize> {
    let out = std::io::stdout();
    let size = (out.is_terminal() && !cfg!(test))
        .then(|| rustix::termios::tcgetwinsize(&out).ok())
        .flatten()?;
    // Some terminals don't know it.
    Some(size.ws_col).filter(|columns| *columns > 0).map(usize::from)
}

/// Labels as they are written on the command line.
pub(super) fn labels(labels: &wattle_contracts::id::Labels) -> String {
    let pairs: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    if pairs.is_empty() { "-".into() } else { pairs.join(",") }
}

/// The labels that select nodes, or `-` for all nodes.
pub(super) fn selector(on: &wattle_contracts::id::LabelSelector) -> String {
    if on.is_empty() { "-".into() } else { format!("{on:#}") }
}

/// Prints the result of a change.
pub(super) fn changed(reply: &ChangeReply, what: &str, json: bool) -> Result<()> {
    if json {
        return print_json(reply);
    }
    let changed: String = reply.changed.iter().map(|one| format!("{what} {one}\n")).collect();
    print(&(changed + &notes(&reply.notes)))
}

/// Notes for the operator who changed something.
pub(super) fn notes(notes: &[String]) -> String {
    notes.iter().map(|note| format!("note: {note}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_control_characters_are_escaped() {
        assert_eq!(shown("a\tb\u{1b}[2J\r"), "a\tb\\u{1b}[2J\\r");
    }
}
