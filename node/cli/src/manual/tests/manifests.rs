//! Checks the manifests of the documentation with the parser, and with the JSON Schema that editors use.
//!
//! A block marked `toml` is a manifest. Other TOML has a second word, as in `toml scenario`.

use boon::{Compiler, SchemaIndex, Schemas};
use toml::{Table, Value};
use wattle_contracts::manifest::{Manifest, json_schema};

use super::{code_blocks, files, pages};

struct Validator {
    schemas: Schemas,
    index: SchemaIndex,
}

impl Validator {
    fn new() -> Self {
        let mut schemas = Schemas::new();
        let mut compiler = Compiler::new();
        compiler
            .add_resource("urn:manifest", serde_json::from_str(&json_schema()).unwrap())
            .unwrap();
        let index = compiler.compile("urn:manifest", &mut schemas).unwrap();
        Self { schemas, index }
    }

    fn validate(&self, manifest: &Table) -> Result<(), String> {
        let json = serde_json::to_value(manifest).unwrap();
        self.schemas.validate(&json, self.index).map_err(|error| error.to_string())
    }
}

fn parse(manifest: &Table) -> Result<(), String> {
    Manifest::parse("app.toml", &manifest.to_string()).map(drop).map_err(|error| error.to_string())
}

/// Adds what an excerpt leaves out: the app's name, the components that it refers to, and their files. A manifest that
/// names its app must be whole.
fn completed(text: &str) -> Result<Table, String> {
    let mut manifest: Table = text.parse().map_err(|error: toml::de::Error| error.to_string())?;
    if manifest.contains_key("app") {
        return Ok(manifest);
    }

    let mut names = vec![Value::from("any")];
    for (list, key) in [
        ("link", "from"),
        ("link", "to"),
        ("http", "component"),
        ("subscribe", "component"),
        ("timer", "component"),
    ] {
        let entries = manifest.get(list).and_then(Value::as_array).into_iter().flatten();
        names.extend(entries.filter_map(|entry| entry.get(key)).cloned());
    }
    let section = |name| manifest.get(name).and_then(Value::as_table).cloned().unwrap_or_default();
    let providers = section("provider");
    let mut components = section("component");
    names.extend(
        components
            .values()
            .filter_map(|component| component.get("uses")?.as_array())
            .flatten()
            .cloned(),
    );

    for name in names.iter().filter_map(Value::as_str).filter(|name| !providers.contains_key(*name))
    {
        components.entry(name).or_insert(Table::new().into());
    }
    for component in components.iter_mut().filter_map(|(_, component)| component.as_table_mut()) {
        component.entry("wasm").or_insert("any.wasm".into());
    }
    manifest.insert("app".into(), "excerpt".into());
    manifest.insert("component".into(), components.into());
    Ok(manifest)
}

#[test]
fn every_manifest_in_the_documentation_passes_the_parser_and_the_schema() {
    let mut manifests = files(&["examples", "node/project/templates"], "/app.toml");
    for (name, page) in pages() {
        for (language, block) in code_blocks(&page) {
            let has_parts = block.contains("[component.") || block.contains("[provider.");
            assert!(!language.is_empty() || !has_parts, "{name} has an unmarked manifest");
            if language == "toml" {
                manifests.push((name.clone(), block.into()));
            } else if language.starts_with("toml") {
                block.parse::<Table>().expect(&name);
            }
        }
    }
    println!("{} manifests", manifests.len());
    assert!(manifests.len() > 50, "only {} manifests were found", manifests.len());

    let validator = Validator::new();
    let mut errors = Vec::new();
    for (name, text) in manifests {
        let manifest = completed(&text.replace("{{name}}", "hello"));
        if let Err(why) =
            manifest.and_then(|manifest| parse(&manifest).and(validator.validate(&manifest)))
        {
            errors.push(format!("{name}: {why}"));
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn the_schema_and_the_parser_agree_on_values_with_several_forms() {
    let component = "[component.a]";
    let store = "[provider.a]\ncontract = 'wasi:keyvalue'";
    let timer = "[[timer]]\ncomponent = 'a'\nevery = '1h'";
    let validator = Validator::new();
    for (table, valid, invalid) in [
        (component, "replicas = 10000", "replicas = 10001"),
        (component, "replicas = '0 .. 8'", "replicas = '8'"),
        (component, "replicas = 'all'", "replica = 1"),
        (
            component,
            "replicas = '1..2'\nscaling.target = 100",
            "replicas = '1..2'\nscaling.target = 0",
        ),
        (component, "on.role = ['a', 'b']", "on.role = []"),
        (component, "config.env.MODE = 'live'", "config.tax = 19"),
        (component, "config.shop.from_label = 'cell'", "config.shop.from_label = 1"),
        (component, "config.shop.from_site = 'name'", "config.shop.from_site = 1"),
        ("[site]", "tax.default = '19'", "tax.default = 19"),
        (
            "site.plc.required = true\n[provider.a]\ncontract = 'wasi:sockets'",
            "hosts = ['a:1', { from_site = 'plc' }]",
            "hosts = [{ from_node = 'plc' }]",
        ),
        (component, "secrets.db.key.from_node = 'key'", "secrets.key = 'plain'"),
        (component, "limits.reuse = 1", "limits.reuse = 0"),
        ("[provider.a]", "contract = 'wasi:keyvalue@0.2.0-draft'", "backend = 'redis'"),
        (store, "replicas = 7", "replicas = 8"),
        (
            store,
            "replicas = 'all'\nduring_partition = 'each-side'",
            "replicas = 3\nduring_partition = 'both'",
        ),
        (
            store,
            "backend = 'redis'\nsettings.tls = true",
            "backend = 'redis'\nsettings.url = ['a']",
        ),
        (timer, "catch_up = 'none'", "catch_up = 'all'"),
        ("[update]", "revert = 'manual'", "revert = 'never'"),
    ] {
        let manifest = completed(&format!("{table}\n{valid}")).unwrap();
        assert_eq!(parse(&manifest).and(validator.validate(&manifest)), Ok(()), "{valid}");

        let manifest = completed(&format!("{table}\n{invalid}")).unwrap();
        assert!(parse(&manifest).is_err() && validator.validate(&manifest).is_err(), "{invalid}");
    }
}

#[test]
fn each_key_has_a_description_and_is_in_the_reference() {
    let (_, reference) = files(&["docs/reference/manifest.md"], ".md").remove(0);
    let code = reference.split('`').skip(1).step_by(2);
    let words: Vec<&str> =
        code.flat_map(|span| span.split(|c: char| !c.is_alphanumeric() && c != '_')).collect();

    let schema: serde_json::Value = serde_json::from_str(&json_schema()).unwrap();
    let mut left = vec![&schema];
    while let Some(schema) = left.pop() {
        left.extend(["items", "additionalProperties"].iter().filter_map(|key| schema.get(key)));
        for (key, value) in schema["properties"].as_object().into_iter().flatten() {
            assert!(value["description"].is_string(), "`{key}` has no description");
            assert!(words.contains(&key.as_str()), "`{key}` is not in the reference");
            left.push(value);
        }
    }
}
