//! Uses sockets through the standard library and through driver libraries. A message's body is a command too.
//!
//! | command | effect |
//! | --- | --- |
//! | `tcp HOST PORT`, `udp HOST PORT` | sends `ping`, and returns the reply |
//! | `keep HOST PORT` | the same over one TCP connection for all calls of the instance |
//! | `listen HOST PORT`, `bind HOST PORT` | listens on TCP, or binds UDP |
//! | `hoard HOST PORT` | connects until that fails, closes all, does so again, and returns both counts |
//! | `modbus HOST PORT` | writes 42 to register 1, and reads registers 0 to 2 |
//! | `postgres HOST PORT SQL` | returns the first column of each row |

mod postgres;

mod bindings {
    wit_bindgen::generate!({ path: "../wit/clients", world: "dialer", generate_all });
}

use std::cell::RefCell;
use std::error::Error;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream, UdpSocket};

use bindings::exports::example::clients::client::Guest as Client;
use bindings::exports::wattle::messaging::incoming_handler::{Guest as Handler, Message};
use modbus::Client as _;

type Outcome = Result<String, Box<dyn Error>>;

thread_local! {
    static KEPT: RefCell<Option<TcpStream>> = const { RefCell::new(None) };
}

struct Dialer;

impl Client for Dialer {
    fn run(command: String) -> Result<String, String> {
        run(&command).map_err(|error| format!("{error:?}"))
    }
}

impl Handler for Dialer {
    fn handle(message: Message) -> Result<(), String> {
        Self::run(String::from_utf8_lossy(&message.body).into()).map(drop)
    }
}

fn run(command: &str) -> Outcome {
    let words: Vec<&str> = command.splitn(4, ' ').collect();
    let [verb, host, port, rest @ ..] = words.as_slice() else {
        return Err("too few words".into());
    };
    let peer = (*host, port.parse::<u16>()?);
    match *verb {
        "tcp" => ping(&TcpStream::connect(peer)?),
        "keep" => {
            let stream = KEPT.take().map_or_else(|| TcpStream::connect(peer), Ok)?;
            KEPT.with_borrow_mut(|kept| ping(kept.insert(stream)))
        }
        "udp" => {
            let (socket, mut reply) = (UdpSocket::bind("0.0.0.0:0")?, [0; 4]);
            socket.send_to(b"ping", peer)?;
            socket.recv_from(&mut reply)?;
            Ok(String::from_utf8(reply.into())?)
        }
        "listen" => Ok(TcpListener::bind(peer)?.local_addr()?.to_string()),
        "bind" => Ok(UdpSocket::bind(peer)?.local_addr()?.to_string()),
        "hoard" => {
            let hoard =
                || (0..100).map_while(|_| TcpStream::connect(peer).ok()).collect::<Vec<_>>().len();
            Ok(format!("{} {}", hoard(), hoard()))
        }
        "modbus" => {
            let config = modbus::Config { tcp_port: peer.1, ..Default::default() };
            let mut client = modbus::Transport::new_with_cfg(host, config)?;
            client.write_single_register(1, 42)?;
            Ok(format!("{:?}", client.read_holding_registers(0, 3)?))
        }
        "postgres" => postgres::query(TcpStream::connect(peer)?, &rest.concat()),
        _ => Err("an unknown command".into()),
    }
}

fn ping(mut stream: &TcpStream) -> Outcome {
    let mut reply = [0; 4];
    stream.write_all(b"ping")?;
    stream.read_exact(&mut reply)?;
    Ok(String::from_utf8(reply.into())?)
}

bindings::export!(Dialer with_types_in bindings);
