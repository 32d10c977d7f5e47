//! What was found, as tables.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};

use crate::machine::{self, Machine};

/// Everything that one run found.
#[derive(Default)]
pub(crate) struct Report {
    comparisons: Vec<Comparison>,
    figures: Vec<(String, String)>,
}

/// One thing, done by Wattle and by another.
pub(crate) struct Comparison {
    pub(crate) what: &'static str,
    pub(crate) ours: String,
    /// Nothing where the other is not there to be measured: the text says why.
    pub(crate) theirs: String,
    /// Ours through theirs; for [`Target::MoreAtMost`], how many microseconds ours takes more; for
    /// [`Target::Within`], how many it takes.
    pub(crate) found: Option<f64>,
    pub(crate) target: Target,
}

impl Comparison {
    /// One that can't be made here, and why.
    pub(crate) fn missing(what: &'static str, target: Target, why: &str) -> Self {
        Self { what, ours: "-".into(), theirs: why.into(), found: None, target }
    }
}

/// What shall be found.
#[derive(Clone, Copy)]
pub(crate) enum Target {
    AtMost(f64),
    AtLeast(f64),
    /// In microseconds.
    MoreAtMost(f64),
    /// Ours alone, in microseconds.
    Within(f64),
}

impl Target {
    fn text(self) -> String {
        match self {
            Self::AtMost(limit) => format!("at most {limit}x"),
            Self::AtLeast(limit) => format!("at least {limit}x"),
            Self::MoreAtMost(limit) => format!("at most {limit} µs more"),
            Self::Within(limit) => format!("at most {limit} µs"),
        }
    }

    fn found(self, found: f64) -> String {
        match self {
            Self::AtMost(_) | Self::AtLeast(_) => format!("{found:.2}x"),
            Self::MoreAtMost(_) => format!("{found:+.1} µs"),
            Self::Within(_) => format!("{found:.1} µs"),
        }
    }

    fn verdict(self, found: Option<f64>) -> &'static str {
        let reached = match (self, found) {
            (_, None) => return "not measured",
            (Self::AtMost(limit) | Self::MoreAtMost(limit) | Self::Within(limit), Some(found)) => {
                found <= limit
            }
            (Self::AtLeast(limit), Some(found)) => found >= limit,
        };
        if reached { "yes" } else { "**no**" }
    }
}

impl Report {
    /// Adds a comparison, and shows it.
    pub(crate) fn compare(&mut self, comparison: Comparison) {
        let Comparison { what, ours, theirs, found, target } = &comparison;
        let found = found.map_or_else(String::new, |found| format!(": {}", target.found(found)));
        eprintln!("  {what}: {ours}, against {theirs}{found} ({})", target.text());
        self.comparisons.push(comparison);
    }

    /// Adds a figure without a target, and shows it.
    pub(crate) fn print(&mut self, what: impl Into<String>, figure: impl Into<String>) {
        let (what, figure) = (what.into(), figure.into());
        eprintln!("  {what}: {figure}");
        self.figures.push((what, figure));
    }

    pub(crate) fn tables(&self) -> String {
        let mut text = String::new();
        if !self.comparisons.is_empty() {
            text.push_str("| what | Wattle | the other | ratio | target | reached |\n");
            text.push_str("| --- | --- | --- | --- | --- | --- |\n");
        }
        for Comparison { what, ours, theirs, found, target } in &self.comparisons {
            let verdict = target.verdict(*found);
            let found = found.map_or_else(|| "-".into(), |found| target.found(found));
            let target = target.text();
            let _ =
                writeln!(text, "| {what} | {ours} | {theirs} | {found} | {target} | {verdict} |");
        }
        if !self.figures.is_empty() {
            text.push_str("\n| printed beside | figure |\n| --- | --- |\n");
        }
        for (what, figure) in &self.figures {
            let _ = writeln!(text, "| {what} | {figure} |");
        }
        text
    }

    /// Writes the whole document.
    pub(crate) fn write(&self, path: &Path, machine: &Machine) -> Result<()> {
        let ended = machine::load_average().unwrap_or_else(|| "unknown".into());
        let text = format!(
            "# Performance\n\n\
             `cargo xtask bench` measured all of this in one run, and wrote this page. Trust the ratios: both sides\n\
             of each ran on the same machine, in turns. The other figures are this machine's.\n\n\
             {}. {machine}, when it ended: {ended}.\n\n\
             {}\n{METHOD}",
            machine.date,
            self.tables()
        );
        fs::write(path, text).with_context(|| format!("can't write {}", path.display()))
    }
}

const METHOD: &str = "\
## How it is measured

All on loopback, the profile `dist`, everything that is compared in separate processes on the same cores. Rounds alternate
between the sides; each figure is the median of its rounds' values.

- **Two nodes**: two `wattle up`, the component `relay` on one, `echo` on the other, linked by an app. Each call of the
  guest's import crosses the mesh, runs and comes back. `echo` lets its instances be used again
  (`limits = { reuse = 1000 }`); beside it stands the default, an instance for each call. One in flight: `relay` takes
  the time of each call with `wasi:clocks/monotonic-clock`, so what is measured is what a component sees. 64 in flight:
  64 calls of `relay.many` at once through the node's API, all calls of `echo` through the time that all of them took.
- **NATS**: the `nats-server` that is named above, a responder in a process of its own, `async-nats` in both, core
  request/reply without TLS, on the runtime that `#[tokio::main]` makes. *One thread each* is the same with a
  single-threaded runtime in client and responder, which spares them waking threads; *at its best* is the faster of the two.
  Wattle's calls are encrypted,
  authenticated, checked against the app's links and end in a sandbox; NATS's responder gives back the bytes.
- **quinn, framed**: the least that crosses between two processes with encryption: one stream, a length and a number
  before each payload, frames written together where several wait. Nothing decides, checks or runs.
- **Same node**: `relay` and `echo` as two actors of `wattle-runtime`, against both composed with `wasm-compose` into
  one component, which wasmtime runs with the same engine settings, typed functions and a fresh store and instance for
  each outer call. *Calls after the first* is what one more inner call costs: Wattle gives each an instance of its own,
  a composed component calls within the instance that it has.
- **HTTP**: `hello` behind `wattle up --http`, against a hyper server with wasmtime's own `wasi:http` handler
  (`ProxyPre`, as its documentation shows it), same engine settings, same component, same client: 32 connections
  kept alive, one request at a time on each.
- **Durable**: one `wattle up`; the component `announcer` publishes durable messages of 100 bytes for a group whose
  node has left, so that each is written and none is delivered. 64 calls at once, each publishing one after the other, and one
  alone; `announcer` takes the time of each. Against a JetStream file stream with one replica, `async-nats`, 64 tasks
  and one, each waiting for the acknowledgement of a message before the next. The same disk; synced before each
  acknowledgement on both sides (`sync_interval: always`). nats-server knows that setting from 2.10 on, which
  `nats-server --version` tells: with an older one (Debian 12's), which syncs every two minutes, there is no ratio, and its
  figures are printed as what they are. `WATTLE_NATS_SERVER` names another one than the system's.
- **Blobs**: an HTTP client sends a blob through the component `album` to a store that is files on another node, and reads
  it back; it is on the disk before the client is answered. Memory is the peak since the node's start, against that before.
- **Bodies**: an HTTP client sends a body through the gateway of one node to the component `streamer` on another,
  which sends it back while it comes in. That is the way for payloads of such sizes: the arguments of a call to
  another node have at most 960 KiB. MiB/s are those of the body, which goes there and back. Against NATS
  request/reply with `max_payload` at 64 MiB, which the server warns about, so that each body is one message; and
  against quinn with a stream for each body, which comes back in the same way.
- **Stores**: the component `bench-client` takes the time of each read and write of 100 bytes. 64 at once are 64 calls
  of it, each of which does one after the other. The other side is a program of its own with the crate `redis`, whose
  tasks share a connection. Redis syncs its log before it acknowledges (`appendfsync always`), as a node does with its
  database, and is on the same disk. *On Redis*: a provider with the back end `redis`, and the same program, both on
  that server. *On the same node*: redb in the benchmark's process, with a transaction for each operation, synced when
  it is committed, as in the node.
- **SQL**: one row of 10,000 by its key, on a PostgreSQL server, from `bench-client` through `wattle:sql`; and from a
  program of its own with `tokio-postgres`, which has prepared the statement. Both have 10 connections. Nodes prepare
  nothing, so that a pooler can be between; what that costs without a node stands beside.
- **Messages**: two `bench-client` on two nodes pass messages of 100 bytes to and fro: who handles one publishes the
  next, on one lane or on 64 at once. So the time of a message is that from publishing it until it is handled. On
  NATS, a request and its answer are two such messages. On JetStream, two programs do as the components do: each
  message is synced before its publisher goes on, comes by a consumer, and is acknowledged.
- **Adapters**: 9,900 reads of a value in one call of the guest `adapted`, on the same node, through the adapter for
  `fermyon:spin/key-value`, and through `wasi:keyvalue` without one.
- **Apps, links and values**: one after the other through the API of a new node: an app of two components, an override
  of its link, and one of its configuration. Then all are listed, and a component of each app calls along its link.
- **Telemetry**: `hello` on two nodes of two meshes, of which one sends to a collector that keeps nothing; the median of the
  ratios of 60 pairs of rounds.
- **Updates**: `hello` on two nodes, and ten new versions of its file, each from the start of `wattle apply` to its end; against
  the same time without one. The clients ask as fast as they are answered, so the cores have no time to spare.
- **The page**: headless Chromium with an empty cache, until the largest text is painted. The mesh of 200 nodes is made up in the
  browser, and changes ten times a second.
- **First call**: an engine that has not seen the component, its compiled code in the cache on disk, the file in the
  system's page cache. *Instantiate* ends when the component makes its first call out; *call* is from there until the
  answer.
- **First steps**: the project's build copies a component that is there, so that no compiler is measured. A new node
  starts with an invitation and an empty folder; until its own HTTP address gives the answer of an app on another node.
- **Idle**: from `/proc`, after ten seconds of rest.

## Again

```
cargo xtask bench                    # everything; writes this page
cargo xtask bench -- -- --quick      # whether it works at all
cargo xtask bench -- -- stores sql   # some rows
WATTLE_NATS_SERVER=/opt/nats/nats-server cargo xtask bench   # beside that nats-server
```

To see where the time goes, keep the symbols, and record all processes while a row runs (`perf` is Debian's `linux-perf`):

```
CARGO_PROFILE_DIST_STRIP=false cargo xtask bench -- -- --quick idle
CARGO_PROFILE_DIST_STRIP=false perf record -F 2000 cargo xtask bench -- -- across
perf report --no-children --sort comm,symbol
```
";
