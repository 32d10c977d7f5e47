//! The `change` table of an `[[app]]`, which derives another version from a manifest.

use toml::{Table, Value};
use wattle_contracts::id::Digest;
use wattle_contracts::manifest::as_toml;
use wattle_contracts::record::App;

/// The text of `manifest` with the keys of `change` replaced. Tables are merged, and other values are replaced.
pub(super) fn apply(manifest: &str, change: &Table) -> Result<String, toml::de::Error> {
    let mut table: Table = as_toml(manifest).parse()?;
    merge(&mut table, change);
    Ok(table.to_string())
}

/// Gives each component that `change` names its own digest, by which the simulator tells versions apart.
pub(super) fn mark_versions(app: &mut App, change: &Table) {
    for (name, spec) in &mut app.components {
        if let Some(changed) = change.get("component").and_then(|all| all.get(name.as_str())) {
            spec.digest = Digest::of(format!("{} {changed}", spec.digest).as_bytes());
        }
    }
}

fn merge(into: &mut Table, change: &Table) {
    for (key, value) in change {
        match (into.get_mut(key), value) {
            (Some(Value::Table(into)), Value::Table(change)) => merge(into, change),
            _ => _ = into.insert(key.clone(), value.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_replaces_only_the_keys_that_it_names() {
        let manifest =
            "app = \"a\"\n[component.web]\nreplicas = 2\nconfig = { x = \"1\", y = \"1\" }\n";
        let changed = apply(manifest, &"component.web.config.y = \"2\"".parse().unwrap()).unwrap();
        let expected = manifest.replace("y = \"1\"", "y = \"2\"");
        assert_eq!(changed.parse::<Table>().unwrap(), expected.parse::<Table>().unwrap());
    }
}
