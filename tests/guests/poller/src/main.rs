//! A service. Its configuration `mode` selects what it does, and its export `run` returns its argument.
//!
//! | mode | behaviour |
//! | --- | --- |
//! | `tcp` | sends the line `name` over one connection to `peer` in a loop, and waits for one byte after each |
//! | `modbus` | reads a register over one connection to the host `peer` every second |
//! | `sql` | runs a transaction in a loop, and prints whether it has committed |
//! | `exit` | prints a line and returns |
//! | `hoard` | allocates memory until that fails |
//! | `spin` | computes forever |

mod bindings {
    wit_bindgen::generate!({ path: "../wit/stores", world: "poller", generate_all });
}

use std::env::var;
use std::error::Error;
use std::hint::black_box;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

use bindings::exports::example::stores::script::Guest;
use bindings::wattle::sql::database::{self, Connection, Transaction};
use modbus::Client as _;

const INTERVAL: Duration = Duration::from_millis(50);

struct Poller;

impl Guest for Poller {
    fn run(script: String) -> Result<Vec<String>, String> {
        Ok(vec![script])
    }
}

bindings::export!(Poller with_types_in bindings);

fn main() -> Result<(), Box<dyn Error>> {
    let mode = var("mode")?;
    println!("begins to {mode}");
    match mode.as_str() {
        "tcp" => {
            let (mut peer, line) = (TcpStream::connect(var("peer")?)?, var("name")? + "\n");
            loop {
                peer.write_all(line.as_bytes())?;
                peer.read_exact(&mut [0])?;
                sleep(INTERVAL);
            }
        }
        "modbus" => {
            let mut device = modbus::Transport::new(&var("peer")?)?;
            loop {
                println!("{:?}", device.read_holding_registers(0, 1)?);
                sleep(Duration::from_secs(1));
            }
        }
        "sql" => {
            let connection = Connection::open("default").map_err(|error| format!("{error:?}"))?;
            loop {
                println!("committed: {}", transact(&connection).is_ok());
                sleep(INTERVAL);
            }
        }
        "hoard" => loop {
            black_box(vec![1_u8; 1 << 20].leak());
        },
        "spin" => loop {
            black_box(());
        },
        _ => Ok(()),
    }
}

fn transact(connection: &Connection) -> Result<(), database::Error> {
    let transaction = connection.begin()?;
    transaction.execute("CREATE TABLE IF NOT EXISTS readings (value)", &[])?;
    Transaction::commit(transaction)
}
