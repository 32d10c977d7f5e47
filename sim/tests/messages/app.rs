//! The app: a till that publishes, and up to three subscribers.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use wattle_contracts::id::{Digest, PublisherKey};
use wattle_contracts::key::SigningKey;
use wattle_contracts::manifest::Manifest;
use wattle_contracts::message::Group;
use wattle_contracts::record::{
    App, ComponentSpec, Hlc, ProviderSpec, Record, RecordBody, RecordKey, Retention,
    SubscriptionSpec,
};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::outbox::{Config, SiteDirectory, Subscriptions};
use wattle_sim::rng::Seeded;

const MANIFEST: &str = r#"
app = "chain"
component.till = { wasm = "a.wasm", uses = ["shop", "sales"] }
component.office = { wasm = "a.wasm", uses = ["books"] }
component.auditor = { wasm = "a.wasm" }
component.warehouse = { wasm = "a.wasm", uses = ["shelves"] }
provider.shop = { contract = "wattle:sql" }
provider.books = { contract = "wattle:sql" }
provider.shelves = { contract = "wattle:sql" }
provider.sales = { contract = "wattle:messaging", subjects = ["sales.>"], outbox = "shop" }
"#;

pub(crate) const SUBJECTS: [&str; 3] = ["sales.north", "sales.south", "sales.west"];

/// The default of `keep` and of `retain`.
pub(crate) const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

/// A subscriber, whatever the name of its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reader {
    /// It has an inbox, and its group can be renamed.
    Office,
    /// It has no inbox.
    Auditor,
    /// It has an inbox, and may be added later.
    Warehouse,
}

/// The subjects of one subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Takes {
    All,
    /// All but the first.
    Narrowed,
    Typo,
    Removed,
}

/// What the operator has declared.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) takes: [Takes; 3],
    /// The only reader whose subscription changes, so that the model knows whose successor a group is.
    pub(crate) changing: Reader,
    /// Whether the office has its second name, and whether it has ever had it.
    pub(crate) is_renamed: bool,
    pub(crate) was_renamed: bool,
    /// If the office's two groups divide the subjects instead: the one that takes each.
    pub(crate) division: Option<[usize; 3]>,
    pub(crate) keep: Duration,
    pub(crate) retain: Duration,
    pub(crate) max_messages: Option<u32>,
    pub(crate) config: Config,
}

/// A plan as the nodes read it.
pub(crate) struct Declared {
    pub(crate) desired: DesiredState,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) sites: SiteDirectory,
}

impl Reader {
    pub(crate) const ALL: [Self; 3] = [Self::Office, Self::Auditor, Self::Warehouse];

    /// The reader of a queue; `None` for that of the unclaimed messages.
    pub(crate) fn of(queue: &Group) -> Option<Self> {
        Self::ALL.into_iter().find(|reader| reader.groups().contains(&queue.name.as_str()))
    }

    pub(crate) fn groups(self) -> &'static [&'static str] {
        match self {
            Self::Office => &["ledger", "accounts"],
            Self::Auditor => &["audit"],
            Self::Warehouse => &["stock"],
        }
    }

    pub(crate) fn inbox(self) -> Option<&'static str> {
        [Some("books"), None, Some("shelves")][self as usize]
    }

    fn component(self) -> &'static str {
        ["office", "auditor", "warehouse"][self as usize]
    }
}

impl Plan {
    pub(crate) fn draw(rng: &mut Seeded) -> Self {
        let changing = if rng.random_bool(0.75) { Reader::Office } else { Reader::Auditor };
        let mut takes = [0.5, 0.5, 0.2]
            .map(|share| if rng.random_bool(share) { Takes::All } else { Takes::Removed });
        takes[changing as usize] = if rng.random_bool(0.85) { Takes::All } else { Takes::Removed };

        let seconds = Duration::from_secs;
        Self {
            takes,
            changing,
            is_renamed: false,
            was_renamed: false,
            division: None,
            keep: *[Duration::MAX, Duration::MAX, WEEK, seconds(20)].choose(rng).unwrap(),
            retain: *[WEEK, WEEK, seconds(30), seconds(3)].choose(rng).unwrap(),
            max_messages: *[None, None, Some(40), Some(6)].choose(rng).unwrap(),
            config: Config {
                tries: 3,
                last_retry: seconds(5),
                window: *[8, 256].choose(rng).unwrap(),
                batch: *[3, 64].choose(rng).unwrap(),
                ..Config::default()
            },
        }
    }

    /// The present group of `reader`.
    pub(crate) fn group(&self, reader: Reader) -> Group {
        let name = reader.groups()[usize::from(reader == Reader::Office && self.is_renamed)];
        format!("chain/{name}").parse().unwrap()
    }

    pub(crate) fn takes(&self, reader: Reader, subject: usize) -> bool {
        match self.takes[reader as usize] {
            Takes::All => true,
            Takes::Narrowed => subject > 0,
            Takes::Typo | Takes::Removed => false,
        }
    }

    pub(crate) fn has_taker(&self, subject: usize) -> bool {
        Reader::ALL.into_iter().any(|reader| self.takes(reader, subject))
    }

    pub(crate) fn declare(&self) -> Declared {
        let mut app = without_subscriptions();
        app.subscriptions = Reader::ALL.iter().filter_map(|it| self.subscription(*it)).collect();
        if let Some(division) = self.division {
            let office = app.subscriptions.remove(0);
            let parts = SUBJECTS.iter().zip(division).map(|(subject, group)| SubscriptionSpec {
                subjects: vec![subject.parse().unwrap()],
                group: Reader::Office.groups()[group].parse().unwrap(),
                ..office.clone()
            });
            app.subscriptions.extend(parts);
        }
        let sales = app.providers.values_mut().find(|spec| spec.outbox.is_some()).unwrap();
        let keep = u64::try_from(self.keep.as_millis());
        sales.queue.keep = Some(keep.map_or(Retention::UntilHandled, Retention::Millis));
        sales.queue.max_messages = self.max_messages;
        sales.retain_millis = Some(self.retain.as_millis() as u64);

        let subscriptions = Subscriptions::with_offline_sites(&[&app], Default::default());
        let signer = SigningKey::from_seed([1; 32]).unwrap();
        let key = RecordKey::App(app.name.clone());
        let at = Hlc { millis: 1, counter: 0 };
        let record = Record::sign(&signer, key, at, RecordBody::of_app(app)).unwrap();
        let desired = DesiredState::new([&record]);
        Declared { desired, subscriptions, sites: SiteDirectory::default() }
    }

    fn subscription(&self, reader: Reader) -> Option<SubscriptionSpec> {
        let patterns = match self.takes[reader as usize] {
            Takes::All => &["sales.>"][..],
            Takes::Narrowed => &SUBJECTS[1..],
            Takes::Typo => &["sale.>"],
            Takes::Removed => return None,
        };
        Some(SubscriptionSpec {
            component: reader.component().parse().unwrap(),
            subjects: patterns.iter().map(|pattern| pattern.parse().unwrap()).collect(),
            group: self.group(reader).name,
            provider: None,
            inbox: reader.inbox().map(|name| name.parse().unwrap()),
            retries: Default::default(),
        })
    }
}

pub(crate) fn without_subscriptions() -> App {
    let manifest = Manifest::parse("app.toml", MANIFEST).unwrap();
    let mut app = App::new(manifest.app);
    app.links = manifest.links;
    for (name, provider) in manifest.providers {
        let spec = ProviderSpec { outbox: provider.outbox, ..ProviderSpec::new(provider.kind) };
        app.providers.insert(name, spec);
    }
    for (name, component) in manifest.components {
        let spec = ComponentSpec {
            digest: Digest::of(b""),
            publisher: PublisherKey::from_bytes([0; 32]),
            size: 0,
            exports: Vec::new(),
            imports: Vec::new(),
            replicas: 1,
            on: component.on,
            config: component.config,
            limits: component.limits,
            adapters: Vec::new(),
            from_node: component.from_node,
            range: None,
            spread: None,
            service: false,
            per: None,
        };
        app.components.insert(name, spec);
    }
    app
}
