//! Mosquitto, an MQTT broker.

use std::fs;
use std::path::Path;

use super::{Server, command};

/// Starts Mosquitto with its files in `folder`. `config` follows the line of its listener.
pub async fn start(folder: &Path, port: u16, config: &str) -> Server {
    // Started by root, it would otherwise become a user who can't read these files.
    let text = format!("user root\nlistener {port} 127.0.0.1\n{config}\n");
    let file = folder.join("mosquitto.conf");
    fs::write(&file, text).unwrap();

    let mut mosquitto = command("mosquitto");
    mosquitto.arg("-c").arg(file);
    Server::start("mosquitto", mosquitto, folder, &[port]).await
}

/// Writes the password file in `folder`, with the user `shop`. Returns the line of the configuration that names it.
pub fn write_password(folder: &Path, password: &str) -> String {
    let file = folder.join("mosquitto.passwords");
    let mut passwd = command("mosquitto_passwd");
    passwd.args(["-b", "-c"]).arg(&file).args(["shop", password]);
    let output = passwd.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    format!("password_file {}", file.display())
}
