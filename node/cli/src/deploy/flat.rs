//! Flattens a manifest into parts with text settings, which can be compared one by one.

use std::collections::BTreeMap;

use toml::{Table, Value};
use wattle_contracts::id::{Digest, LocalName};
use wattle_contracts::manifest::{Manifest, quoted};

/// The settings of each part of an app.
pub(super) type Parts = BTreeMap<String, BTreeMap<String, String>>;

/// The number of characters of a digest that are shown.
const SHOWN: usize = 12;

/// The parts of `manifest`, whose components have these digests. It parses the manifest's own text, so that no
/// setting is missed.
pub(super) fn flat(manifest: &Manifest, digest: impl Fn(&LocalName) -> Option<Digest>) -> Parts {
    let mut table = toml::from_str::<Table>(&manifest.to_string()).unwrap_or_default();
    let mut parts = Parts::new();
    for name in manifest.site.declared.keys() {
        let settings = settings(take(&mut table, "site", name.as_str()));
        parts.insert(format!("site value {name}"), settings);
    }
    for name in manifest.components.keys() {
        let mut settings = settings(take(&mut table, "component", name.as_str()));
        for elsewhere in ["wasm", "source", "build", "adapters", "files"] {
            settings.remove(elsewhere);
        }
        // The default of one replica is not serialized.
        settings.entry("replicas".into()).or_insert_with(|| "1".into());
        let code = digest(name).map(|digest| digest.hex().chars().take(SHOWN).collect());
        settings.extend(code.map(|code| ("code".to_string(), code)));
        parts.insert(format!("component {name}"), settings);
    }
    for (name, provider) in &manifest.providers {
        let mut written = take(&mut table, "provider", name.as_str());
        written.remove("migrations");
        let mut settings = settings(written);
        if let Some(signed) = provider.migrations.as_ref().and_then(|one| one.signed.as_ref()) {
            settings.insert("migrations".into(), signed.digest.hex().chars().take(SHOWN).collect());
            settings.extend(
                signed.files.iter().map(|(path, sum)| (format!("migration {path}"), sum.clone())),
            );
        }
        parts.insert(format!("provider {name}"), settings);
    }
    for link in list(&mut table, "link") {
        let mut settings = settings(link);
        let mut named = |name: &str| settings.remove(name).map(unquoted).unwrap_or_default();
        let (from, to, contract, name) =
            (named("from"), named("to"), named("contract"), named("name"));
        let name = if name.is_empty() { name } else { format!(", {name}") };
        add(&mut parts, format!("link {from} -> {to} ({contract}{name})"), settings);
    }
    for route in list(&mut table, "http") {
        let mut settings = settings(route);
        let mut named = |name: &str| settings.remove(name).map(unquoted).unwrap_or_default();
        let (host, path, pattern) = (named("host"), named("path"), named("pattern"));
        let paths = if pattern.is_empty() { path } else { format!("{pattern} (pattern)") };
        add(&mut parts, format!("route {host}{paths}"), settings);
    }
    if let Some(Value::Table(gateway)) = table.remove("gateway") {
        parts.insert("gateway".into(), settings(gateway));
    }
    if manifest.private {
        parts.insert("private subjects and routes".into(), Default::default());
    }
    for subscription in list(&mut table, "subscribe") {
        let mut settings = settings(subscription);
        let component = settings.remove("component").map(unquoted).unwrap_or_default();
        let group = settings.remove("group").map(|group| format!(" in group {}", unquoted(group)));
        add(
            &mut parts,
            format!("subscription of {component}{}", group.unwrap_or_default()),
            settings,
        );
    }
    for (at, bridge) in list(&mut table, "bridge").into_iter().enumerate() {
        parts.insert(format!("bridge {}", at + 1), settings(bridge));
    }
    for (spec, timer) in manifest.timers.iter().zip(list(&mut table, "timer")) {
        let mut settings = settings(timer);
        settings.remove("name");
        parts.insert(format!("timer {}", spec.name), settings);
    }
    parts
}

/// Adds a part under a unique name, so that it hides no change of another part with the same name.
fn add(parts: &mut Parts, name: String, settings: BTreeMap<String, String>) {
    let (mut unique, mut count) = (name.clone(), 1);
    while parts.contains_key(&unique) {
        count += 1;
        unique = format!("{name} ({count})");
    }
    parts.insert(unique, settings);
}

fn take(table: &mut Table, kind: &str, name: &str) -> Table {
    let found = table.get_mut(kind).and_then(Value::as_table_mut);
    match found.and_then(|all| all.remove(name)) {
        Some(Value::Table(table)) => table,
        _ => Table::new(),
    }
}

fn list(table: &mut Table, kind: &str) -> Vec<Table> {
    let Some(Value::Array(all)) = table.remove(kind) else { return Vec::new() };
    let tables = all.into_iter().filter_map(|one| match one {
        Value::Table(table) => Some(table),
        _ => None,
    });
    tables.collect()
}

/// Flattens a table into dotted names, such as `limits.memory`.
fn settings(table: Table) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::new();
    for (name, value) in table {
        match value {
            Value::Table(inner) if !inner.contains_key("from_site") => {
                let inner = self::settings(inner).into_iter();
                settings.extend(inner.map(|(below, value)| (format!("{name}.{below}"), value)));
            }
            value => _ = settings.insert(name, text(&value)),
        }
    }
    settings
}

/// A value as it is written in the manifest.
fn text(value: &Value) -> String {
    match value {
        Value::String(text) => quoted(text),
        Value::Integer(number) => number.to_string(),
        Value::Float(number) => number.to_string(),
        Value::Boolean(is) => is.to_string(),
        Value::Datetime(time) => time.to_string(),
        Value::Array(all) => format!("[{}]", all.iter().map(text).collect::<Vec<_>>().join(", ")),
        Value::Table(table) => {
            let pairs = table.iter().map(|(key, value)| format!("{key} = {}", text(value)));
            format!("{{ {} }}", pairs.collect::<Vec<_>>().join(", "))
        }
    }
}

fn unquoted(text: String) -> String {
    text.trim_matches('"').to_owned()
}
