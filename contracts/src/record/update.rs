//! Updates from one version of an app to the next. The record holds both versions until the new one
//! is proven healthy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{App, ComponentSpec, Hlc, HttpRoute, SitePlan, Window};
use crate::id::{Digest, LabelCondition as _, LabelSelector, LocalName, MeshId, NodeId};
use crate::trust::UnixMillis;

/// An update of an app. Not part of the 0.1 record format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update<A = App> {
    /// Identifies the update in the nodes' verdicts.
    pub id: String,
    /// The previous version, which has no update of its own.
    pub previous: Box<A>,
    /// The time at which the previous version was declared. Nodes use it to report that they run that version.
    pub since: Hlc,
    /// The health checks and rollout order for the new version.
    pub policy: UpdatePolicy,
    /// The deadline of the update.
    pub deadline: UnixMillis,
    /// Whether the rollout stops after the nodes that have already started it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    /// Components that are on trial although their code and configuration are unchanged: their links, routes or
    /// placement differ, or they answer the probe. Version 0.2 ignores this field and those below.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub affected: BTreeSet<LocalName>,
    /// The only nodes that may take each component while the update is paused.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub canaries: BTreeMap<LocalName, BTreeSet<NodeId>>,
    /// The mesh against whose operators the signer checked the previous version. Nodes of any other mesh refuse
    /// the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<MeshId>,
    /// The nodes or sites to which an operator has confined the update; empty for no limit. Needs Wattle 0.3, like
    /// the fields below.
    #[serde(default, skip_serializing_if = "LabelSelector::is_empty")]
    pub only: LabelSelector,
    /// The nodes that prove the new version before any other takes it, in an app without sites.
    #[serde(default, skip_serializing_if = "LabelSelector::is_empty")]
    pub pilots: LabelSelector,
    /// The plan for an app with sites, each of which proves the new version for itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sites: Option<SitePlan>,
}

impl Update {
    /// An update from `previous`, which was declared at `since`.
    pub fn new(
        id: String,
        previous: App,
        since: Hlc,
        policy: UpdatePolicy,
        deadline: UnixMillis,
    ) -> Self {
        Self {
            id,
            previous: Box::new(previous),
            since,
            policy,
            deadline,
            is_paused: false,
            affected: BTreeSet::new(),
            canaries: BTreeMap::new(),
            mesh: None,
            only: LabelSelector::new(),
            pilots: LabelSelector::new(),
            sites: None,
        }
    }

    /// Whether some nodes or sites take the new version only after others, or on an operator's command.
    pub fn is_staged(&self) -> bool {
        !self.only.is_empty() || !self.pilots.is_empty() || self.sites.is_some()
    }
}

impl App {
    /// This version, and the previous one if it has an update.
    pub fn with_previous(&self) -> impl Iterator<Item = &App> {
        [self].into_iter().chain(self.update.as_ref().map(|update| &*update.previous))
    }

    /// Identifies the version of a component, with its links and regardless of its placement.
    pub fn component_version(&self, name: &LocalName) -> Option<String> {
        let spec = self.components.get(name)?;
        let spec = ComponentSpec { replicas: 0, on: LabelSelector::new(), ..spec.clone() };
        let links: Vec<_> = self.links.iter().filter(|link| link.from == *name).collect();
        let text = serde_json::to_vec(&(name, spec, links)).ok()?;
        Some(Digest::of(&text).hex().chars().take(16).collect())
    }
}

/// The health checks for a new version of an app, and the order of its rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdatePolicy {
    /// The time that a component must run on a node to count as healthy, in milliseconds.
    pub healthy_after_millis: u64,
    /// The timeout of the update, in milliseconds.
    pub deadline_millis: u64,
    /// The path of a health check request that a new component must pass before it replaces the previous one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<String>,
    /// The percentage of calls that may fail. Without it, the version is only compared with the previous one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_errors_percent: Option<u8>,
    /// The percentage of nodes that update first. By default it is one node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary_percent: Option<u8>,
    /// Whether a failure only stops the update and leaves the rollback to the operators.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_manual: bool,
    /// The labels of the pilots, which prove the new version before the others take it; empty for none.
    #[serde(default, skip_serializing_if = "LabelSelector::is_empty")]
    pub first: LabelSelector,
    /// The hours in which a site begins the new version; `None` for any time. Needs Wattle 0.4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<Window>,
    /// The time for which a pilot must run the version before the other sites begin, in milliseconds. Needs Wattle 0.4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pilot_time_millis: Option<u64>,
    /// The number of its calls that must succeed there. Needs Wattle 0.4.
    #[serde(default, skip_serializing_if = "super::probation::is_zero")]
    pub pilot_successes: u32,
}

impl Default for UpdatePolicy {
    fn default() -> Self {
        Self {
            healthy_after_millis: 500,
            deadline_millis: 600_000,
            probe: None,
            max_errors_percent: None,
            canary_percent: None,
            is_manual: false,
            first: LabelSelector::new(),
            window: None,
            pilot_time_millis: None,
            pilot_successes: 0,
        }
    }
}

impl UpdatePolicy {
    /// The maximum timeout of an update.
    pub const MAX_DEADLINE: Duration = Duration::from_secs(7 * 24 * 3600);

    /// The maximum value of `healthy_after`.
    pub const MAX_HEALTHY_AFTER: Duration = Duration::from_secs(24 * 3600);

    /// The maximum value of `pilot_time`.
    pub const MAX_PILOT_TIME: Duration = Duration::from_secs(30 * 24 * 3600);

    /// The time for which a pilot must run the version.
    pub fn pilot_time(&self) -> Duration {
        Duration::from_millis(self.pilot_time_millis.unwrap_or(0)).min(Self::MAX_PILOT_TIME)
    }

    /// Whether a pilot must run the version for a time, or for a number of successes.
    pub fn has_pilot_run(&self) -> bool {
        self.pilot_time_millis.is_some() || self.pilot_successes > 0
    }

    /// This policy without such a requirement.
    #[must_use]
    pub fn without_pilot_run(self) -> Self {
        Self { pilot_time_millis: None, pilot_successes: 0, ..self }
    }

    /// Whether a node of version 0.3 would ignore a part of it.
    pub fn needs_release_0_4(&self) -> bool {
        self.window.is_some() || self.has_pilot_run()
    }

    /// The time that a component must run on a node to count as healthy.
    pub fn healthy_after(&self) -> Duration {
        Duration::from_millis(self.healthy_after_millis).min(Self::MAX_HEALTHY_AFTER)
    }

    /// The timeout of the update.
    pub fn time(&self) -> Duration {
        Duration::from_millis(self.deadline_millis).min(Self::MAX_DEADLINE)
    }

    /// The route among the app's `routes` that handles the probe request.
    pub fn probed<'a>(&self, routes: &'a [HttpRoute]) -> Option<&'a HttpRoute> {
        self.probed_among(routes.iter())
    }

    /// The route by which the probe request reaches `component`. Gateways that serve different routes may send it
    /// to different components.
    pub fn probed_of<'a>(
        &self,
        routes: &'a [HttpRoute],
        component: &LocalName,
    ) -> Option<&'a HttpRoute> {
        routes.iter().filter(|own| own.component == *component).find_map(|own| {
            let gateway = own.on.example();
            let served = routes.iter().filter(|route| route.on.matches(&gateway));
            self.probed_among(served).filter(|route| route.component == *component)
        })
    }

    fn probed_among<'a>(
        &self,
        routes: impl Iterator<Item = &'a HttpRoute>,
    ) -> Option<&'a HttpRoute> {
        let path = self.probe.as_deref()?;
        let path = path.split_once('?').map_or(path, |(path, _)| path);
        let leads = |route: &&HttpRoute| route.matches(route.host.as_deref().unwrap_or(""), path);
        let precedence = |route: &&HttpRoute| (route.paths().specificity(), !route.on.is_empty());
        routes.filter(leads).max_by_key(precedence)
    }
}

impl<A> Update<A> {
    /// Converts the previous version to another type.
    pub(super) fn try_map<B, E>(
        self,
        into: impl FnOnce(A) -> Result<B, E>,
    ) -> Result<Update<B>, E> {
        Ok(Update {
            id: self.id,
            previous: Box::new(into(*self.previous)?),
            since: self.since,
            policy: self.policy,
            deadline: self.deadline,
            is_paused: self.is_paused,
            affected: self.affected,
            canaries: self.canaries,
            mesh: self.mesh,
            only: self.only,
            pilots: self.pilots,
            sites: self.sites,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_route_of_the_app_is_probed() {
        let route = |host: Option<&str>, path: &str, component: &str| HttpRoute {
            host: host.map(Into::into),
            path: path.into(),
            component: component.parse().unwrap(),
            on: Default::default(),
            is_pattern: false,
            origins: Vec::new(),
        };
        let routes = [route(None, "/", "web"), route(Some("*.example"), "/api/", "api")];
        let probed = |path: &str| {
            let policy = UpdatePolicy { probe: Some(path.into()), ..UpdatePolicy::default() };
            policy.probed(&routes).map(|route| route.component.to_string())
        };
        assert_eq!(probed("/api/health?deep=1").as_deref(), Some("api"));
        assert_eq!(probed("/apis").as_deref(), Some("web"));
        assert_eq!(UpdatePolicy::default().probed(&routes), None);
    }
}
