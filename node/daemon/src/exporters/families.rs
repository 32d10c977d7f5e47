//! The metrics of a node: one list for `wattle metrics`, Prometheus and collectors.

mod cost;
mod followers;
mod problems;
mod replicas;
mod sites;
mod traffic;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_mesh_core::outbox::GroupStatus;
use wattle_mesh_net::{MessageCounts, MetricsSnapshot, OutcomesSnapshot, Traffic};
use wattle_node_api::{CostPart, FollowerInfo, ProblemInfo};
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_local::system::resident_memory;
use wattle_node_storage::state::KnownDamage;
use wattle_node_stores::followers::Followers;
use wattle_runtime::{LatencyHistogram, Measures};

use self::replicas::ReplicaSample;
use self::sites::SiteSample;
use crate::calls::{CallAuthorizer, Repeats};
use crate::cost::CostRecorder;
use crate::problems::Problems;
use crate::providers::ProviderHost;
use crate::snapshot::SnapshotSources;
use crate::telemetry::Telemetry;

/// The parts of a node that count and measure.
pub(crate) struct MetricSources {
    pub(crate) state: Arc<NodeState>,
    pub(crate) snapshots: SnapshotSources,
    pub(crate) problems: Arc<Problems>,
    pub(crate) running: Arc<Running>,
    pub(crate) known_damage: Arc<KnownDamage>,
    pub(crate) repeats: Arc<Repeats>,
    pub(crate) authorizer: Arc<CallAuthorizer>,
    pub(crate) providers: Arc<ProviderHost>,
    pub(crate) followers: Arc<Followers>,
    pub(crate) cost: Arc<CostRecorder>,
    pub(crate) telemetry: Telemetry,
}

/// One metric, with all its label sets.
#[derive(Debug)]
pub(crate) struct Family {
    pub(super) name: Cow<'static, str>,
    pub(super) kind: Kind,
    /// A one-sentence description.
    pub(super) help: &'static str,
    pub(super) samples: Vec<Sample>,
    /// Whether `wattle metrics` shows the sum, and only the label sets with a non-zero count.
    is_summed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Only grows.
    Counter,
    Gauge,
    Histogram,
}

#[derive(Debug)]
pub(super) struct Sample {
    pub(super) labels: Vec<(&'static str, String)>,
    pub(super) value: Value,
    /// The start of the series, if it is not that of the node.
    #[cfg_attr(not(feature = "otlp"), allow(dead_code, reason = "only OTLP has start times"))]
    pub(super) since: Option<SystemTime>,
}

#[derive(Debug)]
pub(super) enum Value {
    Whole(u64),
    Seconds(f64),
    Latency(LatencyHistogram),
}

/// The current values of all metrics of this node.
pub(crate) fn families(sources: &MetricSources) -> Vec<Family> {
    let running = &sources.running;
    let components = running.ids().into_iter().filter_map(|id| {
        let (actor, since) = running.actor_since(&id)?;
        Some(Component { id, since, running: actor.in_flight(), measures: actor.measures() })
    });
    let (messenger, exported) = (sources.state.messenger(), sources.telemetry.exported.iter());
    Counted {
        node: sources.state.id(),
        uptime: sources.state.uptime().as_secs(),
        memory: resident_memory(),
        damaged: sources.known_damage.stores().len() as u64,
        mesh: sources.state.mesh().map(|mesh| mesh.metrics()),
        traffic: sources.state.mesh().map(|mesh| mesh.traffic()).unwrap_or_default(),
        cost: sources.cost.totals(),
        repeats: sources.repeats.counts(),
        denied: sources.authorizer.counts(),
        messages: messenger.map(|messenger| messenger.counts()),
        broker_drops: sources.providers.brokers().dropped(),
        groups: messenger.map(|messenger| messenger.status()).unwrap_or_default(),
        exported: exported.map(|(signal, counts)| (*signal, counts.read())).collect(),
        components: components.collect(),
        sites: sources.snapshots.read(sites::samples),
        problems: sources.problems.list().unwrap_or_default().problems,
        replicas: replicas::samples(&sources.providers, sources.state.published().closed_sites()),
        followers: sources.followers.describe_active(),
    }
    .families()
}

/// The counters among them as `wattle metrics` and the API name them: `name`, or `name{label="value"}`.
pub(crate) fn counters(families: &[Family]) -> BTreeMap<String, u64> {
    let mut counters = BTreeMap::new();
    for family in families.iter().filter(|family| family.kind == Kind::Counter) {
        let mut sum = 0;
        for Sample { labels, value, .. } in &family.samples {
            let Value::Whole(count) = value else { continue };
            sum += count;
            if !family.is_summed || *count > 0 {
                counters.insert(
                    format!("{}{}", family.name, super::prometheus::labels(labels)),
                    *count,
                );
            }
        }
        if family.is_summed {
            counters.insert(family.name.to_string(), sum);
        }
    }
    counters
}

/// A snapshot of the node's counters.
struct Counted {
    node: NodeId,
    /// In seconds.
    uptime: u64,
    /// In bytes.
    memory: u64,
    /// The number of damaged stores.
    damaged: u64,
    /// None while the node is still starting, as are the messages.
    mesh: Option<MetricsSnapshot>,
    traffic: BTreeMap<NodeId, Traffic>,
    cost: Vec<CostPart>,
    repeats: [(&'static str, &'static str, u64); 2],
    /// By end and rule.
    denied: Vec<(&'static str, &'static str, u64)>,
    messages: Option<MessageCounts>,
    /// By provider and reason.
    broker_drops: Vec<(ComponentId, &'static str, u64)>,
    groups: Vec<GroupStatus>,
    /// The numbers of sent and lost items, by signal.
    exported: Vec<(&'static str, (u64, u64))>,
    components: Vec<Component>,
    sites: Vec<SiteSample>,
    problems: Vec<ProblemInfo>,
    replicas: Vec<ReplicaSample>,
    followers: Vec<FollowerInfo>,
}

struct Component {
    id: ComponentId,
    /// Its counters begin at zero with each start.
    since: SystemTime,
    /// The number of calls in flight.
    running: usize,
    measures: Measures,
}

impl Counted {
    fn families(self) -> Vec<Family> {
        let info = vec![
            ("node", self.node.to_string()),
            ("version", env!("CARGO_PKG_VERSION").to_owned()),
        ];
        let mut all = vec![
            gauge("node_info", "Always 1, with the id and the version of the node").with(info, 1),
            gauge("uptime_seconds", "Seconds since the node started").with(vec![], self.uptime),
            gauge("memory_bytes", "The node's resident memory").with(vec![], self.memory),
            gauge("stores_damaged", "Stores in which the latest check found damage")
                .with(vec![], self.damaged),
        ];
        if let Some(mesh) = &self.mesh {
            all.extend(
                mesh.named().map(|(name, help, count)| counter(name, help).with(vec![], count)),
            );
            let calls = [
                ("calls_out", "Calls from here to other nodes that ended", &mesh.calls_out),
                ("calls_in", "Calls from other nodes that ended here", &mesh.calls_in),
            ];
            all.extend(
                calls.map(|(name, help, outcomes)| by_outcome(counter(name, help), outcomes)),
            );
        }
        all.extend(traffic::families(&self.traffic));
        all.extend(cost::families(&self.cost));
        all.extend(self.repeats.map(|(name, help, count)| counter(name, help).with(vec![], count)));
        all.extend(denied(&self.denied));
        let messages = self.messages.iter().flat_map(MessageCounts::named);
        all.extend(messages.map(|(name, help, count)| {
            counter(format!("messages_{name}"), help).with(vec![], count)
        }));
        all.push(broker_drops(&self.broker_drops));
        all.extend(waiting(&self.groups));
        all.extend(exported(&self.exported));
        all.extend(measured(&self.components));
        all.extend(sites::families(&self.sites));
        all.push(problems::family(&self.problems));
        all.extend(replicas::families(&self.replicas));
        all.extend(followers::families(&self.followers));
        all
    }
}

fn by_outcome(family: Family, outcomes: &OutcomesSnapshot) -> Family {
    let outcome = |name: &str| vec![("outcome", name.to_owned())];
    let family = family.with(outcome("ok"), outcomes.succeeded);
    outcomes
        .failed
        .iter()
        .fold(family, |family, (kind, count)| family.with(outcome(kind.name()), *count))
}

fn denied(counts: &[(&'static str, &'static str, u64)]) -> [Family; 2] {
    let ends = [
        ("out", counter("calls_denied_out", "Calls refused on the caller's node, by rule")),
        ("in", counter("calls_denied_in", "Calls refused on the callee's node, by rule")),
    ];
    ends.map(|(end, family)| {
        let here = counts.iter().filter(|(of, ..)| *of == end);
        here.fold(Family { is_summed: true, ..family }, |family, (_, rule, count)| {
            family.with(vec![("rule", (*rule).to_owned())], *count)
        })
    })
}

fn broker_drops(counts: &[(ComponentId, &'static str, u64)]) -> Family {
    let family = counter("messages_dropped", "Messages from a broker that were dropped on purpose");
    counts.iter().fold(Family { is_summed: true, ..family }, |family, (provider, reason, count)| {
        family.with(vec![("provider", provider.to_string()), ("reason", (*reason).into())], *count)
    })
}

/// The outbox backlog, by group.
fn waiting(groups: &[GroupStatus]) -> [Family; 6] {
    type Read = fn(&GroupStatus) -> Value;
    let all: [(_, _, Read); 6] = [
        ("outbox_messages", "Durable messages of this node that wait for a group", |group| {
            Value::Whole(group.waiting as u64)
        }),
        ("outbox_bytes", "Size of the messages that wait for a group", |group| {
            Value::Whole(group.bytes)
        }),
        (
            "outbox_oldest_seconds",
            "The age of the oldest message that waits for a group",
            |group| Value::Seconds(group.oldest.unwrap_or_default().as_secs_f64()),
        ),
        ("outbox_parked", "Messages of this node that are parked for a group", |group| {
            Value::Whole(group.parked as u64)
        }),
        ("outbox_unclaimed", "Messages of this node to which nobody has subscribed", |group| {
            Value::Whole(group.unclaimed as u64)
        }),
        ("outbox_gaps", "Periods of messages that a group's inbox has lost for good", |group| {
            Value::Whole(group.lost.len() as u64)
        }),
    ];
    all.map(|(name, help, read)| {
        let sample = |group: &GroupStatus| Sample {
            labels: vec![("group", group.group.to_string())],
            value: read(group),
            since: None,
        };
        Family { samples: groups.iter().map(sample).collect(), ..gauge(name, help) }
    })
}

fn exported(signals: &[(&'static str, (u64, u64))]) -> [Family; 2] {
    let sent = counter("otlp_sent", "Spans, log lines and metrics that a collector has accepted");
    let lost = counter(
        "otlp_lost",
        "Spans, log lines and metrics dropped because the queue was full or the export failed",
    );
    signals.iter().fold([sent, lost], |[sent, lost], (signal, counts)| {
        let signal = || vec![("signal", (*signal).to_owned())];
        [sent.with(signal(), counts.0), lost.with(signal(), counts.1)]
    })
}

fn measured(components: &[Component]) -> [Family; 6] {
    type Read = fn(&Component) -> Value;
    let all: [(Family, Read); 5] = [
        (counter("component_calls", "Calls started in a component of this node"), |one| {
            Value::Whole(one.measures.calls)
        }),
        (
            Family {
                kind: Kind::Histogram,
                ..gauge("component_call_seconds", "Duration of the calls of a component")
            },
            |one| Value::Latency(one.measures.latency.clone()),
        ),
        (gauge("component_calls_running", "Calls in flight in a component"), |one| {
            Value::Whole(one.running as u64)
        }),
        (counter("component_instances", "Instances created for the calls of a component"), |one| {
            Value::Whole(one.measures.instances)
        }),
        (gauge("component_memory_bytes", "Linear memory of a component's instances now"), |one| {
            Value::Whole(one.measures.memory as u64)
        }),
    ];
    let [calls, seconds, running, instances, memory] = all.map(|(family, read)| {
        let sample = |one: &Component| Sample {
            labels: labels_of(one),
            value: read(one),
            since: Some(one.since),
        };
        Family { samples: components.iter().map(sample).collect(), ..family }
    });
    [calls, errors(components), seconds, running, instances, memory]
}

fn errors(components: &[Component]) -> Family {
    let family = counter(
        "component_errors",
        "Failed calls of a component, by kind of error; HTTP responses with a status of 500 or \
         above count as `http-5xx`",
    );
    let samples = components.iter().flat_map(|one| {
        let kinds = one.measures.errors.iter().map(|(kind, count)| (kind.name(), *count));
        kinds.chain([("http-5xx", one.measures.server_errors)]).map(|(kind, count)| {
            let labels = labels_of(one).into_iter().chain([("error", kind.to_owned())]).collect();
            Sample { labels, value: Value::Whole(count), since: Some(one.since) }
        })
    });
    Family { samples: samples.collect(), is_summed: true, ..family }
}

fn labels_of(component: &Component) -> Vec<(&'static str, String)> {
    let id = &component.id;
    vec![("app", id.app.to_string()), ("component", id.to_string())]
}

fn counter(name: impl Into<Cow<'static, str>>, help: &'static str) -> Family {
    Family { kind: Kind::Counter, ..gauge(name, help) }
}

fn gauge(name: impl Into<Cow<'static, str>>, help: &'static str) -> Family {
    let (name, help) = (name.into(), help.trim().trim_end_matches('.'));
    Family { name, kind: Kind::Gauge, help, samples: Vec::new(), is_summed: false }
}

impl Family {
    fn with(mut self, labels: Vec<(&'static str, String)>, count: u64) -> Self {
        self.samples.push(Sample { labels, value: Value::Whole(count), since: None });
        self
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use wattle_contracts::call::ErrorKind;

    use super::*;

    /// All metric families, with one component.
    pub(in crate::exporters) fn all() -> Vec<Family> {
        let latency = LatencyHistogram {
            buckets: vec![(Duration::from_micros(50), 1), (Duration::from_millis(1), 2)],
            longer: 1,
            sum: Duration::from_millis(2500),
        };
        let measures = Measures {
            calls: 4,
            errors: vec![(ErrorKind::Trapped, 2), (ErrorKind::Deadline, 0)],
            server_errors: 1,
            latency,
            instances: 4,
            memory: 65536,
        };
        let id = "shop/basket".parse().unwrap();
        Counted {
            node: NodeId::from_bytes([7; 32]),
            uptime: 60,
            memory: 1 << 20,
            damaged: 0,
            mesh: Some(MetricsSnapshot::default()),
            traffic: [(NodeId::from_bytes([8; 32]), Traffic::default())].into(),
            cost: vec![CostPart { app: None, store: None, line_bytes: 9, disk_bytes: Some(4096) }],
            repeats: [("calls_retried", "Again", 0), ("calls_hedged", "Twice", 0)],
            denied: vec![("out", "host", 3), ("out", "function", 0), ("in", "host", 0)],
            messages: Some(MessageCounts::default()),
            broker_drops: vec![("shop/news".parse().unwrap(), "too_large", 1)],
            groups: vec![GroupStatus {
                group: "shop/books".parse().unwrap(),
                waiting: 2,
                bytes: 10,
                oldest: Some(Duration::from_millis(1500)),
                parked: 0,
                expired: 0,
                node: None,
                problem: None,
                gap: None,
                unclaimed: 0,
                lost: Vec::new(),
            }],
            exported: vec![("traces", (5, 6))],
            components: vec![Component { id, since: SystemTime::now(), running: 1, measures }],
            sites: Vec::new(),
            problems: Vec::new(),
            replicas: Vec::new(),
            followers: Vec::new(),
        }
        .families()
    }

    #[test]
    fn each_metric_is_in_the_reference() {
        let reference = include_str!("../../../../docs/reference/metrics.md");
        for Family { name, .. } in all() {
            let is_there =
                ["`", "{"].iter().any(|end| reference.contains(&format!("`{name}{end}")));
            assert!(is_there, "`{name}` is not in docs/reference/metrics.md");
        }
    }

    #[test]
    fn the_counters_keep_their_names() {
        let counters = counters(&all());
        for (name, count) in [
            ("calls_out{outcome=\"ok\"}", 0),
            ("calls_denied_out", 3),
            ("calls_denied_out{rule=\"host\"}", 3),
            ("calls_denied_in", 0),
            ("messages_live_lost", 0),
            ("papers_refused", 0),
            ("component_errors{app=\"shop\",component=\"shop/basket\",error=\"trapped\"}", 2),
            ("otlp_lost{signal=\"traces\"}", 6),
        ] {
            assert_eq!(counters.get(name), Some(&count), "{name}");
        }
        for absent in ["calls_denied_out{rule=\"function\"}", "uptime_seconds", "outbox_messages"] {
            assert!(!counters.contains_key(absent), "{absent}");
        }
    }
}
