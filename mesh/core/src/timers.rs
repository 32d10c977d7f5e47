//! Decides which node runs a timer, and for which planned times. There is no leader: every node
//! computes the same answer from its view, and continues from the others' records.
//!
//! Among the live nodes that run the component, the first by rank runs the timer. It records the
//! run before it calls the component ([`TimerRuns`]), and the result afterwards. When it is gone,
//! the next node by rank takes over, and learns from the records what is left to do.
//!
//! A node on which the timer keeps failing steps aside ([`turns`]).
//!
//! A node may consider itself first before the others know of it, or after they have given up on
//! it. So it waits [`SETTLE_TIME`] for their records to arrive. That is enough as long as the nodes
//! see each other. In a network partition it is not, and the app chooses the behaviour
//! ([`DuringPartition`]):
//!
//! - Each side runs the timer. Nothing is skipped, but both sides may run it for the same time.
//! - The side with the majority of the members runs it, but never for a time at which a node on the
//!   other side may not have noticed the partition yet ([`HANDOVER_TIME`]). Nothing runs twice, but
//!   a time at which a node is lost may be skipped.
//!
//! Afterwards, the nodes that have run it compare their records, and report the result once.
//!
//! The timer of a per-site component runs at each site on its own: only that site's nodes and runs count
//! ([`per_site`]). Frequent runs are known only within their cell ([`notes`]).
//!
//! The members across an air gap don't count. An offline site therefore has a majority of its own, and uses it only
//! for the timers of components that can't run anywhere else.
//!
//! Bounds: [`TimerSpec::MAX_PER_APP`] timers of each app, and one run of each on each node.
//!
//! [`DuringPartition`]: wattle_contracts::record::DuringPartition
//! [`TimerSpec::MAX_PER_APP`]: wattle_contracts::record::TimerSpec::MAX_PER_APP

mod members;
mod notes;
mod output;
mod per_site;
mod runs;
mod timer;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::{AppName, CellName, ComponentId, Labels, NodeId};
use wattle_contracts::record::{App, TimerRun, TimerRuns};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::RELEASE_0_4;

use super::desired_state::DesiredState;
use super::live_nodes::LiveNodes;
use super::offline::is_confined_to;
use super::time::Time;
use members::Members;
use notes::Notes;
pub use notes::{CellNotes, RECORD_INTERVAL, TimerNotes};
pub use output::{Firing, Output, TimerId};
use runs::{begin, end};
use timer::{Due, Phase, Timer};
pub use turns::MAX_FAILED_CALLS;

/// Time for which a node waits for the others' records before it runs a timer.
pub const SETTLE_TIME: Duration = Duration::from_secs(5);

/// Time within which both sides notice a network partition, including a few seconds of clock skew.
pub const HANDOVER_TIME: Duration = Duration::from_secs(10);

/// Time for which all members must have been alive before all their records count as known.
pub const COMPLETE_TIME: Duration = Duration::from_secs(30);

/// Time after its start at which a node that sees no other node accepts that it is alone.
pub const JOIN_TIME: Duration = Duration::from_secs(30);

/// Delay after which a planned time counts as missed. Until then it is only late, since another
/// node may have to take over.
pub const MISSED_AFTER: Duration = Duration::from_secs(60);

/// Maximum number of calls that a node makes for one planned time, if they fail.
pub const MAX_ATTEMPTS: u32 = 5;

/// Delay before the first retry. It doubles after each further failure.
pub const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Time after which a run without a recorded end no longer counts as running: two calls of maximum
/// length.
pub const MAX_RUN_TIME: Duration = Duration::from_secs(2 * 3600);

/// A run or a declaration that is dated further ahead than this comes from a wrong clock, and does
/// not delay the timer.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(120);

/// Delay before a write that has not appeared in the records is repeated.
const REWRITE_DELAY: Duration = Duration::from_secs(10);

/// Interval of the checks while a node waits to be certain that it should run a timer.
const CERTAINTY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum interval between checks of the wall clock, which may be set at any time.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The timers of a mesh, as one node runs them.
#[derive(Debug)]
pub struct Timers {
    me: NodeId,
    members: Members,
    /// The members of this node's site, for each per-site timer.
    site_members: BTreeMap<TimerId, Members>,
    /// The sites that nodes have recorded with their runs.
    recorded_sites: BTreeMap<AppName, BTreeMap<NodeId, Labels>>,
    timers: BTreeMap<TimerId, Timer>,
    unknown: BTreeSet<TimerId>,
    /// At an offline site: the components that may run outside it too.
    shared: BTreeSet<ComponentId>,
    /// The nodes that take no turn from a node on which a timer fails.
    older: BTreeSet<NodeId>,
    /// The last run of each timer on each node. Those of this node are ahead of the records.
    runs: BTreeMap<TimerId, BTreeMap<NodeId, TimerRun>>,
    /// The apps whose runs this node has yet to store, each with the time of the next write.
    unwritten: BTreeMap<AppName, Time>,
    notes: Notes,
    wakes: Time,
    /// The wall clock at the last step.
    wall: Option<UnixMillis>,
}

/// The version of a live node.
#[derive(Debug, Clone, Copy)]
pub struct NodeVersion {
    /// The node.
    pub node: NodeId,
    /// The newest wire version that it reads.
    pub reads: u16,
    /// Whether it is in this node's cell.
    pub is_in_cell: bool,
}

impl Timers {
    /// The timers of a node that knows of none yet.
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            members: Members::default(),
            site_members: BTreeMap::new(),
            recorded_sites: BTreeMap::new(),
            timers: BTreeMap::new(),
            unknown: BTreeSet::new(),
            shared: BTreeSet::new(),
            older: BTreeSet::new(),
            runs: BTreeMap::new(),
            unwritten: BTreeMap::new(),
            notes: Notes::default(),
            wakes: Time::NEVER,
            wall: None,
        }
    }

    /// Whether there is nothing to be run on any node, nor to be written.
    pub fn is_empty(&self) -> bool {
        self.timers.is_empty() && self.unwritten.is_empty()
    }

    /// Loads the timers of the desired state.
    pub fn handle_desired(&mut self, desired: &DesiredState, out: &mut Vec<Output>) {
        // A new time zone is a new schedule, whose times before that were never missed.
        let declared_at = |app: &App| {
            let zones_at = desired.update(&app.name).and_then(|update| update.zones_at());
            Some(desired.version(&app.name)?.at.written()).max(zones_at)
        };
        self.handle_apps(desired.apps().filter_map(|app| Some((app, declared_at(app)?))), out);
        let is_shared = |id: &ComponentId| {
            let spec = desired.app(&id.app).and_then(|app| app.components.get(&id.name));
            let both = spec.zip(desired.own_offline_site());
            both.is_some_and(|(spec, site)| !is_confined_to(&spec.on, site))
        };
        let components = self.timers.values().map(|timer| timer.component.clone());
        self.shared = components.filter(is_shared).collect();

        let cell = desired.labels().get(CellName::LABEL).and_then(|name| name.parse().ok());
        let is_confined = |id: &ComponentId| {
            let spec = desired.app(&id.app).and_then(|app| app.components.get(&id.name));
            spec.zip(cell.as_ref()).is_some_and(|(spec, cell)| is_confined_to(&spec.on, cell))
        };
        let confined = self.timers.iter().filter(|(_, timer)| is_confined(&timer.component));
        self.handle_confined(confined.map(|(id, _)| id.clone()).collect());
    }

    /// Sets the timers that only the nodes of this cell can run.
    pub fn handle_confined(&mut self, timers: BTreeSet<TimerId>) {
        self.notes.confined = timers;
    }

    /// Does the work that is due. Call it after every other input, and no later than at
    /// [`Timers::next_deadline`]. `members` belong to the mesh according to the records, and
    /// `serves_here` returns whether this node runs a component.
    pub fn advance(
        &mut self,
        (now, wall): (Time, UnixMillis),
        members: &BTreeSet<NodeId>,
        nodes: &LiveNodes<'_>,
        serves_here: impl Fn(&ComponentId) -> bool,
        out: &mut Vec<Output>,
    ) {
        let me = self.me;
        let alive: BTreeSet<NodeId> = nodes.ids().chain([me]).collect();
        self.handle_members(now, members, alive);
        self.update_site_members(now, members, nodes, out);
        let runs_on = |node, id: &ComponentId| {
            if node == me { serves_here(id) } else { nodes.runs(node, id) }
        };
        self.handle_timeout(now, wall, runs_on, out);
    }

    /// Sets the declared apps, each with the time of its declaration.
    pub fn handle_apps<'a>(
        &mut self,
        apps: impl IntoIterator<Item = (&'a App, UnixMillis)>,
        out: &mut Vec<Output>,
    ) {
        let mut before = std::mem::take(&mut self.timers);
        let unknown = std::mem::take(&mut self.unknown);
        let mut declared = BTreeSet::new();
        for (app, since) in apps {
            declared.insert(app.name.clone());
            for spec in &app.timers {
                let id = TimerId { app: app.name.clone(), name: spec.name.clone() };
                let site = per_site::site_of(app, spec);
                let known = before.remove(&id);
                let has_moved = known.as_ref().is_some_and(|known| {
                    known.site.is_some() && site.is_some() && known.site != site
                });
                if has_moved {
                    self.runs.remove(&id);
                }
                let known = known.filter(|_| !has_moved);
                if let Some(site) = &site
                    && known.as_ref().is_none_or(|known| known.site.is_none())
                {
                    self.drop_foreign_runs(&id, site);
                }
                let phase = known.as_ref().map(|known| known.phase.clone());
                let timer = match known.filter(|known| known.spec == *spec) {
                    Some(mut known) => {
                        known.since = since;
                        Ok(known)
                    }
                    None => Timer::new(&app.name, spec, since),
                };
                match timer {
                    Ok(mut timer) => {
                        // A run in progress finishes, even if the declaration changes.
                        timer.phase = phase.unwrap_or(Phase::Idle);
                        timer.site = site;
                        self.timers.insert(id, timer);
                    }
                    Err(why) => {
                        if !unknown.contains(&id) {
                            out.push(Output::Unknown { timer: id.clone(), why: why.to_string() });
                        }
                        self.unknown.insert(id);
                    }
                }
            }
        }
        let (me, timers) = (self.me, &self.timers);
        self.runs.retain(|id, runs| {
            let is_under_way = runs.get(&me).is_some_and(|run| run.ended.is_none());
            // Keep the runs of a missing app, since it may come back.
            is_under_way || timers.contains_key(id) || !declared.contains(&id.app)
        });
    }

    /// Sets the recorded members of the mesh, and the nodes that are alive, this one included. Those count as members too.
    pub fn handle_members(
        &mut self,
        now: Time,
        members: &BTreeSet<NodeId>,
        alive: BTreeSet<NodeId>,
    ) {
        self.members.update(now, members, alive);
    }

    /// Sets the versions of the nodes that are alive, this one included. Wattle 0.3 takes no turns, and reads no notes: while
    /// this cell has such a node, each run is recorded.
    pub fn handle_versions(&mut self, alive: impl IntoIterator<Item = NodeVersion>) {
        let older: Vec<_> = alive.into_iter().filter(|one| one.reads < RELEASE_0_4).collect();
        self.notes.are_read = older.iter().all(|one| !one.is_in_cell);
        self.older = older.iter().map(|one| one.node).collect();
    }

    /// Handles the end of a call of the component.
    pub fn handle_ended(
        &mut self,
        now: Time,
        wall: UnixMillis,
        firing: &Firing,
        result: Result<(), String>,
        out: &mut Vec<Output>,
    ) {
        let own = self.runs.get(&firing.timer).and_then(|runs| runs.get(&self.me));
        if own.is_none_or(|run| run.planned != firing.planned) {
            return;
        }
        let timer = self.timers.get_mut(&firing.timer);
        let failure = match result {
            Ok(()) => None,
            Err(why) => {
                let again = (timer.is_some() && firing.attempt < MAX_ATTEMPTS)
                    .then(|| RETRY_DELAY * 2_u32.saturating_pow(firing.attempt.saturating_sub(1)));
                out.push(Output::Failed { firing: firing.clone(), why: why.clone(), again });
                if let (Some(timer), Some(delay)) = (timer, again) {
                    let (attempt, until) = (firing.attempt, now.plus(delay));
                    timer.phase = Phase::Waiting { attempt, until, why };
                    return;
                }
                Some(why)
            }
        };
        if let Some(timer) = self.timers.get_mut(&firing.timer) {
            timer.phase = Phase::Idle;
        }
        let runs = self.runs.get_mut(&firing.timer);
        if let Some(run) = runs.and_then(|runs| runs.get_mut(&self.me)) {
            end(run, wall, firing.attempt, failure.as_deref());
        }
        self.write(now, firing.timer.app.clone(), out);
    }

    /// Does the work that is due. Call it after every other input, and no later than at
    /// [`Timers::next_deadline`]. `runs_on` returns whether a node runs a component.
    pub fn handle_timeout(
        &mut self,
        now: Time,
        wall: UnixMillis,
        runs_on: impl Fn(NodeId, &ComponentId) -> bool,
        out: &mut Vec<Output>,
    ) {
        self.wall = Some(wall);
        let Self { me, members, site_members, timers, runs, shared, older, .. } = self;
        let (me, mut changed, mut wakes) = (*me, BTreeSet::new(), Time::NEVER);
        for (id, timer) in timers {
            let runs = runs.entry(id.clone()).or_default();
            let members = site_members.get(id).unwrap_or(members);
            let has_joined = members.has_joined(now);
            let is_left_to_others = timer.needs_majority() && shared.contains(&timer.component);
            let runs_here = runs_on(me, &timer.component) && !is_left_to_others;
            let (latest, next) = timer.around(wall);
            if let Phase::Waiting { attempt, until, why } = timer.phase.clone()
                && let Some(run) = runs.get_mut(&me)
            {
                if run.planned < latest {
                    end(run, wall, attempt, Some(&why));
                    timer.phase = Phase::Idle;
                    changed.insert(id.app.clone());
                } else if until <= now {
                    let attempt = attempt.saturating_add(1);
                    timer.phase = Phase::Running { attempt };
                    out.push(Output::Fire(firing(id, timer, run.planned, attempt)));
                } else {
                    wakes = wakes.min(until);
                }
            }
            let hosts = members.alive().filter(|node| runs_on(*node, &timer.component));
            let is_first =
                runs_here && has_joined && turns::first(id, hosts, runs, older) == Some(me);
            let lacks_majority = timer.needs_majority() && !members.has_majority();
            timer.lead(now, is_first && !lacks_majority);
            if !runs_here {
                continue;
            }
            if !has_joined {
                wakes = wakes.min(now.plus(CERTAINTY_CHECK_INTERVAL));
            }
            if timer.phase == Phase::Idle && is_first && timer.is_open(latest, wall, runs, members)
            {
                match timer.due(now, latest, wall, members) {
                    Due::Now => {
                        let run = begin(me, latest, wall, runs);
                        runs.insert(me, run);
                        timer.phase = Phase::Writing;
                        timer.held_back = None;
                        timer.is_relieved = false;
                        changed.insert(id.app.clone());
                    }
                    Due::Soon => wakes = wakes.min(now.plus(CERTAINTY_CHECK_INTERVAL)),
                    Due::No if lacks_majority && timer.held_back.is_none() => {
                        timer.held_back = Some(latest);
                        let (alive, members) = members.counts();
                        out.push(Output::HeldBack { timer: id.clone(), alive, members });
                    }
                    Due::No => {}
                }
            }
            if is_first {
                let left = Duration::from_millis(next.0.saturating_sub(wall.0));
                wakes = wakes.min(now.plus(left.min(CLOCK_CHECK_INTERVAL)));
            }
        }
        let is_due = |(_, at): &(&AppName, &Time)| **at <= now;
        changed.extend(self.unwritten.iter().filter(is_due).map(|(app, _)| app.clone()));
        changed.extend(self.due_records().filter(|(_, at)| *at <= now).map(|(app, _)| app.clone()));
        for app in changed {
            self.write(now, app, out);
        }
        let wakes = self.due_records().map(|(_, at)| at).fold(wakes, Time::min);
        self.wakes = self.unwritten.values().copied().fold(wakes, Time::min);
    }

    /// The next time at which [`Timers::handle_timeout`] has work, unless an input arrives first.
    pub fn next_deadline(&self) -> Time {
        // Drivers skip `advance` while there are no timers, so it would never replace an old deadline.
        if self.is_empty() { Time::NEVER } else { self.wakes }
    }

    /// Requests a write of this node's runs of an app's timers.
    fn write(&mut self, now: Time, app: AppName, out: &mut Vec<Output>) {
        self.store(now, &app, out);
        self.unwritten.insert(app, now.plus(REWRITE_DELAY));
    }

    fn own_runs(&self, app: &AppName) -> TimerRuns {
        let own = self.runs.iter().filter(|(id, _)| id.app == *app).filter_map(|(id, runs)| {
            let run = runs.get(&self.me)?;
            Some((id.name.clone(), run.clone()))
        });
        TimerRuns {
            app: app.clone(),
            timers: own.collect(),
            sites: self.own_sites(app),
            revision: self.notes.revision(app),
        }
    }
}

/// Whether `time` is so far ahead of `wall` that one of the two comes from a wrong clock.
pub fn is_from_wrong_clock(time: UnixMillis, wall: UnixMillis) -> bool {
    time > wall.plus(MAX_CLOCK_SKEW)
}

fn firing(id: &TimerId, timer: &Timer, planned: UnixMillis, attempt: u32) -> Firing {
    Firing { timer: id.clone(), component: timer.component.clone(), planned, attempt }
}
