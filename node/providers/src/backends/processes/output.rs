//! Forwards the output of a process to the provider's log, line by line.

use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::Log;

/// Maximum length of a line, in bytes. Longer lines are split.
const MAX_LINE: usize = 8 * 1024;

/// The rate limit for lines, since the log is shared.
const MAX_LINES_PER_SECOND: u32 = 1000;

/// The size of one read, in bytes.
const CHUNK: usize = 4096;

/// Passes on lines until the output ends.
pub(super) async fn follow(
    mut output: impl AsyncRead + Unpin,
    log: Log,
    (level, context): (&'static str, &'static str),
) {
    let mut lines = Lines { log, level, context, since: Instant::now(), count: 0 };
    let (mut line, mut chunk) = (Vec::new(), vec![0; CHUNK]);
    while let Ok(read @ 1..) = output.read(&mut chunk).await {
        let read = chunk.get(..read).unwrap_or_default();
        for piece in read.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(piece);
            if piece.ends_with(b"\n") || line.len() >= MAX_LINE {
                lines.pass(&line);
                line.clear();
            }
        }
    }
    if !line.is_empty() {
        lines.pass(&line);
    }
}

struct Lines {
    log: Log,
    level: &'static str,
    context: &'static str,
    /// The start of the second in which lines are being counted.
    since: Instant,
    count: u32,
}

impl Lines {
    fn pass(&mut self, line: &[u8]) {
        if self.since.elapsed() >= Duration::from_secs(1) {
            (self.since, self.count) = (Instant::now(), 0);
        }
        self.count = self.count.saturating_add(1);
        if self.count <= MAX_LINES_PER_SECOND {
            let text = String::from_utf8_lossy(line);
            (self.log)(self.level, self.context, text.trim_end_matches(['\r', '\n']));
        } else if self.count == MAX_LINES_PER_SECOND + 1 {
            let most = MAX_LINES_PER_SECOND;
            let warning = format!("more than {most} lines in a second: dropping the rest");
            (self.log)("warn", "wattle", &warning);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    #[tokio::test]
    async fn long_lines_are_truncated_and_a_flood_is_dropped() {
        let logged = Arc::<Mutex<Vec<String>>>::default();
        let into = Arc::clone(&logged);
        let log: Log =
            Arc::new(move |_: &str, _: &str, line: &str| into.lock().unwrap().push(line.into()));
        let long = "x".repeat(MAX_LINE + CHUNK);
        let text = format!("one\r\n\ntwo\n{long}\nthe end");
        follow(text.as_bytes(), log.clone(), ("info", "stdout")).await;
        let lines = std::mem::take(&mut *logged.lock().unwrap());
        assert_eq!(&lines[..3], ["one", "", "two"]);
        assert_eq!(lines[3..lines.len() - 1].concat(), long);
        assert_eq!(lines.last().unwrap(), "the end");

        follow("a\n".repeat(5000).as_bytes(), log, ("info", "stdout")).await;
        let lines = logged.lock().unwrap();
        assert!(lines.len() < 5000 && lines.iter().any(|line| line.contains("dropping the rest")));
    }
}
