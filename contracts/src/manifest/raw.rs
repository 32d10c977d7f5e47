//! The manifest as serde deserializes it: structure only, with the position of every value that is validated later.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::Spanned;

pub(super) type Text = Spanned<String>;

/// Labels, each with a value or a list of values.
pub(super) type RawSelector = BTreeMap<Text, Spanned<toml::Value>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawManifest {
    pub(super) app: Text,
    #[serde(default)]
    pub(super) component: BTreeMap<Text, RawComponent>,
    #[serde(default)]
    pub(super) provider: BTreeMap<Text, RawProvider>,
    #[serde(default)]
    pub(super) link: Vec<RawLink>,
    #[serde(default)]
    pub(super) http: Vec<RawRoute>,
    #[serde(default)]
    pub(super) subscribe: Vec<RawSubscription>,
    #[serde(default)]
    pub(super) bridge: Vec<RawBridge>,
    #[serde(default)]
    pub(super) timer: Vec<RawTimer>,
    #[serde(default)]
    pub(super) update: RawUpdate,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawComponent {
    pub(super) wasm: Option<Text>,
    pub(super) source: Option<Text>,
    pub(super) build: Option<Text>,
    #[serde(default)]
    pub(super) adapters: Vec<Text>,
    pub(super) files: Option<Text>,
    #[serde(default)]
    pub(super) uses: Vec<Text>,
    pub(super) replicas: Option<Spanned<toml::Value>>,
    pub(super) scaling: Option<Spanned<RawScaling>>,
    pub(super) spread: Option<Text>,
    #[serde(default)]
    pub(super) on: RawSelector,
    pub(super) per: Option<Text>,
    #[serde(default)]
    pub(super) config: BTreeMap<Text, Spanned<toml::Value>>,
    #[serde(default)]
    pub(super) secrets: BTreeMap<Text, Spanned<toml::Value>>,
    #[serde(default)]
    pub(super) limits: RawLimits,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawScaling {
    pub(super) target: Option<Spanned<toml::Value>>,
    pub(super) cooldown: Option<Text>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RawLimits {
    pub(super) memory: Option<Text>,
    pub(super) time: Option<Text>,
    pub(super) concurrency: Option<Spanned<u32>>,
    pub(super) reuse: Option<Spanned<u32>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawProvider {
    pub(super) contract: Text,
    pub(super) backend: Option<Text>,
    pub(super) process: Option<Text>,
    pub(super) migrations: Option<Spanned<toml::Value>>,
    #[serde(default)]
    pub(super) settings: BTreeMap<Text, Spanned<toml::Value>>,
    #[serde(default)]
    pub(super) secrets: BTreeMap<Text, Spanned<toml::Value>>,
    #[serde(default)]
    pub(super) on: RawSelector,
    pub(super) per: Option<Text>,
    pub(super) hosts: Option<Spanned<Vec<Text>>>,
    pub(super) subjects: Option<Spanned<Vec<Text>>>,
    pub(super) outbox: Option<Text>,
    pub(super) keep: Option<Text>,
    pub(super) max_messages: Option<Spanned<u32>>,
    pub(super) max_size: Option<Text>,
    pub(super) replicas: Option<Spanned<toml::Value>>,
    pub(super) during_partition: Option<Text>,
    pub(super) spread: Option<Text>,
    pub(super) tiebreaker: Option<Spanned<RawSelector>>,
    pub(super) office_copy: Option<Spanned<bool>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawLink {
    pub(super) from: Text,
    pub(super) contract: Text,
    pub(super) to: Text,
    pub(super) name: Option<Text>,
    pub(super) weight: Option<Spanned<u32>>,
    #[serde(default)]
    pub(super) require: BTreeMap<Text, Text>,
    #[serde(default)]
    pub(super) prefer: BTreeMap<Text, Text>,
    #[serde(default)]
    pub(super) idempotent: Vec<Text>,
    pub(super) hedge: Option<Text>,
    pub(super) functions: Option<Spanned<Vec<Text>>>,
    pub(super) buckets: Option<Spanned<Vec<Text>>>,
    pub(super) keys: Option<Spanned<Vec<Text>>>,
    pub(super) hosts: Option<Spanned<Vec<Text>>>,
    pub(super) methods: Option<Spanned<Vec<Text>>>,
    pub(super) subjects: Option<Spanned<Vec<Text>>>,
    pub(super) databases: Option<Spanned<Vec<Text>>>,
    pub(super) containers: Option<Spanned<Vec<Text>>>,
    pub(super) calls_per_second: Option<Spanned<u32>>,
    pub(super) bytes_per_second: Option<Text>,
    pub(super) bytes_per_call: Option<Text>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRoute {
    pub(super) component: Text,
    pub(super) host: Option<Text>,
    pub(super) path: Option<Text>,
    pub(super) pattern: Option<Text>,
    #[serde(default)]
    pub(super) on: RawSelector,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawSubscription {
    pub(super) component: Text,
    pub(super) from: Option<Text>,
    pub(super) subjects: Spanned<Vec<Text>>,
    pub(super) group: Option<Text>,
    pub(super) inbox: Option<Text>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawBridge {
    pub(super) from: Option<Text>,
    pub(super) to: Option<Text>,
    pub(super) subjects: Spanned<Vec<Text>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTimer {
    pub(super) component: Text,
    pub(super) name: Option<Text>,
    pub(super) every: Option<Text>,
    pub(super) cron: Option<Text>,
    pub(super) zone: Option<Text>,
    pub(super) during_partition: Option<Text>,
    pub(super) catch_up: Option<Text>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RawUpdate {
    pub(super) healthy_after: Option<Text>,
    pub(super) deadline: Option<Text>,
    pub(super) probe: Option<Text>,
    pub(super) max_errors: Option<Text>,
    pub(super) canary: Option<Text>,
    pub(super) revert: Option<Text>,
    #[serde(default)]
    pub(super) first: RawSelector,
}
