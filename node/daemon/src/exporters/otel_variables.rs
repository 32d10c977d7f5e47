//! OpenTelemetry's `OTEL_*` environment variables, and their copy in the data folder.
//!
//! A service does not inherit the environment of `wattle up -d`, so that command saves the variables for it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result};
use wattle_node_local::data_dir::replace_file;

/// The variables by name, without empty ones. It is not `Debug`, since headers hold tokens.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct OtelVariables(pub(super) BTreeMap<String, String>);

impl OtelVariables {
    /// The copy in the data folder, which only its owner can read.
    pub const FILE: &str = "otel-variables.json";

    /// The variable with the collector's base URL.
    pub const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";

    /// The variables of this process, or else the saved ones. The two are never mixed: a saved token must not go to
    /// another collector.
    pub fn load(data: &Path) -> Result<Self> {
        match Self::of_environment().filter(|own| !own.0.is_empty()) {
            Some(own) => Ok(own),
            None => Self::saved(data),
        }
    }

    /// The variables of this process; `None` if it has not even an empty one.
    pub fn of_environment() -> Option<Self> {
        Self::of(std::env::vars_os())
    }

    /// The names of this process's variables, including empty ones.
    pub fn names_in_environment() -> impl Iterator<Item = OsString> {
        std::env::vars_os().map(|(name, _)| name).filter(is_otel)
    }

    pub(super) fn of(environment: impl Iterator<Item = (OsString, OsString)>) -> Option<Self> {
        let mut all = environment.filter(|(name, _)| is_otel(name)).peekable();
        all.peek()?;
        let set = all.filter_map(|(name, value)| {
            let (name, value) = (name.to_string_lossy(), value.to_string_lossy());
            let value = Some(value.trim()).filter(|value| !value.is_empty())?;
            // The node may run in another working directory.
            let is_path = name.ends_with("_CERTIFICATE") || name.ends_with("_CLIENT_KEY");
            let path = is_path.then(|| std::path::absolute(value).ok()).flatten();
            let value = path.map_or_else(|| value.into(), |path| path.display().to_string());
            Some((name.into_owned(), value))
        });
        Some(Self(set.collect()))
    }

    /// The variables that are saved in the data folder; empty if there is no such file.
    pub fn saved(data: &Path) -> Result<Self> {
        let path = data.join(Self::FILE);
        let text = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            text => text.with_context(|| format!("can't read {}", path.display()))?,
        };
        // The parser's error may quote a token.
        let saved = serde_json::from_slice(&text).ok().map(Self);
        saved.with_context(|| format!("{} is damaged: delete it", path.display()))
    }

    /// Replaces the saved variables.
    pub fn save(&self, data: &Path) -> Result<()> {
        replace_file(&data.join(Self::FILE), &serde_json::to_vec_pretty(&self.0)?)
    }

    /// The value of the variable `name`, if it is set.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }
}

fn is_otel(name: &OsString) -> bool {
    name.as_encoded_bytes().starts_with(b"OTEL_")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn variables_are_saved_privately_without_empty_ones_and_with_absolute_paths() {
        let of = |all: &[(&str, &str)]| {
            OtelVariables::of(all.iter().map(|(name, value)| (name.into(), value.into())))
        };
        assert!(of(&[("HOME", "/root")]).is_none());
        assert!(of(&[("OTEL_SERVICE_NAME", " ")]).unwrap().0.is_empty());

        let certificate = "OTEL_EXPORTER_OTLP_LOGS_CLIENT_CERTIFICATE";
        let variables = of(&[(certificate, "node.crt"), ("OTEL_SERVICE_NAME", "shop")]).unwrap();
        assert!(Path::new(variables.get(certificate).unwrap()).is_absolute());
        let data = tempfile::tempdir().unwrap();
        assert!(OtelVariables::saved(data.path()).unwrap().0.is_empty());
        variables.save(data.path()).unwrap();
        assert!(OtelVariables::saved(data.path()).unwrap() == variables);
        let file = std::fs::metadata(data.path().join(OtelVariables::FILE)).unwrap();
        assert_eq!(file.permissions().mode() & 0o077, 0);
    }
}
