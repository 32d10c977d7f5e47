//! An app in the extensible format ([`Open`]): a provider is a contract, a backend name and settings, and a grant
//! lists resources by kind and pattern. An app that version 0.1 can read is written in the 0.1 format instead.

mod grant;
mod link;
mod provider;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::link::OpenLink;
use self::provider::OpenProvider;
use super::{
    App, BoundsError, BridgeSpec, ComponentSpec, GatewaySpec, HttpRoute, LinkSpec, Open,
    ProviderKind, ProviderSpec, Record, RecordBody, RecordKey, SiteInputs, StoreDeletion,
    SubscriptionSpec, TimerSpec, Update,
};
use crate::id::{AppName, ContractId, IdError, LocalName};
use crate::provider::KeyValueOperation;

/// The kind of this payload.
const KIND: &str = "app";

/// The field with the result of [`Record::declared`].
const DECLARED: &str = "declared";

/// The field with the result of [`Record::preceding_deletions`].
const DELETIONS: &str = "after_deletions";

#[derive(Serialize, Deserialize)]
struct OpenApp {
    name: AppName,
    components: BTreeMap<LocalName, ComponentSpec>,
    providers: BTreeMap<LocalName, OpenProvider>,
    links: Vec<OpenLink>,
    http: Vec<HttpRoute>,
    subscriptions: Vec<SubscriptionSpec>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    bridges: Vec<BridgeSpec>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    private: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    timers: Vec<TimerSpec>,
    #[serde(default, skip_serializing_if = "SiteInputs::is_empty")]
    site: SiteInputs,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    gateway: Option<Box<GatewaySpec>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    update: Option<Update<OpenApp>>,
}

/// An app, and the deletions of stores that it follows.
type Declaration = (App, Vec<StoreDeletion>);

/// A lazily parsed cache of the app or the claims in an extensible record. It matters because every change scans all records.
#[derive(Default)]
pub(super) struct ReadApp(
    OnceLock<Option<Box<Declaration>>>,
    pub(super) OnceLock<Option<std::sync::Arc<super::HomeClaims>>>,
);

impl Record {
    /// The declared app, in either format.
    pub fn app(&self) -> Option<&App> {
        let RecordKey::App(name) = &self.key else { return None };
        let app = match &self.body {
            RecordBody::App(app) => Some(&**app),
            RecordBody::Open(open) => self.read_open_app(open).map(|(app, _)| app),
            _ => None,
        };
        app.filter(|app| app.name == *name)
    }

    /// The time and author of the declared version of an app. They differ from the record's after a store has moved.
    pub fn declared(&self) -> super::Version {
        let (RecordKey::App(_), RecordBody::Open(open)) = (&self.key, &self.body) else {
            return self.version;
        };
        let all: Value = serde_json::from_slice(&open.bytes).unwrap_or_default();
        let declared = all.get(DECLARED).and_then(|value| super::Version::deserialize(value).ok());
        declared.unwrap_or(self.version)
    }

    /// The deletions of an app's stores that its declaration follows. Their own records may arrive later.
    pub fn preceding_deletions(&self) -> &[StoreDeletion] {
        let (Some(_), RecordBody::Open(open)) = (self.app(), &self.body) else { return &[] };
        self.read_open_app(open).map(|(_, deletions)| deletions.as_slice()).unwrap_or_default()
    }

    fn read_open_app(&self, open: &Open) -> Option<&(App, Vec<StoreDeletion>)> {
        let read = || {
            let app = self.body.app()?.into_owned();
            let all: Value = serde_json::from_slice(&open.bytes).unwrap_or_default();
            let named =
                all.get(DELETIONS).and_then(|value| Vec::<StoreDeletion>::deserialize(value).ok());

            // The writer may have no right to other apps.
            let mut deletions = named.unwrap_or_default();
            deletions.retain(|deletion| deletion.store.app == app.name);
            Some(Box::new((app, deletions)))
        };
        self.read.0.get_or_init(read).as_deref()
    }
}

/// A clone starts empty, because its record may be modified.
impl Clone for ReadApp {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// The cache does not affect the equality of records.
impl PartialEq for ReadApp {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for ReadApp {}

impl fmt::Debug for ReadApp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReadApp")
    }
}

impl RecordBody {
    /// Encodes an app in the oldest format that can represent it.
    pub fn of_app(app: App) -> Self {
        match app.check_plain() {
            Ok(()) => Self::App(Box::new(app)),
            Err(_) => Self::Open(Box::new(Open::new(LocalName::fixed(KIND), &OpenApp::from(app)))),
        }
    }

    /// The declared app, in either format.
    pub fn app(&self) -> Option<Cow<'_, App>> {
        match self {
            Self::App(app) => Some(Cow::Borrowed(app)),
            Self::Open(open) if open.kind.as_str() == KIND => {
                let app: OpenApp = serde_json::from_slice(&open.bytes).ok()?;
                Some(Cow::Owned(app.try_into().ok()?))
            }
            _ => None,
        }
    }

    /// The same app in the extensible format, with `version` as the result of [`Record::declared`].
    pub fn declared_as(self, version: super::Version) -> Self {
        self.with_field(DECLARED, version)
    }

    /// The same app, with `deletions` as the result of [`Record::preceding_deletions`].
    pub fn after_deletions(self, deletions: &[StoreDeletion]) -> Self {
        if deletions.is_empty() { self } else { self.with_field(DELETIONS, deletions) }
    }

    fn with_field(self, name: &str, value: impl Serialize) -> Self {
        let all = match &self {
            Self::App(app) => serde_json::to_value(OpenApp::from(App::clone(app))).ok(),
            Self::Open(open) => serde_json::from_slice(&open.bytes).ok(),
            _ => None,
        };
        let (Some(Value::Object(mut all)), Ok(value)) = (all, serde_json::to_value(value)) else {
            return self;
        };
        all.insert(name.into(), value);
        Self::Open(Box::new(Open::new(LocalName::fixed(KIND), &all)))
    }

    /// Replaces the declared app with `app`, preserving fields that a later version added.
    pub fn with_app(&self, app: App) -> Self {
        let (Self::Open(before), Some(read)) = (self, self.app()) else { return Self::of_app(app) };
        let value = |app| serde_json::to_value(OpenApp::from(app)).unwrap_or_default();
        let all: Value = serde_json::from_slice(&before.bytes).unwrap_or_default();
        let (known, mut next) = (value(read.into_owned()), value(app));
        if all == known {
            let app: Result<OpenApp, _> = serde_json::from_value(next);
            return app
                .ok()
                .and_then(|app| app.try_into().ok())
                .map_or_else(|| self.clone(), Self::of_app);
        }
        keep_unknown(&all, &known, &mut next);
        Self::Open(Box::new(Open::new(LocalName::fixed(KIND), &next)))
    }
}

/// Copies into `next` the fields of `all` that are missing from `known`, the part that this version understands.
fn keep_unknown(all: &Value, known: &Value, next: &mut Value) {
    match (all, known, next) {
        (Value::Object(all), Value::Object(known), Value::Object(next)) => {
            for (name, value) in all {
                match (known.get(name), next.get_mut(name)) {
                    (Some(known), Some(next)) => keep_unknown(value, known, next),
                    (None, None) => _ = next.insert(name.clone(), value.clone()),
                    _ => {}
                }
            }
        }
        (Value::Array(all), Value::Array(known), Value::Array(next)) if all.len() == next.len() => {
            let known = known.iter().chain(std::iter::repeat(&Value::Null));
            all.iter()
                .zip(known)
                .zip(next)
                .for_each(|((all, known), next)| keep_unknown(all, known, next));
        }
        _ => {}
    }
}

impl App {
    /// Whether the app uses anything that a node of version 0.3 would misread or ignore.
    pub fn needs_release_0_4(&self) -> bool {
        !self.site.is_empty()
            || self.providers.values().any(|spec| spec.retain_millis.is_some())
            || self.providers.values().any(|spec| spec.writers.is_some())
            || self.providers.values().any(|spec| spec.followers.is_some())
            || self.subscriptions.iter().any(|spec| !spec.retries.is_empty())
            || self.uses_messaging_0_2()
            || self.hashes_passwords()
            || self.http.iter().any(|route| !route.origins.is_empty())
            || self.private
            || self.gateway.is_some()
            || self.components.values().any(|spec| spec.service)
            || self.binds_subjects()
            || self.update.as_ref().is_some_and(|update| update.previous.needs_release_0_4())
            || self.update.as_ref().is_some_and(|update| update.policy.needs_release_0_4())
    }

    /// Whether a component imports `wattle:passwords`.
    fn hashes_passwords(&self) -> bool {
        let mut imports = self.components.values().flat_map(|spec| &spec.imports);
        imports.any(|import| import.contract.unversioned() == *"wattle:passwords/hashing")
    }

    /// Whether the app uses anything that a node of version 0.2 would misread or ignore.
    pub fn needs_release_0_3(&self) -> bool {
        let components = self.components.values().map(|spec| (&spec.on, &spec.per));
        let providers = self.providers.values().map(|spec| (&spec.on, &spec.per));
        components.chain(providers).any(|(on, per)| !on.is_plain() || per.is_some())
            || self.components.values().any(ComponentSpec::is_on_all_nodes)
            || self.components.values().any(ComponentSpec::handles_websockets)
            || self.components.values().any(|spec| !spec.from_node.labels.is_empty())
            || self.providers.values().any(ProviderSpec::is_elected)
            || self.providers.values().any(|spec| spec.migrations.is_some())
            || self.providers.values().any(|spec| !spec.queue.is_empty())
            || self.providers.values().any(|spec| spec.replication.is_some())
            || self.providers.values().any(|spec| spec.kind.is_sockets())
            || self.uses_message_requests()
            || self.providers.values().any(|spec| spec.office_copy)
            || self.providers.values().any(|spec| spec.outbox.is_some())
            || self.subscriptions.iter().any(|spec| spec.inbox.is_some())
            || self.uses_key_value_of_0_3()
            || self.http.iter().any(|route| !route.on.is_empty() || route.is_pattern)
            || self.update.as_ref().is_some_and(|update| update.previous.needs_release_0_3())
            || self.update.as_ref().is_some_and(|update| update.is_staged())
    }

    /// Whether a component imports `wasi:keyvalue@0.2.0-draft2` without an adapter or serves as a store with it, or a link
    /// grants a function that came with it.
    fn uses_key_value_of_0_3(&self) -> bool {
        let links = || self.links.iter().filter(|link| link.contract.is_key_value());
        let mut imports = self.components.values().flat_map(|spec| &spec.imports);
        let stores = links().filter_map(|link| self.components.get(&link.to));
        let mut drafts =
            stores.map(|spec| spec.exports.iter().filter(|one| one.is_key_value()).min());
        let mut granted = links().flat_map(|link| &link.options.grant.functions);
        imports.any(|import| import.contract.is_key_value_draft2())
            || drafts.any(|first| first.is_some_and(ContractId::is_key_value_draft2))
            || granted.any(|name| KeyValueOperation::FUNCTIONS_OF_0_3.contains(&name.as_str()))
    }

    /// Checks that version 0.1 can read the whole app.
    pub(super) fn check_plain(&self) -> Result<(), BoundsError> {
        let is_backend = |spec: &ProviderSpec| matches!(spec.kind, ProviderKind::Backend(_));
        let grants_other = |link: &LinkSpec| {
            let grant = &link.options.grant;
            let named_only = [&grant.unknown, &grant.databases, &grant.containers];
            named_only.into_iter().any(|list| !list.is_empty())
        };
        let is_adapted = |component: &ComponentSpec| !component.adapters.is_empty();
        let reads_node = |component: &ComponentSpec| !component.from_node.is_empty();
        let is_placed_anew =
            |component: &ComponentSpec| component.range.is_some() || component.spread.is_some();
        let is_of_broker = |subscription: &SubscriptionSpec| subscription.provider.is_some();
        let is_new = self.providers.values().any(is_backend)
            || self.links.iter().any(grants_other)
            || self.components.values().any(is_adapted)
            || self.components.values().any(reads_node)
            || self.components.values().any(is_placed_anew)
            || self.subscriptions.iter().any(is_of_broker)
            || !self.bridges.is_empty()
            || !self.timers.is_empty()
            || self.update.is_some()
            || self.needs_release_0_3()
            || self.needs_release_0_4();
        if is_new { Err(BoundsError::NotPlain) } else { Ok(()) }
    }
}

impl From<App> for OpenApp {
    fn from(app: App) -> Self {
        let App {
            name,
            components,
            providers,
            links,
            http,
            subscriptions,
            bridges,
            private,
            timers,
            site,
            gateway,
            update,
        } = app;
        let providers = providers.into_iter().map(|(name, spec)| (name, spec.into())).collect();
        let links = links.into_iter().map(Into::into).collect();
        let previous = |app: App| Ok::<_, Infallible>(Self::from(App { update: None, ..app }));
        let update = update.and_then(|update| update.try_map(previous).ok());
        Self {
            name,
            components,
            providers,
            links,
            http,
            subscriptions,
            bridges,
            private,
            timers,
            site,
            gateway,
            update,
        }
    }
}

/// An app in the open form that this version can't use.
#[derive(Debug, thiserror::Error)]
enum UnreadableApp {
    /// A grant has an invalid subject.
    #[error(transparent)]
    Subject(#[from] IdError),
    /// The previous version in an update is of this other app.
    #[error("the previous version belongs to the app `{0}`")]
    ForeignVersion(AppName),
}

impl TryFrom<OpenApp> for App {
    type Error = UnreadableApp;

    fn try_from(app: OpenApp) -> Result<Self, UnreadableApp> {
        let OpenApp {
            name,
            components,
            providers,
            links,
            http,
            subscriptions,
            bridges,
            private,
            timers,
            site,
            gateway,
            update,
        } = app;
        let links = links.into_iter().map(LinkSpec::try_from).collect::<Result<_, _>>()?;
        let providers = providers.into_iter().map(|(name, spec)| (name, spec.into())).collect();
        let previous = |app: OpenApp| {
            if app.name == name {
                Self::try_from(OpenApp { update: None, ..app })
            } else {
                Err(UnreadableApp::ForeignVersion(app.name))
            }
        };
        let update = update.map(|update| update.try_map(previous)).transpose()?.map(Box::new);
        Ok(Self {
            name,
            components,
            providers,
            links,
            http,
            subscriptions,
            bridges,
            private,
            timers,
            site,
            gateway,
            update,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Digest, Labels, LinkName, NodeId, PublisherKey};
    use crate::key::SigningKey;
    use crate::record::{
        AccessRequest, AdapterSpec, Backend, Grant, Hlc, LimitSpec, LinkOptions, UpdatePolicy,
    };
    use crate::trust::UnixMillis;
    use crate::wire;

    /// A shop with a provider of each kind, and a link to each.
    fn shop(kinds: &[ProviderKind]) -> App {
        let mut app = App::new("shop".parse().unwrap());
        // Version 0.1 does not know these.
        let has_databases = kinds.iter().any(ProviderKind::is_sql);
        let databases: Vec<String> = has_databases.then(|| "default".into()).into_iter().collect();
        for (at, kind) in kinds.iter().enumerate() {
            let name: LocalName = format!("provider-{at}").parse().unwrap();
            let (contract, on) =
                (kind.contract().parse().unwrap(), Labels::from([("zone".into(), "a".into())]));
            let node = kind.is_stateful().then_some(NodeId::from_bytes([3; 32]));
            app.providers.insert(
                name.clone(),
                ProviderSpec { node, on: on.into(), ..ProviderSpec::new(kind.clone()) },
            );
            let grant = Grant {
                functions: vec!["get".into()],
                buckets: vec!["carts".into()],
                keys: vec!["eu/".into(), "*".into()],
                hosts: vec!["*.example".into()],
                methods: vec!["GET".into()],
                subjects: vec!["orders.>".parse().unwrap()],
                calls_per_second: Some(5),
                databases: databases.clone(),
                containers: databases.clone(),
                ..Grant::ALL
            };
            let options = LinkOptions { weight: 3, grant, ..LinkOptions::default() };
            let (from, link) = ("till".parse().unwrap(), LinkName::default());
            app.links.push(LinkSpec { from, contract, name: link, to: name, options });
        }
        app
    }

    fn redis() -> ProviderKind {
        let settings = BTreeMap::from([("url".into(), "redis://cache.example".into())]);
        let contract = "wasi:keyvalue".into();
        let secrets = BTreeMap::from([("password".parse().unwrap(), "key".parse().unwrap())]);
        let name = "redis".into();
        ProviderKind::Backend(Box::new(Backend { contract, name, settings, secrets }))
    }

    fn embedded() -> Vec<ProviderKind> {
        let subjects = vec!["orders.>".parse().unwrap()];
        let hosts = vec!["*".into()];
        vec![
            ProviderKind::KeyValue,
            ProviderKind::HttpClient { hosts },
            ProviderKind::Messaging { subjects },
        ]
    }

    fn says(body: &RecordBody) -> Value {
        let RecordBody::Open(open) = body else { panic!("a new form") };
        serde_json::from_slice(&open.bytes).unwrap()
    }

    #[test]
    fn an_app_is_written_in_the_oldest_sufficient_format_and_read_in_any() {
        let plain = shop(&embedded());
        assert_eq!(RecordBody::of_app(plain.clone()), RecordBody::App(Box::new(plain.clone())));
        let sql = ProviderKind::embedded("wattle:sql").unwrap();
        let app = shop(&[embedded(), vec![redis(), sql]].concat());
        let body = RecordBody::of_app(app.clone());
        assert!(matches!(body, RecordBody::Open(_)));
        assert_eq!(body.app().as_deref(), Some(&app));

        let key = SigningKey::from_seed([6; 32]).unwrap();
        let sign = |body| {
            Record::sign(
                &key,
                RecordKey::App(app.name.clone()),
                Hlc { millis: 5, counter: 0 },
                body,
            )
        };
        let record = sign(body).unwrap();
        assert_eq!(record.needs(), wire::OPEN_RECORDS);
        assert_eq!(record.app(), Some(&app));
        assert!(std::ptr::eq(record.app().unwrap(), record.app().unwrap()), "it is read once");
        let mut changed = record.clone();
        changed.body = RecordBody::of_app(shop(&[redis()]));
        assert_eq!(changed.app(), Some(&shop(&[redis()])));
        record.verify().unwrap();
        // Version 0.1 could not read this app, so it must never be sent in that format.
        sign(RecordBody::App(Box::new(app.clone()))).unwrap_err();
    }

    #[test]
    fn fields_of_a_later_version_survive_an_unrelated_change() {
        let app = shop(&[redis()]);
        let RecordBody::Open(open) = RecordBody::of_app(app.clone()) else { panic!("a new form") };
        let text = String::from_utf8(open.bytes.clone()).unwrap();
        let text = text
            .replacen('{', "{\"rollout\":{\"waves\":3},", 1)
            .replace("\"node\":null", "\"node\":null,\"spares\":2");
        let later = RecordBody::Open(Box::new(Open { bytes: text.into_bytes(), ..*open }));
        assert_eq!(later.app().as_deref(), Some(&app));
        let mut moved = app.clone();
        moved.providers.values_mut().for_each(|spec| spec.node = Some(NodeId::from_bytes([4; 32])));
        let body = later.with_app(moved.clone());
        assert_eq!(body.app().as_deref(), Some(&moved));
        let value = says(&body);
        assert_eq!(value["rollout"]["waves"], 3);
        assert_eq!(value["providers"]["provider-0"]["spares"], 2);
        assert_eq!(RecordBody::of_app(app).with_app(moved.clone()).app().as_deref(), Some(&moved));
    }

    fn component() -> ComponentSpec {
        ComponentSpec {
            digest: Digest::of(b"web"),
            publisher: PublisherKey::from_bytes([1; 32]),
            size: 3,
            exports: Vec::new(),
            imports: Vec::new(),
            replicas: 1,
            on: Default::default(),
            config: BTreeMap::new(),
            limits: LimitSpec::default(),
            adapters: Vec::new(),
            from_node: Default::default(),
            range: None,
            spread: None,
            service: false,
            per: None,
        }
    }

    #[test]
    fn adapters_are_stored_beside_the_component_fields_of_the_first_version() {
        let component = component();
        let signed = PublisherKey::from_bytes([2; 32]);
        let adapters = vec![
            AdapterSpec { digest: Digest::of(b"own"), publisher: Some(signed) },
            AdapterSpec { digest: Digest::of(b"built in"), publisher: None },
        ];
        let mut app = App::new("shop".parse().unwrap());
        app.components.insert("till".parse().unwrap(), component.clone());
        assert!(matches!(RecordBody::of_app(app.clone()), RecordBody::App(_)));
        let adapted = ComponentSpec { adapters, ..component };
        let artifacts: Vec<_> = adapted.artifacts().collect();
        assert_eq!(artifacts, [(adapted.digest, adapted.publisher), (Digest::of(b"own"), signed)]);
        app.components.insert("web".parse().unwrap(), adapted);
        let body = RecordBody::of_app(app.clone());
        assert_eq!(body.app().as_deref(), Some(&app));
        let said = &says(&body)["components"];
        assert_eq!(said["web"]["adapters"].as_array().unwrap().len(), 2);
        assert!(said["till"].get("adapters").is_none());
    }

    #[test]
    fn timers_are_encoded_only_in_the_extensible_format() {
        let timer = |text: &str| serde_json::from_str::<TimerSpec>(text).unwrap();
        let mut app = shop(&embedded());
        app.timers.push(timer(r#"{"name": "night", "component": "till", "cron": "0 3 * * *"}"#));
        let body = RecordBody::of_app(app.clone());
        assert_eq!(body.app().as_deref(), Some(&app));
        app.timers.push(timer(
            r#"{"name": "tide", "component": "till", "every_millis": 60000, "catch_up": "all"}"#,
        ));
        app.timers.push(timer(r#"{"name": "dawn", "component": "till", "sun": "rises"}"#));
        // Unknown kinds are preserved, but not run.
        let body = RecordBody::of_app(app);
        let read = body.app().unwrap().into_owned();
        let known = read.timers.iter().map(|timer| timer.schedule().is_ok());
        assert_eq!(known.collect::<Vec<_>>(), [true, false, false]);
        assert_eq!(says(&body)["timers"][1]["catch_up"], "all");
        assert_eq!(says(&body.with_app(read)), says(&body));
    }

    #[test]
    fn retries_retention_and_passwords_need_release_0_4_and_leave_other_apps_as_they_were() {
        let mut plain = shop(&embedded());
        let subscription = r#"{"component":"till","subjects":[">"],"group":"shop"}"#;
        plain.subscriptions.push(serde_json::from_str(subscription).unwrap());
        assert_eq!(serde_json::to_string(&plain.subscriptions[0]).unwrap(), subscription);
        assert!(matches!(RecordBody::of_app(plain.clone()), RecordBody::App(_)));

        let mut retrying = plain.clone();
        retrying.subscriptions[0].retries.backoff_millis = Some(5);
        let mut retaining = plain.clone();
        retaining.providers.values_mut().last().unwrap().retain_millis = Some(0);
        let mut hashing = plain.clone();
        let contract = "wattle:passwords/hashing@0.1.0".parse().unwrap();
        let import = crate::record::ImportSpec { contract, functions: vec!["hash".into()] };
        let login = ComponentSpec { imports: vec![import], ..component() };
        hashing.components.insert("login".parse().unwrap(), login);
        for app in [retrying, retaining, hashing] {
            assert!(app.needs_release_0_4());
            let body = RecordBody::of_app(app.clone());
            assert!(matches!(body, RecordBody::Open(_)));
            assert_eq!(body.app().as_deref(), Some(&app));
        }
    }

    #[test]
    fn an_update_holds_only_the_immediately_previous_version() {
        let update = |previous: App| {
            let (since, deadline) = (Hlc { millis: 4, counter: 1 }, UnixMillis(9));
            let update =
                Update::new("one".into(), previous, since, UpdatePolicy::default(), deadline);
            let till: LocalName = "till".parse().unwrap();
            let canaries = [(till.clone(), [NodeId::from_bytes([4; 32])].into())].into();
            Some(Box::new(Update { is_paused: true, affected: [till].into(), canaries, ..update }))
        };
        let first = shop(&[redis()]);
        let second = App { update: update(first.clone()), ..shop(&embedded()) };
        let body = RecordBody::of_app(second.clone());
        assert!(matches!(body, RecordBody::Open(_)));
        assert_eq!(body.app().as_deref(), Some(&second));
        let third = App { update: update(second.clone()), ..first.clone() };
        let read = RecordBody::of_app(third).app().unwrap().into_owned();
        assert_eq!(*read.update.unwrap().previous, second.alone());
        let foreign = App { update: update(App::new("bank".parse().unwrap())), ..first };
        assert_eq!(RecordBody::of_app(foreign).app(), None);
    }

    #[test]
    fn a_link_with_an_unknown_grant_grants_nothing() {
        let RecordBody::Open(open) = RecordBody::of_app(shop(&[redis()])) else {
            panic!("a new form")
        };
        let text = String::from_utf8(open.bytes.clone()).unwrap();
        for (known, other) in [("\"bucket\"", "\"table\""), ("\"eu/*\"", "\"eu/x\"")] {
            let bytes = text.replace(known, other).into_bytes();
            let later = RecordBody::Open(Box::new(Open { bytes, ..(*open).clone() }));
            let app = later.app().unwrap();
            let asked = AccessRequest::Store { bucket: "carts", keys: vec!["eu/x"] };
            let missing = app.links[0].options.grant.allows("get", &asked, 0).unwrap_err();
            assert!(missing.what.contains("does not know"), "{missing}");
            assert_eq!(says(&later.with_app(app.into_owned())), says(&later));
        }
    }
}
