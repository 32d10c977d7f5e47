//! Third-party servers on this machine, each stopped on drop.

use std::fs::{self, Permissions};
use std::net::{SocketAddrV4, TcpStream};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::getuid;

use crate::network::Place;
use crate::ports;
use crate::process::Process;
use crate::wait::{PATIENCE, eventually};

/// `nobody` and its group: PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

/// Redis on a port of this machine, with its data in `folder` and with `more` flags.
pub fn redis(folder: &Path, port: u16, more: &[&str]) -> Process {
    let mut command = Command::new("redis-server");
    command.args(["--port", &port.to_string(), "--bind", "127.0.0.1"]).args(more);
    command.arg("--dir").arg(folder);
    Process::start(command, &folder.join("redis.log"))
}

/// Tinyproxy, an HTTP proxy that requires a login.
#[derive(Debug)]
pub struct Tinyproxy {
    address: SocketAddrV4,
    _process: Process,
}

impl Tinyproxy {
    /// Starts the proxy in `place` with its files in `folder`, and waits until it listens.
    pub async fn start(folder: &Path, place: &Place) -> Self {
        let (address, file) = (SocketAddrV4::new(place.address(), 3128), folder.join("proxy.conf"));
        let settings = "BasicAuth shop secret\nLogLevel Critical\n";
        fs::write(&file, format!("Port {}\n{settings}", address.port())).unwrap();
        let mut command = place.command(Path::new("tinyproxy"));
        command.args(["-d", "-c"]).arg(file);
        let process = Process::start(command, &folder.join("proxy.log"));
        eventually("the proxy listens", PATIENCE, async || {
            place.enter(|| TcpStream::connect(address)).map_err(|error| error.to_string())
        })
        .await;
        Self { address, _process: process }
    }

    /// The address on which it listens.
    pub fn address(&self) -> SocketAddrV4 {
        self.address
    }

    /// The value for `HTTPS_PROXY`, with the login.
    pub fn url(&self) -> String {
        format!("http://shop:secret@{}", self.address)
    }
}

/// PostgreSQL with the user `wattle`, who has a password.
#[derive(Debug)]
pub struct Postgres {
    port: u16,
    _process: Process,
}

impl Postgres {
    /// The password of `wattle`.
    pub const PASSWORD: &'static str = "secret";

    /// The folder of the server's programs, if they are installed.
    pub fn programs() -> Option<PathBuf> {
        let versions = fs::read_dir("/usr/lib/postgresql").ok()?;
        let programs = versions.filter_map(|version| Some(version.ok()?.path().join("bin")));
        programs.filter(|folder| folder.join("initdb").is_file()).max()
    }

    /// Starts the server with its data in the private folder `site`. Returns `None` if PostgreSQL is not installed.
    pub fn start(site: &Path) -> Option<Self> {
        let programs = Self::programs()?;
        let (folder, password) = (site.join("postgres"), site.join("login"));
        fs::create_dir(&folder).unwrap();
        fs::write(&password, Self::PASSWORD).unwrap();
        if getuid().is_root() {
            // The server's user must be able to traverse the folder.
            fs::set_permissions(site, Permissions::from_mode(0o711)).unwrap();
            for path in [&folder, &password] {
                chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
            }
        }
        let mut initdb = command(&programs, "initdb", &folder);
        initdb.args(["--username=wattle", "--auth=scram-sha-256", "--encoding=UTF8", "--locale=C"]);
        initdb.args(["--no-sync", "--pwfile"]).arg(&password).arg(folder.join("data"));
        let made = initdb.output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let port = ports::tcp().port();
        let mut server = command(&programs, "postgres", &folder);
        server.arg("-D").arg(folder.join("data")).args(["-p", &port.to_string()]);
        for setting in ["listen_addresses=127.0.0.1", "unix_socket_directories=", "fsync=off"] {
            server.args(["-c", setting]);
        }
        let process = Process::start(server, &site.join("postgres.log"));
        Some(Self { port, _process: process })
    }

    /// Its port on the loopback interface.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The database URL, without the password.
    pub fn url(&self) -> String {
        format!("postgres://wattle@127.0.0.1:{}/postgres", self.port)
    }
}

fn command(programs: &Path, program: &str, folder: &Path) -> Command {
    let mut command = Command::new(programs.join(program));
    command.current_dir(folder);
    if getuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}
