//! Messages between the mesh's own subjects and those of a broker outside of it.

use serde::{Deserialize, Serialize};

use super::App;
use crate::id::{IdError, LocalName, SubjectPattern};

/// Carries messages between the mesh's own subjects and those of a broker. They keep their subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BridgeSpec {
    /// The provider on the broker, of the same app.
    pub provider: LocalName,
    /// The direction in which a bridge carries messages.
    pub direction: BridgeDirection,
    /// The subjects.
    pub subjects: Vec<SubjectPattern>,
}

/// The direction in which a bridge carries messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BridgeDirection {
    /// From the mesh to the broker.
    Out,
    /// From the broker into the mesh.
    In,
}

/// An outlet, through which messages leave the mesh for a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outlet<'a> {
    /// The provider on the broker.
    pub provider: &'a LocalName,
    /// Whether the messages come from bridges, rather than from components that publish through the provider.
    pub is_bridge: bool,
}

/// The suffix added to the provider's name for the outlet of its bridges.
const BRIDGE: &str = "-bridge";

impl Outlet<'_> {
    /// The name by which outboxes and nodes refer to the outlet. Nothing else in the app may have this name.
    pub fn name(&self) -> Result<LocalName, IdError> {
        if self.is_bridge {
            format!("{}{BRIDGE}", self.provider).parse()
        } else {
            Ok(self.provider.clone())
        }
    }
}

impl App {
    /// The app's outlets, each with its name.
    pub fn outlets(&self) -> impl Iterator<Item = (LocalName, Outlet<'_>)> {
        let brokers = self.providers.iter().filter(|(_, spec)| spec.kind.is_broker());
        let outlets = brokers.flat_map(move |(provider, _)| {
            let leaves = |bridge: &BridgeSpec| {
                bridge.provider == *provider && bridge.direction == BridgeDirection::Out
            };
            let bridge = self.bridges.iter().any(leaves).then_some(true);
            let outlets = [Some(false), bridge].into_iter().flatten();
            outlets.map(move |is_bridge| Outlet { provider, is_bridge })
        });
        outlets.filter_map(|outlet| Some((outlet.name().ok()?, outlet)))
    }

    /// The outlet called `name`.
    pub fn outlet(&self, name: &LocalName) -> Option<Outlet<'_>> {
        self.outlets().find(|(outlet, _)| outlet == name).map(|(_, outlet)| outlet)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    use crate::record::{Backend, ProviderKind, ProviderSpec, RecordBody, SubscriptionSpec};

    fn app() -> App {
        let mut app = App::new("shop".parse().unwrap());
        let (contract, name) = ("wattle:messaging".into(), "nats".into());
        let backend =
            Backend { contract, name, settings: BTreeMap::new(), secrets: BTreeMap::new() };
        let kinds = [
            ("news", ProviderKind::Backend(Box::new(backend))),
            ("own", ProviderKind::Messaging { subjects: Vec::new() }),
        ];
        for (name, kind) in kinds {
            let spec = ProviderSpec::new(kind);
            app.providers.insert(name.parse().unwrap(), spec);
        }
        app
    }

    fn bridge(direction: BridgeDirection) -> BridgeSpec {
        let subjects = vec!["orders.>".parse().unwrap()];
        BridgeSpec { provider: "news".parse().unwrap(), direction, subjects }
    }

    #[test]
    fn messages_leave_by_a_provider_and_by_its_bridge_each_under_a_name() {
        let names = |app: &App| -> Vec<String> {
            app.outlets().map(|(name, outlet)| format!("{name} {}", outlet.is_bridge)).collect()
        };
        let mut app = app();
        app.bridges.push(bridge(BridgeDirection::In));
        assert_eq!(names(&app), ["news false"]);
        app.bridges.push(bridge(BridgeDirection::Out));
        assert_eq!(names(&app), ["news false", "news-bridge true"]);
        let outlet = app.outlet(&"news-bridge".parse().unwrap()).unwrap();
        assert_eq!((outlet.provider.as_str(), outlet.is_bridge), ("news", true));
        assert!(app.outlet(&"own".parse().unwrap()).is_none());
    }

    #[test]
    fn broker_declarations_are_in_the_app_record() {
        let mut app = app();
        let plain = app.clone();
        app.bridges = vec![bridge(BridgeDirection::In), bridge(BridgeDirection::Out)];
        app.subscriptions.push(SubscriptionSpec {
            component: "ledger".parse().unwrap(),
            subjects: vec!["orders.>".parse().unwrap()],
            group: "books".parse().unwrap(),
            provider: Some("news".parse().unwrap()),
            inbox: None,
            retries: Default::default(),
        });
        assert_eq!(RecordBody::of_app(app.clone()).app().as_deref(), Some(&app));
        let RecordBody::Open(open) = RecordBody::of_app(plain) else { panic!("a new form") };
        let text = String::from_utf8(open.bytes).unwrap();
        assert!(!text.contains("bridges"), "{text}");
    }
}
