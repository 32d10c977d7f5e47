//! The two ways from a test to the temporary node: a URL, and a `wattle` in its `PATH`. Both notice their use.

use std::ffi::{OsStr, OsString};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, fs, io};

use anyhow::{Context as _, Result};
use tokio::net::{TcpListener, TcpStream};
use wattle_node_local::system::running_program;
use wattle_project::TestCommand;

use crate::dev::TemporaryNode;

/// The environment variable with the gateway's URL.
pub(super) const URL_VARIABLE: &str = "WATTLE_TEST_URL";

/// The variables that would lead a command to another node.
const OTHER_NODE: [&str; 3] = ["WATTLE_NODE", "WATTLE_TOKEN", "WATTLE_OPERATOR_KEY"];

/// The `wattle` of the tests, in `bin` of the temporary folder. It selects the node again, since a test may replace
/// its environment, and hides the user's keys.
const SCRIPT: &str = r#"#!/bin/sh
folder=${0%/*}/..
: >"$folder/used"
export WATTLE_DATA="$folder/node" XDG_CONFIG_HOME="$folder/config"
"#;

/// The pause after a failure to accept a connection, as when no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The access of tests to a node.
pub(super) struct NodeAccess {
    environment: Environment,
    folder: PathBuf,
    is_connected: Arc<AtomicBool>,
}

/// The environment of a test command.
#[derive(Clone)]
pub(super) struct Environment {
    programs: PathBuf,
    variables: Vec<(&'static str, OsString)>,
}

impl NodeAccess {
    pub(super) async fn open(node: &TemporaryNode) -> Result<Self> {
        let programs = node.folder.join("bin");
        let install = || {
            fs::create_dir(&programs)?;
            provide_program(&node.folder.join("wattle"))?;
            let (script, unset) = (programs.join("wattle"), OTHER_NODE.join(" "));
            fs::write(&script, format!("{SCRIPT}unset {unset}\nexec \"$folder/wattle\" \"$@\"\n"))?;
            fs::set_permissions(script, fs::Permissions::from_mode(0o700))
        };
        install().with_context(|| format!("can't write to {}", node.folder.display()))?;

        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("http://{}", listener.local_addr()?);
        let is_connected = Arc::new(AtomicBool::new(false));
        tokio::spawn(forward(listener, node.http, is_connected.clone()));

        let variables = vec![
            (URL_VARIABLE, url.into()),
            ("WATTLE_DATA", node.data.clone().into()),
            ("no_proxy", proxy_exceptions()),
            ("NO_PROXY", proxy_exceptions()),
        ];
        let environment = Environment { programs, variables };
        Ok(Self { environment, folder: node.folder.clone(), is_connected })
    }

    pub(super) fn environment(&self) -> Environment {
        self.environment.clone()
    }

    /// Whether a test has connected to the gateway, or run `wattle`.
    pub(super) fn is_used(&self) -> bool {
        self.is_connected.load(Ordering::Relaxed) || self.folder.join("used").exists()
    }
}

impl Environment {
    /// Runs a command to its end.
    pub(super) fn run(&self, test: &TestCommand) -> io::Result<ExitStatus> {
        test.run(&self.programs, &|command| {
            command.envs(self.variables.iter().cloned());
            for name in OTHER_NODE {
                command.env_remove(name);
            }
        })
    }
}

/// Links `path` to this program, or copies the program if its file has been replaced or removed since it started.
fn provide_program(path: &Path) -> io::Result<()> {
    match env::current_exe() {
        Ok(program) if program.exists() => symlink(program, path),
        _ => fs::copy(running_program()?, path).map(drop),
    }
}

/// The user's hosts that need no proxy, and the gateway's. Many HTTP clients would use a proxy even for loopback.
fn proxy_exceptions() -> OsString {
    let own = ["no_proxy", "NO_PROXY"].into_iter().find_map(wattle_node_local::input::variable);
    match own.as_deref().and_then(OsStr::to_str) {
        Some("*") => "*".into(),
        Some(own) => format!("127.0.0.1,localhost,{own}").into(),
        None => "127.0.0.1,localhost".into(),
    }
}

/// Passes connections on to the gateway, which has no counter of its own.
async fn forward(listener: TcpListener, gateway: SocketAddr, is_connected: Arc<AtomicBool>) {
    loop {
        let Ok((mut client, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        is_connected.store(true, Ordering::Relaxed);
        tokio::spawn(async move {
            let mut server = TcpStream::connect(gateway).await?;
            client.set_nodelay(true)?;
            server.set_nodelay(true)?;
            tokio::io::copy_bidirectional(&mut client, &mut server).await
        });
    }
}
