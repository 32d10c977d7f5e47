//! Tinyproxy, in a network namespace.

use std::fs;
use std::net::SocketAddrV4;
use std::path::Path;

use super::{Server, command};
use crate::network::Place;
use crate::ports;

/// An HTTP proxy that requires a login.
#[derive(Debug)]
pub struct Tinyproxy {
    address: SocketAddrV4,
    _server: Server,
}

impl Tinyproxy {
    /// Starts the proxy in `place` with its files in `folder`, and waits until it listens.
    pub async fn start(folder: &Path, place: &Place) -> Self {
        let address = SocketAddrV4::new(place.address(), ports::tcp().port());
        let file = folder.join("proxy.conf");
        let settings = "BasicAuth shop secret\nLogLevel Critical\n";
        fs::write(&file, format!("Port {}\n{settings}", address.port())).unwrap();

        let mut proxy = command("tinyproxy");
        proxy.args(["-d", "-c"]).arg(file);
        let server = Server::start_at(place, "tinyproxy", &proxy, folder, address.port()).await;
        Self { address, _server: server }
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
