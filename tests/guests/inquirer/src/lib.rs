//! Sends requests, and replies to them. A command is `SUBJECT MILLISECONDS BODY`; the body `huge` stands for 1 MiB.
//!
//! | body | the handler |
//! | --- | --- |
//! | `ignore`, `fail`, `hang` | returns, fails or sleeps, without a reply |
//! | `linger` | replies, logs the result of a second reply, and sleeps |
//! | any other | replies with the body in upper case |

mod bindings {
    wit_bindgen::generate!({ path: "../wit/clients", world: "inquirer", generate_all });
}

use std::thread::sleep;
use std::time::Duration;

use bindings::exports::example::clients::client::Guest as Client;
use bindings::exports::wattle::messaging::incoming_handler::{Guest as Handler, Message};
use bindings::wattle::requests::requester::request;
use bindings::wattle::requests::responder::{is_request, reply};

const FOREVER: Duration = Duration::from_secs(3600);

struct Inquirer;

impl Client for Inquirer {
    fn run(command: String) -> Result<String, String> {
        let [subject, millis, body] = *command.split(' ').collect::<Vec<_>>() else {
            return Err("expected three words".into());
        };
        let body = if body == "huge" { vec![0; 1 << 20] } else { body.into() };
        let millis = millis.parse().map_err(|_| "an invalid timeout")?;
        let reply = request(subject, &body, millis).map_err(|error| error.to_string())?;
        Ok(String::from_utf8_lossy(&reply).into())
    }
}

impl Handler for Inquirer {
    fn handle(message: Message) -> Result<(), String> {
        let send = || reply(&message.body.to_ascii_uppercase()).map_err(|error| error.name());
        match message.body.as_slice() {
            _ if !is_request() => println!("reply to a plain message: {:?}", send()),
            b"ignore" => {}
            b"fail" => return Err("told to fail".into()),
            b"hang" => sleep(FOREVER),
            b"linger" => {
                send()?;
                sleep(Duration::from_millis(50));
                println!("second reply: {:?}", send());
                sleep(FOREVER);
            }
            _ => send()?,
        }
        Ok(())
    }
}

bindings::export!(Inquirer with_types_in bindings);
