//! Generates the scenario file and the manifest of a seed.
//!
//! The app has a `counter` with two replicas, its store `counts`, and a `courier` with one replica, which forwards requests to
//! outside hosts. Each schedule has a partition, a kill and a graceful restart. One of the first two hits the store's home, so
//! that requests fail, and the other one hits a node with a component, which then moves.
//!
//! No outcome depends on a race. Faults begin and end on a settled mesh, and so do rounds of requests. The exception is the
//! graceful restart, whose requests succeed in any order. Each gateway increments a key of its own, so the counts also show
//! whether a failed request had an effect, or a retried one had two.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use wattle_contracts::id::{Labels, NodeId};
use wattle_mesh_core::placement::{Candidate, place_replicas};
use wattle_sim::SimulatedMesh;
use wattle_sim::rng::Seeded;
use wattle_tests::paths;

use super::steps::SETTLE_TIME;

/// The file name of the manifest, beside the scenario.
pub(super) const MANIFEST: &str = "app.toml";

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

const DECLARED_AT: Duration = Duration::from_secs(10);

/// The time after the last request. The simulator accepts no load in the last minute.
const QUIET_TIME: Duration = Duration::from_secs(61);

/// The outside hosts. The slow one keeps a request in progress while its node drains.
const FAST_HOST: &str = "127.0.0.2";
const SLOW_HOST: &str = "127.0.0.3";

/// Seeds that are multiples of this restart the store's home. Calls wait ten seconds for a home, and a real process must be
/// back by then, so the seeds that run beside all other tests are not among them.
const HOME_RESTART_EVERY: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Cut,
    Heal,
    Kill,
    Start,
    Restart,
}

pub(super) struct Schedule {
    seed: u64,
    labels: Vec<Labels>,
    events: Vec<Event>,
    killed: usize,
    /// The node that runs the courier while there is no fault.
    restarted: usize,
    /// The gateway of the request that is in progress when that node stops.
    slow_gateway: usize,
}

impl Schedule {
    pub(super) fn draw(seed: u64) -> Self {
        let rng = &mut Seeded::new(seed);
        let count = rng.random_range(3..=NAMES.len());
        let all: Vec<usize> = (0..count).collect();
        let except = |node| -> Vec<usize> { (0..count).filter(|other| *other != node).collect() };
        let mut labels = vec![Labels::new(); count];
        let batch_nodes = rng.random_range(2..=3);
        add_label(&mut labels, "web", all.sample(rng, 3));
        add_label(&mut labels, "batch", all.sample(rng, batch_nodes));
        let courier = first_choice(seed, "courier", "batch", &labels);
        let disks = if restarts_home(seed) { vec![courier] } else { except(courier) };
        add_label(&mut labels, "disk", disks.sample(rng, 2));

        let counter = first_choice(seed, "counter", "web", &labels);
        let with_component = if rng.random_ratio(2, 3) { courier } else { counter };
        let mut targets = [first_choice(seed, "counts", "disk", &labels), with_component];
        targets.shuffle(rng);
        let [cut, killed] = targets;
        let companions = rng.random_range(0..=count - 3);
        add_label(&mut labels, "far", except(cut).sample(rng, companions).chain([&cut]));

        let slow_gateway = *except(courier).choose(rng).unwrap();
        Self { seed, labels, events: draw_events(rng), killed, restarted: courier, slow_gateway }
    }

    /// Writes both files into `folder`, and returns the path of the scenario.
    pub(super) fn write(&self, folder: &Path) -> PathBuf {
        fs::create_dir_all(folder).unwrap();
        fs::write(folder.join(MANIFEST), self.manifest()).unwrap();
        let file = folder.join("scenario.toml");
        fs::write(&file, self.scenario()).unwrap();
        file
    }

    fn manifest(&self) -> String {
        let [counter, courier] = ["counter", "courier"].map(paths::guest);
        format!(
            r#"app = "{app}"

[component.counter]
wasm = "{counter}"
replicas = 2
on = {{ web = "yes" }}

[component.courier]
wasm = "{courier}"
on = {{ batch = "yes" }}

[provider.counts]
contract = "wasi:keyvalue"
on = {{ disk = "yes" }}

[provider.outside]
contract = "wasi:http/outgoing-handler"
hosts = ["{FAST_HOST}", "{SLOW_HOST}"]

[[link]]
from = "counter"
contract = "wasi:keyvalue"
to = "counts"

[[link]]
from = "courier"
contract = "wasi:http/outgoing-handler"
to = "outside"

[[http]]
component = "counter"
host = "counter"

[[http]]
component = "courier"
host = "courier"
"#,
            app = app_name(self.seed),
            counter = counter.display(),
            courier = courier.display(),
        )
    }

    fn scenario(&self) -> String {
        let (timeline, end) = self.timeline();
        let nodes = self.labels.iter().zip(NAMES).map(|(labels, name)| {
            let labels: Vec<String> = labels.keys().map(|key| format!("{key} = \"yes\"")).collect();
            format!("[[nodes]]\ngroup = \"{name}\"\nlabels = {{ {} }}\n\n", labels.join(", "))
        });
        format!(
            r#"name = "Parity {seed}"
about = "{about}"
run = "{run}s"
seed = {seed}

{nodes}[[app]]
manifest = "{MANIFEST}"
on = "a"
at = "{declared_at}s"

[outside."{FAST_HOST}"]
body = "fast"
takes = "1ms"

[outside."{SLOW_HOST}"]
body = "slow"
takes = "2s"
{timeline}"#,
            seed = self.seed,
            about = self.about(),
            declared_at = DECLARED_AT.as_secs(),
            run = (end + QUIET_TIME).as_secs(),
            nodes = nodes.collect::<String>(),
        )
    }

    fn about(&self) -> String {
        let far = self.labels.iter().zip(NAMES).filter(|(labels, _)| labels.contains_key("far"));
        let far: Vec<&str> = far.map(|(_, name)| name).collect();
        let home = if restarts_home(self.seed) { " (the home)" } else { "" };
        let events = self.events.iter().map(|event| match event {
            Event::Cut => format!("partition {}", far.join(" ")),
            Event::Heal => "heal".into(),
            Event::Kill => format!("kill {}", NAMES[self.killed]),
            Event::Start => format!("start {}", NAMES[self.killed]),
            Event::Restart => format!("restart {}{home}", NAMES[self.restarted]),
        });
        format!("{} nodes: {}", self.labels.len(), events.collect::<Vec<_>>().join(", "))
    }

    /// The tables of all faults and requests, and the time of the last request. A round of requests follows each event.
    fn timeline(&self) -> (String, Duration) {
        // A graceful restart needs one pause more than the other events, and some seconds.
        let length = |event: &Event| match event {
            Event::Restart => 3 * SETTLE_TIME + Duration::from_secs(5),
            _ => 2 * SETTLE_TIME,
        };
        let mut time = DECLARED_AT + SETTLE_TIME;
        let first = time + SETTLE_TIME;
        let start_of =
            |index: usize| first + self.events[..index].iter().map(length).sum::<Duration>();
        let time_of = |event| self.events.iter().position(|other| *other == event).map(start_of);
        let (mut text, mut down) = (self.round(time, None), None);
        for (index, event) in self.events.iter().enumerate() {
            let at = start_of(index);
            match event {
                Event::Cut => text += &fault("cut", "far=yes", at, time_of(Event::Heal)),
                Event::Heal => {}
                Event::Kill => {
                    text += &fault("crash", NAMES[self.killed], at, time_of(Event::Start));
                    down = Some(self.killed);
                }
                Event::Start => down = None,
                Event::Restart => text += &self.restart(at),
            }
            time = start_of(index + 1) - SETTLE_TIME;
            text += &self.round(time, down);
        }
        (text, time)
    }

    /// A graceful restart. One request is in progress on the node and needs draining. A round arrives while the node drains, and
    /// needs retries: until the courier has moved, or the home is back.
    fn restart(&self, at: Duration) -> String {
        let after = |millis| at + Duration::from_millis(millis);
        let back = if restarts_home(self.seed) { after(4000) } else { after(1000) + SETTLE_TIME };
        request(at, self.slow_gateway, "courier", SLOW_HOST)
            + &fault("leave", NAMES[self.restarted], after(200), Some(back))
            + &self.round(after(1000), Some(self.restarted))
    }

    /// A request for each component at each gateway that is not `down`.
    fn round(&self, at: Duration, down: Option<usize>) -> String {
        let gateways = (0..self.labels.len()).filter(|node| Some(*node) != down);
        let requests = |node: usize| {
            request(at, node, "counter", NAMES[node]) + &request(at, node, "courier", FAST_HOST)
        };
        gateways.map(requests).collect()
    }
}

/// An order of the events in which the graceful restart overlaps with no other fault. The partition and the kill may overlap,
/// and a fault that would end last does not end.
fn draw_events(rng: &mut Seeded) -> Vec<Event> {
    let mut events = vec![Event::Cut, Event::Heal, Event::Kill, Event::Start, Event::Restart];
    loop {
        events.shuffle(rng);
        let position = |event| events.iter().position(|other| *other == event).unwrap();
        let faults = [(Event::Cut, Event::Heal), (Event::Kill, Event::Start)];
        let spans = faults.map(|(begin, end)| position(begin)..position(end));
        if spans.iter().all(|span| !span.is_empty() && !span.contains(&position(Event::Restart))) {
            events.pop_if(|last| *last != Event::Restart);
            return events;
        }
    }
}

fn restarts_home(seed: u64) -> bool {
    seed.is_multiple_of(HOME_RESTART_EVERY)
}

/// Placement hashes the name, so each seed ranks the nodes differently.
fn app_name(seed: u64) -> String {
    format!("parity{seed}")
}

fn add_label<'a>(labels: &mut [Labels], key: &str, nodes: impl Iterator<Item = &'a usize>) {
    for node in nodes {
        labels[*node].insert(key.into(), "yes".into());
    }
}

/// The node that placement prefers for `name`, among those with the label `key`.
fn first_choice(seed: u64, name: &str, key: &str, labels: &[Labels]) -> usize {
    let ids: Vec<NodeId> = SimulatedMesh::ids_of(labels.len()).collect();
    let candidates = ids.iter().zip(labels).map(|(id, labels)| Candidate { node: *id, labels });
    let component = format!("{}/{name}", app_name(seed)).parse().unwrap();
    let on = Labels::from([(key.into(), "yes".into())]);
    let placed =
        place_replicas(&component, 1, &on.clone().into(), None, &candidates.collect::<Vec<_>>());
    ids.iter().position(|id| *id == placed.nodes[0]).unwrap()
}

fn fault(kind: &str, nodes: &str, at: Duration, end: Option<Duration>) -> String {
    let lasts = end.map(|end| format!("for = \"{}ms\"\n", (end - at).as_millis()));
    let (at, lasts) = (at.as_millis(), lasts.unwrap_or_default());
    format!("\n[[fault]]\nat = \"{at}ms\"\n{lasts}{kind} = \"{nodes}\"\n")
}

fn request(at: Duration, gateway: usize, host: &str, path: &str) -> String {
    let (at, on) = (at.as_secs(), NAMES[gateway]);
    let target = format!("method = \"POST\"\nhost = \"{host}\"\npath = \"/{path}/\"");
    format!("\n[[request]]\nat = \"{at}s\"\non = \"{on}\"\n{target}\ndeadline = \"55s\"\n")
}
