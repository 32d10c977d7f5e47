//! Garage, a server of the S3 protocol.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Server;
use crate::ports;

/// The id of the key `shop`.
pub const ACCESS_KEY: &str = "GK0123456789abcdef01234567";
/// Its secret.
pub const SECRET_KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// A single-node cluster, which ends with the test.
pub struct Garage {
    _server: Server,
    program: PathBuf,
    config: PathBuf,
    /// The port of its S3 API.
    pub port: u16,
}

impl Garage {
    /// Starts `program`, with its files in `folder`.
    pub async fn start(program: &Path, folder: &Path) -> Self {
        let port = ports::tcp().port();
        let rpc_port = ports::tcp().port();
        let config = folder.join("garage.toml");
        let at = folder.display();
        let text = format!(
            "metadata_dir = \"{at}/meta\"\ndata_dir = \"{at}/data\"\ndb_engine = \"sqlite\"\nreplication_factor = 1\n\
             rpc_bind_addr = \"127.0.0.1:{rpc_port}\"\nrpc_public_addr = \"127.0.0.1:{rpc_port}\"\nrpc_secret = \"{SECRET_KEY}\"\n\
             [s3_api]\ns3_region = \"garage\"\napi_bind_addr = \"127.0.0.1:{port}\"\n"
        );
        fs::write(&config, text).unwrap();

        let command = |words: &str| {
            let mut command = Command::new(program);
            command.arg("--config").arg(&config).args(words.split(' '));
            command
        };
        let server = Server::start("garage", command("server"), folder, &[rpc_port]).await;

        let admin = async |words: &str| {
            let attempt = async || match command(words).output().unwrap() {
                output if output.status.success() => Ok(String::from_utf8(output.stdout).unwrap()),
                output => Err(format!("{output:?}")),
            };
            server.until(&format!("accept `{words}`"), attempt).await
        };
        let node = admin("node id --quiet").await;
        let id = node.split('@').next().unwrap();
        admin(&format!("layout assign --zone here --capacity 1G {id}")).await;
        admin("layout apply --version 1").await;
        admin(&format!("key import --yes -n shop {ACCESS_KEY} {SECRET_KEY}")).await;
        admin("key allow --create-bucket shop").await;

        server.until_listening(&[port]).await;
        Self { _server: server, program: program.into(), config, port }
    }

    /// Runs a command of its administration.
    pub fn admin(&self, words: &str) {
        let mut command = Command::new(&self.program);
        let output = command.arg("--config").arg(&self.config).args(words.split(' ')).output();
        assert!(output.as_ref().unwrap().status.success(), "garage {words}: {output:?}");
    }
}

/// Finds Garage on this machine, or where `cargo xtask setup` installs it.
pub fn program() -> Option<PathBuf> {
    let installed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/tools/garage/bin");
    let installed = Some(installed.join("garage")).filter(|program| program.is_file());
    super::program("garage").or(installed)
}
