//! The handling of each reading, from the PLC or a sensor.

use std::time::Duration;

use serde::Serialize;
use wattle_sdk::{Result, config, log, messages, sql, websockets};

#[derive(Serialize)]
struct Reading<'a> {
    sensor: &'a str,
    celsius: f64,
    /// In UTC, as in `2026-03-01 12:00:00`.
    at: String,
    /// Whether this reading has crossed the limit.
    alarm: bool,
}

/// Stores a reading, its message to the office and any alarm in one transaction, and then shows it.
pub fn record(sensor: &str, celsius: f64) -> Result<()> {
    let limit: f64 = config::require("max-celsius")?;
    let delay = Duration::from_secs(config::require("escalate-seconds")?);

    let body = sql::open("default")?.transaction(|tx| -> Result<_> {
        let previous: Option<f64> =
            tx.query_optional("SELECT celsius FROM latest WHERE sensor = $1", [sensor])?;
        let alarm = celsius > limit && previous.is_none_or(|previous| previous <= limit);

        let replace = "REPLACE INTO latest VALUES ($1, $2, CURRENT_TIMESTAMP) RETURNING at";
        let at = tx.query_one(replace, (sensor, celsius))?;
        let body = messages::json(&Reading { sensor, celsius, at, alarm })?;
        messages::publish_durable("readings", &body)?;

        if alarm {
            let insert = "INSERT INTO alarms (sensor, celsius) VALUES ($1, $2) RETURNING id";
            let id: i64 = tx.query_one(insert, (sensor, celsius))?;
            // An acknowledgement at a tablet cancels the message by this key.
            messages::schedule(&format!("alarm-{id}"), delay, "escalations", &body)?;
        }
        Ok(body)
    })?;

    // An error would have the reading delivered, and stored, a second time.
    if let Err(error) = websockets::broadcast("tablets", &*String::from_utf8_lossy(&body)) {
        log::warn!("the tablets missed a reading: {error}");
    }
    Ok(())
}
