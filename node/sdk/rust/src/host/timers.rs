//! `wattle:timers`.

use std::time::{Duration, UNIX_EPOCH};

pub use handler::exports::wattle::timers::handler::{Firing, Guest};

pub mod handler {
    wit_bindgen::generate!({ path: "wit/wattle-timers-0.1.0", world: "timed", pub_export_macro: true });
}

impl From<Firing> for crate::timers::Firing {
    fn from(Firing { timer, planned, attempt }: Firing) -> Self {
        Self { timer, planned: UNIX_EPOCH + Duration::from_millis(planned), attempt }
    }
}
