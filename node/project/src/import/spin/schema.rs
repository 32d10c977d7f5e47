//! The shape of `spin.toml`. Each `rest` has the keys that are not converted, so that they can be reported.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::{Table, Value};

type Rest = BTreeMap<String, Value>;

/// A manifest of version 2.
#[derive(Deserialize)]
pub(in crate::import) struct App {
    pub(super) application: Details,
    #[serde(default)]
    pub(super) variables: BTreeMap<String, Variable>,
    /// The triggers of each kind.
    #[serde(default, rename = "trigger")]
    pub(super) triggers: BTreeMap<String, Vec<Trigger>>,
    #[serde(default, rename = "component")]
    pub(super) components: BTreeMap<String, Component>,
    #[serde(flatten)]
    pub(super) rest: Rest,
}

#[derive(Deserialize)]
pub(super) struct Details {
    pub(super) name: String,
    #[serde(default)]
    pub(super) trigger: BTreeMap<String, TriggerDefaults>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct TriggerDefaults {
    #[serde(rename = "type")]
    kind: String,
    /// The path before each route.
    pub(super) base: String,
}

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Variable {
    pub(super) default: Option<String>,
    pub(super) secret: bool,
    #[serde(rename = "required")]
    _required: bool,
    #[serde(rename = "description")]
    _description: String,
}

#[derive(Deserialize)]
pub(super) struct Trigger {
    pub(super) id: Option<String>,
    /// A name, or the component itself.
    pub(super) component: Option<Value>,
    /// A pattern, or `{ private = true }`.
    pub(super) route: Option<Value>,
    pub(super) executor: Option<Value>,
    pub(super) dependencies: Option<Value>,
    pub(super) channel: Option<String>,
    pub(super) cron_expression: Option<String>,
    #[serde(flatten)]
    pub(super) rest: Rest,
}

#[derive(Deserialize)]
pub(super) struct Component {
    pub(super) source: Source,
    pub(super) build: Option<Build>,
    #[serde(default, alias = "config")]
    pub(super) variables: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) environment: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) files: Vec<Mount>,
    #[serde(default)]
    pub(super) exclude_files: Vec<String>,
    #[serde(default)]
    pub(super) allowed_outbound_hosts: Vec<String>,
    #[serde(default)]
    pub(super) allowed_http_hosts: Vec<String>,
    #[serde(default)]
    pub(super) key_value_stores: Vec<String>,
    #[serde(default)]
    pub(super) sqlite_databases: Vec<String>,
    #[serde(default)]
    pub(super) ai_models: Vec<String>,
    #[serde(default)]
    pub(super) dependencies: BTreeMap<String, Value>,
    #[serde(flatten)]
    pub(super) rest: Rest,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a path, { url, digest } or { registry, package, version }")]
pub(super) enum Source {
    Path(String),
    Url { url: String, digest: String },
    Package { registry: Option<String>, package: String, version: String },
}

#[derive(Deserialize)]
pub(super) struct Build {
    pub(super) command: Commands,
    pub(super) workdir: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a command, or a list of commands")]
pub(super) enum Commands {
    One(String),
    Several(Vec<String>),
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a pattern, or { source, destination }")]
pub(super) enum Mount {
    Pattern(String),
    Placement { source: String, destination: String },
}

/// A manifest of version 1: a list of components, each with its trigger, all of one kind.
#[derive(Deserialize)]
struct AppV1 {
    name: String,
    trigger: TriggerDefaults,
    #[serde(default)]
    variables: BTreeMap<String, Variable>,
    component: Vec<ComponentV1>,
}

#[derive(Deserialize)]
struct ComponentV1 {
    id: String,
    trigger: Trigger,
    #[serde(flatten)]
    settings: Table,
}

impl App {
    /// Reads either version. `table` is the parsed `text`, which is read again so that errors have a position.
    pub(in crate::import) fn parse(text: &str, table: &Table) -> Result<Self, toml::de::Error> {
        if table.contains_key("application") || !table.contains_key("name") {
            return toml::from_str(text);
        }
        let AppV1 { name, trigger, variables, component } = toml::from_str(text)?;
        let inline = |one: ComponentV1| Trigger {
            id: Some(one.id),
            component: Some(Value::Table(one.settings)),
            ..one.trigger
        };
        Ok(Self {
            triggers: [(trigger.kind.clone(), component.into_iter().map(inline).collect())].into(),
            application: Details { name, trigger: [(trigger.kind.clone(), trigger)].into() },
            variables,
            components: BTreeMap::new(),
            rest: Rest::new(),
        })
    }
}
