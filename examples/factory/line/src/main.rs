//! A plant's production line: polls the PLC as a service, and handles sensors and recipes.

mod plc;
mod readings;
#[cfg(test)]
mod tests;

use std::thread::sleep;
use std::time::Duration;

use serde::Deserialize;
use wattle_sdk::messages::{self, Message};
use wattle_sdk::{Result, config, log, sql};

const RECONNECT_DELAY: Duration = Duration::from_secs(5);

/// Reconnects by itself, so that a PLC that is switched off does not count as a failing app.
fn main() -> Result<()> {
    let address: String = config::require("plc")?;
    loop {
        let Err(error) = plc::poll(&address);
        log::warn!("the PLC at {address} is not being recorded: {error}");
        sleep(RECONNECT_DELAY);
    }
}

#[derive(Deserialize)]
struct Recipe {
    name: String,
    celsius: u16,
}

messages::handler!(on_message);

/// A malformed message is rejected, which parks it. Any other error is retried.
fn on_message(message: Message) -> Result<()> {
    if let Some(sensor) = message.subject.strip_prefix("sensors.") {
        let number = message.text().or_else(messages::reject)?.trim().parse::<f64>();
        return match number {
            Ok(celsius) if celsius.is_finite() => readings::record(sensor, celsius),
            _ => messages::reject("a sensor must send a number, such as 180.5"),
        };
    }
    let Recipe { name, celsius } = message.json().or_else(messages::reject)?;
    let insert = "INSERT INTO recipes (name, celsius) VALUES ($1, $2)";
    sql::open("default")?.execute(insert, (name, celsius))?;
    Ok(())
}
