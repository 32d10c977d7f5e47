//! The manifest as serde deserializes it: structure only, with the position of every value that is validated later.
//!
//! Editors show the doc comments of the fields to users, through the JSON Schema.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

use super::schema;
use super::spanned::Spanned;

pub(super) type Text = Spanned<String>;

/// Labels, each with a value or a list of values.
pub(super) type RawSelector = BTreeMap<Text, Spanned<toml::Value>>;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(title = "Wattle app manifest")]
pub(super) struct RawManifest {
    /// The app's name: lower-case letters, digits and `-`.
    pub(super) app: Text,
    /// Keeps other apps from using the subjects of this app's providers, and from declaring routes that overlap its own.
    #[serde(default)]
    pub(super) private: bool,
    /// The values that each site supplies, by name. `{ from_site = "NAME" }` uses one.
    #[serde(default)]
    pub(super) site: BTreeMap<Text, RawSiteValue>,
    /// The app's WebAssembly components, by name.
    #[serde(default)]
    pub(super) component: BTreeMap<Text, RawComponent>,
    /// The stores and other services that components use, by name.
    #[serde(default)]
    pub(super) provider: BTreeMap<Text, RawProvider>,
    /// Binds an import of a component to a provider or another component. `uses` is the short form.
    #[serde(default)]
    pub(super) link: Vec<RawLink>,
    /// Routes HTTP requests to a component.
    #[serde(default)]
    pub(super) http: Vec<RawRoute>,
    /// Gives each site one address, which follows a working gateway, and a certificate for it.
    pub(super) gateway: Option<Spanned<RawGateway>>,
    /// Delivers messages to a component.
    #[serde(default)]
    pub(super) subscribe: Vec<RawSubscription>,
    /// Forwards messages between the mesh and an external broker.
    #[serde(default)]
    pub(super) bridge: Vec<RawBridge>,
    /// Calls a component on a schedule.
    #[serde(default)]
    pub(super) timer: Vec<RawTimer>,
    /// The checks that a new version must pass before it reaches all nodes.
    #[serde(default)]
    pub(super) update: RawUpdate,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "{ default = \"VALUE\" } or { required = true }")]
pub(super) struct RawSiteValue {
    /// The value at the sites that set none.
    pub(super) default: Option<Text>,
    /// Whether every site must set it, instead of having a default.
    #[serde(default)]
    pub(super) required: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawGateway {
    /// The labels of the gateways that take part. Default: all gateways.
    #[serde(default)]
    #[schemars(schema_with = "schema::selector")]
    pub(super) on: RawSelector,
    /// The floating IPv4 address, such as "192.168.1.10" or `{ from_site = "NAME" }`.
    #[schemars(default, schema_with = "schema::text_or_site_value")]
    pub(super) address: Option<Spanned<toml::Value>>,
    /// The host name that devices use, such as "{site}.shops.internal".
    #[schemars(default, schema_with = "schema::text_or_site_value")]
    pub(super) name: Option<Spanned<toml::Value>>,
    /// Serves HTTPS, with a certificate from the mesh's root.
    #[serde(default)]
    pub(super) https: bool,
    /// The port. Default: 443 for HTTPS, and otherwise 80.
    #[schemars(range(min = 1))]
    pub(super) port: Option<Spanned<u16>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawComponent {
    /// The component's file, relative to the manifest, or its `oci://` or `https://` address. Optional with `source`.
    pub(super) wasm: Option<Text>,
    /// The folder from which the component is built.
    pub(super) source: Option<Text>,
    /// A command that builds it, instead of the language's toolchain.
    pub(super) build: Option<Text>,
    /// Components that supply imports which nodes don't provide.
    #[serde(default)]
    pub(super) adapters: Vec<Text>,
    /// A folder that the component may read as `/`.
    pub(super) files: Option<Text>,
    /// The providers and components that it may call.
    #[serde(default)]
    pub(super) uses: Vec<Text>,
    /// The number of nodes that run it: a number, "all", or a range such as "1..8". Default: 1.
    #[schemars(default, schema_with = "schema::component_replicas")]
    pub(super) replicas: Option<Spanned<toml::Value>>,
    /// The autoscaling settings for a range of replicas.
    pub(super) scaling: Option<Spanned<RawScaling>>,
    /// A label whose value should differ between the replicas' nodes.
    pub(super) spread: Option<Text>,
    /// The labels that a node needs in order to run it.
    #[serde(default)]
    #[schemars(schema_with = "schema::selector")]
    pub(super) on: RawSelector,
    /// A label, usually "cell": each of its values gets an independent instance.
    pub(super) per: Option<Text>,
    /// Keeps its `wasi:cli/run` running, and restarts it when it ends.
    #[serde(default)]
    pub(super) service: bool,
    /// Configuration values: text, `{ from_site = "NAME" }`, `{ from_node = "NAME" }` or `{ from_label = "NAME" }`.
    #[serde(default)]
    #[schemars(schema_with = "schema::config")]
    pub(super) config: BTreeMap<Text, Spanned<toml::Value>>,
    /// Secrets that the node provides: `{ from_node = "NAME" }`. Add others with `wattle secret put`.
    #[serde(default)]
    #[schemars(schema_with = "schema::secrets")]
    pub(super) secrets: BTreeMap<Text, Spanned<toml::Value>>,
    /// The resources that it may use.
    #[serde(default)]
    pub(super) limits: RawLimits,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawScaling {
    /// The target load of a replica, in percent of `limits.concurrency`. Default: "70%".
    #[schemars(default, schema_with = "schema::percentage")]
    pub(super) target: Option<Spanned<toml::Value>>,
    /// The time for which the load must be low before a replica is stopped. Default: "5min".
    pub(super) cooldown: Option<Text>,
}

#[derive(Deserialize, JsonSchema, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RawLimits {
    /// The memory of one instance. Default: "64MiB".
    pub(super) memory: Option<Text>,
    /// The timeout of one call. Default: "30s".
    pub(super) time: Option<Text>,
    /// The number of concurrent calls on one node. Default and maximum: 256.
    #[schemars(range(min = 1))]
    pub(super) concurrency: Option<Spanned<u32>>,
    /// The number of calls that one instance may serve. Default: 1.
    #[schemars(range(min = 1))]
    pub(super) reuse: Option<Spanned<u32>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawProvider {
    /// The interface that it provides.
    #[schemars(schema_with = "schema::contract")]
    pub(super) contract: Text,
    /// Its implementation, such as "redis", "postgres", "s3" or "mqtt". Default: "embedded".
    pub(super) backend: Option<Text>,
    /// A signed program that serves it, instead of a backend.
    pub(super) process: Option<Text>,
    /// For SQL: the folder of the migrations, relative to the manifest.
    // Only the command line writes the other form, a table with the signed files.
    #[schemars(with = "Option<String>")]
    pub(super) migrations: Option<Spanned<toml::Value>>,
    /// The settings of the backend or process.
    #[serde(default)]
    #[schemars(schema_with = "schema::settings")]
    pub(super) settings: BTreeMap<Text, Spanned<toml::Value>>,
    /// Secret settings that the node provides: `{ from_node = "NAME" }`.
    #[serde(default)]
    #[schemars(schema_with = "schema::secrets")]
    pub(super) secrets: BTreeMap<Text, Spanned<toml::Value>>,
    /// The labels that a node needs in order to serve it.
    #[serde(default)]
    #[schemars(schema_with = "schema::selector")]
    pub(super) on: RawSelector,
    /// A label, usually "cell": each of its values gets an independent instance.
    pub(super) per: Option<Text>,
    /// For outgoing HTTP and sockets: the hosts that may be reached, such as "db.example:5432".
    #[schemars(default, schema_with = "schema::hosts")]
    pub(super) hosts: Option<Spanned<Vec<Spanned<toml::Value>>>>,
    /// For messaging: patterns of the subjects that may be published. ">" matches all.
    pub(super) subjects: Option<Spanned<Vec<Text>>>,
    /// For messaging: an SQL provider with whose transactions durable messages commit.
    pub(super) outbox: Option<Text>,
    /// For messaging: how long an unhandled durable message is kept, such as "30d", or "until-handled".
    pub(super) keep: Option<Text>,
    /// For messaging: how long a handled durable message stays, such as "30d", or "none". Default: "7d".
    pub(super) retain: Option<Text>,
    /// For messaging: the number of messages that may wait on each node.
    pub(super) max_messages: Option<Spanned<u32>>,
    /// For messaging: their total size, such as "1GiB".
    pub(super) max_size: Option<Text>,
    /// The number of nodes that hold the store's data, or "all" for an each-side store.
    #[schemars(default, schema_with = "schema::store_replicas")]
    pub(super) replicas: Option<Spanned<toml::Value>>,
    /// The side of a network partition that may use the store. Default: "majority".
    #[schemars(extend("enum" = ["majority", "each-side"]))]
    pub(super) during_partition: Option<Text>,
    /// A label whose value should differ between the replicas' nodes.
    pub(super) spread: Option<Text>,
    /// For an even number of replicas: the labels of a node that gets one more vote.
    #[schemars(default, schema_with = "schema::selector")]
    pub(super) tiebreaker: Option<Spanned<RawSelector>>,
    /// The labels of the nodes that may change an embedded store. Default: all nodes.
    #[schemars(default, schema_with = "schema::selector")]
    pub(super) writers: Option<Spanned<RawSelector>>,
    /// Whether bundles bring a copy of an offline site's store to its office.
    pub(super) office_copy: Option<Spanned<bool>>,
    /// Keeps the earlier states of an embedded store, for `--at`.
    pub(super) history: Option<RawHistory>,
    /// Gives other nodes a read-only copy of an embedded SQL store.
    pub(super) copies: Option<RawCopies>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawHistory {
    /// The time for which a state stays restorable. Default: 30d.
    pub(super) keep: Option<Text>,
    /// The labels of the nodes that keep the history.
    #[schemars(schema_with = "schema::selector")]
    pub(super) on: Spanned<RawSelector>,
    /// An external blob provider of this app, in which those nodes keep it instead of on their disks.
    pub(super) to: Option<Text>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawCopies {
    /// The labels of the nodes that read their own copy.
    #[schemars(schema_with = "schema::selector")]
    pub(super) on: Spanned<RawSelector>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawLink {
    /// The component that imports.
    pub(super) from: Text,
    /// The import: `namespace:package` or `namespace:package/interface`.
    #[schemars(schema_with = "schema::contract")]
    pub(super) contract: Text,
    /// The component or provider that serves it.
    pub(super) to: Text,
    /// Distinguishes several links of one import.
    pub(super) name: Option<Text>,
    /// This link's share of the calls, or 0 for a standby. Default: 1.
    pub(super) weight: Option<Spanned<u32>>,
    /// The labels that the called node must have.
    #[serde(default)]
    pub(super) require: BTreeMap<Text, Text>,
    /// The labels of the nodes that are called first.
    #[serde(default)]
    pub(super) prefer: BTreeMap<Text, Text>,
    /// The functions that may run more than once for one call.
    #[serde(default)]
    pub(super) idempotent: Vec<Text>,
    /// The time after which an idempotent call is also sent to a second node.
    pub(super) hedge: Option<Text>,
    /// Grants only these functions.
    pub(super) functions: Option<Spanned<Vec<Text>>>,
    /// Grants only these key-value buckets.
    pub(super) buckets: Option<Spanned<Vec<Text>>>,
    /// Grants only keys with these prefixes.
    pub(super) keys: Option<Spanned<Vec<Text>>>,
    /// Grants only these hosts.
    #[schemars(default, schema_with = "schema::hosts")]
    pub(super) hosts: Option<Spanned<Vec<Spanned<toml::Value>>>>,
    /// Grants only these HTTP methods.
    pub(super) methods: Option<Spanned<Vec<Text>>>,
    /// Grants only subjects that match these patterns.
    pub(super) subjects: Option<Spanned<Vec<Text>>>,
    /// Grants only these SQL databases.
    pub(super) databases: Option<Spanned<Vec<Text>>>,
    /// Grants only these blob containers.
    pub(super) containers: Option<Spanned<Vec<Text>>>,
    /// Limits the rate of calls.
    #[schemars(range(min = 1))]
    pub(super) calls_per_second: Option<Spanned<u32>>,
    /// Limits the data rate, such as "1MiB".
    pub(super) bytes_per_second: Option<Text>,
    /// Limits the size of one call, such as "64KiB".
    pub(super) bytes_per_call: Option<Text>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRoute {
    /// The component that serves the route.
    pub(super) component: Text,
    /// The host name, such as "shop.example" or "*.example". Default: any.
    pub(super) host: Option<Text>,
    /// This path and all below it. Default: "/".
    pub(super) path: Option<Text>,
    /// One exact path instead, in which `:name` matches any segment.
    pub(super) pattern: Option<Text>,
    /// The web pages that may open a WebSocket, such as "https://shop.example". Default: any.
    pub(super) origins: Option<Spanned<Vec<Text>>>,
    /// The labels of the nodes that serve the route. Default: all.
    #[serde(default)]
    #[schemars(schema_with = "schema::selector")]
    pub(super) on: RawSelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawSubscription {
    /// The component that handles the messages.
    pub(super) component: Text,
    /// The provider of an external broker that delivers them. Default: the mesh.
    pub(super) from: Option<Text>,
    /// Patterns of the subjects, such as "orders.>".
    pub(super) subjects: Spanned<Vec<Text>>,
    /// Each group gets every message once. Default: the app's name.
    pub(super) group: Option<Text>,
    /// An SQL provider that records the handled messages, so that each takes effect once.
    pub(super) inbox: Option<Text>,
    /// The number of failures after which a durable message is parked. Default: the node's, 16.
    #[schemars(range(min = 1, max = crate::record::Retries::MAX_ATTEMPTS))]
    pub(super) attempts: Option<Spanned<u32>>,
    /// The delay after the first failure, which doubles with each further one. Default: "200ms".
    pub(super) backoff: Option<Text>,
    /// The longest delay between two attempts. Default: "60s".
    pub(super) max_backoff: Option<Text>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawBridge {
    /// The provider of the broker whose messages go to the mesh.
    pub(super) from: Option<Text>,
    /// The provider of the broker that gets the mesh's messages.
    pub(super) to: Option<Text>,
    /// Patterns of the subjects that are forwarded.
    pub(super) subjects: Spanned<Vec<Text>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTimer {
    /// The component that is called.
    pub(super) component: Text,
    /// The name that is passed to it. Default: the component's name.
    pub(super) name: Option<Text>,
    /// An interval, such as "15min".
    pub(super) every: Option<Text>,
    /// A schedule instead, as in crontab: "0 3 * * 1-5".
    pub(super) cron: Option<Text>,
    /// The time zone of `cron`, such as "Europe/Berlin". Default: "UTC".
    #[schemars(default, schema_with = "schema::text_or_site_value")]
    pub(super) zone: Option<Spanned<toml::Value>>,
    /// The side of a network partition that runs it. Default: "each-side".
    #[schemars(extend("enum" = ["each-side", "majority"]))]
    pub(super) during_partition: Option<Text>,
    /// Whether the last missed run is made up for. Default: "last".
    #[schemars(extend("enum" = ["last", "none"]))]
    pub(super) catch_up: Option<Text>,
}

#[derive(Deserialize, JsonSchema, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RawUpdate {
    /// The time for which a component must run on a node to count as healthy. Default: "500ms".
    pub(super) healthy_after: Option<Text>,
    /// The time within which it must be healthy on all nodes. Default: "10min".
    pub(super) deadline: Option<Text>,
    /// A path of the app whose response must have a status below 400.
    pub(super) probe: Option<Text>,
    /// The share of calls that may fail, whether or not the previous version fails too. Default: no fixed limit.
    pub(super) max_errors: Option<Text>,
    /// The share of nodes in the first wave, such as "10%". Default: one node.
    pub(super) canary: Option<Text>,
    /// Whether a failed update is rolled back, or only stopped. Default: "auto".
    #[schemars(extend("enum" = ["auto", "manual"]))]
    pub(super) revert: Option<Text>,
    /// The labels of the sites or nodes that try a new version before all others.
    #[serde(default)]
    #[schemars(schema_with = "schema::selector")]
    pub(super) first: RawSelector,
    /// The time for which those sites must run it before the others begin, such as "1d".
    pub(super) pilot_time: Option<Text>,
    /// The number of calls that must succeed at each of those sites before the others begin.
    pub(super) pilot_successes: Option<Spanned<u32>>,
    /// The hours in which a site switches to a new version. Default: any time.
    pub(super) window: Option<RawWindow>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawWindow {
    /// The times at which it opens, as in crontab: "0 2 * * *".
    pub(super) cron: Text,
    /// The time for which it stays open, such as "3h".
    #[serde(rename = "for")]
    pub(super) open_for: Text,
    /// The time zone of `cron`, such as "Europe/Berlin". Default: each site's own, `{ from_site = "zone" }`.
    #[schemars(default, schema_with = "schema::window_zone")]
    pub(super) zone: Option<Spanned<toml::Value>>,
    /// The time after which a site stops waiting for it, such as "7d". Default: never.
    pub(super) latest: Option<Text>,
}
