//! Handlers for the manifest's `[[timer]]` tables.

use std::time::SystemTime;

#[doc(inline)]
pub use crate::timer_handler as handler;

/// One of the times at which a timer is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Firing {
    /// The timer's name in the manifest.
    pub timer: String,
    /// The scheduled time. With the name, it identifies a firing that is delivered more than once.
    pub planned: SystemTime,
    /// The number of this attempt, from 1.
    pub attempt: u32,
}

impl Firing {
    /// The first attempt of a firing that is due now, for a test.
    pub fn new(timer: &str) -> Self {
        Self { timer: timer.into(), planned: SystemTime::now(), attempt: 1 }
    }
}

/// Exports a `fn(Firing) -> Result<(), impl Display>` as the timer handler. After an error, the firing is retried.
#[macro_export]
macro_rules! timer_handler {
    ($handler:expr) => {
        $crate::export_handler!(timers, Firing, $handler);
    };
}
