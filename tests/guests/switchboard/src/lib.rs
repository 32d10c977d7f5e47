//! A WebSocket handler. It echoes binary messages, executes text messages as commands, and reports each close to the
//! group `closes`. A connection's state is its path.
#![no_std]

extern crate alloc;

mod bindings {
    wit_bindgen::generate!({ path: "../wit/http", world: "switchboard", generate_all });
}

use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use alloc::{format, vec};

use bindings::exports::wattle::websocket::handler::{Acceptance, Guest, Message, Refusal, Request};
use bindings::wasi::clocks::monotonic_clock::subscribe_duration;
use bindings::wattle::websocket::connections::{Error, broadcast, close, join, leave, send};

lean::stand!();

struct Switchboard;

impl Guest for Switchboard {
    fn on_open(connection: String, mut request: Request) -> Result<Acceptance, Refusal> {
        _ = send(&connection, &text(&connection));
        let protocol = match request.path_with_query.as_str() {
            "/refuse" => return Err(Refusal { status: 401, reason: "log in first".into() }),
            "/unoffered" => Some("unoffered".into()),
            _ => request.protocols.pop(),
        };
        Ok(Acceptance { protocol, state: request.path_with_query })
    }

    fn on_message(connection: String, _: String, message: Message) -> Result<(), String> {
        let reply = match message {
            Message::Text(command) if command == "fail" => return Err("failed on request".into()),
            Message::Text(command) => {
                Message::Text(execute(&command).unwrap_or_else(|error| error.to_string()))
            }
            binary @ Message::Binary(_) => binary,
        };
        _ = send(&connection, &reply);
        Ok(())
    }

    fn on_close(_: String, path: String, code: u16, reason: String) -> Result<(), String> {
        let report = Message::Text(format!("{path} {code} {reason}"));
        broadcast("closes", &report).map(drop).map_err(|error| error.to_string())
    }
}

fn execute(command: &str) -> Result<String, Error> {
    let number = |word: &str| word.parse::<usize>().unwrap_or_default();
    match *command.split(' ').collect::<Vec<_>>() {
        ["send", id, word] => send(id, &text(word))?,
        ["fill", id, count, size] => {
            let message = Message::Binary(vec![0; number(size)]);
            (0..number(count)).try_for_each(|_| send(id, &message))?;
        }
        ["close", id, code, reason] => close(id, number(code) as u16, reason)?,
        ["join", id, group] => join(id, group)?,
        ["leave", id, group] => leave(id, group)?,
        ["broadcast", group, word] => {
            let delivery = broadcast(group, &text(word))?;
            return Ok(format!(
                "reached {}, missed {}",
                delivery.connections, delivery.missed_gateways
            ));
        }
        ["sleep", millis] => subscribe_duration(number(millis) as u64 * 1_000_000).block(),
        _ => core::arch::wasm32::unreachable(),
    }
    Ok("ok".into())
}

fn text(text: &str) -> Message {
    Message::Text(text.into())
}

bindings::export!(Switchboard with_types_in bindings);
