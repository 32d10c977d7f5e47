//! Reports the state of a hung program's threads from proc(5): whether they run or wait, and where.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

/// A line for each thread of each process that runs `program`.
pub(crate) fn of_program(program: &Path) -> String {
    let mut text = String::new();
    let program = fs::canonicalize(program).unwrap_or_else(|_| program.into());
    for process in entries(Path::new("/proc")) {
        // Nodes block inspection by other processes, so they can be recognised only by their command line.
        let arguments = fs::read(process.join("cmdline")).unwrap_or_default();
        let arguments = String::from_utf8_lossy(&arguments).replace('\0', " ");
        let is_named = arguments.split(' ').next().is_some_and(|name| Path::new(name) == program);
        if is_named || fs::read_link(process.join("exe")).is_ok_and(|exe| exe == program) {
            let _ = writeln!(text, "{}: {arguments}", process.display());
            for thread in entries(&process.join("task")) {
                let _ = writeln!(text, "  {}", line(&thread));
            }
        }
    }
    text
}

/// Formats a thread's name, state, user and kernel time in ticks, wait channel and system call.
fn line(thread: &Path) -> String {
    let read = |name: &str| fs::read_to_string(thread.join(name)).unwrap_or_default();
    let stat = read("stat");
    // The name may contain any character, including brackets.
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
    let field = |at: usize| fields.get(at).copied().unwrap_or("?");
    format!(
        "{:<16} {} {:>6} + {:<6} {:<24} {}",
        read("comm").trim(),
        field(0),
        field(11),
        field(12),
        read("wchan"),
        read("syscall").trim()
    )
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_current_thread_is_reported_as_running() {
        let text = of_program(&std::env::current_exe().unwrap());
        let running = |line: &&str| line.starts_with("  ") && line.contains(" R ");
        assert!(text.lines().any(|line| running(&line)), "{text}");
    }
}
