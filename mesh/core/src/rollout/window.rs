//! Maintenance windows: a unit that runs a version begins the trial of another only at its own hours.
//!
//! Until then its nodes go on as if they had not heard of the new version, so no migration starts and no deadline runs.
//! Each of them watches its clock. The first that sees the window open, and has the files, begins the trial. Its verdict
//! then admits the whole unit, whatever the hour is: a unit that has begun finishes, and its nodes run one version.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use wattle_contracts::id::{ComponentId, ConfigName, LabelCondition as _, Labels, NodeId};
use wattle_contracts::record::{
    App, ComponentSpec, Hlc, ProviderSpec, Record, RecordKey, RolloutUnit, SiteValues,
    UpdatePolicy, Window, WindowWait,
};
use wattle_contracts::schedule::{Schedule, local_time};
use wattle_contracts::trust::UnixMillis;

use super::advance::placed_in;
use super::site::SiteTrial;
use super::unit::{can_run, is_host, per_label, unit_of};
use super::{CHECK_INTERVAL, Output, Rollouts, Surroundings};
use crate::sites::{SiteSupply, site_zone};
use crate::time::Time;

/// Maximum interval between two readings of the wall clock, which may be set while a node waits.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Time that the nodes of a unit get to report the files that they lack, if a version arrives during the window.
const REPORT_TIME: Duration = Duration::from_secs(5);

/// A trial that this node's unit may begin once its window is open.
#[derive(Debug)]
pub(super) struct Postponed {
    /// The id of the trial.
    pub(super) trial: String,
    /// The version that is to be tried.
    pub(super) app: App,
    /// The time of its declaration.
    pub(super) declared: Hlc,
    pub(super) window: Window,
    /// The time zone of this node's site.
    pub(super) zone: Option<String>,
    /// The time since which this node has waited; `None` until it has read its clock.
    pub(super) since: Option<UnixMillis>,
    /// Whether this node has yet to fetch the file of a provider that it may serve.
    pub(super) lacks_provider_file: bool,
}

impl Postponed {
    /// The wait, as this node reports it in its verdict.
    pub(super) fn report(&self) -> Option<WindowWait> {
        Some(WindowWait {
            since: self.since?,
            zone: self.zone.clone(),
            lacks_provider_file: self.lacks_provider_file,
        })
    }
}

impl Rollouts {
    /// Lets the postponed trial of `site` begin, if its time has come.
    pub(super) fn watch_window<P, H>(
        &mut self,
        (now, wall): (Time, UnixMillis),
        site: &mut SiteTrial,
        mesh: &Surroundings<'_, P, H>,
        out: &mut Vec<Output>,
    ) where
        P: Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
    {
        site.opened = None;
        let Some(postponed) = &site.postponed else { return };

        // A newer version does not restart the wait, or `latest` would never come for an app that changes often.
        let declared = postponed.declared.written();
        let reported = self.reported_wait(site).map(|wait| wait.since);
        let since = reported.into_iter().fold(wall.max(declared), UnixMillis::min);

        let next = postponed.window.next_switch(postponed.zone.as_deref(), since, wall);
        // A clock that is behind the declaration is wrong, and says nothing about the local hour.
        let left = next.ok().flatten().map_or(CLOCK_CHECK_INTERVAL, |next| {
            Duration::from_millis(next.max(declared).0.saturating_sub(wall.0))
        });

        // Only a node that may serve a provider fetches its file. The others go by what those report.
        let (own, others): (Vec<_>, Vec<_>) = changed_providers(&site.app, &postponed.app)
            .partition(|spec| can_serve(spec, &site.labels));
        let lacks_provider_file = own.into_iter().any(mesh.lacks_provider_file);
        let has_provider_files = !lacks_provider_file
            && (others.is_empty()
                || (since.plus(REPORT_TIME) <= wall && !self.is_fetching(site, &others, mesh)));

        if !left.is_zero() {
            self.wake(now.plus(left.min(CLOCK_CHECK_INTERVAL)));
        } else if mesh.has_joined && has_provider_files && may_begin(site, &postponed.app, mesh) {
            site.opened = Some(postponed.trial.clone());
            out.push(Output::Changed(site.app.name.clone()));
        } else {
            self.wake(now.plus(CHECK_INTERVAL));
        }

        if let Some(postponed) = &mut site.postponed {
            postponed.since = Some(since);
            postponed.lacks_provider_file = lacks_provider_file;
        }
    }

    /// Whether a live node of the unit that may serve one of `providers` reports that it lacks a file.
    fn is_fetching<P, H>(
        &self,
        site: &SiteTrial,
        providers: &[&ProviderSpec],
        mesh: &Surroundings<'_, P, H>,
    ) -> bool {
        let may_serve = |node: NodeId| {
            (mesh.labels)(node)
                .is_some_and(|labels| providers.iter().any(|spec| can_serve(spec, labels)))
        };
        let verdicts = self.verdicts.unit(&site.app.name, &site.unit, Hlc::default());
        verdicts.fetching().any(may_serve)
    }

    /// The wait that this node has reported since its unit last began a trial.
    fn reported_wait(&self, site: &SiteTrial) -> Option<&WindowWait> {
        let trial = &site.app.update.as_ref()?.id;
        let own = self.verdicts.get(self.me, &site.app.name).filter(|own| own.update == *trial)?;
        own.site.as_ref()?.waits.as_ref()
    }
}

/// The providers of `next` that may need another file than in the version `running`.
fn changed_providers<'a>(
    running: &'a App,
    next: &'a App,
) -> impl Iterator<Item = &'a ProviderSpec> {
    let changed = next.providers.iter().filter(move |(name, spec)| {
        let old = running.providers.get(*name);
        old.is_none_or(|old| old.kind != spec.kind || old.migrations != spec.migrations)
    });
    changed.map(|(_, spec)| spec)
}

/// Whether a node with `labels` may serve a provider.
fn can_serve(spec: &ProviderSpec, labels: &Labels) -> bool {
    spec.on.matches(labels) && spec.per.as_ref().is_none_or(|per| labels.contains_key(per))
}

/// Whether this node may begin the trial of `next` for its unit. A trial without the components' files would switch
/// whenever they arrive, so it leaves that to the nodes which have them.
fn may_begin<P, H>(site: &SiteTrial, next: &App, mesh: &Surroundings<'_, P, H>) -> bool
where
    P: Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
{
    let recoded = next.components.iter().filter(|(name, spec)| {
        let running = site.app.components.get(*name);
        spec.max_replicas() > 0 && running.is_none_or(|old| !old.artifacts().eq(spec.artifacts()))
    });
    let (own, others): (Vec<_>, Vec<_>) =
        recoded.partition(|(_, spec)| can_run(spec, &site.labels));
    if !own.is_empty() {
        return own.into_iter().all(|(_, spec)| (mesh.has_files)(spec));
    }

    others.into_iter().all(|(name, spec)| {
        let id = ComponentId::new(next.name.clone(), name.clone());
        placed_in(Some(site), mesh, &id, spec).is_empty()
    })
}

/// The time zone that `app` has at the site of a node with `labels`. `get` looks up a record.
pub(super) fn zone_of<'a>(
    app: &App,
    labels: &Labels,
    get: impl Fn(&RecordKey) -> Option<&'a Record>,
) -> Option<String> {
    site_zone(&SiteSupply::site_of(labels), get).or_else(|| declared_zone(app))
}

/// The time zone that `app` has at a site with these `values`.
fn zone_among(app: &App, values: &BTreeMap<ConfigName, String>) -> Option<String> {
    let name: ConfigName = SiteValues::ZONE.parse().ok()?;
    values.get(&name).cloned().or_else(|| declared_zone(app))
}

/// The time zone that `app` has at a site without one. A required one is empty, and so opens no window: UTC could be the
/// site's noon.
fn declared_zone(app: &App) -> Option<String> {
    let name: ConfigName = SiteValues::ZONE.parse().ok()?;
    app.site.declared.get(&name).map(|default| default.clone().unwrap_or_default())
}

/// The time at which a unit switches to a version for which it waits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NextSwitch {
    /// The time; `None` if its window never opens, because its time zone is unknown.
    pub at: Option<UnixMillis>,
    /// The time zone of its window.
    pub zone: String,
    /// Whether it has let a window pass, and no `latest` ends its wait.
    pub has_missed: bool,
}

impl NextSwitch {
    /// The earliest switch from `now` on of a node that has reported `wait`.
    pub(super) fn of(window: &Window, wait: &WindowWait, now: UnixMillis) -> Self {
        let site_zone = wait.zone.as_deref();
        let next = |now| window.next_switch(site_zone, wait.since, now).ok().flatten();
        let first_end =
            next(wait.since).map(|at| at.plus(Duration::from_secs(window.open_seconds)));
        Self {
            at: next(now),
            zone: window.zone.as_deref().or(site_zone).unwrap_or(Schedule::DEFAULT_ZONE).into(),
            has_missed: window.latest_seconds.is_none() && first_end.is_some_and(|end| end <= now),
        }
    }

    /// The earliest of the switches of a unit's nodes, since the first of them begins for all.
    pub(super) fn earliest(all: impl IntoIterator<Item = Self>) -> Option<Self> {
        all.into_iter().min_by_key(|one| (one.at.is_none(), one.at))
    }

    /// Whether an operator should act, because the unit may never switch.
    pub fn needs_attention(&self) -> bool {
        self.has_missed || self.at.is_none()
    }
}

/// Continues a sentence that begins with the name of a site.
impl fmt::Display for NextSwitch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let zone = &self.zone;
        match self.at.and_then(|at| local_time(at, zone)) {
            None if zone.is_empty() => f.write_str(
                "can't switch without a time zone; set it with: wattle site set SITE zone=ZONE",
            ),
            None => write!(f, "can't switch: the time zone `{zone}` is unknown"),
            Some(time) if self.has_missed => write!(
                f,
                "missed the maintenance window, and will try again on {time}; if the new files had not arrived, check \
                 the site's line; if the machines are off then, add `latest = \"7d\"` to the window, or deploy with --now"
            ),
            Some(time) => write!(f, "will switch on {time}"),
        }
    }
}

/// The expected switch of one unit to a version that is yet to be declared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedSwitch {
    /// The unit.
    pub unit: RolloutUnit,
    /// Whether the other units wait for it.
    pub is_pilot: bool,
    /// The time of its switch.
    pub next: NextSwitch,
}

/// The switches to `app` if it is declared `now` and passes every trial, earliest first; none without a window. `nodes`
/// has the labels of all nodes, each with the values of its site.
pub fn planned_switches(
    app: &App,
    policy: &UpdatePolicy,
    nodes: &[(Labels, &BTreeMap<ConfigName, String>)],
    now: UnixMillis,
) -> Vec<PlannedSwitch> {
    let (Some(window), Some(label)) = (&policy.window, per_label(app)) else { return Vec::new() };

    let mut units = BTreeMap::<RolloutUnit, Vec<_>>::new();
    for (labels, values) in nodes.iter().filter(|(labels, _)| is_host(app, labels)) {
        units
            .entry(unit_of(app, label, labels))
            .or_default()
            .push((labels, zone_among(app, values)));
    }

    let switches = |are_pilots: bool, since: UnixMillis| -> Vec<PlannedSwitch> {
        let planned = units.iter().filter_map(|(unit, hosts)| {
            let is_pilot = !policy.first.is_empty()
                && hosts.iter().any(|(labels, _)| policy.first.matches(labels));
            if is_pilot != are_pilots {
                return None;
            }
            let waits = hosts.iter().map(|(_, zone)| WindowWait {
                since,
                zone: zone.clone(),
                lacks_provider_file: false,
            });
            let next =
                NextSwitch::earliest(waits.map(|wait| NextSwitch::of(window, &wait, since)))?;
            Some(PlannedSwitch { unit: unit.clone(), is_pilot, next })
        });
        planned.collect()
    };

    let mut all = switches(true, now);
    let last_pilot = all.iter().filter_map(|pilot| pilot.next.at).max();
    all.extend(switches(false, last_pilot.map_or(now, |at| at.plus(policy.healthy_after()))));
    all.sort_by(|one, other| one.next.cmp(&other.next));
    all
}
