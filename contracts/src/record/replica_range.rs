//! Autoscaling of replicas.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::ComponentSpec;

/// The range within which a component's replicas scale with its load.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaRange {
    /// The minimum. With 0, the component scales to zero when idle.
    pub min: u32,
    /// The maximum.
    pub max: u32,
    /// The target utilization, in percent of the replicas' concurrency limit.
    pub target_percent: u32,
    /// The time for which the load must stay low before a replica is stopped, in milliseconds.
    pub cooldown_millis: u64,
}

impl ReplicaRange {
    /// The default target. It leaves headroom for calls that arrive while another replica starts.
    pub const DEFAULT_TARGET_PERCENT: u32 = 70;

    /// The default cooldown.
    pub const DEFAULT_COOLDOWN: Duration = Duration::from_secs(300);

    /// The longest cooldown.
    pub const MAX_COOLDOWN: Duration = Duration::from_secs(24 * 3600);

    /// A range with the default target and cooldown.
    pub fn new(min: u32, max: u32) -> Self {
        let cooldown_millis = u64::try_from(Self::DEFAULT_COOLDOWN.as_millis()).unwrap_or(u64::MAX);
        Self { min, max, target_percent: Self::DEFAULT_TARGET_PERCENT, cooldown_millis }
    }

    /// The delay before scaling down.
    pub fn cooldown(&self) -> Duration {
        Duration::from_millis(self.cooldown_millis).min(Self::MAX_COOLDOWN)
    }

    /// The number of replicas for versions of Wattle that don't support ranges.
    pub fn fixed(&self) -> u32 {
        self.min.max(1)
    }
}

impl ComponentSpec {
    /// The value of `replicas` for one replica on every live node that `on` selects. Needs Wattle 0.3.
    pub const ALL_REPLICAS: u32 = u32::MAX;

    /// Whether it runs on every live node that `on` selects, so that only its placement has its replica count.
    pub fn is_on_all_nodes(&self) -> bool {
        self.replicas == Self::ALL_REPLICAS
    }

    /// This specification with the given number of replicas.
    pub fn with_replicas(&self, replicas: u32) -> Cow<'_, Self> {
        if self.replicas == replicas {
            Cow::Borrowed(self)
        } else {
            Cow::Owned(Self { replicas, ..self.clone() })
        }
    }

    /// The maximum number of replicas.
    pub fn max_replicas(&self) -> u32 {
        self.range.as_ref().map_or(self.replicas, |range| range.max)
    }

    /// Whether the component scales to zero when idle.
    pub fn may_sleep(&self) -> bool {
        self.range.as_ref().is_some_and(|range| range.min == 0)
    }
}

/// Formats the range as in a manifest: `1..8`.
impl fmt::Display for ReplicaRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}", self.min, self.max)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::id::{Digest, PublisherKey};
    use crate::record::{App, FromNode, LimitSpec, RecordBody};

    #[test]
    fn an_app_that_scales_or_spreads_is_withheld_from_nodes_that_do_not_support_it() {
        let plain = ComponentSpec {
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
        let app = |component: ComponentSpec| {
            let mut app = App::new("shop".parse().unwrap());
            app.components.insert("till".parse().unwrap(), component);
            app
        };
        assert!(matches!(RecordBody::of_app(app(plain.clone())), RecordBody::App(_)));
        let range = Some(ReplicaRange::new(0, 8));
        let says = |component: ComponentSpec| {
            let app = app(component);
            let body = RecordBody::of_app(app.clone());
            assert_eq!(body.app().as_deref(), Some(&app));
            let RecordBody::Open(open) = body else { panic!("a form that the first version has") };
            String::from_utf8(open.bytes).unwrap()
        };
        let scales = says(ComponentSpec { range, ..plain.clone() });
        assert!(scales.contains(r#""range":{"min":0,"max":8,"target_percent":70"#), "{scales}");
        let spreads = says(ComponentSpec { spread: Some("site".into()), ..plain });
        assert!(spreads.contains(r#""spread":"site""#), "{spreads}");
        assert!(!spreads.contains("range"), "{spreads}");
    }
}
