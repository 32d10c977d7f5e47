//! Parses a component's configuration values and secrets, both literal ones and those that come from its node.

use std::collections::BTreeMap;

use toml::Value;

use super::parse::{label, parsed};
use super::position::{ManifestError, Text};
use super::raw::RawComponent;
use super::spanned::Spanned;
use super::write::quoted;
use super::{site, with_hint};
use crate::id::{ConfigName, NodeValueName};
use crate::record::{ConfigRecord, FromNode};

/// The key that refers to a node value.
const FROM_NODE: &str = "from_node";

/// The key that refers to a label of the node.
const FROM_LABEL: &str = "from_label";

/// Parses a component's literal configuration and its references to node values.
pub(super) fn values(
    at: Text<'_>,
    raw: &RawComponent,
) -> Result<(BTreeMap<String, String>, FromNode), ManifestError> {
    let (mut config, mut from_node) = (BTreeMap::new(), FromNode::default());
    for (name, value) in &flattened(at, &raw.config)? {
        let known: ConfigName = parsed(at, name)?;
        match value.get_ref() {
            Value::String(text) => {
                ConfigRecord::check(text).map_err(|why| at.error(value.span(), why))?;
                config.insert(name.get_ref().clone(), text.clone());
            }
            Value::Table(_) if site::is_reference(value) => {}
            Value::Table(table) if table.len() == 1 && table.contains_key(FROM_LABEL) => {
                let key = table.get(FROM_LABEL).and_then(Value::as_str).unwrap_or_default();
                from_node.labels.insert(known, label(at, &Spanned::new(value.span(), key.into()))?);
            }
            Value::Table(_) => {
                from_node.config.insert(known, node_value(at, value)?);
            }
            other => {
                let message =
                    format!("invalid type: {} `{other}`, expected a string", other.type_str());
                return Err(at.error(value.span(), with_hint(&message)));
            }
        }
    }
    from_node.secrets = secrets(at, &raw.secrets)?;
    Ok((config, from_node))
}

/// Parses secrets, mapping each name to a node value.
pub(super) fn secrets(
    at: Text<'_>,
    raw: &BTreeMap<Spanned<String>, Spanned<Value>>,
) -> Result<BTreeMap<ConfigName, NodeValueName>, ManifestError> {
    let secret = |(name, value): (&Spanned<String>, &Spanned<Value>)| {
        if !value.get_ref().is_table() {
            let message = format!(
                "everybody in the mesh can read a manifest: refer to a value on the node with \
                 {{ {FROM_NODE} = \"NAME\" }}, or store the secret with wattle secret put"
            );
            return Err(at.error(value.span(), message));
        }
        Ok((parsed(at, name)?, node_value(at, value)?))
    };
    flattened(at, raw)?.iter().map(secret).collect()
}

type Entries = BTreeMap<Spanned<String>, Spanned<Value>>;

/// Joins the names that TOML has split at their dots: `env.MODE = "live"` means `"env.MODE" = "live"`.
pub(super) fn flattened(at: Text<'_>, raw: &Entries) -> Result<Entries, ManifestError> {
    // `from-node` and `from_file` are mistakes, not parts of a name.
    let is_source = |key: &String| key.len() > "from".len() && key.starts_with("from");
    let (mut flat, mut left) = (Entries::new(), Vec::from_iter(raw.clone()));
    while let Some((name, value)) = left.pop() {
        match value.get_ref() {
            Value::Table(table) if !table.is_empty() && !table.keys().any(is_source) => {
                left.extend(table.iter().map(|(key, inner)| {
                    let joined = Spanned::new(name.span(), format!("{}.{key}", name.get_ref()));
                    (joined, Spanned::new(value.span(), inner.clone()))
                }));
            }
            _ if flat.contains_key(&name) => {
                return Err(at.error(name.span(), format!("`{}` is set twice", name.get_ref())));
            }
            _ => _ = flat.insert(name, value),
        }
    }
    Ok(flat)
}

/// The name in `{ from_node = "NAME" }`.
fn node_value(at: Text<'_>, value: &Spanned<Value>) -> Result<NodeValueName, ManifestError> {
    let table = value.get_ref().as_table().filter(|table| table.len() == 1);
    let name = table.and_then(|table| table.get(FROM_NODE)).and_then(Value::as_str);
    let name = name.ok_or_else(|| {
        let message = format!(
            "expected a string, or the name of a node's value: {{ {FROM_NODE} = \"NAME\" }}, or in `config` that of a \
             label or a site's value: {{ {FROM_LABEL} = \"NAME\" }}, {{ from_site = \"NAME\" }}; if this is a name with a dot, put it in quotes"
        );
        at.error(value.span(), message)
    })?;
    name.parse().map_err(|error: crate::id::IdError| at.error(value.span(), error.to_string()))
}

/// Formats the lines `config = { … }` and `secrets = { … }`, omitting empty ones.
pub(super) fn lines(
    config: &BTreeMap<String, String>,
    from_node: &FromNode,
    from_site: &[(&ConfigName, &ConfigName)],
) -> impl Iterator<Item = String> {
    let plain = config.iter().map(|(name, value)| format!("{} = {}", quoted(name), quoted(value)));
    let labels = from_node.labels.iter().map(|(name, label)| {
        format!("{} = {{ {FROM_LABEL} = {} }}", quoted(name.as_str()), quoted(label))
    });
    let of_site = from_site
        .iter()
        .map(|(name, value)| format!("{} = {}", quoted(name.as_str()), site::reference(value)));
    let of_nodes = from_node.config.iter().map(of_node).chain(labels);
    let config = table("config", plain.chain(of_nodes).chain(of_site));
    config.into_iter().chain(secrets_line(&from_node.secrets))
}

/// Formats only the `secrets` line.
pub(super) fn secrets_line(secrets: &BTreeMap<ConfigName, NodeValueName>) -> Option<String> {
    table("secrets", secrets.iter().map(of_node))
}

fn of_node((name, value): (&ConfigName, &NodeValueName)) -> String {
    format!("{} = {{ {FROM_NODE} = {} }}", quoted(name.as_str()), quoted(value.as_str()))
}

pub(super) fn table(key: &str, pairs: impl Iterator<Item = String>) -> Option<String> {
    let pairs: Vec<String> = pairs.collect();
    (!pairs.is_empty()).then(|| format!("{key} = {{ {} }}", pairs.join(", ")))
}

#[cfg(test)]
mod tests {
    use crate::manifest::{Manifest, ManifestComponent};

    fn parse(values: &str) -> Result<ManifestComponent, String> {
        let text = format!("app = \"shop\"\n[component.till]\nwasm = \"till.wasm\"\n{values}\n");
        let manifest = Manifest::parse("app.toml", &text).map_err(|error| error.to_string())?;
        // The manifest survives a round trip.
        assert_eq!(
            Manifest::parse("app.toml", &manifest.to_string()).unwrap().to_string(),
            manifest.to_string()
        );
        Ok(manifest.components.into_values().next().unwrap())
    }

    #[test]
    fn a_value_is_inline_or_comes_from_the_node() {
        let till = parse(
            "config = { currency = \"EUR\", db-host = { from_node = \"shop.db-host\" } }\n\
             secrets.token = { from_node = \"token\" }",
        )
        .unwrap();
        assert_eq!((till.config.len(), &*till.config["currency"]), (1, "EUR"));
        let of_node = |name: &str| till.from_node.config[&name.parse().unwrap()].to_string();
        assert_eq!(of_node("db-host"), "shop.db-host");
        assert_eq!(till.from_node.secrets[&"token".parse().unwrap()].as_str(), "token");
    }

    #[test]
    fn a_name_with_dots_needs_no_quotes() {
        let quoted = parse(
            r#"config = { "env.MODE" = "live", "env.HOST" = { from_node = "host" }, "mail.from" = "a" }
            secrets = { "db.password" = { from_node = "db" } }"#,
        );
        let dotted = parse(
            r#"config = { env.MODE = "live", env.HOST = { from_node = "host" }, mail.from = "a" }
            secrets.db.password = { from_node = "db" }"#,
        );
        assert_eq!(dotted.unwrap(), quoted.unwrap());
        let twice = parse(r#"config = { env.A = "1", "env.A" = "2" }"#).unwrap_err();
        assert!(twice.contains("`env.A` is set twice"), "{twice}");
    }

    #[test]
    fn an_invalid_value_is_reported_with_its_position_and_a_hint() {
        for (values, place, part) in [
            ("config = { port = 8080 }", "4:19", "write it in quotes: \"8080\""),
            (
                "config = { a = { from_file = \"/etc/passwd\" } }",
                "4:16",
                "{ from_node = \"NAME\" }",
            ),
            ("config = { a = { from_node = \"/etc/passwd\" } }", "4:16", "it is not a path"),
            (
                "config = { a = { from_node = \"x\", or = \"y\" } }",
                "4:16",
                "{ from_node = \"NAME\" }",
            ),
            ("config = { a = { from_label = 1 } }", "4:16", "expected a label"),
            ("secrets = { a = { from_label = \"cell\" } }", "4:17", "in `config`"),
            ("secrets = { token = \"hush\" }", "4:21", "wattle secret put"),
        ] {
            let error = parse(values).unwrap_err();
            assert!(
                error.contains(part) && error.contains(&format!("app.toml:{place}: ")),
                "{error}"
            );
            assert!(!error.contains("hush"), "{error}");
        }
    }
}
