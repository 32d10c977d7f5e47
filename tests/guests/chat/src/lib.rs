//! A chat. Each client connects to `/NAME` and joins one group, to which all messages are broadcast.

mod bindings {
    wit_bindgen::generate!({ path: "../wit/chat", world: "chat", generate_all });
}
mod page;

use bindings::exports::wattle::websocket::handler::{Acceptance, Guest, Message, Refusal, Request};
use bindings::wasi::config::store as config;
use bindings::wattle::websocket::connections;

const ROOM: &str = "everyone";
const MAX_NAME_BYTES: usize = 32;
const MAX_LINE_BYTES: usize = 4000;

struct Chat;

impl Guest for Chat {
    fn on_open(connection: String, request: Request) -> Result<Acceptance, Refusal> {
        let refuse = |status, reason: &str| Refusal { status, reason: reason.into() };
        if is_from_another_site(&request) {
            return Err(refuse(403, "only the chat's own page may connect"));
        }
        let name = request.path_with_query.rsplit('/').next().unwrap_or_default();
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.chars().all(char::is_alphanumeric) {
            return Err(refuse(400, "a name has 1 to 32 letters or digits"));
        }
        connections::join(&connection, ROOM).map_err(|error| refuse(503, &error.to_string()))?;
        announce(format!("{name} has joined")).map_err(|error| refuse(503, &error))?;
        // The gateway keeps the state, and passes it to each later call.
        Ok(Acceptance { protocol: None, state: name.into() })
    }

    fn on_message(connection: String, name: String, message: Message) -> Result<(), String> {
        match message {
            Message::Text(line) if line.len() <= MAX_LINE_BYTES => {
                let verb = config::get("verb").map_err(|error| error.to_string())?;
                announce(format!("{name} {}: {line}", verb.as_deref().unwrap_or("says")))
            }
            _ => connections::close(&connection, 1003, "only short texts are accepted")
                .map_err(|error| error.to_string()),
        }
    }

    fn on_close(_: String, name: String, _code: u16, _reason: String) -> Result<(), String> {
        announce(format!("{name} has left"))
    }
}

fn announce(line: String) -> Result<(), String> {
    connections::broadcast(ROOM, &Message::Text(line)).map(drop).map_err(|error| error.to_string())
}

/// Browsers let any page open a WebSocket to any host, and name that page's site in `origin`.
fn is_from_another_site(request: &Request) -> bool {
    let header = |wanted: &str| {
        let (_, value) = request.headers.iter().find(|(name, _)| name == wanted)?;
        str::from_utf8(value).ok()
    };
    header("origin").is_some_and(|origin| origin.split("://").nth(1) != header("host"))
}

bindings::export!(Chat with_types_in bindings);
