//! A Modbus TCP server from pymodbus.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::Server;
use crate::network::Place;
use crate::paths;
use crate::requirement::left_out;
use crate::wait::{PATIENCE, within};

/// Its arguments are the address, the port, and the values of the holding registers.
const SCRIPT: &str = "
import sys
from pymodbus.datastore import ModbusSequentialDataBlock, ModbusServerContext, ModbusSlaveContext
from pymodbus.server import StartTcpServer
device = ModbusSlaveContext(hr=ModbusSequentialDataBlock(0, list(map(int, sys.argv[3:]))), zero_mode=True)
StartTcpServer(context=ModbusServerContext(device), address=(sys.argv[1], int(sys.argv[2])))
";

const STANDARD_PORT: u16 = 502;

/// Function codes.
const READ_HOLDING_REGISTERS: u8 = 3;
const WRITE_SINGLE_REGISTER: u8 = 6;

/// A server in a place of a test network, whose registers the test reads and writes.
#[derive(Debug)]
pub struct Modbus {
    _server: Server,
    place: Place,
}

impl Modbus {
    /// Starts it on the standard port of `place`, with these holding registers.
    pub async fn start_at(place: &Place, folder: &Path, registers: &[u16]) -> Self {
        let command = command(place.address(), STANDARD_PORT, registers);
        let server = Server::start_at(place, "modbus", &command, folder, STANDARD_PORT).await;
        Self { _server: server, place: place.clone() }
    }

    /// Its address.
    pub fn address(&self) -> SocketAddr {
        (self.place.address(), STANDARD_PORT).into()
    }

    /// The value of a holding register.
    pub async fn read(&self, register: u16) -> u16 {
        self.request(READ_HOLDING_REGISTERS, register, 1).await
    }

    /// Sets a holding register.
    pub async fn write(&self, register: u16, value: u16) {
        assert_eq!(self.request(WRITE_SINGLE_REGISTER, register, value).await, value);
    }

    /// Returns the last two bytes of the response, which are the register's value for both functions.
    async fn request(&self, function: u8, register: u16, argument: u16) -> u16 {
        // The transaction, the protocol, the length of the rest, and the unit.
        let mut request = vec![0, 1, 0, 0, 0, 6, 1, function];
        request.extend([register, argument].into_iter().flat_map(u16::to_be_bytes));

        let exchange = async {
            let mut stream = self.place.tcp_socket().connect(self.address()).await?;
            stream.write_all(&request).await?;
            stream.read_u32().await?;
            let mut rest = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut rest).await.map(|_| rest)
        };
        let response = within("a Modbus request", PATIENCE, exchange).await.unwrap();
        assert_eq!(response[1], function, "{response:?}");
        u16::from_be_bytes(*response.last_chunk().unwrap())
    }
}

/// Whether pymodbus is installed. If not, reports `test` as skipped.
pub fn is_installed(test: &str) -> bool {
    let is_found = package().is_some();
    if !is_found {
        left_out(test, "this machine has no pymodbus; `cargo xtask setup` installs it");
    }
    is_found
}

/// Starts a server with these holding registers on the loopback interface.
pub async fn start(folder: &Path, port: u16, registers: &[u16]) -> Server {
    Server::start("modbus", command(Ipv4Addr::LOCALHOST, port, registers), folder, &[port]).await
}

fn command(address: Ipv4Addr, port: u16, registers: &[u16]) -> Command {
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", package().expect("pymodbus is installed"));
    python.args(["-c", SCRIPT, &address.to_string(), &port.to_string()]);
    python.args(registers.iter().map(u16::to_string));
    python
}

fn package() -> Option<PathBuf> {
    paths::tools().into_iter().find(|tool| tool.join("pymodbus").is_dir())
}
