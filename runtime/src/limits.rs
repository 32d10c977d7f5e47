//! The resource limits of calls.

use std::time::Duration;

/// The resource limits of an actor's calls. The defaults suit a short request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Linear memory of one instance, in bytes, all its memories together.
    pub memory: usize,
    /// Linear memory of all instances of the component together, in bytes.
    pub memory_together: usize,
    /// Elements in all tables of one instance together.
    pub table_elements: usize,
    /// The longest that one call may take, whatever deadline it came with; at most
    /// [`LimitSpec::MAX_TIME`](wattle_contracts::record::LimitSpec::MAX_TIME).
    pub time: Duration,
    /// Maximum total duration of a streaming HTTP request. Without it, only the idle time is
    /// limited, by `time`.
    pub streaming: Option<Duration>,
    /// Calls that may run at the same time; one more is refused as overloaded.
    pub concurrency: usize,
    /// Maximum number of outbound calls per inbound call.
    pub outbound: u32,
    /// Maximum number of concurrent outgoing HTTP requests and object transfers per inbound call.
    /// Other calls are made one at a time.
    pub outstanding: u32,
    /// Maximum number of host function calls per second in one call, including WASI's.
    pub host_calls: u32,
    /// Maximum number of log lines per second. Further lines are dropped.
    pub log_lines: u32,
    /// Maximum size of the arguments or the result that the component passes at once, in bytes of
    /// host memory. A value other than a number, string or byte list takes several times its size
    /// in the component's memory.
    pub output: usize,
    /// Maximum number of sequential calls per instance. With 1, each call has its own instance and
    /// sees no state of other calls.
    pub reuse: u32,
}

impl Limits {
    /// The highest [`Limits::memory`], in bytes: all that 32 bits can address.
    pub const MAX_MEMORY: u64 = 4 << 30;
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            memory: 64 << 20,
            memory_together: usize::MAX,
            table_elements: 100_000,
            time: Duration::from_secs(30),
            streaming: None,
            concurrency: 256,
            outbound: 10_000,
            outstanding: 64,
            host_calls: 2_000_000,
            log_lines: 10_000,
            output: 64 << 20,
            reuse: 1,
        }
    }
}
