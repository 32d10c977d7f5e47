//! A component whose checks must pass both on the fakes and on a real node.

mod checks;
#[cfg(test)]
mod tests;

use wattle_sdk::http::{self, Json, Request, RequestExt as _};
use wattle_sdk::websockets::{self, Connection, Handshake};
use wattle_sdk::{Result, kv, log, messages, timers};

http::handler!(route);
messages::handler!(on_message);
timers::handler!(on_timer);
websockets::handler!(Chat);

fn route(request: Request) -> Result<Option<Json<Vec<String>>>> {
    Ok(Some(Json(match request.segments()[..] {
        ["checks"] => checks::all().map(|()| vec!["passed".into()])?,
        ["events"] => kv::open("events")?.keys()?,
        ["outcomes"] => checks::outcomes()?,
        ["echo", word] => vec![http::decode(word)?.into(), request.json()?],
        _ => return Ok(None),
    })))
}

fn on_message(message: messages::Message) -> Result<()> {
    if messages::is_request() {
        return messages::reply(message.text()?.to_uppercase());
    }
    if message.subject == "checks.site" {
        let text: String = message.json().or_else(|_| messages::reject("not JSON"))?;
        let origin = messages::origin().unwrap_or_default();
        return kv::open("events")?.set(&format!("{text} from {origin}"), true);
    }
    log::info!("received {}", message.subject);
    kv::open("events")?.set(&message.json::<String>()?, true)
}

fn on_timer(firing: timers::Firing) -> Result<()> {
    kv::open("events")?.set(&format!("timer {}", firing.timer), true)
}

struct Chat;

impl websockets::Handler for Chat {
    fn open(connection: &Connection, request: Request) -> Result<Handshake> {
        connection.join(request.uri().path())?;
        connection.send("welcome")?;
        Ok(Handshake::accept(request.uri().path()))
    }

    fn message(_: &Connection, room: &str, message: websockets::Message) -> Result<()> {
        websockets::broadcast(room, message).map(drop)
    }
}
