//! One keepalived process, with a VRRP instance for each address (keepalived.conf(5)).

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;
use std::{fs, io};

use anyhow::Context as _;
use if_watch::FLOATING_LABEL;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};
use wattle_mesh_core::gateways::Fitness;
use wattle_node_daemon::process::end_with_parent;

/// The interval between two advertisements, in seconds. A standby takes over after it has missed three.
const ADVERTISEMENT_SECONDS: f32 = 0.4;

/// The pause before a keepalived that has failed is started again.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The time that it gets to give its addresses up.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The priority of a machine that is ready. The others subtract from it.
const PRIORITY: u8 = 200;

const NO_BFD: &str = "--no_bfd";

/// The process, and the folder of its files.
pub(super) struct Keepalived {
    folder: TempDir,
    /// The interface of each address in its configuration.
    interfaces: BTreeMap<Ipv4Addr, String>,
    fitness: BTreeMap<Ipv4Addr, Fitness>,
    child: Option<Child>,
    /// The last failure, and its time. It stands until a process has lasted.
    failure: Option<(KeepalivedError, Instant)>,
}

/// The reason why no address is kept.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum KeepalivedError {
    #[error("keepalived is not installed on this machine: sudo apt install keepalived")]
    Missing,
    #[error("can't start keepalived: {0}")]
    Start(String),
    #[error(
        "keepalived has ended ({0}): its reason is in the output of wattle node keep-address (journalctl -u \
         wattle-address). It needs root, or CAP_NET_ADMIN and CAP_NET_RAW"
    )]
    Ended(ExitStatus),
    #[error(
        "{0} and {1} can't float on one network, because their last numbers are the same: change one of them"
    )]
    SameRouterId(Ipv4Addr, Ipv4Addr),
}

impl Keepalived {
    pub(super) fn new() -> anyhow::Result<Self> {
        let parent =
            std::env::var_os("RUNTIME_DIRECTORY").map_or_else(std::env::temp_dir, PathBuf::from);
        let folder = tempfile::Builder::new().prefix("wattle-address").tempdir_in(parent);
        Ok(Self {
            folder: folder.context("can't create a folder for keepalived's files")?,
            interfaces: BTreeMap::new(),
            fitness: BTreeMap::new(),
            child: None,
            failure: None,
        })
    }

    /// Makes keepalived compete for exactly these addresses, each on its interface and with its fitness.
    pub(super) async fn keep(
        &mut self,
        instances: &BTreeMap<Ipv4Addr, (String, Fitness)>,
    ) -> Result<(), KeepalivedError> {
        let (interfaces, collision) = without_collisions(instances);
        if interfaces != self.interfaces {
            self.stop().await;
            (self.interfaces, self.fitness, self.failure) = (interfaces, BTreeMap::new(), None);
        }
        for (address, (_, fitness)) in instances {
            if self.fitness.get(address) != Some(fitness) {
                let written = self.write_fitness(*address, *fitness);
                written.map_err(|error| KeepalivedError::Start(error.to_string()))?;
            }
        }

        if let Some(Ok(Some(status))) = self.child.as_mut().map(Child::try_wait) {
            (self.child, self.failure) =
                (None, Some((KeepalivedError::Ended(status), Instant::now())));
        }
        let since_failure = self.failure.as_ref().map(|(_, at)| at.elapsed());
        match &self.child {
            Some(_) if since_failure > Some(2 * RETRY_PAUSE) => self.failure = None,
            None if !self.interfaces.is_empty()
                && since_failure.is_none_or(|it| it > RETRY_PAUSE) =>
            {
                match self.start() {
                    Ok(child) => self.child = Some(child),
                    Err(error) => self.failure = Some((error, Instant::now())),
                }
            }
            _ => {}
        }
        self.failure.as_ref().map(|(error, _)| error.clone()).or(collision).map_or(Ok(()), Err)
    }

    /// Ends the process, which gives its addresses up first.
    pub(super) async fn stop(&mut self) {
        let Some(child) = &mut self.child else { return };
        if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            let _ = kill_process(pid, Signal::TERM);
        }
        if timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
            let _ = child.kill().await;
        }
        self.child = None;
    }

    fn start(&self) -> Result<Child, KeepalivedError> {
        let file = |name: &str| self.folder.path().join(name);
        let spawn = || {
            fs::write(
                file("keepalived.conf"),
                configuration(self.folder.path(), &self.interfaces),
            )?;
            let mut command = Command::from(program());
            command.args(["--dont-fork", "--vrrp", "--log-console", "--no-syslog"]);
            // Otherwise version 2.3 locks a file in /run, which only one process of root can. Not every build has BFD.
            let help = program().arg("--help").output()?.stderr;
            if String::from_utf8_lossy(&help).contains(NO_BFD) {
                command.arg(NO_BFD);
            }
            command.arg("--use-file").arg(file("keepalived.conf"));
            command
                .arg("--pid")
                .arg(file("keepalived.pid"))
                .arg("--vrrp_pid")
                .arg(file("vrrp.pid"));
            end_with_parent(&mut command, Signal::TERM);
            command.spawn()
        };
        spawn().map_err(|error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => KeepalivedError::Missing,
            _ => KeepalivedError::Start(error.to_string()),
        })
    }

    /// Sets the amount that keepalived adds to the priority for `address`. It follows the file with inotify.
    fn write_fitness(&mut self, address: Ipv4Addr, fitness: Fitness) -> io::Result<()> {
        let change = match fitness {
            Fitness::Ready => 0,
            Fitness::Unready => -50,
            Fitness::Silent | Fitness::Gone => -100,
        };
        let next = self.folder.path().join("next");
        fs::write(&next, format!("{change}\n"))?;
        fs::rename(next, self.folder.path().join(address.to_string()))?;
        self.fitness.insert(address, fitness);
        Ok(())
    }
}

fn program() -> std::process::Command {
    // A service's PATH has the folders of system programs, and that of other users may not.
    let path = std::env::var("PATH").unwrap_or_default();
    let path = if path.is_empty() { "/usr/sbin".into() } else { format!("{path}:/usr/sbin") };
    let mut command = std::process::Command::new("keepalived");
    command.env("PATH", path);
    command
}

/// The id of the virtual router for `address`. The last number differs from that of any other router in a /24.
fn router_id(address: Ipv4Addr) -> u8 {
    let [.., last] = address.octets();
    if last == 0 { u8::MAX } else { last }
}

/// The interface of each address, except those whose router id is taken there.
fn without_collisions(
    instances: &BTreeMap<Ipv4Addr, (String, Fitness)>,
) -> (BTreeMap<Ipv4Addr, String>, Option<KeepalivedError>) {
    let (mut kept, mut collision) = (BTreeMap::<Ipv4Addr, String>::new(), None);
    for (address, (interface, _)) in instances {
        match kept
            .iter()
            .find(|(other, on)| *on == interface && router_id(**other) == router_id(*address))
        {
            Some((other, _)) => collision = Some(KeepalivedError::SameRouterId(*other, *address)),
            None => _ = kept.insert(*address, interface.clone()),
        }
    }
    (kept, collision)
}

/// All machines start as standbys with one priority, so a machine that returns does not take the address back. As a /32,
/// the address is never the source of the machine's own connections.
fn configuration(folder: &Path, interfaces: &BTreeMap<Ipv4Addr, String>) -> String {
    let mut text = "global_defs {\n  vrrp_version 3\n  vrrp_garp_master_refresh 60\n  max_auto_priority -1\n}\n".to_owned();
    for (address, interface) in interfaces {
        let (file, id) = (folder.join(address.to_string()), router_id(*address));
        let _ = write!(
            text,
            "track_file fitness-{address} {{\n  file \"{}\"\n  weight 1\n}}\n\
             vrrp_instance {address} {{\n  state BACKUP\n  interface {interface}\n  virtual_router_id {id}\n  \
             priority {PRIORITY}\n  advert_int {ADVERTISEMENT_SECONDS}\n  \
             virtual_ipaddress {{\n    {address}/32 dev {interface} label {FLOATING_LABEL}\n  }}\n  \
             track_file {{\n    fitness-{address}\n  }}\n}}\n",
            file.display()
        );
    }
    text
}
