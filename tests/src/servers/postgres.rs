//! PostgreSQL, its standby, and PgBouncer.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::{Signal, getuid};

use super::{Server, program};
use crate::ports;

/// `nobody` and its group: PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

/// The SCRAM verifier of [`Postgres::PASSWORD`], with 16 iterations instead of 4,096. An unoptimised client computes
/// them for each login, which would use up the timeouts of concurrent requests on a busy machine.
const VERIFIER: &str = "SCRAM-SHA-256$16:d2F0dGxlIHRlc3Rz$fcEQ2A2NX46RF60sc+jTRWvl6XvbJ4uA2RBqFCdEKyk=:JMUwoRVrcqMHL8gHjJxbXzbV3RAJl7WanMO6tpxmXWs=";

/// PostgreSQL with the superuser `wattle`, who has a password.
#[derive(Debug)]
pub struct Postgres {
    server: Server,
    programs: PathBuf,
    /// The folder of the server's user. The cluster is in `data` below it.
    folder: PathBuf,
}

impl Postgres {
    /// The password of `wattle`.
    pub const PASSWORD: &'static str = "secret";

    /// The folder in which Debian installs the programs of the newest server.
    pub fn programs() -> Option<PathBuf> {
        let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
        let with_a_server = versions.filter(|version| version.path().join("bin/initdb").is_file());
        let newest = with_a_server.max_by_key(|version| {
            version.file_name().to_str().and_then(|name| name.parse::<u32>().ok())
        });
        Some(newest?.path().join("bin"))
    }

    /// Starts a server with its files below the private folder `site`, and waits until it accepts logins. Returns
    /// `None` if PostgreSQL is not installed.
    pub async fn start(site: &Path) -> Option<Self> {
        let programs = Self::programs()?;
        let folder = create_folder(site);

        let mut initdb = as_owner(&programs.join("initdb"), &folder);
        initdb.args(["--username=wattle", "--auth=scram-sha-256", "--encoding=UTF8", "--locale=C"]);
        initdb.args(["--no-sync", "--pwfile"]).arg(write_private(&folder, "password", VERIFIER));
        run(initdb.arg("data"));
        Some(Self::serve(programs, folder).await)
    }

    /// Starts a standby of this server below another `site`, with a copy of all its data.
    pub async fn start_standby(&self, site: &Path) -> Self {
        let folder = create_folder(site);

        let mut copy = as_owner(&self.programs.join("pg_basebackup"), &folder);
        copy.env("PGPASSWORD", Self::PASSWORD).args(["--host=127.0.0.1", "--username=wattle"]);
        copy.args(["--checkpoint=fast", "--no-sync", "--write-recovery-conf"]);
        run(copy.args(["--port", &self.port().to_string(), "-D", "data"]));
        Self::serve(self.programs.clone(), folder).await
    }

    /// Starts PgBouncer in front of this server, with two shared connections and this `pool_mode`. Returns `None` if
    /// it is not installed.
    pub async fn start_pooler(&self, pool_mode: &str) -> Option<Server> {
        let mut pooler = as_owner(&program("pgbouncer")?, &self.folder);
        let port = ports::tcp().port();
        let settings = format!(
            "[databases]\n* = host=127.0.0.1 port={} user=wattle password={}\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
             auth_type = any\npool_mode = {pool_mode}\ndefault_pool_size = 2\n",
            self.port(),
            Self::PASSWORD
        );
        pooler.arg(self.write("pgbouncer.ini", &settings));
        Some(Server::start("pgbouncer", pooler, &self.folder, &[port]).await)
    }

    /// Its port on the loopback interface.
    pub fn port(&self) -> u16 {
        self.server.port()
    }

    /// The database URL, without the password.
    pub fn url(&self) -> String {
        format!("postgres://wattle@127.0.0.1:{}/postgres", self.port())
    }

    /// Writes a file that only the server can read, such as `data/pg_hba.conf`.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        write_private(&self.folder, name, text)
    }

    /// Stops it like a crash: connections break, and acknowledged writes are kept.
    pub fn stop(&mut self) {
        self.server.stop();
    }

    /// Starts it again, and waits until it accepts logins.
    pub async fn restart(&mut self) {
        self.stop();
        let earlier = self.server.log().len();
        self.server.restart().await;
        self.until_ready(earlier).await;
    }

    async fn serve(programs: PathBuf, folder: PathBuf) -> Self {
        let port = ports::tcp().port();
        let mut command = as_owner(&programs.join("postgres"), &folder);
        command.arg("-D").arg(folder.join("data")).args(["-p", &port.to_string()]);
        for setting in ["listen_addresses=127.0.0.1", "unix_socket_directories=", "fsync=off"] {
            command.args(["-c", setting]);
        }

        // SIGKILL would leave its children and its shared memory behind.
        let server = Server::start_with(Signal::QUIT, "postgres", command, &folder, &[port]).await;
        let postgres = Self { server, programs, folder };
        postgres.until_ready(0).await;
        postgres
    }

    /// Waits for the end of recovery, during which it listens but refuses logins. The first `earlier` bytes of the log
    /// are from before this start.
    async fn until_ready(&self, earlier: usize) {
        let is_ready = async || {
            let log = self.server.log();
            log[earlier..].find("database system is ready to accept").ok_or("it is starting up")
        };
        self.server.until("accept logins", is_ready).await;
    }
}

/// Creates the folder of the server's user.
fn create_folder(site: &Path) -> PathBuf {
    let folder = site.join("postgres");
    fs::create_dir(&folder).unwrap();
    if getuid().is_root() {
        // That user must be able to traverse the parent.
        fs::set_permissions(site, Permissions::from_mode(0o711)).unwrap();
        chown(&folder, Some(NOBODY), Some(NOBODY)).unwrap();
    }
    folder
}

fn write_private(folder: &Path, name: &str, text: &str) -> PathBuf {
    let path = folder.join(name);
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
    if getuid().is_root() {
        chown(&path, Some(NOBODY), Some(NOBODY)).unwrap();
    }
    path
}

/// A command that runs in `folder`, as its owner.
fn as_owner(program: &Path, folder: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(folder);
    if getuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}
