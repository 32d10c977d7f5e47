//! The node's HTTP proxy: from its settings, from `HTTPS_PROXY` and `NO_PROXY`, or from their copy in the data folder.
//!
//! A service does not inherit the environment of `wattle up -d`, so that command saves the variables for it.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use wattle_contracts::redact::REDACTED;
use wattle_mesh_net::Proxy;
use wattle_node_local::data_dir::replace_file;

use crate::settings::{OFF, Said};

/// `HTTPS_PROXY` and `NO_PROXY`; empty if they are not set. It is not `Debug`, since the URL may have a password.
#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProxyVariables {
    url: String,
    bypass: String,
}

impl ProxyVariables {
    /// The copy in the data folder, which only its owner can read.
    pub(super) const FILE: &str = "proxy-variables.json";

    /// The variables of this process if it has `HTTPS_PROXY`, even an empty one, or else the saved ones.
    pub(super) fn load(data: &Path) -> Result<Self> {
        match variable("HTTPS_PROXY") {
            Some(url) => Ok(Self { url, bypass: variable("NO_PROXY").unwrap_or_default() }),
            None => Self::saved(data),
        }
    }

    /// The variables that are saved in the data folder.
    pub(super) fn saved(data: &Path) -> Result<Self> {
        let path = data.join(Self::FILE);
        let text = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            text => text.with_context(|| format!("can't read {}", path.display()))?,
        };
        // The parser's error may quote the password.
        let saved = serde_json::from_slice(&text).ok();
        saved.with_context(|| format!("{} is damaged: delete it", path.display()))
    }

    /// Replaces the saved variables.
    pub(super) fn save(&self, data: &Path) -> Result<()> {
        let path = data.join(Self::FILE);
        if *self == Self::default() && !path.exists() {
            return Ok(());
        }
        replace_file(&path, &serde_json::to_vec_pretty(self)?)
    }

    /// The proxy, given the settings `proxy` and `proxy-bypass`, and a warning if `HTTPS_PROXY` is ignored. That
    /// variable may be meant for other programs, so an unusable one is no error.
    pub(super) fn resolve(
        &self,
        url: Option<&str>,
        bypass: Option<&str>,
    ) -> Result<(Option<Proxy>, Option<String>)> {
        let bypass = bypass.unwrap_or(&self.bypass);
        Ok(match url {
            Some(OFF) => (None, None),
            Some(url) => (Some(Proxy::new(url, bypass).context("can't use --proxy")?), None),
            None if self.url.is_empty() => (None, None),
            None => match Proxy::new(&self.url, bypass) {
                Ok(proxy) => (Some(proxy), None),
                Err(why) => (None, Some(format!("ignoring HTTPS_PROXY: {why}"))),
            },
        })
    }

    /// The value that the variables give the setting `name`, and its source, for display.
    pub(super) fn default_of(&self, name: &str) -> Option<(String, String)> {
        let (value, variable) = match name {
            "proxy" if Proxy::new(&self.url, "").is_ok() => (hide_login(&self.url), "HTTPS_PROXY"),
            "proxy-bypass" if !self.bypass.is_empty() => (self.bypass.clone(), "NO_PROXY"),
            _ => return None,
        };
        Some((value, format!("environment, {variable}")))
    }
}

/// The values of the setting `name`, for display.
pub(super) fn without_login(name: &str, values: &Said) -> Said {
    let shown = |value: &String| if name == "proxy" { hide_login(value) } else { value.clone() };
    values.iter().map(shown).collect()
}

/// The URL need not be valid.
fn hide_login(url: &str) -> String {
    url.rsplit_once('@').map_or_else(|| url.into(), |(_, host)| format!("http://{REDACTED}@{host}"))
}

/// The value of a variable, which may also be spelled in lower case.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name).or_else(|| std::env::var_os(name.to_lowercase()))?;
    Some(value.to_string_lossy().trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_precedes_the_variable_and_only_an_invalid_setting_is_an_error() {
        let resolve = |variable: &str, setting: Option<&str>| {
            let variables = ProxyVariables { url: variable.into(), bypass: String::new() };
            let (proxy, warning) = variables.resolve(setting, None)?;
            anyhow::Ok(proxy.map(|proxy| proxy.to_string()).or(warning))
        };
        assert_eq!(resolve("", None).unwrap(), None);
        assert_eq!(resolve("http://a:1", None).unwrap(), Some("a:1".into()));
        assert_eq!(resolve("http://a:1", Some("b:2")).unwrap(), Some("b:2".into()));
        assert_eq!(resolve("http://a:1", Some(OFF)).unwrap(), None);
        for bad in ["socks5://ann:hunter2@a:1", "ann:hunter2/x@a:1"] {
            let warning = resolve(bad, None).unwrap().unwrap();
            assert!(warning.starts_with("ignoring HTTPS_PROXY"), "{warning}");
            let shown =
                [warning, format!("{:#}", resolve("", Some(bad)).unwrap_err()), hide_login(bad)];
            assert!(!shown.concat().contains("hunter2"), "{shown:?}");
        }
    }
}
