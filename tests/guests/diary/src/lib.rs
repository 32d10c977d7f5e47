//! Records each timer firing in a key-value bucket.

mod bindings {
    wit_bindgen::generate!({ path: "../wit/timers", world: "guest", generate_all });
}

use bindings::exports::example::timers::diary::Guest as Diary;
use bindings::exports::wattle::timers::handler::{Firing, Guest as Handler};
use bindings::wasi::keyvalue::atomics;
use bindings::wasi::keyvalue::store::{self, Bucket, Error};

struct Pages;

impl Handler for Pages {
    fn handle(firing: Firing) -> Result<(), String> {
        let bucket = bucket()?;
        let number = atomics::increment(&bucket, "count", 1).map_err(describe)?;
        let entry = format!("{} {}", firing.timer, firing.planned);
        bucket.set(&key(number), entry.as_bytes()).map_err(describe)
    }
}

impl Diary for Pages {
    fn entries() -> Result<Vec<String>, String> {
        let bucket = bucket()?;
        let last = bucket.get("count").map_err(describe)?.unwrap_or_default();
        let last: u64 = str::from_utf8(&last).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
        let mut entries = Vec::new();
        for number in 1..=last {
            if let Some(entry) = bucket.get(&key(number)).map_err(describe)? {
                entries.push(String::from_utf8(entry).map_err(|error| error.to_string())?);
            }
        }
        Ok(entries)
    }
}

fn key(number: u64) -> String {
    format!("entry/{number}")
}

fn bucket() -> Result<Bucket, String> {
    store::open("diary").map_err(describe)
}

fn describe(error: Error) -> String {
    match error {
        Error::NoSuchStore => "no such store".to_owned(),
        Error::AccessDenied => "access denied".to_owned(),
        Error::Other(text) => text,
    }
}

bindings::export!(Pages with_types_in bindings);
