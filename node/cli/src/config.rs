//! `wattle app config`.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::{Args, Subcommand};
use http::Method;
use wattle_contracts::id::{ComponentId, ConfigName};
use wattle_contracts::record::{ConfigKey, ConfigRecord, RecordBody, RecordKey};
use wattle_node_api::signing::Asked;
use wattle_node_api::{ChangeReply, ConfigInfo, ConfigReply, ConfigRequest, Names};

use super::NodeArgs;
use super::output::{changed, print, print_json, rfc3339, shown, table};

/// Maximum length of a value in a table, in characters.
const SHOWN: usize = 60;

#[derive(Subcommand)]
pub(super) enum ConfigVerb {
    /// Override a component's configuration values, without applying its app again.
    ///
    /// Each value is stored as a separate record. It takes precedence over the app's value of that name until it is
    /// removed with `wattle app config rm`. Calls in progress keep the old values.
    Put(Put),
    /// Remove overrides, so that the app's own values apply again.
    Rm(Rm),
    /// List configuration values and their sources.
    Ls(Ls),
}

#[derive(Args)]
pub(super) struct Put {
    /// The component: app/component.
    #[arg(value_name = "COMPONENT")]
    component: ComponentId,
    /// The values.
    #[arg(value_name = "KEY=VALUE", required = true, value_parser = pair)]
    values: Vec<(ConfigName, String)>,
    /// Accept a component that this node doesn't know yet.
    #[arg(long, alias = "ahead")]
    allow_unknown: bool,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(super) struct Rm {
    /// The component: app/component.
    #[arg(value_name = "COMPONENT")]
    component: ComponentId,
    /// The names of the values.
    #[arg(value_name = "KEY", required = true)]
    names: Vec<ConfigName>,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(super) struct Ls {
    /// Only this component. Default: all.
    #[arg(value_name = "COMPONENT")]
    component: Option<ComponentId>,
    #[command(flatten)]
    node: NodeArgs,
}

impl ConfigVerb {
    pub(super) async fn run(self) -> Result<()> {
        match self {
            Self::Put(Put { component, values, allow_unknown, node }) => {
                let values = values.into_iter().map(|(name, value)| (name, Some(value)));
                let reply = change(&node, &component, values.collect(), allow_unknown).await?;
                changed(&reply, "put value", node.json)
            }
            Self::Rm(Rm { component, names, node }) => {
                let values = names.into_iter().map(|name| (name, None));
                let reply = change(&node, &component, values.collect(), false).await?;
                changed(&reply, "removed value", node.json)
            }
            Self::Ls(verb) => verb.run().await,
        }
    }
}

async fn change(
    node: &NodeArgs,
    component: &ComponentId,
    values: BTreeMap<ConfigName, Option<String>>,
    ahead: bool,
) -> Result<ChangeReply> {
    let records = values.iter().map(|(name, value)| {
        let key = ConfigKey { component: component.clone(), name: name.clone() };
        let body = match value.clone() {
            Some(value) => RecordBody::Config(ConfigRecord { value }),
            None => RecordBody::Tombstone,
        };
        (RecordKey::Config(key), body)
    });
    let asked = Asked::records(records);
    let values = values.into_iter().map(|(name, value)| (name.to_string(), value)).collect();
    let (request, path) = (ConfigRequest { values, ahead }, format!("/v1/config/{component}"));
    Ok(node.client()?.declare(Method::PATCH, &path, &request, &asked).await?)
}

impl Ls {
    async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let mut reply: ConfigReply = client.get("/v1/config").await?;
        if let Some(wanted) = &self.component {
            reply.values.retain(|info| info.component == *wanted);
        }
        if self.node.json {
            return print_json(&reply);
        }
        if reply.values.is_empty() {
            return print("no configuration values\n");
        }
        let names = Names::known_to(&client).await?;
        let rows: Vec<_> = reply.values.iter().map(|info| row(info, &names)).collect();
        print(&table(["COMPONENT", "KEY", "VALUE", "SAID BY", "THROUGH", "AT"], &rows))
    }
}

fn row(info: &ConfigInfo, names: &Names) -> [String; 6] {
    let said_by = match &info.instead_of {
        Some(value) => format!("{}, not {}", info.origin, short(value)),
        None => info.origin.to_string(),
    };
    [
        info.component.to_string(),
        info.name.clone(),
        match (&info.from_node, &info.from_label, &info.from_site) {
            (Some(of), ..) => format!("value {of} of its node"),
            (None, Some(label), _) => format!("label {} of its node", shown(label)),
            (None, None, Some(of)) => format!("value {} of its site", shown(of)),
            (None, None, None) => short(&info.value),
        },
        said_by,
        names.short(info.writer),
        rfc3339(info.at),
    ]
}

/// A value on one line, truncated if it is long; `--json` shows all of it.
fn short(value: &str) -> String {
    let plain = !value.is_empty() && !value.contains(char::is_control) && value.trim() == value;
    let text = if plain { value.to_string() } else { format!("\"{}\"", shown(value)) };
    if text.chars().count() <= SHOWN {
        return text;
    }
    text.chars().take(SHOWN - 1).chain(['…']).collect()
}

fn pair(text: &str) -> Result<(ConfigName, String), String> {
    let (name, value) = text
        .split_once('=')
        .ok_or_else(|| format!("expected KEY=VALUE, but there is no `=` in `{text}`"))?;
    let name = name.parse::<ConfigName>().map_err(|error| error.to_string())?;
    Ok((name, value.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_is_split_at_its_first_equals_sign() {
        let (name, value) = pair("url=http://x/?a=b").unwrap();
        assert_eq!((name.as_str(), &*value), ("url", "http://x/?a=b"));
        assert_eq!(pair("empty=").unwrap().1, "");
        assert!(pair("none").unwrap_err().contains("KEY=VALUE"));
        assert!(pair("=x").unwrap_err().contains("it is empty"));
    }

    #[test]
    fn a_value_takes_one_short_line() {
        assert_eq!(short("plain text"), "plain text");
        assert_eq!(short(" a\nb"), r#"" a\nb""#);
        assert_eq!(short(""), "\"\"");
        let long = short(&"x".repeat(1000));
        assert!(long.chars().count() == SHOWN && long.ends_with('…'));
    }
}
