//! Requirements of tests on the machine, and the only way to skip a test: [`left_out`].

use std::env;
use std::ffi::OsStr;
use std::fs::File;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

/// The environment variable that names the file in which `cargo xtask test` collects skipped tests.
const SKIP_LOG: &str = "WATTLE_TEST_SKIP_LOG";

/// Whether network namespaces can be created here: as root, with iproute2 and nftables, and not in a container
/// that forbids it. If not, reports `test` as skipped, with the reason.
pub fn networks(test: &str) -> bool {
    // Tests run concurrently.
    static PROBES: AtomicU32 = AtomicU32::new(0);
    let number = PROBES.fetch_add(1, Ordering::Relaxed);
    let name = format!("wattle-{}-probe-{number}", std::process::id());
    root_with(test, &["ip", "nft"], || {
        let made = succeeds("ip", ["netns", "add", &name]);
        let used = made && succeeds("ip", ["netns", "exec", &name, "nft", "list", "ruleset"]);
        made && succeeds("ip", ["netns", "delete", &name]) && used
    })
}

/// Whether file systems can be mounted here. If not, reports `test` as skipped.
pub fn mounts(test: &str) -> bool {
    let folder = tempfile::tempdir().expect("there is a folder for temporary files");
    let path = folder.path().as_os_str();
    let mount = ["-t", "tmpfs", "wattle-probe"].map(OsStr::new);
    root_with(test, &["mount", "umount"], || {
        succeeds("mount", mount.into_iter().chain([path])) && succeeds("umount", [path])
    })
}

/// Whether ext4 file systems can be mounted from image files here. If not, reports `test` as skipped.
pub fn block_devices(test: &str) -> bool {
    mounts(test) && root_with(test, &["losetup", "mkfs.ext4"], || succeeds("losetup", ["--find"]))
}

/// Whether these programs are installed. If not, reports `test` as skipped.
pub fn programs(test: &str, programs: &[&str]) -> bool {
    let missing: Vec<&str> = programs.iter().copied().filter(|name| !is_there(name)).collect();
    if !missing.is_empty() {
        let missing = missing.join(", ");
        left_out(test, &format!("this machine has no {missing}; `cargo xtask setup` installs it"));
    }
    missing.is_empty()
}

/// Reports that `test` is skipped because this machine lacks something.
///
/// # Panics
///
/// With `CI=true`, where no test may pass without having run.
pub fn left_out(test: &str, why: &str) {
    report("missing", test, why);
    let is_ci = env::var_os("CI").is_some_and(|value| value == "true");
    assert!(!is_ci, "{test} can't be skipped with CI=true: {why}");
}

/// Whether the environment `variable` is set, which enables the slow `test`. If not, the test is reported as skipped,
/// which does not fail CI.
pub fn opted_in(test: &str, variable: &str) -> bool {
    let is_set = env::var_os(variable).is_some();
    if !is_set {
        report("opt-in", test, &format!("it takes minutes; {variable}=1 runs it"));
    }
    is_set
}

/// Prints the skip, and appends it to the log that `tests/xtask/src/skipped.rs` reads.
fn report(kind: &str, test: &str, why: &str) {
    // Not `eprintln!`, whose output the test runner captures when a test passes.
    let _ = writeln!(std::io::stderr(), "\nLEFT OUT: {test}: {why}\n");
    if let Some(log) = env::var_os(SKIP_LOG) {
        // One write, since several test programs append at the same time.
        let line = format!("{kind}\t{test}\t{}\n", why.replace('\n', " "));
        let file = File::options().create(true).append(true).open(log);
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("the skip is logged");
    }
}

fn root_with(test: &str, programs: &[&str], probe: impl FnOnce() -> bool) -> bool {
    let missing: Vec<&str> = programs.iter().copied().filter(|name| !is_there(name)).collect();
    let why = if !rustix::process::getuid().is_root() {
        "it needs root".into()
    } else if !missing.is_empty() {
        format!("this machine has no {}", missing.join(", "))
    } else if !probe() {
        format!("this machine does not let root use {}", programs.join(", "))
    } else {
        return true;
    };
    left_out(test, &why);
    false
}

/// Whether this machine has `program`.
pub fn is_there(program: &str) -> bool {
    quiet(program).arg("--version").status().is_ok()
}

fn succeeds<I>(program: &str, args: I) -> bool
where
    I: IntoIterator<Item: AsRef<OsStr>>,
{
    quiet(program).args(args).status().is_ok_and(|status| status.success())
}

fn quiet(program: &str) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command
}
