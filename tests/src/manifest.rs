//! Manifests: those of the examples and the guests, changed where a test needs it.

use std::path::{Path, PathBuf};

use crate::mesh::TestMesh;
use crate::paths;

/// The text of a manifest.
#[derive(Debug, Clone)]
pub struct ManifestText(String);

impl ManifestText {
    /// The unmodified manifest of an example, or of an app in `tests/guests/apps`.
    pub fn of_example(name: &str) -> Self {
        let mut path = paths::in_repository(&format!("tests/guests/apps/{name}.toml"));
        if !path.exists() {
            path = paths::in_repository(&format!("examples/{name}/app.toml"));
        }
        let text = std::fs::read_to_string(&path);
        let text = text.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        // Tests use the components that `cargo xtask guests` has built from these sources.
        let lines = text.split_inclusive('\n').filter(|line| !line.starts_with("source = "));
        Self(lines.collect())
    }

    /// A manifest of the test's own.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Replaces `from`, which must be present, with `to`.
    #[must_use]
    pub fn with(self, from: &str, to: &str) -> Self {
        assert!(self.0.contains(from), "there is no `{from}` in\n{}", self.0);
        Self(self.0.replacen(from, to, 1))
    }

    /// Appends `more`.
    #[must_use]
    pub fn and(self, more: &str) -> Self {
        Self(self.0 + more)
    }

    /// Renames the app to `name`.
    #[must_use]
    pub fn named(self, name: &str) -> Self {
        let old = self.0.lines().find(|line| line.starts_with("app = "));
        let old = old.expect("a manifest names its app").to_owned();
        self.with(&old, &format!("app = \"{name}\""))
    }

    /// Places the component or provider under `heading` on nodes whose label `name` is `node`.
    #[must_use]
    pub fn on(self, heading: &str, node: &str) -> Self {
        let heading = format!("[{heading}]");
        self.with(&heading, &format!("{heading}\non = {{ name = \"{node}\" }}"))
    }

    /// Restricts the first HTTP route to `host`.
    #[must_use]
    pub fn at_host(self, host: &str) -> Self {
        self.with("[[http]]", &format!("[[http]]\nhost = \"{host}\""))
    }

    /// An app whose component sends the body of a request back while it comes in.
    pub fn streamer() -> Self {
        Self::new(
            "app = \"streamer\"\n\n[component.streamer]\nwasm = \"streamer.wasm\"\n\n[[http]]\ncomponent = \"streamer\"\n",
        )
    }

    /// Writes it into the mesh's folder, with each guest signed by the mesh's publisher.
    pub async fn write(self, mesh: &TestMesh, file: &str) -> PathBuf {
        let mut text = String::new();
        for line in self.0.lines() {
            match invited_by(line) {
                Some(guest) => {
                    let signed = mesh.signed(&guest).await;
                    text.push_str(&format!("wasm = \"{}\"\n", signed.display()));
                }
                None => text.push_str(&format!("{line}\n")),
            }
        }
        mesh.write(file, text)
    }
}

/// The guest that a line names: `wasm = ".../counter.wasm"`.
fn invited_by(line: &str) -> Option<String> {
    let path = line.strip_prefix("wasm = \"")?.strip_suffix('"')?;
    Some(Path::new(path).file_stem()?.to_str()?.to_owned())
}
