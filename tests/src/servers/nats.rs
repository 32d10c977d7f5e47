//! NATS. In a configuration, `FOLDER` stands for the server's folder.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

use super::{Server, command};

/// The configuration that enables JetStream.
pub const JETSTREAM: &str = "jetstream { store_dir: \"FOLDER\" }";

const CONFIG_FILE: &str = "nats.conf";

/// Starts the installed server with `config`, and with its files in `folder`.
pub async fn start(folder: &Path, port: u16, config: &str) -> Server {
    start_program(command("nats-server"), folder, port, config).await
}

/// [`start`] with another build of the server.
pub async fn start_program(mut nats: Command, folder: &Path, port: u16, config: &str) -> Server {
    write_config(folder, port, config);
    nats.arg("--config").arg(folder.join(CONFIG_FILE));
    Server::start("nats", nats, folder, &[port]).await
}

/// Asks a running server to replace its configuration.
pub fn reload(server: &Server, folder: &Path, config: &str) {
    write_config(folder, server.port(), config);
    server.process().signal(Signal::HUP);
}

fn write_config(folder: &Path, port: u16, config: &str) {
    let config = config.replace("FOLDER", folder.to_str().unwrap());
    let text = format!("listen: \"127.0.0.1:{port}\"\n{config}\n");
    fs::write(folder.join(CONFIG_FILE), text).unwrap();
}
