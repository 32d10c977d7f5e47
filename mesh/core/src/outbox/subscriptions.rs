//! The subscriptions of the declared apps.

mod sources;
mod versions;

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{
    AppName, CellName, ComponentId, LabelSelector, LocalName, NodeId, Subject, SubjectPattern,
};
use wattle_contracts::message::Group;
use wattle_contracts::record::{
    App, BridgeDirection, BridgeSpec, OfflineSite, ProviderKind, QueueLimits, Record, Retries,
    SubscriptionSpec, UpdateVerdicts,
};

use self::versions::VersionedSubscriptions;
use super::PublishedThrough;
use crate::reservations::Reservations;
use crate::rights::Rights;
use crate::rollout::Outcome;
use crate::roster::ClosedSites;

/// The subscriptions of all declared apps. They come from the records, so a message is kept even
/// for a subscriber whose nodes are unreachable.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Subscriptions {
    components: BTreeMap<Group, ComponentId>,
    /// The subscriptions by the first token of their pattern; under `None` if that is a wildcard.
    patterns: BTreeMap<Option<String>, Vec<Subscription>>,
    retries: BTreeMap<Group, Retries>,
    /// The groups with an inbox that is the same on all nodes of one queue.
    with_inbox: BTreeSet<Group>,
    /// The outlets through which components publish to brokers. Each accepts every subject.
    outlets: BTreeSet<Group>,
    /// The patterns that bridges bring into the mesh, by the broker's provider.
    inward: BTreeMap<ComponentId, Vec<SubjectPattern>>,
    /// The components, providers and outlets that have an instance at each site.
    per_site: BTreeMap<ComponentId, SiteRule>,
    /// The eligible nodes of each component and outlet.
    placements: BTreeMap<ComponentId, LabelSelector>,
    offline: BTreeMap<CellName, OfflineSite>,
    /// The connected sites that may use bundles while their line is down.
    online: BTreeMap<CellName, OfflineSite>,
    pub(super) closed_sites: ClosedSites,
    reservations: Reservations,
    /// The messaging providers, with the mesh's subjects that may be published through them.
    providers: BTreeMap<ComponentId, (Vec<SubjectPattern>, QueueLimits)>,
    /// All components of the apps, which report the version that they run.
    reporting: BTreeSet<ComponentId>,
    versions: BTreeMap<AppName, VersionedSubscriptions>,
}

/// The sites at which a component or provider has an instance.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SiteRule {
    /// The label that defines them.
    pub(super) label: String,
    /// The nodes that are eligible.
    pub(super) on: LabelSelector,
}

#[derive(Debug, PartialEq, Eq)]
struct Subscription {
    pattern: SubjectPattern,
    group: Group,
    of: Side,
}

/// The source of the messages that a subscription receives.
#[derive(Debug, PartialEq, Eq)]
enum Side {
    /// The mesh's own subjects.
    Mesh,
    /// The mesh's own subjects, for forwarding to a broker.
    Bridge,
    /// The broker of this provider.
    Broker(ComponentId),
}

/// The origin of a message, which determines its recipients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageOrigin {
    /// It was published to the mesh's own subjects.
    Mesh,
    /// It was published through this provider, for its broker alone.
    Component(ComponentId),
    /// It came from the broker of this provider. A message that enters by a bridge never leaves by
    /// one, so no declaration can create a loop.
    Broker {
        /// The provider.
        provider: ComponentId,
        /// Whether a bridge of this mesh had sent it to the broker.
        is_own: bool,
    },
}

/// The components and outlets of `app`, each with its `per` and its `on`.
fn handlers(app: &App) -> impl Iterator<Item = (LocalName, &Option<String>, &LabelSelector)> {
    let components = app.components.iter();
    let components = components.map(|(name, spec)| (name.clone(), &spec.per, &spec.on));
    let outlets = app.outlets().filter_map(|(name, outlet)| {
        let spec = app.providers.get(outlet.provider)?;
        Some((name, &spec.per, &spec.on))
    });
    components.chain(outlets)
}

/// Whether `spec` has an inbox, and all nodes that get one of its queues use the same instance of that store.
fn shares_inbox(app: &App, spec: &SubscriptionSpec) -> bool {
    let inbox = spec.inbox.as_ref().and_then(|name| app.providers.get(name));
    let handler = app.components.get(&spec.component);
    // Some of them may still run the previous version.
    let mut previous = app.update.iter().flat_map(|update| &update.previous.subscriptions);
    previous.all(|old| old.group != spec.group || old.inbox == spec.inbox)
        && inbox.is_some_and(|inbox| {
            inbox.per.is_none() || handler.is_some_and(|it| it.per == inbox.per)
        })
}

/// `previous` with the groups that only `next` has, so that their messages wait for its return from a provisional rollback.
fn with_added_groups(previous: &App, next: &App) -> App {
    let mut both = previous.clone();
    let is_known = |group: &LocalName| previous.subscriptions.iter().any(|old| old.group == *group);
    // A broker keeps its messages itself.
    let added =
        next.subscriptions.iter().filter(|one| one.provider.is_none() && !is_known(&one.group));
    for subscription in added {
        let Some(spec) = next.components.get(&subscription.component) else { continue };
        both.components.entry(subscription.component.clone()).or_insert_with(|| spec.clone());
        both.subscriptions.push(subscription.clone());
    }
    both
}

impl Subscriptions {
    /// The subscriptions of the apps that `records` declare, or of their previous versions after a rollback.
    pub fn declared<'a, I: Iterator<Item = &'a Record>>(records: impl Fn() -> I) -> Self {
        Self::declared_for(None, records)
    }

    /// Like [`Self::declared`], with only the verdicts that count for the `reader`: a node, with its rights.
    pub fn declared_for<'a, I: Iterator<Item = &'a Record>>(
        reader: Option<(NodeId, &Rights)>,
        records: impl Fn() -> I,
    ) -> Self {
        let signed = |record: &Record| Some((record.version.writer, UpdateVerdicts::of(record)?));
        let verdicts: LazyCell<Vec<_>, _> =
            LazyCell::new(|| records().filter_map(signed).collect());
        let apps = records().filter_map(Record::app).map(|app| {
            let update = app.update.as_deref().filter(|update| update.sites.is_none());
            let Some(update) = update else { return Cow::Borrowed(app) };
            let previous = &*update.previous;
            let is_same = app.subscriptions == previous.subscriptions
                && app.bridges == previous.bridges
                && app.providers == previous.providers;
            let outcome = || {
                let verdicts =
                    verdicts.iter().filter_map(|(node, it)| Some((*node, it.apps.get(&app.name)?)));
                match reader {
                    Some((me, rights)) => {
                        let counted =
                            verdicts.filter(|(node, _)| rights.may_judge(*node, app, &update.id));
                        Outcome::on_node(me, Some(rights), update, counted)
                    }
                    None => Outcome::of(update, verdicts.map(|(_, verdict)| verdict)),
                }
            };
            match (!is_same).then(outcome) {
                Some(outcome) if outcome.is_abandoned() => Cow::Borrowed(previous),
                Some(Outcome::WentBack(_)) => Cow::Owned(with_added_groups(previous, app)),
                _ => Cow::Borrowed(app),
            }
        });
        let apps: Vec<Cow<'_, App>> = apps.collect();
        let sites = records().filter_map(OfflineSite::offline_or_online).collect();
        let mut all =
            Self::with_offline_sites(&apps.iter().map(AsRef::as_ref).collect::<Vec<_>>(), sites);
        records().for_each(|record| all.closed_sites.add(record));
        all.reservations = Reservations::new(records());
        all
    }

    /// The subscriptions of `apps`, in a mesh in which these `sites` exchange bundles.
    pub fn with_offline_sites(apps: &[&App], sites: BTreeMap<CellName, OfflineSite>) -> Self {
        let mut placements = BTreeMap::new();
        for app in apps {
            let id = |name| ComponentId::new(app.name.clone(), name);
            placements.extend(handlers(app).map(|(name, _, on)| (id(name), on.clone())));
        }

        let (online, offline) = sites.into_iter().partition(|(_, site)| site.is_online());
        Self { placements, offline, online, ..Self::new(apps.iter().copied()) }
    }

    /// The subscriptions of `apps`.
    pub fn new<'a>(apps: impl IntoIterator<Item = &'a App>) -> Self {
        let mut all = Self::default();
        for app in apps {
            let id = |name| ComponentId::new(app.name.clone(), name);
            for spec in &app.subscriptions {
                let group = Group::new(app.name.clone(), spec.group.clone());
                all.components.insert(group.clone(), id(spec.component.clone()));
                all.retries.insert(group.clone(), spec.retries);
                all.with_inbox.extend(shares_inbox(app, spec).then(|| group.clone()));
                let of = || match &spec.provider {
                    Some(provider) => Side::Broker(id(provider.clone())),
                    None => Side::Mesh,
                };
                for pattern in &spec.subjects {
                    all.insert(pattern, &group, of());
                }
            }
            all.insert_brokers(app);
            all.insert_sites(app);
            all.reporting.extend(app.components.keys().cloned().map(id));
            for (name, spec) in app.providers.iter().filter(|(_, spec)| spec.kind.is_messaging()) {
                let subjects = match &spec.kind {
                    ProviderKind::Messaging { subjects } => subjects.clone(),
                    _ => Vec::new(),
                };
                all.providers.insert(id(name.clone()), (subjects, spec.queue));
            }
        }
        all
    }

    fn insert_sites(&mut self, app: &App) {
        for (name, per, on) in handlers(app) {
            let Some(label) = per.clone() else { continue };
            let rule = SiteRule { label, on: on.clone() };
            self.per_site.insert(ComponentId::new(app.name.clone(), name), rule);
        }
    }

    fn insert_brokers(&mut self, app: &App) {
        for (name, outlet) in app.outlets() {
            let group = Group::new(app.name.clone(), name.clone());
            self.components.insert(group.clone(), ComponentId::new(app.name.clone(), name));
            if !outlet.is_bridge {
                self.outlets.insert(group);
                continue;
            }
            let leaves = |bridge: &&BridgeSpec| {
                bridge.direction == BridgeDirection::Out && bridge.provider == *outlet.provider
            };
            for pattern in app.bridges.iter().filter(leaves).flat_map(|bridge| &bridge.subjects) {
                self.insert(pattern, &group, Side::Bridge);
            }
        }
        for bridge in app.bridges.iter().filter(|bridge| bridge.direction == BridgeDirection::In) {
            let provider = ComponentId::new(app.name.clone(), bridge.provider.clone());
            self.inward.entry(provider).or_default().extend(bridge.subjects.iter().cloned());
        }
    }

    fn insert(&mut self, pattern: &SubjectPattern, group: &Group, of: Side) {
        let first = pattern.first_token().map(Into::into);
        let (pattern, group) = (pattern.clone(), group.clone());
        self.patterns.entry(first).or_default().push(Subscription { pattern, group, of });
    }

    /// The groups that get a message about `subject` which was published in the mesh, each once, in
    /// order.
    pub fn of(&self, subject: &Subject) -> Vec<Group> {
        self.recipients(&MessageOrigin::Mesh, subject)
    }

    /// The groups that get a message of `origin` about `subject`, each once, in order.
    pub fn recipients(&self, origin: &MessageOrigin, subject: &Subject) -> Vec<Group> {
        self.recipients_in(self, origin, subject)
    }

    /// Like [`Self::recipients`], for one version of an app among `all` declared apps.
    pub(super) fn recipients_in(
        &self,
        all: &Self,
        origin: &MessageOrigin,
        subject: &Subject,
    ) -> Vec<Group> {
        let may_use = |app: &AppName| all.reservations.withholder(app, subject).is_none();
        let enters = match origin {
            MessageOrigin::Component(provider) => {
                let outlet = Group::new(provider.app.clone(), provider.name.clone());
                return self.outlets.get(&outlet).cloned().into_iter().collect();
            }
            MessageOrigin::Broker { provider, is_own: false } => {
                let mut brought = self.inward.get(provider).into_iter().flatten();
                brought.any(|pattern| pattern.matches(subject)) && may_use(&provider.app)
            }
            MessageOrigin::Mesh | MessageOrigin::Broker { .. } => false,
        };
        let is_meant = |Subscription { of, group, .. }: &Subscription| match (origin, of) {
            (MessageOrigin::Mesh, Side::Mesh | Side::Bridge) => may_use(&group.app),
            (MessageOrigin::Broker { .. }, Side::Mesh) => enters && may_use(&group.app),
            (MessageOrigin::Broker { provider, .. }, Side::Broker(of)) => of == provider,
            _ => false,
        };
        let meant = self.matching(subject).filter(|subscription| is_meant(subscription));
        let mut groups: Vec<Group> = meant.map(|subscription| subscription.group.clone()).collect();
        groups.sort_unstable();
        groups.dedup();
        groups
    }

    /// Whether `group` may be given messages about `subject`.
    pub fn takes(&self, group: &Group, subject: &Subject) -> bool {
        let group = group.declared();
        self.outlets.contains(&group) || self.matching(subject).any(|other| other.group == group)
    }

    /// Whether `component` handles messages about `subject`, for any group.
    pub fn handles(&self, component: &ComponentId, subject: &Subject) -> bool {
        let is_handler = |group: &Group| self.component(group) == Some(component);
        self.outlets.iter().any(is_handler)
            || self.matching(subject).any(|subscription| is_handler(&subscription.group))
    }

    /// The attempts and the backoff of `group`.
    pub fn retries(&self, group: &Group) -> Retries {
        self.retries.get(&group.declared()).copied().unwrap_or_default()
    }

    /// Whether all nodes that run the handler of `group` record its messages in the same inbox.
    pub(super) fn has_inbox(&self, group: &Group) -> bool {
        self.with_inbox.contains(&group.declared())
    }

    /// Each pattern by which a group gets the mesh's own subjects.
    pub(super) fn in_mesh(&self) -> impl Iterator<Item = (&Group, &SubjectPattern)> {
        let all = self.patterns.values().flatten().filter(|one| !matches!(one.of, Side::Broker(_)));
        all.map(|one| (&one.group, &one.pattern))
    }

    /// Each pattern by which a group gets the messages of the broker of `provider`.
    pub(super) fn at_broker(
        &self,
        provider: &ComponentId,
    ) -> impl Iterator<Item = (&Group, &SubjectPattern)> {
        let all = self.patterns.values().flatten();
        let own = all.filter(move |one| matches!(&one.of, Side::Broker(of) if of == provider));
        own.map(|one| (&one.group, &one.pattern))
    }

    /// The subscriptions to `subject`, one for each pattern that matches.
    fn matching(&self, subject: &Subject) -> impl Iterator<Item = &Subscription> {
        let first = subject.as_str().split('.').next().map(Into::into);
        let candidates = [first, None].into_iter().filter_map(|token| self.patterns.get(&token));
        candidates.flatten().filter(|subscription| subscription.pattern.matches(subject))
    }

    /// The component that handles the messages of `group`; for a broker, the outlet to it.
    pub fn component(&self, group: &Group) -> Option<&ComponentId> {
        self.components.get(&group.declared())
    }

    /// Whether any component or broker has an instance at each site.
    pub fn has_sites(&self) -> bool {
        !self.per_site.is_empty()
    }

    /// The declared offline sites.
    pub fn offline_sites(&self) -> &BTreeMap<CellName, OfflineSite> {
        &self.offline
    }

    /// The connected sites that may use bundles while their line is down.
    pub(super) fn online_sites(&self) -> &BTreeMap<CellName, OfflineSite> {
        &self.online
    }

    /// The nodes that may run the subscriber of `group`, in the declared version or else in another one.
    pub(super) fn placement(&self, group: &Group) -> Option<&LabelSelector> {
        let declared = self.component(group).and_then(|id| self.placements.get(id));
        declared.or_else(|| {
            self.versions_of(&group.app).find_map(|(_, version)| {
                let rule = version.site_rule(group).map(|rule| &rule.on);
                rule.or_else(|| self.placements.get(version.component(group)?))
            })
        })
    }

    /// The label that defines the sites of a component or outlet, unless it is shared.
    pub fn per(&self, id: &ComponentId) -> Option<&str> {
        self.per_site.get(id).map(|rule| rule.label.as_str())
    }

    pub(super) fn site_rule(&self, group: &Group) -> Option<&SiteRule> {
        self.per_site.get(self.component(group)?)
    }

    /// The declared limits of a messaging provider.
    pub(super) fn limits(&self, provider: &ComponentId) -> Option<QueueLimits> {
        self.providers.get(provider).map(|(_, limits)| *limits)
    }

    /// The mesh's subjects that may be published through `provider`, if it is declared.
    pub(super) fn subjects_of(&self, provider: &ComponentId) -> Option<&[SubjectPattern]> {
        self.providers.get(provider).map(|(subjects, _)| subjects.as_slice())
    }

    /// The provider whose limits apply to a message, with those that are declared now. A message
    /// without one, such as an operator's, takes a provider of its recipients' apps that covers its
    /// subject: the one that keeps it longest.
    pub fn limits_for<'g>(
        &self,
        through: Option<PublishedThrough>,
        subject: &Subject,
        groups: impl IntoIterator<Item = &'g Group>,
        config: &super::Config,
    ) -> Option<PublishedThrough> {
        if let Some(PublishedThrough { provider, limits, relayed }) = through {
            let limits = self.limits(&provider).unwrap_or(limits);
            return Some(PublishedThrough { provider, limits, relayed });
        }
        let apps: BTreeSet<&AppName> = groups.into_iter().map(|group| &group.app).collect();
        let covering = self.providers.iter().filter(|(id, (subjects, _))| {
            apps.contains(&id.app) && subjects.iter().any(|pattern| pattern.matches(subject))
        });
        let longest = covering.max_by_key(|(_, (_, limits))| limits.max_age(config.max_age));
        longest.map(|(id, (_, limits))| PublishedThrough {
            provider: id.clone(),
            limits: *limits,
            relayed: None,
        })
    }

    /// The patterns to which `provider` must subscribe at its broker.
    pub fn asked_of(&self, provider: &ComponentId) -> BTreeSet<SubjectPattern> {
        let is_of = |subscription: &&Subscription| match &subscription.of {
            Side::Broker(of) => of == provider,
            Side::Mesh | Side::Bridge => false,
        };
        let subscribed = self.patterns.values().flatten().filter(is_of);
        let subscribed = subscribed.map(|subscription| &subscription.pattern);
        let brought = self.inward.get(provider).into_iter().flatten();
        subscribed.chain(brought).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::key::SigningKey;
    use wattle_contracts::record::{
        Backend, ComponentSpec, Hlc, ProviderKind, ProviderSpec, RecordBody, RecordKey, Update,
        UpdateFailure, UpdatePolicy, UpdateVerdict,
    };
    use wattle_contracts::trust::UnixMillis;

    use super::*;
    use crate::desired_state::tests::component;

    #[test]
    fn the_declared_version_subscribes_until_it_is_rolled_back() {
        let subscribing = |subject: &str| {
            let mut app = App::new("shop".parse().unwrap());
            app.subscriptions.push(SubscriptionSpec {
                component: "ledger".parse().unwrap(),
                subjects: vec![subject.parse().unwrap()],
                group: "ledger".parse().unwrap(),
                provider: None,
                inbox: None,
                retries: Default::default(),
            });
            app
        };
        let (signer, at) = (SigningKey::from_seed([1; 32]).unwrap(), Hlc { millis: 1, counter: 0 });
        let node = NodeId::from_bytes(signer.public());
        let sign = |(key, body)| Record::sign(&signer, key, at, body).unwrap();
        let policy = UpdatePolicy::default();
        let update = Update::new("2".into(), subscribing("old"), at, policy, UnixMillis(2));
        let app = App { update: Some(Box::new(update)), ..subscribing("new") };
        let failure = Some(UpdateFailure::new(UnixMillis(1), node, "trapped"));
        let verdict = UpdateVerdict { failure, ..UpdateVerdict::new("2".into()) };
        let verdicts = UpdateVerdicts { apps: [(app.name.clone(), verdict)].into() };
        let declared = (RecordKey::App(app.name.clone()), RecordBody::of_app(app));
        let records = [declared, verdicts.to_record(node)].map(sign);
        let groups = |records: &[Record]| {
            let all = Subscriptions::declared(|| records.iter());
            ["old", "new"].map(|subject| all.of(&subject.parse().unwrap()).len())
        };
        assert_eq!(groups(&records[..1]), [0, 1]);
        assert_eq!(groups(&records), [1, 0]);
    }

    #[test]
    fn each_group_is_found_once() {
        let mut app = App::new("shop".parse().unwrap());
        for (component, subjects, group) in
            [("a", vec!["x.*", "x.>"], "one"), ("b", vec![">"], "two"), ("a", vec!["x.y"], "one")]
        {
            app.subscriptions.push(SubscriptionSpec {
                component: component.parse().unwrap(),
                subjects: subjects.iter().map(|text| text.parse().unwrap()).collect(),
                group: group.parse().unwrap(),
                provider: None,
                inbox: None,
                retries: Default::default(),
            });
        }
        let all = Subscriptions::new([&app]);
        let of = |text: &str| {
            let groups = all.of(&text.parse().unwrap());
            groups.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(of("x.y"), ["shop/one", "shop/two"]);
        assert_eq!(of("y"), ["shop/two"]);
        let takes = |group: &str, subject: &str| {
            all.takes(&group.parse().unwrap(), &subject.parse().unwrap())
        };
        assert!(takes("shop/one", "x.y") && takes("shop/two", "y") && !takes("shop/one", "y"));
        assert!(!takes("shop/three", "x.y"));
        let handles = |component: &str, subject: &str| {
            all.handles(&component.parse().unwrap(), &subject.parse().unwrap())
        };
        assert!(handles("shop/a", "x.z") && handles("shop/b", "y") && !handles("shop/a", "y"));
        assert!(!handles("bank/a", "x.y"));
        let component = all.component(&"shop/two".parse().unwrap()).unwrap();
        assert_eq!(component.to_string(), "shop/b");
    }

    /// A shop whose `ledger` handles the broker's messages, and whose `web` handles the mesh's.
    /// Orders go both ways.
    fn with_broker() -> App {
        let mut app = App::new("shop".parse().unwrap());
        let (contract, name) = ("wattle:messaging".into(), "nats".into());
        let backend =
            Backend { contract, name, settings: BTreeMap::new(), secrets: BTreeMap::new() };
        let kind = ProviderKind::Backend(Box::new(backend));
        let spec = ProviderSpec::new(kind);
        app.providers.insert("news".parse().unwrap(), spec);
        for (component, provider) in [("ledger", Some("news")), ("web", None)] {
            app.subscriptions.push(SubscriptionSpec {
                component: component.parse().unwrap(),
                subjects: vec![">".parse().unwrap()],
                group: component.parse().unwrap(),
                provider: provider.map(|name| name.parse().unwrap()),
                inbox: None,
                retries: Default::default(),
            });
        }
        app.bridges = [BridgeDirection::Out, BridgeDirection::In]
            .map(|direction| BridgeSpec {
                provider: "news".parse().unwrap(),
                direction,
                subjects: vec!["orders.*".parse().unwrap()],
            })
            .into();
        app
    }

    #[test]
    fn an_inbox_at_each_site_is_shared_only_by_handlers_at_each_site() {
        let per = |is_per_site: bool| is_per_site.then(|| String::from("cell"));
        for (is_inbox_per_site, is_handler_per_site, is_shared) in
            [(false, false, true), (false, true, true), (true, true, true), (true, false, false)]
        {
            let mut app = with_broker();
            let handler = ComponentSpec { per: per(is_handler_per_site), ..component() };
            app.components.insert("web".parse().unwrap(), handler);
            app.providers.values_mut().for_each(|inbox| inbox.per = per(is_inbox_per_site));
            app.subscriptions[1].inbox = Some("news".parse().unwrap());

            let all = Subscriptions::new([&app]);
            assert_eq!(all.has_inbox(&"shop/web".parse().unwrap()), is_shared);
            assert!(!all.has_inbox(&"shop/ledger".parse().unwrap()));

            let at = Hlc { millis: 1, counter: 0 };
            let update =
                Update::new("2".into(), with_broker(), at, UpdatePolicy::default(), UnixMillis(2));
            app.update = Some(Box::new(update));
            assert!(!Subscriptions::new([&app]).has_inbox(&"shop/web".parse().unwrap()));
        }
    }

    #[test]
    fn a_message_crosses_a_bridge_once_by_any_path() {
        let (app, provider) = (with_broker(), "shop/news".parse::<ComponentId>().unwrap());
        let all = Subscriptions::new([&app]);
        let of = |origin: &MessageOrigin, subject: &str| {
            let groups = all.recipients(origin, &subject.parse().unwrap());
            groups.iter().map(|group| group.name.to_string()).collect::<Vec<_>>().join(" ")
        };
        let brought = |is_own| MessageOrigin::Broker { provider: provider.clone(), is_own };
        for (origin, orders, others) in [
            (MessageOrigin::Mesh, "news-bridge web", "web"),
            (MessageOrigin::Component(provider.clone()), "news", "news"),
            (brought(false), "ledger web", "ledger"),
            (brought(true), "ledger", "ledger"),
        ] {
            assert_eq!(of(&origin, "orders.new"), orders, "{origin:?}");
            assert_eq!(of(&origin, "stock"), others, "{origin:?}");
        }
        let asked: Vec<String> = all.asked_of(&provider).iter().map(ToString::to_string).collect();
        assert_eq!(asked, [">", "orders.*"]);
        let (outlet, subject) = ("shop/news".parse().unwrap(), "stock".parse().unwrap());
        assert!(all.takes(&outlet, &subject) && all.handles(&provider, &subject));
        assert!(!all.takes(&"shop/news-bridge".parse().unwrap(), &subject));
    }
}
