//! Caching changes no plan: each one is compared with a plan that is computed from scratch.

use proptest::prelude::*;
use wattle_contracts::id::Digest;
use wattle_contracts::record::Hlc;

use super::*;
use crate::membership::reach::Seen;

const WALL: UnixMillis = UnixMillis(1_800_000_000_000);

fn at(millis: u64) -> Time {
    Time::since_start(Duration::from_millis(millis))
}

fn node(cell: usize, number: usize) -> NodeId {
    NodeId::from_bytes(*Digest::of(format!("{cell}/{number}").as_bytes()).as_bytes())
}

fn cell(number: usize) -> CellName {
    format!("cell-{number}").parse().unwrap()
}

fn summary(nodes: impl IntoIterator<Item = NodeId>) -> Summary {
    let member = |node| CellMember {
        node,
        addresses: vec!["/ip4/10.0.0.1/udp/4747/quic-v1".into()],
        labels: BTreeMap::new(),
        serves: BTreeMap::new(),
    };
    Summary { members: nodes.into_iter().map(member).collect() }
}

/// The version of a record that `writer` wrote `millis` milliseconds after the start.
fn written(writer: NodeId, millis: u64) -> Version {
    Version { at: Hlc { millis: WALL.0 + millis, counter: 0 }, writer }
}

/// A reference implementation of the module's rules. It remembers only since when each cell has
/// been unreachable, and which nodes were called.
struct ReferencePlan {
    me: NodeId,
    cell: CellName,
    config: Config,
    unreached: BTreeMap<CellName, Time>,
    called: BTreeMap<NodeId, Time>,
}

#[derive(Default)]
struct RemoteCell {
    has_summary: bool,
    ranked: Vec<NodeId>,
    known: BTreeSet<NodeId>,
    linked: BTreeSet<NodeId>,
    holders: BTreeMap<NodeId, bool>,
}

/// The inputs at one moment.
#[derive(Debug, Clone, Default)]
struct Now {
    near: Vec<Near>,
    linked: BTreeSet<NodeId>,
    announced_cells: BTreeMap<NodeId, CellName>,
}

impl ReferencePlan {
    fn look(&mut self, now: Time, wall: UnixMillis, known: &Cells, inputs: &Now) -> CellPlan {
        let live: BTreeSet<NodeId> = inputs.near.iter().map(|near| near.node).collect();
        let own = ranked(&self.cell, live.iter().copied().chain([self.me]));
        let mut plan = CellPlan { is_first: own[0] == self.me, ..CellPlan::default() };
        let remote_cells = self.remote_cells(known, inputs, &live);
        self.unreached.retain(|cell, _| remote_cells.contains_key(cell));
        for (cell, remote) in &remote_cells {
            let reached = !remote.linked.is_empty() || !remote.holders.is_empty();
            plan.cells.insert(cell.clone(), reached);
            plan.is_bridge |= !remote.linked.is_empty();
            let mut step = 0;
            if reached {
                self.unreached.remove(cell);
            } else {
                let since = *self.unreached.entry(cell.clone()).or_insert(now);
                step = (now.since(since).as_millis() / self.config.search.as_millis()) as usize;
            }
            self.plan_links(&own, remote, step, &mut plan);
        }
        plan.wanted = plan.remote_peers.clone();
        self.called.retain(|_, at| now.since(*at) < self.config.linger);
        plan.wanted.extend(self.called.keys());
        let far = remote_cells.values().flat_map(|remote| &remote.known);
        let not_dialled = far.copied().filter(|node| !plan.wanted.contains(node)).collect();
        plan.not_dialled = Arc::new(not_dialled);
        let mut gateways = BTreeMap::new();
        for (cell, member) in known.believed(wall) {
            let remote = &remote_cells[cell];
            let held = remote.holders.iter().filter(|(_, linked)| **linked).map(|(node, _)| *node);
            let gate = rank::nearest_by_hash(self.me, remote.linked.iter().copied());
            let gate = gate.or_else(|| rank::nearest_by_hash(self.me, held));
            let is_near = member.node == self.me || live.contains(&member.node);
            if let Some(gate) = gate.filter(|gate| !is_near && *gate != member.node) {
                gateways.insert(member.node, gate);
            }
        }
        plan.gateways = Arc::new(gateways);
        plan
    }

    fn remote_cells(
        &self,
        known: &Cells,
        inputs: &Now,
        live: &BTreeSet<NodeId>,
    ) -> BTreeMap<CellName, RemoteCell> {
        let mut remote_cells = BTreeMap::<CellName, RemoteCell>::new();
        let mut names = BTreeMap::new();
        for (cell, known) in &known.known {
            let others = known.summary.members.iter().map(|member| member.node);
            let others: Vec<NodeId> = others.filter(|node| *node != self.me).collect();
            names.extend(others.iter().map(|node| (reach::short(*node), cell.clone())));
            let mut ranked = ranked(cell, others);
            ranked.retain(|node| !live.contains(node));
            let known = ranked.iter().copied().collect();
            remote_cells.insert(
                cell.clone(),
                RemoteCell { has_summary: true, ranked, known, ..RemoteCell::default() },
            );
        }
        for (node, cell) in &inputs.announced_cells {
            if *cell != self.cell && *node != self.me && !live.contains(node) {
                let remote = remote_cells.entry(cell.clone()).or_default();
                remote.known.insert(*node);
                remote.linked.extend(inputs.linked.get(node));
            }
        }
        for (cell, remote) in &mut remote_cells {
            if !remote.has_summary {
                remote.ranked = ranked(cell, remote.known.iter().copied());
            }
        }
        for near in &inputs.near {
            for name in near.report.iter().flat_map(|report| report.connected()) {
                let remote = names.get(&name).and_then(|cell| remote_cells.get_mut(cell));
                if let Some(remote) = remote {
                    remote.holders.insert(near.node, near.linked);
                }
            }
        }
        remote_cells
    }

    fn plan_links(&self, own: &[NodeId], remote: &RemoteCell, step: usize, plan: &mut CellPlan) {
        let count = self.config.bridges;
        let holds = |node: &&NodeId| {
            if **node == self.me {
                !remote.linked.is_empty()
            } else {
                remote.holders.contains_key(*node)
            }
        };
        let holding = own.iter().filter(holds);
        let others = own.iter().filter(|node| !holds(node));
        let ours: BTreeSet<NodeId> = holding.chain(others).take(count).copied().collect();
        let ours: Vec<NodeId> = own.iter().copied().filter(|node| ours.contains(node)).collect();
        plan.bridges.extend(&ours);
        let place = ours.iter().position(|node| *node == self.me);
        let theirs = remote.ranked.len().min(count);
        let mut remote_peers = BTreeSet::new();
        for (at, node) in remote.ranked.iter().take(count).enumerate() {
            let is_mine =
                place.is_some_and(|place| at % ours.len() == place || place % theirs == at);
            remote_peers.extend(is_mine.then_some(*node));
        }
        if step > 0 && !remote.ranked.is_empty() {
            let seeker = own[step % own.len()];
            let sought = remote.ranked[(step / own.len() + step % own.len()) % remote.ranked.len()];
            plan.bridges.insert(seeker);
            if seeker == self.me || place.is_some() {
                remote_peers.insert(sought);
            }
        }
        if (place.is_some() || !remote.has_summary) && remote_peers.is_disjoint(&remote.linked) {
            remote_peers.extend(&remote.linked);
        }
        plan.remote_peers.extend(remote_peers);
    }
}

const CELLS: usize = 4;
const NODES: usize = 4;

/// An event between two plans. Numbers identify nodes across all cells.
#[derive(Debug, Clone)]
enum Step {
    Wait(u64),
    WallSet(i64),
    /// A neighbour comes or goes.
    Near(usize),
    /// Its connection becomes usable or unusable.
    Usable(usize),
    /// It reports connections to these nodes, with this round trip.
    Reports(usize, Vec<usize>, u16),
    Linked(usize),
    CellDirectory(usize, usize),
    Called(usize),
    Summary(usize, Vec<usize>, u64),
    Gone(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let any_node = || 0..CELLS * NODES;
    let some = || prop::collection::vec(0..CELLS * NODES, 0..6);
    prop_oneof![
        3 => (0u64..40_000).prop_map(Step::Wait),
        1 => (-3_000_000i64..3_000_000).prop_map(Step::WallSet),
        2 => (1..NODES).prop_map(Step::Near),
        1 => (1..NODES).prop_map(Step::Usable),
        3 => (1..NODES, some(), 0u16..3).prop_map(|(by, of, rtt)| Step::Reports(by, of, rtt)),
        2 => any_node().prop_map(Step::Linked),
        2 => (any_node(), 0..CELLS).prop_map(|(node, cell)| Step::CellDirectory(node, cell)),
        2 => any_node().prop_map(Step::Called),
        2 => (0..CELLS, some(), 0u64..3_000_000).prop_map(|(of, who, at)| Step::Summary(of, who, at)),
        1 => (0..CELLS).prop_map(Step::Gone),
    ]
}

fn numbered(number: usize) -> NodeId {
    node(number / NODES, number % NODES)
}

/// This node, what it sees, and the summaries that there are.
struct Schedule {
    cells: Cells,
    reference: ReferencePlan,
    inputs: Now,
    summaries: BTreeMap<usize, (Version, Summary)>,
    millis: u64,
    wall: i64,
}

impl Schedule {
    fn new() -> Self {
        let (me, home, config) = (node(0, 0), cell(0), Config::default());
        let reference = ReferencePlan {
            me,
            cell: home.clone(),
            config,
            unreached: BTreeMap::new(),
            called: BTreeMap::new(),
        };
        let (inputs, summaries) = (Now::default(), BTreeMap::new());
        Self {
            cells: Cells::new(me, home, config),
            reference,
            inputs,
            summaries,
            millis: 0,
            wall: 0,
        }
    }

    fn take(&mut self, step: Step) {
        let near = |number: usize| move |near: &&mut Near| near.node == node(0, number);
        match step {
            Step::Wait(millis) => self.millis += millis,
            Step::WallSet(millis) => self.wall = millis,
            Step::Near(number) => {
                let node = node(0, number);
                let before = self.inputs.near.len();
                self.inputs.near.retain(|near| near.node != node);
                if self.inputs.near.len() == before {
                    self.inputs.near.push(Near { node, linked: true, report: None });
                }
            }
            Step::Usable(number) => {
                if let Some(near) = self.inputs.near.iter_mut().find(near(number)) {
                    near.linked = !near.linked;
                }
            }
            Step::Reports(number, of, rtt_millis) => {
                let inputs = of.into_iter().map(|of| (numbered(of), Seen::Direct { rtt_millis }));
                if let Some(near) = self.inputs.near.iter_mut().find(near(number)) {
                    near.report = Some(Arc::new(ReachReport::new(inputs)));
                }
            }
            Step::Linked(number) => {
                let node = numbered(number);
                if !self.inputs.linked.remove(&node) {
                    self.inputs.linked.insert(node);
                }
            }
            Step::CellDirectory(number, of) => {
                _ = self.inputs.announced_cells.insert(numbered(number), cell(of))
            }
            Step::Called(number) => {
                let now = at(self.millis);
                self.cells.called(now, numbered(number));
                self.reference.called.insert(numbered(number), now);
            }
            Step::Summary(of, who, millis) => {
                let version = written(numbered(of * NODES), millis);
                let who: BTreeSet<NodeId> = who.into_iter().map(numbered).collect();
                self.summaries.insert(of, (version, summary(who)));
                self.hear();
            }
            Step::Gone(of) => {
                self.summaries.remove(&of);
                self.hear();
            }
        }
    }

    fn hear(&mut self) {
        let names: BTreeMap<usize, CellName> =
            self.summaries.keys().map(|of| (*of, cell(*of))).collect();
        let all = self.summaries.iter().map(|(of, (version, what))| (&names[of], *version, what));
        self.cells.hear(all, &BTreeMap::new());
    }
}

proptest! {
    #[test]
    fn an_incremental_plan_equals_one_computed_from_scratch(
        steps in prop::collection::vec(step(), 1..80),
    ) {
        let mut all = Schedule::new();
        for step in steps {
            all.take(step.clone());
            let (now, wall) = (at(all.millis), UnixMillis(WALL.0.saturating_add_signed(all.wall)));
            let Schedule { cells, reference, inputs, .. } = &mut all;
            let plan = cells.look(now, wall, &inputs.near, &inputs.linked, &inputs.announced_cells);
            let long_way = reference.look(now, wall, cells, inputs);
            prop_assert_eq!(&*plan, &long_way, "after {:?}", step);
            let again = cells.look(now, wall, &inputs.near, &inputs.linked, &inputs.announced_cells);
            prop_assert!(Arc::ptr_eq(&plan, &again));
        }
    }
}

#[test]
fn a_changed_round_trip_time_changes_the_report_but_not_the_plan() {
    let mut all = Schedule::new();
    let others: Vec<usize> = (NODES..2 * NODES).collect();
    all.take(Step::Summary(1, others, 0));
    all.take(Step::Near(1));
    let mut plans = Vec::new();
    for rtt_millis in 1..4 {
        all.take(Step::Reports(1, vec![NODES], rtt_millis));
        let Schedule { cells, inputs, .. } = &mut all;
        let plan = cells.look(at(500), WALL, &inputs.near, &inputs.linked, &inputs.announced_cells);
        assert!(!cells.inputs.is_stale);
        assert_eq!(cells.inputs.nodes, 1);
        plans.push(plan);
    }
    assert!(plans.iter().all(|plan| Arc::ptr_eq(plan, &plans[0])));
    assert!(!plans[0].gateways.is_empty());
}
