//! Decodes three engine signals of SAE J1939, and keeps the latest, lowest and highest value of each.

mod bindings {
    wit_bindgen::generate!({ path: "wit", world: "gauges", generate_all });
}

use bindings::exports::wattle::messaging::incoming_handler::{Guest, Message};
use bindings::wattle::sql::database::{Connection, Value};

/// A most significant byte above this means "error" or "not available".
const MAX_VALID: u8 = 0xFA;

/// Live messages may be handled out of order, so the frame's time decides which value is the latest.
const RECORD: &str = "
    INSERT INTO readings (signal, latest, lowest, highest, at) VALUES ($1, $2, $2, $2, $3)
    ON CONFLICT (signal) DO UPDATE SET
        latest = CASE WHEN $3 >= at THEN $2 ELSE latest END,
        lowest = min(lowest, $2), highest = max(highest, $2), at = max(at, $3)";

struct Gauges;

impl Guest for Gauges {
    fn handle(message: Message) -> Result<(), String> {
        let id = message.subject.strip_prefix("can.");
        let id = id.and_then(|id| u32::from_str_radix(id, 16).ok());
        let id = id.ok_or("the subject has no CAN identifier")?;
        let (at, data) = message.body.split_first_chunk().ok_or("the message has no timestamp")?;
        let Some((signal, value)) = decode(id, data) else { return Ok(()) };
        let at = i64::from_be_bytes(*at);
        let row = [Value::Text(signal.into()), Value::Real(value), Value::Integer(at)];
        let written = Connection::open("default").and_then(|sql| sql.execute(RECORD, &row));
        written.map(drop).map_err(|error| format!("can't store {signal}: {error}"))
    }
}

/// Returns the signal in a frame, if it has a known and valid one.
fn decode(id: u32, data: &[u8]) -> Option<(&'static str, f64)> {
    let parameter_group = (id >> 8) & 0x3_FFFF;
    match (parameter_group, data) {
        (61444, &[_, _, _, low, high @ ..=MAX_VALID, ..]) => {
            Some(("engine_rpm", f64::from(u16::from_le_bytes([low, high])) / 8.0))
        }
        (65262, &[raw @ ..=MAX_VALID, ..]) => Some(("coolant_celsius", f64::from(raw) - 40.0)),
        (65263, &[_, _, _, raw @ ..=MAX_VALID, ..]) => Some(("oil_kpa", f64::from(raw) * 4.0)),
        _ => None,
    }
}

bindings::export!(Gauges with_types_in bindings);
