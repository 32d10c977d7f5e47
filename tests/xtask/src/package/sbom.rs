//! The software bill of materials (SBOM) of the program, in CycloneDX. It has no date, so that packages stay reproducible.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use crate::command;

/// Its place in a package, below `/usr`.
pub(super) const PATH: &str = "share/doc/wattle/sbom.cdx.json";

/// The SBOM of a build for `target` with the default features.
pub(super) fn of(target: &str) -> Result<String> {
    // `cargo metadata` would add the crates that only the features of tests need.
    let mut cargo = command::cargo();
    cargo.args([
        "tree",
        "--locked",
        "--package",
        "wattle-node",
        "--edges",
        "normal",
        "--target",
        target,
    ]);
    cargo.args(["--color", "never", "--prefix", "depth", "--format", "|{p}|{l}|"]);
    Ok(format!("{:#}\n", document(&command::read(&mut cargo)?)?))
}

/// A line of `cargo tree`.
struct Crate<'a> {
    depth: usize,
    name: &'a str,
    version: &'a str,
    license: &'a str,
    /// Whether it is from this repository. A crate of the same name on crates.io is another one.
    is_local: bool,
}

impl<'a> Crate<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split('|');
        let depth = fields.next()?.parse().ok()?;
        let (name, rest) = fields.next()?.split_once(" v")?;
        let version = rest.split(' ').next()?;
        Some(Self { depth, name, version, license: fields.next()?, is_local: rest.contains("(/") })
    }

    /// Its package URL, by which scanners look up advisories.
    fn url(&self) -> String {
        let kind = if self.is_local { "generic/wattle" } else { "cargo" };
        format!("pkg:{kind}/{}@{}", self.name, self.version.replace('+', "%2B"))
    }

    fn component(&self) -> Value {
        // Old crates write `MIT/Apache-2.0`, which is no SPDX expression.
        let expression = self.license.split('/').map(str::trim).collect::<Vec<_>>().join(" OR ");
        let license = (!expression.is_empty()).then(|| json!({ "expression": expression }));
        json!({
            "type": if self.depth == 0 { "application" } else { "library" },
            "bom-ref": self.url(),
            "name": self.name,
            "version": self.version,
            "purl": self.url(),
            "licenses": license.as_slice(),
        })
    }
}

fn document(tree: &str) -> Result<Value> {
    let mut components = BTreeMap::new();
    let mut dependencies = BTreeMap::<String, BTreeSet<String>>::new();
    let mut ancestors: Vec<String> = Vec::new();
    for line in tree.lines() {
        let found = Crate::parse(line).with_context(|| format!("cargo tree printed {line:?}"))?;
        components.insert(found.url(), found.component());
        dependencies.entry(found.url()).or_default();

        ancestors.truncate(found.depth);
        if let Some(parent) = ancestors.last() {
            dependencies.entry(parent.clone()).or_default().insert(found.url());
        }
        ancestors.push(found.url());
    }

    let program = ancestors
        .first()
        .and_then(|url| components.remove(url))
        .context("cargo tree printed nothing")?;
    let dependencies = dependencies.iter().map(|(url, on)| json!({ "ref": url, "dependsOn": on }));
    Ok(json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": { "component": program },
        "components": components.values().collect::<Vec<_>>(),
        "dependencies": dependencies.collect::<Vec<_>>(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_crate_is_listed_once_with_its_licence_and_dependencies() {
        let tree = "0|app v0.4.0 (/src/app)|Apache-2.0|\n\
                    1|a v1.0.0+c.2|MIT/Apache-2.0|\n\
                    2|b v2.0.0 (proc-macro)||\n\
                    1|b v2.0.0 (proc-macro)|| (*)\n";
        let sbom = document(tree).unwrap();

        assert_eq!(sbom["metadata"]["component"]["purl"], "pkg:generic/wattle/app@0.4.0");
        assert_eq!(sbom["components"].as_array().unwrap().len(), 2);
        assert_eq!(sbom["components"][0]["licenses"][0]["expression"], "MIT OR Apache-2.0");
        let both = json!(["pkg:cargo/a@1.0.0%2Bc.2", "pkg:cargo/b@2.0.0"]);
        assert_eq!(sbom["dependencies"][2]["dependsOn"], both);
    }
}
