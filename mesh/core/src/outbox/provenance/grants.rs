//! The nodes that may publish each subject and handle each subscription, by all versions of the apps that are in force.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{
    AppName, CellName, ComponentId, ContractId, LabelCondition as _, LabelSelector, Labels,
    LocalName, NodeId, Subject, SubjectPattern,
};
use wattle_contracts::message::{GroupSite, IdOwner, OutboxRequest, OutboxTag, OwnerTag};
use wattle_contracts::record::{
    App, BridgeDirection, ComponentSpec, Grant, Link, LinkKey, ProviderSpec, Version,
};

use super::MessagePeer;
use crate::desired_state::DesiredState;
use crate::links::{Import, Links, Origin};
use crate::outbox::SiteDirectory;
use crate::rights::Rights;
use crate::stores::Writers;

/// The grants of all apps, from the receiver's side.
#[derive(Debug, Default)]
pub struct MessageGrants {
    publishers: Vec<PublishGrant>,
    /// The patterns with `{site}` in the versions that apply on this node.
    site_bound: BTreeSet<SubjectPattern>,
    /// The subscribers and outlets.
    handlers: BTreeMap<ComponentId, Vec<Hosts>>,
    /// The outlets that take only the messages of their own provider.
    outlets: BTreeSet<ComponentId>,
    /// The databases that are outboxes.
    stores: BTreeMap<OwnerTag, Vec<Hosts>>,
    /// The databases whose [`Writers::are_central`]. A log still drains one that is no outbox any more, so all are listed.
    guarded: BTreeSet<OwnerTag>,
    /// The databases whose instances can span sites, since their `per` is another label than `cell`.
    spanning: BTreeSet<OwnerTag>,
}

/// One way in which messages enter the mesh.
#[derive(Debug, Clone)]
pub(super) struct PublishGrant {
    pub(super) provider: ComponentId,
    /// The app of the publishing component. An override can link it to another app's provider.
    pub(super) user: AppName,
    /// The only receiver, if the subjects are a broker's.
    pub(super) only_to: Option<ComponentId>,
    /// Whether the senders serve a database that other sites write too.
    pub(super) is_shared_outbox: bool,
    /// The store that the senders serve, if the messages are its rows.
    outbox: Option<OwnerTag>,
    senders: Hosts,
    /// The subjects of the provider and those of the link. An empty list restricts nothing.
    subjects: [Vec<SubjectPattern>; 2],
    /// The label to whose value the messages are confined, unless the publisher may `send` to other sites.
    confined_by: Option<String>,
    /// Whether it is from another version than the one that applies on this node.
    is_of_other_version: bool,
}

/// The nodes that may run a component, or serve a provider.
#[derive(Debug, Clone)]
struct Hosts {
    on: LabelSelector,
    per: Option<String>,
    /// The only one, for a store without replicas whose home is declared.
    home: Option<NodeId>,
}

impl MessageGrants {
    pub(crate) fn new(desired: &DesiredState) -> Self {
        let overrides = messaging_overrides(desired);
        let mut all = Self::default();
        for app in desired.apps().filter_map(|app| desired.unlocalized(&app.name)) {
            all.add_version(desired, app, &overrides);
        }
        let patterns = all.publishers.iter().flat_map(|grant| grant.subjects.iter().flatten());
        all.site_bound = patterns.filter(|it| it.is_site_bound()).cloned().collect();

        let current = all.publishers.len();
        for app in desired.apps().flat_map(|app| desired.versions_elsewhere(&app.name)) {
            all.add_version(desired, &app, &overrides);
        }
        all.publishers.iter_mut().skip(current).for_each(|it| it.is_of_other_version = true);
        all
    }

    /// Whether `peer` may be given the messages for the instance of `handler` at `site`, whatever it says that it runs.
    pub fn may_handle(
        &self,
        rights: &Rights,
        peer: &MessagePeer,
        handler: &ComponentId,
        site: Option<&GroupSite>,
    ) -> bool {
        let fits = |(_, labels): &(CellName, Labels)| {
            let mut versions = self.handlers.get(handler).into_iter().flatten();
            site.is_none_or(|site| site.contains(labels))
                && versions.any(|hosts| hosts.include(rights, peer, labels))
        };
        !rights.is_hardened() || peer.is_trusted || peer.places.iter().any(fits)
    }

    /// Whether a grant binds `subject` to a site.
    pub(crate) fn is_site_bound(&self, subject: &Subject) -> bool {
        self.site_bound.iter().any(|pattern| pattern.matches(subject))
    }

    /// The grants by which some node may send `subject` to `target`, or to the mesh's subscribers in general.
    pub(super) fn covering<'a>(
        &'a self,
        subject: &'a Subject,
        target: Option<&'a ComponentId>,
    ) -> impl Iterator<Item = &'a PublishGrant> {
        let is_outlet = target.is_some_and(|target| self.outlets.contains(target));
        self.publishers.iter().filter(move |grant| {
            // A site must not escape `{site}` by staying on an earlier version.
            let is_superseded = || {
                grant.is_of_other_version
                    && self.is_site_bound(subject)
                    && !grant
                        .subjects
                        .iter()
                        .flatten()
                        .any(|it| it.is_site_bound() && it.matches(subject))
            };
            grant.only_to.as_ref().map_or(!is_outlet, |only| Some(only) == target)
                && grant.has_pattern(|pattern| pattern.matches(subject))
                && !is_superseded()
        })
    }

    /// Whether `peer` may publish anything at all to the subscribers at `to`.
    pub(super) fn may_reach(
        &self,
        rights: &Rights,
        peer: &MessagePeer,
        to: Option<&GroupSite>,
        sites: &SiteDirectory,
    ) -> bool {
        peer.places.iter().any(|(_, labels)| {
            self.publishers.iter().any(|grant| {
                grant.senders.include(rights, peer, labels) && grant.reaches(labels, to, sites)
            })
        })
    }

    /// Whether `peer` may have ids without an owner recorded under `outbox`. An instance that is not declared may be a former or
    /// a future one, and so must be of its own site.
    pub(super) fn may_record(
        &self,
        rights: &Rights,
        peer: &MessagePeer,
        outbox: OutboxTag,
    ) -> bool {
        let is_site = |name: &str| OwnerTag::of_name(name) == outbox.site;
        let serves = |hosts: &Hosts| {
            peer.places.iter().any(|(_, labels)| {
                let own = hosts.per.as_ref().and_then(|label| labels.get(label));
                hosts.include(rights, peer, labels) && is_site(own.map_or("", String::as_str))
            })
        };
        match self.stores.get(&outbox.store) {
            Some(versions) => versions.iter().any(serves),
            None => is_of_own_site(peer, outbox),
        }
    }

    /// Whether `peer` may serve the instance of an outbox. The ids of a store that is not declared are nobody's.
    pub(super) fn may_serve(
        &self,
        rights: &Rights,
        peer: &MessagePeer,
        OutboxTag { store, site }: OutboxTag,
    ) -> bool {
        let serves = |hosts: &Hosts| {
            peer.places.iter().any(|(_, labels)| {
                let own = hosts.per.as_ref().and_then(|label| labels.get(label));
                hosts.include(rights, peer, labels)
                    && own.is_none_or(|own| OwnerTag::of_name(own) == site)
            })
        };
        self.stores.get(&store).is_none_or(|versions| versions.iter().any(serves))
    }

    /// Whether the thief of another site can write the rows and the state of `outbox`, which `peer` serves.
    ///
    /// The links don't tell, since a site can use those of any earlier version.
    pub(super) fn is_exposed(&self, peer: &MessagePeer, outbox: OutboxTag) -> bool {
        self.is_shared(peer, outbox) && !self.guarded.contains(&outbox.store)
    }

    /// Whether the rows of `outbox` may have the ids of `owner`. The rights of their sender are checked apart from this.
    pub(super) fn may_use_ids(
        &self,
        peer: &MessagePeer,
        outbox: OutboxTag,
        owner: IdOwner,
    ) -> bool {
        match owner {
            _ if !self.is_shared(peer, outbox) => true,
            IdOwner::Store(own) if own == outbox => true,
            // A thief may have written them before the outbox got its `writers`, so they must not be in use.
            IdOwner::Store(other) => !self.is_exposed(peer, outbox) && !self.is_declared(other),
            IdOwner::NodeLog(_) | IdOwner::Bookmarks(_) => false,
        }
    }

    /// Whether `outbox` may be anything but the instance of one site.
    fn is_shared(&self, peer: &MessagePeer, outbox: OutboxTag) -> bool {
        let is_of_site = if self.stores.contains_key(&outbox.store) {
            has_site(outbox)
        } else {
            is_of_own_site(peer, outbox)
        };
        !is_of_site || self.spanning.contains(&outbox.store)
    }

    /// Whether a version in force has the instance `outbox`, or would give it to a site of that name.
    fn is_declared(&self, outbox: OutboxTag) -> bool {
        let mut versions = self.stores.get(&outbox.store).into_iter().flatten();
        versions.any(|hosts| hosts.per.is_some() == has_site(outbox))
    }

    fn add_version(&mut self, desired: &DesiredState, app: &App, overrides: &[(LinkKey, Link)]) {
        let own = overrides.iter().filter(|(key, _)| key.from.app == app.name);
        let links =
            Links::new([(app, Version::LEAST)], own.map(|(key, link)| (key, link, Version::LEAST)));
        let producer = ContractId::fixed("wattle", "messaging", "producer");

        let mut linked = BTreeSet::new();
        for (name, component) in &app.components {
            for link in
                links.get(&id_in(app, name), &producer).into_iter().flat_map(Import::targets)
            {
                let owner = if link.to.app == app.name {
                    Some(app)
                } else {
                    desired.unlocalized(&link.to.app)
                };
                let Some(owner) = owner else { continue };
                self.add_link((&app.name, component), (owner, &link.to.name), &link.options.grant);
                linked.insert(&link.to);
            }
        }

        for (name, spec) in &app.providers {
            let Some((store, database)) = outbox_in(app, spec) else { continue };
            let tag = tag_in(app, store);
            self.stores.entry(tag).or_default().push(Hosts::of_provider(database));

            // The app writes the rows by itself.
            let provider = id_in(app, name);
            if !linked.contains(&provider) {
                self.publishers
                    .push(PublishGrant::through(provider, spec).delivered_by(tag, database));
            }
        }

        self.add_databases(desired, app);
        self.add_brokers(app);
        for name in app.subscriptions.iter().map(|spec| &spec.component) {
            let hosts = app.components.get(name).map(Hosts::of_component);
            self.handlers.entry(id_in(app, name)).or_default().extend(hosts);
        }
    }

    fn add_link(
        &mut self,
        (user, component): (&AppName, &ComponentSpec),
        (app, name): (&App, &LocalName),
        link: &Grant,
    ) {
        let Some(spec) = app.providers.get(name).filter(|it| it.kind.is_messaging()) else {
            return;
        };

        let imports = component.imports.iter().filter(|it| is_messaging(&it.contract));
        let may_send = spec.outbox.is_some()
            && link.allows_function(OutboxRequest::SEND).is_ok()
            && imports.flat_map(|it| &it.functions).any(|name| name == OutboxRequest::SEND);
        let grant = PublishGrant {
            user: user.clone(),
            senders: Hosts::of_component(component),
            subjects: [spec.kind.subjects().to_vec(), link.subjects.clone()],
            confined_by: component
                .per
                .as_ref()
                .or(spec.per.as_ref())
                .filter(|_| !may_send)
                .cloned(),
            ..PublishGrant::through(id_in(app, name), spec)
        };

        let rows = outbox_in(app, spec)
            .map(|(store, database)| grant.clone().delivered_by(tag_in(app, store), database));
        self.publishers.push(grant);
        self.publishers.extend(rows);
    }

    /// Notes who can write the databases of `app`.
    fn add_databases(&mut self, desired: &DesiredState, app: &App) {
        for (name, spec) in app.providers.iter().filter(|(_, spec)| spec.kind.is_sql()) {
            let writers = Writers::of(desired, &id_in(app, name));
            if desired.hardening().is_some_and(|hardening| writers.are_central(hardening)) {
                self.guarded.insert(tag_in(app, name));
            }
            if spec.per.as_ref().is_some_and(|label| label != CellName::LABEL) {
                self.spanning.insert(tag_in(app, name));
            }
        }
    }

    /// Adds the outlets of `app`, and the messages that its brokers bring.
    fn add_brokers(&mut self, app: &App) {
        for (name, outlet) in app.outlets() {
            let hosts = app.providers.get(outlet.provider).map(Hosts::of_provider);
            self.handlers.entry(id_in(app, &name)).or_default().extend(hosts);
            self.outlets.extend((!outlet.is_bridge).then(|| id_in(app, &name)));
        }

        let subscribed = app.subscriptions.iter().filter_map(|spec| {
            Some((spec.provider.as_ref()?, &spec.subjects, Some(id_in(app, &spec.component))))
        });
        let inward = app.bridges.iter().filter(|it| it.direction == BridgeDirection::In);
        for (name, subjects, only_to) in
            subscribed.chain(inward.map(|it| (&it.provider, &it.subjects, None)))
        {
            self.publishers.extend(app.providers.get(name).map(|spec| PublishGrant {
                only_to,
                subjects: [subjects.clone(), Vec::new()],
                confined_by: spec.per.clone(),
                ..PublishGrant::through(id_in(app, name), spec)
            }));
        }
    }
}

impl PublishGrant {
    /// The grant of everything that a provider accepts, for its own nodes.
    fn through(provider: ComponentId, spec: &ProviderSpec) -> Self {
        Self {
            user: provider.app.clone(),
            only_to: spec.kind.is_broker().then(|| provider.clone()),
            provider,
            is_shared_outbox: false,
            outbox: None,
            senders: Hosts::of_provider(spec),
            subjects: [spec.kind.subjects().to_vec(), Vec::new()],
            confined_by: None,
            is_of_other_version: false,
        }
    }

    /// The same grant for the nodes that serve its outbox, at the sites where its publisher runs.
    fn delivered_by(self, store: OwnerTag, database: &ProviderSpec) -> Self {
        let mut senders = Hosts::of_provider(database);
        if let Some(label) = &database.per {
            senders.on.narrow_like(label, &self.senders.on);
        }

        Self {
            outbox: Some(store),
            senders,
            is_shared_outbox: database.per.as_deref() != Some(CellName::LABEL),
            confined_by: self.confined_by.filter(|label| database.per.as_ref() == Some(label)),
            ..self
        }
    }

    /// The instance of its outbox that a node with `labels` would serve.
    pub(super) fn outbox_at(&self, labels: &Labels) -> Option<OutboxTag> {
        let site = match &self.senders.per {
            Some(label) => labels.get(label)?.as_str(),
            None => "",
        };
        Some(OutboxTag { store: self.outbox?, site: OwnerTag::of_name(site) })
    }

    /// Whether `peer` may send `subject` from one of its places.
    pub(super) fn allows(
        &self,
        rights: &Rights,
        peer: &MessagePeer,
        (site, labels): &(CellName, Labels),
        subject: &Subject,
    ) -> bool {
        self.senders.include(rights, peer, labels)
            && self.has_pattern(|pattern| pattern.matches_at(subject, site.as_str()))
    }

    /// Whether a publisher with `labels` reaches the subscribers at `to`. If another label defines their sites, those that overlap
    /// its own count.
    pub(super) fn reaches(
        &self,
        labels: &Labels,
        to: Option<&GroupSite>,
        sites: &SiteDirectory,
    ) -> bool {
        let Some((label, to)) = self.confined_by.as_ref().zip(to) else { return true };
        to.contains(labels)
            || sites.nodes_at(to).any(|(_, theirs)| theirs.get(label) == labels.get(label))
    }

    fn has_pattern(&self, fits: impl Fn(&SubjectPattern) -> bool) -> bool {
        self.subjects.iter().all(|list| list.is_empty() || list.iter().any(&fits))
    }
}

impl Hosts {
    fn of_component(spec: &ComponentSpec) -> Self {
        Self { on: spec.on.clone(), per: spec.per.clone(), home: None }
    }

    fn of_provider(spec: &ProviderSpec) -> Self {
        let is_single = spec.kind.is_stateful() && spec.per.is_none() && spec.replication.is_none();
        Self { on: spec.on.clone(), per: spec.per.clone(), home: spec.node.filter(|_| is_single) }
    }

    fn include(&self, rights: &Rights, peer: &MessagePeer, labels: &Labels) -> bool {
        match self.home {
            Some(home) => rights.first(home) == peer.first,
            None => {
                self.on.matches(labels)
                    && self.per.as_ref().is_none_or(|label| labels.contains_key(label))
            }
        }
    }
}

/// The link overrides of `wattle:messaging`, which apply to every version of their app.
fn messaging_overrides(desired: &DesiredState) -> Vec<(LinkKey, Link)> {
    let links = desired.links().iter();
    links
        .filter(|(_, contract, link)| link.origin == Origin::Record && is_messaging(contract))
        .map(|(from, contract, link)| {
            let key =
                LinkKey { from: from.clone(), contract: contract.clone(), name: link.name.clone() };
            (key, Link { to: link.to.clone(), options: (*link.options).clone() })
        })
        .collect()
}

fn outbox_in<'a>(app: &'a App, spec: &ProviderSpec) -> Option<(&'a LocalName, &'a ProviderSpec)> {
    app.providers.get_key_value(spec.outbox.as_ref()?)
}

fn is_of_own_site(peer: &MessagePeer, outbox: OutboxTag) -> bool {
    peer.sites().any(|site| OwnerTag::of_name(site.as_str()) == outbox.site)
}

fn has_site(outbox: OutboxTag) -> bool {
    outbox.site != OwnerTag::of_name("")
}

fn is_messaging(contract: &ContractId) -> bool {
    contract.namespace() == "wattle" && contract.package() == "messaging"
}

fn tag_in(app: &App, store: &LocalName) -> OwnerTag {
    OwnerTag::of_name(&id_in(app, store).to_string())
}

fn id_in(app: &App, name: &LocalName) -> ComponentId {
    ComponentId::new(app.name.clone(), name.clone())
}
