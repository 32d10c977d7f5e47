//! Network namespaces, managed through `ip`.

use std::ffi::c_int;
use std::fs::File;
use std::os::fd::{AsRawFd as _, RawFd};
use std::path::Path;
use std::process::Command;

/// A network namespace, removed when this is dropped.
#[derive(Debug)]
pub(super) struct Namespace(pub(super) String);

impl Namespace {
    pub(super) fn new(name: String) -> Self {
        let mut ip = Command::new("ip");
        ip.args(["netns", "add", &name]);
        run(ip);
        Self(name)
    }

    pub(super) fn ip(&self, arguments: &str) {
        let mut ip = Command::new("ip");
        ip.args(["-n", &self.0]).args(arguments.split(' '));
        run(ip);
    }

    pub(super) fn exec(&self, program: &str, arguments: &[&str]) -> String {
        let mut ip = Command::new("ip");
        ip.args(["netns", "exec", &self.0, program]).args(arguments);
        run(ip)
    }

    /// Runs `work` on a short-lived thread in the namespace. Sockets and devices that it creates stay there.
    #[allow(unsafe_code, reason = "a process for each request would double the processor time")]
    pub(super) fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        unsafe extern "C" {
            safe fn setns(namespace: RawFd, kind: c_int) -> c_int;
        }
        let namespace = File::open(Path::new("/var/run/netns").join(&self.0));
        let namespace = namespace.expect("ip-netns(8) keeps a file for each namespace");
        let inside = move || {
            assert_eq!(setns(namespace.as_raw_fd(), 0), 0);
            work()
        };
        std::thread::scope(|scope| scope.spawn(inside).join().unwrap())
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        remove(&self.0);
    }
}

fn remove(name: &str) {
    let done = Command::new("ip").args(["netns", "delete", name]).status();
    if !done.is_ok_and(|status| status.success()) {
        eprintln!("the network namespace {name} is still there");
    }
}

/// Removes the namespaces left behind by killed test processes.
pub(super) fn sweep() {
    let mut list = Command::new("ip");
    list.args(["netns", "list"]);
    for line in run(list).lines() {
        let name = line.split_whitespace().next().unwrap_or_default();
        let owner = name.strip_prefix("wattle-").and_then(|rest| rest.split('-').next());
        let Some(owner) = owner.and_then(|id| id.parse::<u32>().ok()) else { continue };
        if !Path::new(&format!("/proc/{owner}")).exists() {
            remove(name);
        }
    }
}

fn run(mut command: Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {complaint}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}
