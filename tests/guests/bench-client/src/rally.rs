//! Ping-pong between two subscribers. Each message carries its run and the number of messages that remain.

use alloc::format;
use alloc::string::{String, ToString};

use crate::bindings::exports::wattle::bench::rally::Guest;
use crate::bindings::exports::wattle::messaging::incoming_handler::{Guest as Handler, Message};
use crate::bindings::wasi::clocks::wall_clock;
use crate::bindings::wattle::messaging::producer;
use crate::{Client, bucket, said};

/// Bytes in a message.
const SIZE: usize = 100;

/// Subject prefixes. The lane follows them.
const THERE: &str = "bench.there";
const BACK: &str = "bench.back";

const NANOS_PER_SECOND: u64 = 1_000_000_000;

impl Guest for Client {
    fn begin(run: u32, lane: u32, messages: u32, durable: bool) -> Result<(), String> {
        publish(THERE, &lane.to_string(), run, messages.saturating_sub(1), durable)
    }

    fn ended(run: u32, lane: u32) -> Result<u64, String> {
        let found = bucket()?.get(&key(run, &lane.to_string())).map_err(said)?.unwrap_or_default();
        let nanos = str::from_utf8(&found).ok().and_then(|text| text.parse().ok());
        nanos.ok_or_else(|| "it has not ended yet".to_string())
    }
}

impl Handler for Client {
    fn handle(message: Message) -> Result<(), String> {
        let text = str::from_utf8(&message.body).map_err(said)?;
        let mut numbers = text.split(' ').map_while(|word| word.parse::<u32>().ok());
        let (Some(run), Some(left)) = (numbers.next(), numbers.next()) else {
            return Err("this message is not one of a rally".to_string());
        };
        let (way, lane) = message.subject.rsplit_once('.').unwrap_or_default();
        if left == 0 {
            let now = wall_clock::now();
            let nanos = now.seconds * NANOS_PER_SECOND + u64::from(now.nanoseconds);
            return bucket()?.set(&key(run, lane), nanos.to_string().as_bytes()).map_err(said);
        }
        let next = if way == THERE { BACK } else { THERE };
        publish(next, lane, run, left - 1, message.id.is_some())
    }
}

fn publish(way: &str, lane: &str, run: u32, left: u32, durable: bool) -> Result<(), String> {
    let subject = format!("{way}.{lane}");
    let mut body = format!("{run} {left} ").into_bytes();
    body.resize(SIZE, b'x');
    let published = if durable {
        producer::publish_durable(&subject, &body).map(drop)
    } else {
        producer::publish(&subject, &body)
    };
    published.map_err(said)
}

/// The key that stores the end time of a lane.
fn key(run: u32, lane: &str) -> String {
    format!("ended/{run}/{lane}")
}
