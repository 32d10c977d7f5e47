//! The values that a component reads from the node that it runs on, instead of from the manifest or a record.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::id::{ConfigName, NodeValueName};

/// Maps the names that the component uses to the names of node values.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FromNode {
    /// The values served through `wasi:config`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub config: BTreeMap<ConfigName, NodeValueName>,
    /// The values served through `wattle:secrets`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<ConfigName, NodeValueName>,
    /// The values served through `wasi:config` that are labels of the node. Needs Wattle 0.3.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<ConfigName, String>,
    /// The values that the component needs from the node's site, and that the site lacks. Only a node's own copy of
    /// an app has any.
    #[serde(skip)]
    pub lacking: BTreeSet<ConfigName>,
}

impl FromNode {
    /// Whether the component needs no node values.
    pub fn is_empty(&self) -> bool {
        self.config.is_empty() && self.secrets.is_empty() && self.labels.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Digest, PublisherKey};
    use crate::record::{App, ComponentSpec, LimitSpec, RecordBody};
    use crate::wire;

    #[test]
    fn an_app_that_reads_node_values_is_withheld_from_nodes_that_do_not_support_them() {
        let mut component = ComponentSpec {
            digest: Digest::of(b"till"),
            publisher: PublisherKey::from_bytes([1; 32]),
            size: 3,
            exports: Vec::new(),
            imports: Vec::new(),
            replicas: 1,
            on: Default::default(),
            config: BTreeMap::new(),
            limits: LimitSpec::default(),
            adapters: Vec::new(),
            from_node: FromNode::default(),
            range: None,
            spread: None,
            service: false,
            per: None,
        };
        let mut app = App::new("shop".parse().unwrap());
        app.components.insert("till".parse().unwrap(), component.clone());
        let plain = RecordBody::of_app(app.clone());
        assert!(matches!(plain, RecordBody::App(_)));
        // The field takes no bytes in the 0.1 encoding.
        let read: RecordBody = wire::decode(&wire::encode(&plain).unwrap()).unwrap();
        assert_eq!(read, plain);

        let names = ("host".parse().unwrap(), "db-host".parse().unwrap());
        component.from_node.config = BTreeMap::from([names]);
        app.components.insert("till".parse().unwrap(), component);
        let body = RecordBody::of_app(app.clone());
        let RecordBody::Open(open) = &body else { panic!("a form that the first version has") };
        let text = String::from_utf8(open.bytes.clone()).unwrap();
        assert!(text.contains(r#""from_node":{"config":{"host":"db-host"}}"#), "{text}");
        assert_eq!(body.app().as_deref(), Some(&app));
    }
}
