//! Selects the measurements that the manual shows.

use anyhow::{Context as _, Result};

use super::results::Measurement;

/// One row of the manual's table.
pub(super) struct Row<'a> {
    pub(super) label: &'static str,
    pub(super) peer: &'static str,
    pub(super) measurement: Measurement<'a>,
    /// Wattle's speed relative to the peer, if that was measured. Above 1, Wattle is faster.
    pub(super) speed: Option<f64>,
}

/// The manual's rows, in order.
pub(super) fn select<'a>(measurements: &[Measurement<'a>]) -> Result<Vec<Row<'a>>> {
    JOBS.iter().map(|job| job.row(measurements)).collect()
}

struct Job {
    /// The name in the manual. A dagger marks instance reuse, which is not the default.
    label: &'static str,
    peer: &'static str,
    kind: Kind,
    /// The name in the results file.
    name: &'static str,
}

enum Kind {
    Rate,
    Time,
    /// A resident size, which has no peer.
    Memory,
}

impl Job {
    fn row<'a>(&self, measurements: &[Measurement<'a>]) -> Result<Row<'a>> {
        let Self { label, peer, kind, name } = self;
        let mut measurement =
            *measurements.iter().find(|it| it.name == *name).with_context(|| {
                format!("it has no row \"{name}\": if that was renamed, change {}", file!())
            })?;
        let Measurement { ours, theirs, .. } = measurement;
        let speed = match kind {
            Kind::Rate => ratio(ours, theirs),
            Kind::Time => ratio(theirs, ours),
            Kind::Memory => {
                measurement.ours = ours.split_once(" resident").map_or(ours, |(size, _)| size);
                None
            }
        };
        Ok(Row { label, peer, measurement, speed })
    }
}

/// The quotient of two figures with the same unit.
fn ratio(dividend: &str, divisor: &str) -> Option<f64> {
    let (dividend, unit) = quantity(dividend)?;
    let (divisor, other_unit) = quantity(divisor)?;
    Some(dividend / divisor).filter(|ratio| unit == other_unit && ratio.is_normal())
}

/// The number and unit of a figure such as `1,820`, `773 µs` or `2.4 s, at most 2.6 s`.
fn quantity(figure: &str) -> Option<(f64, &str)> {
    let figure = figure.split(", ").next()?;
    let (number, unit) = figure.split_once(' ').unwrap_or((figure, ""));
    Some((number.replace(',', "").parse().ok()?, unit))
}

const JOBS: &[Job] = &[
    Job {
        label: "HTTP requests per second",
        peer: "wasmtime",
        kind: Kind::Rate,
        name: "HTTP hello, 32 connections, requests per second (wasmtime's handler in hyper)",
    },
    Job {
        label: "TypeScript: Hono requests per second",
        peer: "workerd",
        kind: Kind::Rate,
        name: "a Hono route with one query, 32 connections, requests per second (workerd)",
    },
    Job {
        label: "TypeScript: a password login",
        peer: "native hash",
        kind: Kind::Time,
        name: "a password login, p50 (the same hash in a native program)",
    },
    Job {
        label: "WebSocket echo",
        peer: "tungstenite",
        kind: Kind::Time,
        name: "WebSocket echo, 100 bytes, p50 (`tokio-tungstenite`)",
    },
    Job {
        label: "calls between nodes per second",
        peer: "NATS",
        kind: Kind::Rate,
        name: "the same by default, an instance for each call (NATS at its best)",
    },
    Job {
        label: "large bodies between nodes, MiB/s",
        peer: "NATS",
        kind: Kind::Rate,
        name: "bodies of 1 MiB there and back, one at a time, MiB/s (NATS)",
    },
    Job {
        label: "durable messages published per second",
        peer: "JetStream",
        kind: Kind::Rate,
        name: "durable publish, 100 bytes, 64 at once, messages per second (JetStream file stream)",
    },
    Job {
        label: "one durable message, until handled†",
        peer: "JetStream",
        kind: Kind::Time,
        name: "durable message, one at a time, until it is handled (JetStream)",
    },
    Job {
        label: "sales per second, without replicas",
        peer: "native",
        kind: Kind::Rate,
        name: "sales of `examples/retail` per second, 64 at once (axum and rusqlite)",
    },
    Job {
        label: "sales per second, replicated",
        peer: "native",
        kind: Kind::Rate,
        name: "replicated sales per second, 64 at once (axum and rusqlite, unreplicated)",
    },
    Job {
        label: "remote key-value writes per second†",
        peer: "Redis",
        kind: Kind::Rate,
        name: "writes to another node per second, 64 at once (Redis)",
    },
    Job {
        label: "3 replicas: key-value writes per second†",
        peer: "etcd",
        kind: Kind::Rate,
        name: "3 replicas: writes per second, 64 at once (etcd)",
    },
    Job {
        label: "3 replicas: one write†",
        peer: "etcd",
        kind: Kind::Time,
        name: "3 replicas: one write, p50 (etcd)",
    },
    Job {
        label: "3 replicas: failover†",
        peer: "etcd",
        kind: Kind::Time,
        name: "leader killed: until a write succeeds (etcd)",
    },
    Job {
        label: "3 replicas: SQL transactions per second†",
        peer: "unreplicated",
        kind: Kind::Rate,
        name: "3 replicas: SQL transactions of `begin`, two statements and `commit`, the same",
    },
    Job {
        label: "a site's URL: failover from a hung server",
        peer: "keepalived",
        kind: Kind::Time,
        name: "the same after `SIGSTOP` of the server (keepalived with a check of nginx)",
    },
    Job {
        label: "memory of a node with one app",
        peer: "",
        kind: Kind::Memory,
        name: "idle node, serving an app",
    },
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::results;

    fn speed(kind: Kind, ours: &str, theirs: &str) -> Option<f64> {
        let text = format!("Wattle 0.4.0, today.\n\n| job | {ours} | {theirs} | - |");
        let job = Job { label: "", peer: "", kind, name: "job" };
        job.row(&results::parse(&text)).unwrap().speed
    }

    #[test]
    fn a_higher_rate_and_a_shorter_time_are_both_faster() {
        assert_eq!(speed(Kind::Rate, "1,000", "500"), Some(2.0));
        assert_eq!(speed(Kind::Time, "0.5 s", "1.0 s"), Some(2.0));
        assert_eq!(speed(Kind::Time, "0.5 s, at most 9 s", "1.0 s, at most 2 s"), Some(2.0));
    }

    #[test]
    fn a_missing_peer_a_zero_or_another_unit_gives_no_speed() {
        for theirs in ["etcd is not installed", "0 µs", "1 s"] {
            assert_eq!(speed(Kind::Time, "5 µs", theirs), None);
        }
    }

    #[test]
    fn a_missing_row_is_named_in_the_error() {
        assert!(select(&[]).err().unwrap().to_string().contains(JOBS[0].name));
    }
}
