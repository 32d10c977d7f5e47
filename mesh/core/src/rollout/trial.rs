//! The new version of one app on one node: whose turn it is, and what counts as healthy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::{ComponentId, LocalName, NodeId};
use wattle_contracts::record::{App, ComponentSpec, Update, UpdatePolicy};
use wattle_contracts::trust::UnixMillis;

use super::probation::Judging;
use super::{Health, MIN_CALLS, MIN_CALLS_BY_DEFAULT, Outcome, START_PATIENCE, on_trial};
use crate::time::Time;

/// Errors are also counted over windows of this length, so that hours of good calls don't hide a burst of bad ones.
const ERROR_WINDOW: Duration = Duration::from_secs(10);

/// The reason why a new version fails its trial on a node.
#[derive(Debug, thiserror::Error)]
pub(super) enum TrialFailure {
    /// It can't be started.
    #[error("{0}")]
    Start(String),
    /// Too many of all its calls have failed.
    #[error("{failures} of {calls} calls have failed")]
    Calls { failures: u64, calls: u64 },
    /// Too many of its recent calls have failed.
    #[error("{failed} of the last {recent} calls have failed")]
    RecentCalls { failed: u64, recent: u64 },
}

/// An update as a node has seen it since it started.
#[derive(Debug)]
pub(super) struct Trial {
    pub(super) id: String,
    /// The components whose turn has come on this node. A turn is kept, even if other nodes join
    /// the mesh.
    pub(super) granted: BTreeSet<LocalName>,
    /// The components whose new version has passed its probe here.
    pub(super) passed: BTreeSet<LocalName>,
    /// The components that ran here before the update.
    pub(super) held: BTreeSet<LocalName>,
    /// The failures that cause no rollback at a site.
    pub(super) obstacles: BTreeMap<LocalName, String>,
    pub(super) final_probe: FinalProbe,
    /// Whether no component on trial is placed here.
    pub(super) is_bystander: bool,
    /// Whether it was seen under way.
    pub(super) is_watched: bool,
    /// Its outcome, once it has ended.
    pub(super) ended: Option<Outcome>,
    pub(super) judging: Judging,
    /// Its local expiry time, and the deadline from which that was computed.
    expires: Option<(Time, UnixMillis)>,
    /// Whether it was rolled back provisionally, so that the deadline in its record no longer applies.
    has_returned: bool,
    /// The last time at which files were arriving at a node, and whether they still are.
    arrival: Option<(Time, bool)>,
    running: BTreeMap<LocalName, Running>,
    failing: BTreeMap<LocalName, Time>,
}

/// The last probe of an update with several components. Earlier probes may have called the previous
/// version of the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FinalProbe {
    NotDue,
    Due(LocalName),
    Passed,
}

/// A new version that serves.
#[derive(Debug)]
struct Running {
    since: Time,
    /// The start of the current error window, with the calls and failures until then.
    window: (Time, u64, u64),
}

impl Trial {
    pub(super) fn new(update: &Update) -> Self {
        Self {
            id: update.id.clone(),
            granted: BTreeSet::new(),
            passed: BTreeSet::new(),
            held: BTreeSet::new(),
            obstacles: BTreeMap::new(),
            final_probe: FinalProbe::NotDue,
            is_bystander: false,
            is_watched: false,
            ended: None,
            judging: Judging::default(),
            expires: None,
            has_returned: false,
            arrival: None,
            running: BTreeMap::new(),
            failing: BTreeMap::new(),
        }
    }

    /// Notes whether files of the new version are arriving at any node.
    pub(super) fn note_arrival(&mut self, now: Time, is_arriving: bool) {
        if is_arriving || self.arrival.is_some_and(|(_, was_arriving)| was_arriving) {
            self.arrival = Some((now, is_arriving));
        }
    }

    pub(super) fn has_seen_arrival(&self) -> bool {
        self.arrival.is_some()
    }

    /// The time by which the update must finish. It gets its whole time once its files have arrived, or have stalled.
    pub(super) fn expires(&mut self, now: Time, wall: UnixMillis, update: &Update) -> Time {
        let extended = self.arrival.map_or(Time::ZERO, |(at, _)| at.plus(update.policy.time()));
        self.deadline(now, wall, update).max(extended)
    }

    /// The deadline on this node's clock. A node that was unreachable or stopped until after
    /// the deadline grants the full time again, since it can't know yet what the others have seen.
    /// So does one that has waited for pilots or for an operator.
    fn deadline(&mut self, now: Time, wall: UnixMillis, update: &Update) -> Time {
        if let Some((at, deadline)) = self.expires
            && deadline == update.deadline
        {
            return at;
        }
        let left = Duration::from_millis(update.deadline.0.saturating_sub(wall.0));
        let time = update.policy.time();
        let left = if left.is_zero() || update.is_staged() || self.has_returned {
            time
        } else {
            left.min(time)
        };
        let at = now.plus(left);
        self.expires = Some((at, update.deadline));
        at
    }

    /// Gives the update its whole time from the next call of [`Trial::expires`], if its deadline has passed by then.
    pub(super) fn suspend_deadline(&mut self) {
        self.expires = None;
    }

    /// Gives the update its whole time once it returns from a provisional rollback.
    pub(super) fn restart_deadline(&mut self) {
        self.expires = None;
        self.has_returned = true;
    }

    /// Gives the next failed start of a component the whole of [`START_PATIENCE`].
    pub(super) fn forgive(&mut self, name: &LocalName) {
        self.failing.remove(name);
    }

    /// Returns the time at which a local component will have proven itself if nothing changes, or
    /// the reason why it has failed.
    pub(super) fn judge(
        &mut self,
        now: Time,
        name: &LocalName,
        health: &Health,
        policy: &UpdatePolicy,
    ) -> Result<Time, TrialFailure> {
        match *health {
            Health::Starting => {
                self.running.remove(name);
                Ok(Time::NEVER)
            }
            Health::Failing(ref why) | Health::Unfetched(ref why) => {
                self.running.remove(name);
                let since = *self.failing.entry(name.clone()).or_insert(now);
                if now.since(since) >= START_PATIENCE {
                    return Err(TrialFailure::Start(why.clone()));
                }
                Ok(since.plus(START_PATIENCE))
            }
            Health::Running { calls, failures } => {
                self.failing.remove(name);
                let (percent, least) = match policy.max_errors_percent {
                    Some(percent) => (percent, MIN_CALLS),
                    None => (50, MIN_CALLS_BY_DEFAULT),
                };
                let is_over = |calls: u64, failures: u64| {
                    failures.saturating_mul(100) > calls.saturating_mul(percent.into())
                };
                if calls >= least && is_over(calls, failures) {
                    return Err(TrialFailure::Calls { failures, calls });
                }
                let window = (now, calls, failures);
                let running =
                    self.running.entry(name.clone()).or_insert(Running { since: now, window });
                let (begun, old_calls, old_failures) = running.window;
                let recent = calls.saturating_sub(old_calls);
                let failed = failures.saturating_sub(old_failures);
                // Counted in failures: in a long trial, some window would have one failure among few calls.
                if failed >= least && is_over(recent, failed) {
                    return Err(TrialFailure::RecentCalls { failed, recent });
                }
                if now.since(begun) >= ERROR_WINDOW || calls < old_calls {
                    running.window = window;
                }
                Ok(running.since.plus(policy.healthy_after()))
            }
        }
    }
}

/// A component on trial, and where it is to run.
pub(super) struct Placed<'a> {
    pub(super) name: &'a LocalName,
    pub(super) nodes: Vec<NodeId>,
    /// Whether all nodes take it at once: it is new and takes over no requests, and other components may need it.
    pub(super) skips_waves: bool,
}

impl<'a> Placed<'a> {
    pub(super) fn all(
        app: &'a App,
        update: &'a Update,
        placed: impl Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
    ) -> impl Iterator<Item = Self> {
        let runs = on_trial(app, update).filter(|(_, spec)| spec.max_replicas() > 0);
        runs.map(move |(name, spec)| {
            let nodes = placed(&ComponentId::new(app.name.clone(), name.clone()), spec);
            let takes_over = !update.previous.http.is_empty()
                && app.http.iter().any(|route| route.component == *name);
            let skips_waves = !update.previous.components.contains_key(name) && !takes_over;
            Self { name, nodes, skips_waves }
        })
    }
}

/// The number of replicas that an update goes through. With a range, it is the number that the load
/// needs (`scaled`) or that are `running`, and at least one, so that a sleeping component is tried
/// too.
pub fn replicas_on_trial(spec: &ComponentSpec, scaled: u32, running: usize) -> u32 {
    let Some(range) = &spec.range else { return spec.replicas };
    let running = u32::try_from(running).unwrap_or(u32::MAX);
    scaled.max(running).max(range.fixed()).min(range.max)
}

/// The size of the first wave among `nodes` replicas.
pub(super) fn first_wave(nodes: usize, policy: &UpdatePolicy) -> usize {
    (nodes * usize::from(policy.canary_percent.unwrap_or(0))).div_ceil(100).max(1)
}

/// Number of `nodes`, the first by rank, that may run the new version. Each wave is twice as large
/// as the previous one, and begins once that has proven itself.
pub(super) fn wave(
    nodes: &[NodeId],
    is_proven: impl Fn(&NodeId) -> bool,
    update: &Update,
) -> usize {
    let mut wave = first_wave(nodes.len(), &update.policy);
    while !update.is_paused && wave < nodes.len() && nodes.iter().take(wave).all(&is_proven) {
        wave *= 2;
    }
    wave
}

#[cfg(test)]
mod tests {
    use wattle_contracts::record::Hlc;

    use super::*;

    fn update(canary_percent: Option<u8>, is_paused: bool) -> Update {
        let policy = UpdatePolicy { canary_percent, ..UpdatePolicy::default() };
        let (previous, deadline) = (App::new("shop".parse().unwrap()), UnixMillis(1_000_000));
        Update {
            is_paused,
            ..Update::new("one".into(), previous, Hlc::default(), policy, deadline)
        }
    }

    #[test]
    fn each_wave_is_twice_as_large_and_waits_for_the_one_before() {
        let nodes: Vec<NodeId> = (0..20).map(|number| NodeId::from_bytes([number; 32])).collect();
        let sizes = |update: &Update| {
            let wave = |proven: usize| {
                wave(&nodes, |node| nodes.iter().take(proven).any(|one| one == node), update)
            };
            [0, 1, 2, 3, 4, 9, 20].map(wave)
        };
        assert_eq!(sizes(&update(None, false)), [1, 2, 4, 4, 8, 16, 32]);
        assert_eq!(sizes(&update(Some(11), false)), [3, 3, 3, 6, 6, 12, 24]);
        assert_eq!(sizes(&update(Some(11), true)), [3; 7]);
    }

    #[test]
    fn a_component_has_to_run_for_a_while_with_few_errors() {
        let (mut trial, name) = (Trial::new(&update(None, false)), "web".parse().unwrap());
        let at = |seconds| Time::since_start(Duration::from_secs(seconds));
        let policy = UpdatePolicy {
            healthy_after_millis: 5_000,
            max_errors_percent: Some(10),
            ..UpdatePolicy::default()
        };
        let mut judge = |now, health| {
            trial.judge(at(now), &name, &health, &policy).map_err(|why| why.to_string())
        };
        let running = |calls, failures| Health::Running { calls, failures };
        assert_eq!(judge(1, Health::Starting), Ok(Time::NEVER));
        assert_eq!(judge(2, running(0, 0)), Ok(at(7)));
        assert_eq!(judge(3, running(4, 4)), Ok(at(7)), "too few to tell");
        assert_eq!(judge(4, running(20, 2)), Ok(at(7)));
        assert!(judge(4, running(20, 3)).unwrap_err().contains("3 of 20"));
        assert_eq!(judge(5, Health::Failing("no room".into())), Ok(at(10)));
        assert_eq!(judge(10, Health::Failing("no room".into())), Err("no room".into()));
        assert_eq!(judge(11, running(0, 0)), Ok(at(16)), "it began anew");
        assert_eq!(judge(30, running(1_000_000, 0)), Ok(at(16)));
        assert_eq!(judge(31, running(1_000_004, 4)), Ok(at(16)));
        let burst = judge(32, running(1_000_009, 9)).unwrap_err();
        assert_eq!(burst, "9 of the last 9 calls have failed");
    }

    #[test]
    fn a_node_that_joins_after_the_deadline_gets_the_full_trial_period() {
        let at = |seconds| Time::since_start(Duration::from_secs(seconds));
        let (update, mut trial) = (update(None, false), Trial::new(&update(None, false)));
        assert_eq!(trial.expires(at(0), UnixMillis(970_000), &update), at(30));
        assert_eq!(trial.expires(at(9), UnixMillis(979_000), &update), at(30));
        let resumed = Update { deadline: UnixMillis(999_999_999), ..update.clone() };
        assert_eq!(trial.expires(at(9), UnixMillis(979_000), &resumed), at(609));
        let mut late = Trial::new(&update);
        assert_eq!(late.expires(at(5), UnixMillis(2_000_000), &update), at(605));
    }
}
