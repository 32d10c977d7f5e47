//! Chooses the queues that get a message, and the nodes that may handle them.
//!
//! A per-site subscriber has one queue for each site, whose [`Group`] names the site. A message from a site reaches the
//! instances of that site, and any other message those of all sites.

use std::collections::BTreeSet;

use wattle_contracts::id::{
    AppName, CellName, ComponentId, LabelCondition as _, Labels, NodeId, Subject,
};
use wattle_contracts::message::{Address, Group, GroupSite};
use wattle_contracts::record::{Hlc, QueueLimits};

use super::subscriptions::SiteRule;
use super::{
    Config, DeliveryCandidate, MessageOrigin, PublishedThrough, Refused, Sending, SiteDirectory,
    Subscriptions, by_preference,
};
use crate::desired_state::{DesiredState, Target};
use crate::routing::{KnownNode, MeshView};

/// The source of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedFrom {
    /// The side on which it was published: the mesh or a broker.
    pub origin: MessageOrigin,
    /// The site to whose instances it is confined; `None` for all sites.
    pub site: Option<GroupSite>,
    /// The only site to which it travels, whatever `site` says.
    pub to: Option<Address>,
    /// The provider that accepted it; `None` for an operator's message.
    pub through: Option<PublishedThrough>,
}

/// A message that would miss a site that it is meant for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SitePublishError {
    /// A per-site component or provider was used on a node that is at no site.
    #[error("`{id}` has an instance for each `{label}`, and this node has no such label")]
    NoLabel {
        /// The component or provider.
        id: ComponentId,
        /// The label that defines its sites.
        label: String,
    },
    /// The addressed site has no known node for the broker or for any subscriber.
    #[error(
        "no known node at {site} can run `{group}`: check the site's name, and the labels in `wattle node ls`"
    )]
    NoInstance {
        /// The site.
        site: GroupSite,
        /// A group that would get the message.
        group: Group,
    },
    /// No subscriber of a message for one site runs only at that site.
    #[error("can't send `{subject}` to {site}: {why}")]
    NoSubscriber {
        /// The site.
        site: GroupSite,
        /// The subject of the message.
        subject: Subject,
        /// The cause.
        why: MissingSubscriber,
    },
    /// A message for all sites was published on a node that knows only its own.
    #[error(
        "`{0}` has an instance at each site, and this node knows only its own site and the central \
         ones: publish at a central site, such as the office, or address this site with --cell"
    )]
    UnknownSites(Group),
}

/// The reason why a message for one site has no subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MissingSubscriber {
    /// No known node is at the site.
    #[error(
        "this node knows no machine at such a site. Check its name with `wattle site ls`, or its label with `wattle node ls`"
    )]
    UnknownSite,
    /// The same on a leaf, where the site may well exist.
    #[error(
        "this node knows only its own site and the central ones. Check the site's name, or send through the office"
    )]
    OutOfView,
    /// The site is known.
    #[error(
        "nothing there subscribes to it. The subscriber must have `per`, or an `on` that selects only that site"
    )]
    NotSubscribed,
}

impl PublishedFrom {
    /// An operator's message, for one site or for all.
    pub fn operator(site: Option<GroupSite>) -> Self {
        Self { origin: MessageOrigin::Mesh, site, to: None, through: None }
    }

    /// A message of `publisher` through `provider`. If either is per-site, it is confined to this node's site.
    pub fn of(
        desired: &DesiredState,
        origin: MessageOrigin,
        publisher: &ComponentId,
        provider: &ComponentId,
    ) -> Result<Self, SitePublishError> {
        let per =
            [publisher, provider].into_iter().find_map(|id| match desired.target(id).ok()? {
                Target::Component(spec) => Some((id, spec.per.as_ref()?)),
                Target::Provider(spec) => Some((id, spec.per.as_ref()?)),
            });
        let site = per.map(|(id, label)| {
            let missing = || SitePublishError::NoLabel { id: id.clone(), label: label.clone() };
            GroupSite::of(label, desired.labels()).ok_or_else(missing)
        });
        let limits = match desired.target(provider) {
            Ok(Target::Provider(spec)) => spec.queue,
            _ => Default::default(),
        };
        let through = Some(PublishedThrough { provider: provider.clone(), limits, relayed: None });
        Ok(Self { origin, site: site.transpose()?, to: None, through })
    }
}

/// One node's knowledge of the subscribers and their sites.
#[derive(Debug, Clone, Copy)]
pub struct MessageRouter<'a> {
    /// This node.
    pub me: NodeId,
    /// The declared subscriptions.
    pub subscriptions: &'a Subscriptions,
    /// The members of each site.
    pub sites: &'a SiteDirectory,
}

impl<'a> MessageRouter<'a> {
    /// The queues that get a message. A site, or a shared subscriber, that runs another version than the
    /// declared one gets it for the subscribers of both, since it may stay on its version or follow.
    pub fn recipients(
        &self,
        from: &PublishedFrom,
        subject: &Subject,
        view: &impl MeshView,
    ) -> BTreeSet<Group> {
        let Some(Address { site, .. }) = &from.to else {
            return self.within(from, from.site.as_ref(), subject, view);
        };
        let mut groups = self.within(from, Some(site), subject, view);
        groups.retain(|group| self.runs_only_at(group, site, view));
        groups
    }

    /// Whether the subscriber of `group` can't run outside `site`.
    fn runs_only_at(&self, group: &Group, site: &GroupSite, view: &impl MeshView) -> bool {
        let on = self.subscriptions.placement(group);
        let is_eligible = |labels: &Labels| on.is_some_and(|on| on.matches(labels));
        let is_at_site = |labels: &Labels| is_at(site, labels);
        if let Some(own) = &group.site {
            let mut nodes = self.sites.nodes_at(own);
            return own == site
                || nodes.all(|(_, labels)| !is_eligible(labels) || is_at_site(labels));
        }
        if let Some(named) = on.and_then(|on| on.values(site.label())) {
            return named.iter().all(|value| value == site.value());
        }

        let known = view.known_nodes().filter(|node| is_eligible(node.labels()));
        let known = known.map(|node| is_at_site(node.labels()));
        let listed = self.sites.members().filter(|labels| is_eligible(labels));
        let are_at_site: BTreeSet<bool> = known.chain(listed.map(is_at_site)).collect();
        are_at_site == [true].into()
    }

    /// The shared queues of a message, and those of the sites within `scope`.
    fn within(
        &self,
        from: &PublishedFrom,
        scope: Option<&GroupSite>,
        subject: &Subject,
        view: &impl MeshView,
    ) -> BTreeSet<Group> {
        let all = self.subscriptions;
        let declared = all.recipients(&from.origin, subject);
        let mut groups = BTreeSet::new();
        for group in &declared {
            match all.site_rule(group) {
                Some(rule) => groups.extend(self.instances(rule, scope).map(|site| group.at(site))),
                None => _ = groups.insert(group.clone()),
            }
        }
        for (at, version) in all.versions() {
            for group in version.recipients_in(all, &from.origin, subject) {
                let is_same = |other| all.component(other) == version.component(&group);
                if declared.iter().any(is_same) {
                    continue;
                }
                let runs =
                    |nodes: &mut dyn Iterator<Item = NodeId>| self.run(nodes, &group.app, at, view);
                if let Some(rule) = version.site_rule(&group) {
                    let sites = self.instances(rule, scope);
                    let sites =
                        sites.filter(|site| runs(&mut self.sites.nodes_at(site).map(|(id, _)| id)));
                    groups.extend(sites.map(|site| group.at(site)));
                } else if let Some(handler) = version.component(&group) {
                    let serving = view.known_nodes().filter(|node| node.serves(handler).is_some());
                    if runs(&mut serving.map(|node| node.id())) {
                        groups.insert(group.clone());
                    }
                }
            }
        }
        groups
    }

    /// Like [`MessageRouter::recipients`], but refuses a message that would miss a site that it is meant for. The view
    /// of a leaf `is_partial`.
    pub fn checked_recipients(
        &self,
        from: &PublishedFrom,
        subject: &Subject,
        view: &impl MeshView,
        is_partial: bool,
    ) -> Result<BTreeSet<Group>, SitePublishError> {
        let groups = self.recipients(from, subject, view);
        if let Some(Address { site, .. }) = &from.to {
            let missing = || {
                let is_known = view.known_nodes().any(|node| is_at(site, node.labels()))
                    || self.sites.members().any(|labels| is_at(site, labels));
                let why = match (is_known, is_partial) {
                    (true, _) => MissingSubscriber::NotSubscribed,
                    (false, true) => MissingSubscriber::OutOfView,
                    (false, false) => MissingSubscriber::UnknownSite,
                };
                SitePublishError::NoSubscriber { site: site.clone(), subject: subject.clone(), why }
            };
            return Some(groups).filter(|groups| !groups.is_empty()).ok_or_else(missing);
        }
        // A component's site need not have each subscriber. An operator or a link names one that must.
        let is_addressed =
            from.through.is_none() || matches!(from.origin, MessageOrigin::Component(_));
        let per_site = || {
            let mut declared = self.subscriptions.recipients(&from.origin, subject).into_iter();
            declared.find(|group| self.subscriptions.site_rule(group).is_some())
        };
        let refusal = match &from.site {
            None if is_partial => per_site().map(SitePublishError::UnknownSites),
            Some(site) if is_addressed && groups.iter().all(|group| group.site.is_none()) => {
                per_site().map(|group| SitePublishError::NoInstance { site: site.clone(), group })
            }
            _ => None,
        };
        refusal.map_or(Ok(groups), Err)
    }

    /// The component that handles the messages of `group` on `node`.
    pub fn handler(&self, group: &Group, node: NodeId) -> Option<&'a ComponentId> {
        let running = self.running(node, &group.app).component(group);
        running.or_else(|| self.subscriptions.component(group))
    }

    /// The component on `node` to which `sending` goes. A delivery to this node is checked here, since it passes no
    /// other check.
    pub fn destination(&self, sending: &Sending, node: NodeId) -> Result<&'a ComponentId, Refused> {
        let Sending { group, subject, .. } = sending;
        let handler = self.handler(group, node).ok_or(Refused::Unsubscribed)?;
        if node == self.me && sending.asks.is_none() {
            self.check_site(group.site.as_ref(), handler, subject, node)?;
        }
        Ok(handler)
    }

    /// The reachable nodes that may handle the messages of `group`, best first.
    pub fn serving(
        &self,
        group: &Group,
        view: &impl MeshView,
        runs_here: impl Fn(&ComponentId) -> bool,
    ) -> Vec<NodeId> {
        let own = || self.handler(group, self.me).is_some_and(&runs_here).then_some(self.me);
        // A port call begins with one connection. If messages went to that node before the others are known, it might not
        // be the node that has handled their copies from a bundle.
        let is_known = |other: &DeliveryCandidate| !view.is_out_of_port(other.node);
        let site = match (&group.site, self.subscriptions.site_rule(group)) {
            (Some(site), _) => Some(site.clone()),
            // The subscriber was shared when they were published.
            (None, Some(rule)) => self.site_of(self.me, &rule.label),
            (None, None) => {
                let others = view.known_nodes().filter(|node| node.id() != self.me);
                let others = others.filter(|node| node.is_reachable());
                let others = others
                    .filter_map(|node| Some(candidate(&node, self.handler(group, node.id())?)));
                return by_preference(own(), others.filter(is_known));
            }
        };
        let Some(site) = site else { return Vec::new() };
        let others = self.sites.nodes_at(&site).filter(|(id, _)| *id != self.me);
        let others = others
            .filter_map(|(id, _)| Some(candidate(&view.known_node(id)?, self.handler(group, id)?)));
        by_preference(own().filter(|me| self.is_at(*me, &site)), others.filter(is_known))
    }

    /// Checks that this node's instance of `target` may be given messages of `publisher` that are addressed to `site`.
    pub fn check_site(
        &self,
        site: Option<&GroupSite>,
        target: &ComponentId,
        subject: &Subject,
        publisher: NodeId,
    ) -> Result<(), Refused> {
        self.check_instance(site, target, publisher)?;
        self.check_version(site, target, subject)
    }

    /// Checks that this node's instance of `target` is the one for messages of `publisher` that are addressed to `site`.
    pub(super) fn check_instance(
        &self,
        site: Option<&GroupSite>,
        target: &ComponentId,
        publisher: NodeId,
    ) -> Result<(), Refused> {
        let is_here = match (site, self.subscriptions.per(target)) {
            (Some(site), _) => self.is_at(self.me, site),
            (None, Some(label)) => {
                self.site_of(publisher, label).is_some_and(|at| self.is_at(self.me, &at))
            }
            (None, None) => true,
        };
        if is_here { Ok(()) } else { Err(Refused::OtherSite { component: target.clone() }) }
    }

    fn check_version(
        &self,
        site: Option<&GroupSite>,
        target: &ComponentId,
        subject: &Subject,
    ) -> Result<(), Refused> {
        if site.is_none() && self.is_uniform(&target.app) {
            return Ok(());
        }
        let running = self.sites.version(self.me, &target.app);
        // A message that waited through an update was published for an earlier version.
        let earlier = self.subscriptions.versions_of(&target.app);
        let earlier = earlier.filter(|(at, _)| running.is_some_and(|running| *at < running));
        let mut versions = earlier.map(|(_, version)| version);
        let is_known = running.is_some() || !self.subscriptions.is_versioned(target);
        let is_subscribed = self.running(self.me, &target.app).handles(target, subject)
            || versions.any(|version| version.handles(target, subject));
        if is_known && is_subscribed {
            return Ok(());
        }
        Err(Refused::OtherVersion { component: target.clone(), subject: subject.clone() })
    }

    /// Whether all versions of `app` that a node may run for long have the declared subscriptions.
    pub fn is_uniform(&self, app: &AppName) -> bool {
        self.subscriptions.versions_of(app).next().is_none()
    }

    /// Whether `group` exists, and each of its nodes refuses `subject`.
    pub(super) fn refuses(&self, group: &Group, subject: &Subject) -> bool {
        let all = self.subscriptions;
        let Some(component) = all.component(group) else { return false };
        // See `check_version`.
        let accepts = |version: &Subscriptions| {
            version.takes(group, subject) || version.handles(component, subject)
        };
        !all.takes(group, subject) && !all.versions_of(&group.app).any(|(_, it)| accepts(it))
    }

    /// Whether a message that waits for `group` has a handler.
    pub fn has_handler(&self, group: &Group, subject: &Subject) -> bool {
        self.handler(group, self.me).is_some() && !self.refuses(group, subject)
    }

    /// The limits of a messaging provider. A shorter `keep` counts only once this node runs its version, so that an
    /// update that fails expires nothing.
    pub fn limits(&self, provider: &ComponentId, config: &Config) -> Option<QueueLimits> {
        let running = self.running(self.me, &provider.app).limits(provider);
        let declared = self.subscriptions.limits(provider).or(running)?;
        let both = running.into_iter().chain([declared]);
        let longest = both.max_by_key(|limits| limits.max_age(config.max_age))?;
        Some(QueueLimits { keep: longest.keep, ..declared })
    }

    /// The subscriptions of the version of `app` that `node` runs.
    pub fn running(&self, node: NodeId, app: &AppName) -> &'a Subscriptions {
        let (all, running) = (self.subscriptions, self.sites.version(node, app));
        all.versions_of(app).find(|(at, _)| Some(*at) == running).map_or(all, |(_, found)| found)
    }

    /// Whether the other nodes of `group` would recognize the messages that `node` has handled.
    pub fn has_inbox(&self, group: &Group, node: NodeId) -> bool {
        self.subscriptions.has_inbox(group) && self.running(node, &group.app).has_inbox(group)
    }

    /// Whether `site` takes no messages from this node any more. It still handles its own.
    pub fn is_closed(&self, site: &GroupSite) -> bool {
        self.subscriptions.closed_sites.names(site.label(), site.value())
            && !self.is_at(self.me, site)
    }

    /// The sites within `scope` that have a node for an instance.
    fn instances(
        &self,
        rule: &SiteRule,
        scope: Option<&GroupSite>,
    ) -> impl Iterator<Item = GroupSite> + use<> {
        let mut sites: BTreeSet<GroupSite> = match scope {
            None => self.sites.sites(&rule.label).cloned().collect(),
            // With different labels, these are the sites that overlap the publisher's.
            Some(scope) => {
                let nodes = self.sites.nodes_at(scope);
                nodes.filter_map(|(_, labels)| GroupSite::of(&rule.label, labels)).collect()
            }
        };
        sites.retain(|site| self.sites.nodes_at(site).any(|(_, labels)| rule.on.matches(labels)));
        sites.retain(|site| !self.is_closed(site));
        sites.into_iter()
    }

    /// Whether any of `nodes` runs this version of `app`. Unreachable ones count only if no other reports a version.
    fn run(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        app: &AppName,
        version: Hlc,
        view: &impl MeshView,
    ) -> bool {
        let is_reachable =
            |id| id == self.me || view.known_node(id).is_some_and(|node| node.is_reachable());
        let known = nodes.filter_map(|id| Some((is_reachable(id), self.sites.version(id, app)?)));
        let known: Vec<(bool, Hlc)> = known.collect();
        known.contains(&(known.iter().any(|(is_reachable, _)| *is_reachable), version))
    }

    fn site_of(&self, node: NodeId, label: &str) -> Option<GroupSite> {
        GroupSite::of(label, self.sites.labels(node)?)
    }

    fn is_at(&self, node: NodeId, site: &GroupSite) -> bool {
        self.sites.labels(node).is_some_and(|labels| site.contains(labels))
    }
}

fn candidate(node: &impl KnownNode, handler: &ComponentId) -> DeliveryCandidate {
    let runs_handler = node.serves(handler).is_some();
    DeliveryCandidate {
        node: node.id(),
        is_reachable: node.is_reachable(),
        runs_handler,
        round_trip: runs_handler.then(|| node.candidate(handler).rtt).flatten(),
    }
}

/// Whether a node with `labels` is at `site`. One without a cell is in the default cell.
fn is_at(site: &GroupSite, labels: &Labels) -> bool {
    match site.label() {
        CellName::LABEL => CellName::of(labels).as_str() == site.value(),
        _ => site.contains(labels),
    }
}
