//! A PostgreSQL server of a test's own, which ends with it.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, getuid, kill_process};
use tempfile::TempDir;
use tokio_postgres::{Client, NoTls};
use wattle_node_providers::backends::Settings;
use wattle_node_providers::keyvalue::Store;
use wattle_node_providers::sql::Databases;
use wattle_tests::requirement::left_out;

use crate::backends::{POSTGRES_DATABASES, POSTGRES_STORE};
use crate::keyvalue::answers;

/// `nobody` and its group: PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

pub(crate) struct TestServer {
    folder: TempDir,
    programs: PathBuf,
    pub(crate) port: u16,
    process: Child,
}

impl TestServer {
    /// Starts a server with the superuser `wattle`, whose password is `secret`. Reports it and returns `None` if this
    /// machine has no PostgreSQL.
    pub(crate) async fn start() -> Option<Self> {
        let Some(programs) = programs() else {
            left_out("providers on PostgreSQL", "this machine has no PostgreSQL server");
            return None;
        };
        let folder = tempfile::tempdir().unwrap();
        let password = folder.path().join("password");
        fs::write(&password, "secret").unwrap();
        if getuid().is_root() {
            for path in [folder.path(), &password] {
                chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
            }
        }
        let mut initdb = command(&programs, "initdb", folder.path());
        initdb.args(["--username=wattle", "--auth=scram-sha-256", "--encoding=UTF8", "--locale=C"]);
        initdb.arg("--no-sync").arg("--pwfile").arg(&password).arg(folder.path().join("data"));
        let made = initdb.output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let port = free_port();
        let process = run(&programs, folder.path(), port);
        let server = Self { folder, programs, port, process };
        answers(&*server.store(&[])).await;
        Some(server)
    }

    /// Starts a standby of this server, with a copy of all its data.
    pub(crate) async fn stand_by(&self) -> Self {
        let folder = tempfile::tempdir().unwrap();
        if getuid().is_root() {
            chown(folder.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        let mut copy = command(&self.programs, "pg_basebackup", folder.path());
        copy.env("PGPASSWORD", "secret").args(["--host=127.0.0.1", "--username=wattle"]);
        copy.args(["--checkpoint=fast", "--no-sync", "--write-recovery-conf"]);
        copy.args(["--port", &self.port.to_string()]).arg("-D").arg(folder.path().join("data"));
        let made = copy.output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let port = free_port();
        let process = run(&self.programs, folder.path(), port);
        let server = Self { folder, programs: self.programs.clone(), port, process };
        answers(&*server.store(&[])).await;
        server
    }

    /// Stops the server like a crash: connections break, and acknowledged writes are kept.
    pub(crate) fn stop(&mut self) {
        let id = i32::try_from(self.process.id()).ok().and_then(Pid::from_raw).unwrap();
        // An error means that it has already exited. Its id can't be reused until it is reaped.
        let _ = kill_process(id, Signal::QUIT);
        self.process.wait().unwrap();
    }

    /// Restarts the server after it was stopped.
    pub(crate) async fn go_on(&mut self) {
        self.process = run(&self.programs, self.folder.path(), self.port);
        answers(&*self.store(&[])).await;
    }

    /// Changes a setting of the server, and waits until new sessions have it.
    pub(crate) async fn set(&self, name: &str, value: &str) {
        let client = self.client().await;
        for command in [&format!("ALTER SYSTEM SET {name} = '{value}'"), "SELECT pg_reload_conf()"]
        {
            client.batch_execute(command).await.unwrap();
        }
        let shown = format!("SELECT current_setting('{name}') = '{value}'");
        while !client.query_typed_one(&shown, &[]).await.unwrap().get::<_, bool>(0) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub(crate) fn url(&self) -> String {
        format!("postgres://wattle@127.0.0.1:{}/postgres", self.port)
    }

    /// Opens a key-value store on this server, as a node does. `settings` override the defaults.
    pub(crate) fn store(&self, settings: &[(&str, &str)]) -> Arc<dyn Store> {
        crate::keyvalue::store(&POSTGRES_STORE, &self.settings(settings))
    }

    /// Like [`Self::store`], for `wattle:sql`.
    pub(crate) fn databases(&self, settings: &[(&str, &str)]) -> Arc<dyn Databases> {
        crate::sql::databases(&POSTGRES_DATABASES, Path::new("/nowhere"), &self.settings(settings))
    }

    fn settings(&self, settings: &[(&str, &str)]) -> Settings {
        let url = self.url();
        let usual = [("url", &*url), ("password", "secret")];
        let all = usual.iter().chain(settings);
        all.map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    /// A connection of another program.
    pub(crate) async fn client(&self) -> Client {
        let mut config: tokio_postgres::Config = self.url().parse().unwrap();
        let (client, connection) = config.password("secret").connect(NoTls).await.unwrap();
        tokio::spawn(connection);
        client
    }

    /// Writes a file for the server's settings, which only the server can read.
    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        use std::os::unix::fs::PermissionsExt as _;
        let path = self.folder.path().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        if getuid().is_root() {
            chown(&path, Some(NOBODY), Some(NOBODY)).unwrap();
        }
        path
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.stop();
    }
}

/// PgBouncer in front of a server. Each statement or transaction gets one of two shared connections.
pub(crate) struct Pooler {
    pub(crate) port: u16,
    process: Child,
}

impl Pooler {
    /// Starts the pooler. Reports it and returns `None` if this machine has no PgBouncer.
    pub(crate) fn start(server: &TestServer, mode: &str) -> Option<Self> {
        let (port, folder) = (free_port(), Path::new("/usr/sbin"));
        if !folder.join("pgbouncer").is_file() {
            left_out("providers behind PgBouncer", "this machine has no pgbouncer");
            return None;
        }
        let settings = format!(
            "[databases]\n* = host=127.0.0.1 port={} user=wattle password=secret\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
             auth_type = any\npool_mode = {mode}\ndefault_pool_size = 2\n",
            server.port
        );
        let mut pooler = command(folder, "pgbouncer", server.folder.path());
        pooler.arg(server.write("pgbouncer.ini", &settings));
        let process = pooler.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        Some(Self { port, process })
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A port that is currently unused.
pub(crate) fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

fn run(programs: &Path, folder: &Path, port: u16) -> Child {
    let log = fs::File::options().create(true).append(true).open(folder.join("log")).unwrap();
    let mut server = command(programs, "postgres", folder);
    server.arg("-D").arg(folder.join("data")).args(["-p", &port.to_string()]);
    for setting in ["listen_addresses=127.0.0.1", "unix_socket_directories=", "fsync=off"] {
        server.args(["-c", setting]);
    }
    server.stdout(Stdio::null()).stderr(log).spawn().unwrap()
}

fn command(programs: &Path, program: &str, folder: &Path) -> Command {
    let mut command = Command::new(programs.join(program));
    command.current_dir(folder).stdin(Stdio::null());
    if getuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

/// The folder in which Debian installs the programs of the newest server.
fn programs() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?;
    let folders = versions.filter_map(|version| Some(version.ok()?.path().join("bin")));
    let with_a_server = folders.filter(|folder| folder.join("initdb").is_file());
    with_a_server.max_by_key(|folder| {
        let version = folder.parent().and_then(Path::file_name).and_then(|name| name.to_str());
        version.and_then(|version| version.parse::<u32>().ok())
    })
}
