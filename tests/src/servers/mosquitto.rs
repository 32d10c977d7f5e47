//! Mosquitto, an MQTT broker.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use super::{Server, command};
use crate::network::Place;

const STANDARD_PORT: u16 = 1883;

/// Starts Mosquitto with its files in `folder`. `config` follows the line of its listener.
pub async fn start(folder: &Path, port: u16, config: &str) -> Server {
    let mosquitto = configured(folder, Ipv4Addr::LOCALHOST, port, config);
    Server::start("mosquitto", mosquitto, folder, &[port]).await
}

/// Starts Mosquitto on the standard port of `place`, without logins.
pub async fn start_at(place: &Place, folder: &Path) -> Server {
    let mosquitto = configured(folder, place.address(), STANDARD_PORT, "allow_anonymous true");
    Server::start_at(place, "mosquitto", &mosquitto, folder, STANDARD_PORT).await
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

fn configured(folder: &Path, address: Ipv4Addr, port: u16, config: &str) -> Command {
    // Started by root, it would otherwise become a user who can't read these files.
    let text = format!("user root\nlistener {port} {address}\n{config}\n");
    let file = folder.join("mosquitto.conf");
    fs::write(&file, text).unwrap();

    let mut mosquitto = command("mosquitto");
    mosquitto.arg("-c").arg(file);
    mosquitto
}
