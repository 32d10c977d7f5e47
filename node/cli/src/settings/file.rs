//! Reads a settings file.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow};
use toml_edit::{Document, Item, Value};
use wattle_contracts::manifest::{MAX_TEXT_FILE, Text, as_toml, decode};
use wattle_node_local::input::read_file;

use super::{Arity, OFF, Said, SettingSpec};

/// The settings of a file, with the position of each value.
#[derive(Debug)]
pub(crate) struct SettingsFile {
    path: PathBuf,
    text: String,
    settings: BTreeMap<String, (Said, Range<usize>)>,
}

impl SettingsFile {
    /// Reads a file. A missing file has no settings.
    pub(crate) fn read(path: &Path, known: &[SettingSpec]) -> Result<Self> {
        let bytes = match read_file(path, MAX_TEXT_FILE) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            bytes => bytes.with_context(|| format!("can't read {}", path.display()))?,
        };
        Self::parse(path, &bytes, known)
    }

    pub(super) fn parse(path: &Path, bytes: &[u8], known: &[SettingSpec]) -> Result<Self> {
        let name = path.display().to_string();
        let text = decode(&name, bytes)?;
        let toml = as_toml(&text);
        let at = Text { file: &name, text: &toml };
        let document = Document::parse(toml.as_ref())
            .map_err(|error| at.error(error.span().unwrap_or(0..0), error.message()))?;
        let mut settings = BTreeMap::new();
        for (name, item) in document.iter() {
            let span = || document.as_table().key(name).and_then(|key| key.span()).unwrap_or(0..0);
            let setting = known.iter().find(|setting| setting.name == name);
            let setting = setting.ok_or_else(|| at.error(span(), unknown(name, known)))?;
            let said = said(setting, item).map_err(|why| at.error(span(), why))?;
            let said = if setting.is_path {
                said.into_iter().map(|file| from_here(path, &file)).collect()
            } else {
                said
            };
            settings.insert(name.to_owned(), (said, span()));
        }
        Ok(Self { path: path.into(), text: toml.into_owned(), settings })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Said)> {
        self.settings.iter().map(|(name, (said, _))| (name.as_str(), said))
    }

    /// An error about the value of `name`, with its position.
    pub(crate) fn error(&self, name: &str, why: &str) -> anyhow::Error {
        let span = self.settings.get(name).map_or(0..0, |(_, span)| span.clone());
        let file = self.path.display().to_string();
        anyhow!(Text { file: &file, text: &self.text }.error(span, format!("{name}: {why}")))
    }
}

/// Resolves a relative path against the folder of the settings file.
fn from_here(settings: &Path, file: &str) -> String {
    match (file, settings.parent()) {
        (OFF, _) | (_, None) => file.into(),
        (_, Some(folder)) => folder.join(file).to_string_lossy().into_owned(),
    }
}

fn unknown(name: &str, known: &[SettingSpec]) -> String {
    let plain = name.trim_matches('-').replace('_', "-").to_lowercase();
    let likeness =
        |setting: &&SettingSpec| strsim::normalized_damerau_levenshtein(&setting.name, &plain);
    let nearest = known.iter().max_by(|a, b| likeness(a).total_cmp(&likeness(b)));
    match nearest.filter(|nearest| likeness(nearest) > 0.5) {
        Some(nearest) => format!("there is no setting `{name}`; did you mean `{}`?", nearest.name),
        None => format!(
            "there is no setting `{name}`; settings are named after the flags of wattle up \
             (wattle up --help)"
        ),
    }
}

/// The values of a setting as text.
fn said(setting: &SettingSpec, item: &Item) -> Result<Said, String> {
    let name = &setting.name;
    let scalar = |value: &Value| match value {
        Value::String(text) => Ok(text.value().clone()),
        Value::Integer(number) => Ok(number.value().to_string()),
        Value::Float(number) => Ok(number.value().to_string()),
        _ => Err(format!("{name}: expected text or a number, not {}", value.type_name())),
    };
    match (setting.kind, item) {
        (_, Item::Value(Value::String(text))) if text.value() == OFF && !keeps_off(name) => {
            Ok(Vec::new())
        }
        (Arity::Switch, Item::Value(Value::Boolean(on))) => {
            Ok(if *on.value() { vec!["true".into()] } else { Vec::new() })
        }
        (Arity::Switch, _) => Err(format!("{name}: expected true or false")),
        (Arity::One, Item::Value(value)) => scalar(value).map(|value| vec![value]),
        (Arity::Many, Item::Value(Value::Array(all))) => all.iter().map(scalar).collect(),
        (Arity::Many, item) if item.is_table_like() => {
            let pairs = item.as_table_like().into_iter().flat_map(|table| table.iter());
            let text = |(key, item): (&str, &Item)| {
                let value = item.as_value().ok_or_else(|| format!("{name}: {key} has no value"))?;
                Ok(format!("{key}={}", scalar(value)?))
            };
            pairs.map(text).collect()
        }
        (Arity::Many, Item::Value(value)) => scalar(value).map(|value| vec![value]),
        (Arity::One | Arity::Many, _) => {
            Err(format!("{name}: expected a value, not {}", item.type_name()))
        }
    }
}

/// Whether `off` is one of the setting's own values.
pub(crate) fn keeps_off(name: &str) -> bool {
    // The environment may name a collector or a proxy, too.
    ["host-directory", "otlp", "proxy"].contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Vec<(String, Said)>> {
        let setting = |name: &str, kind| SettingSpec {
            name: name.into(),
            kind,
            is_path: matches!(name, "https-cert" | "host-directory"),
        };
        let known = [
            setting("http", Arity::One),
            setting("drain", Arity::One),
            setting("label", Arity::Many),
            setting("no-mdns", Arity::Switch),
            setting("https-cert", Arity::One),
            setting("host-directory", Arity::One),
        ];
        let file = SettingsFile::parse(Path::new("/data/wattle.toml"), text.as_bytes(), &known)?;
        Ok(file.iter().map(|(name, said)| (name.to_owned(), said.clone())).collect())
    }

    #[test]
    fn a_setting_accepts_the_same_values_as_its_flag() {
        let said = |text: &str| parse(text).unwrap().remove(0).1.join(" ");
        for (text, expected) in [
            ("http = \"127.0.0.1:80\"", "127.0.0.1:80"),
            ("http = “127.0.0.1:80”", "127.0.0.1:80"),
            ("http = 'off'", ""),
            ("drain = 30", "30"),
            ("no-mdns = true", "true"),
            ("no-mdns = false", ""),
            ("no-mdns = 'off'", ""),
            ("label = 'a=b'", "a=b"),
            ("label = ['a=b', 'c=d']", "a=b c=d"),
            ("label = { a = 'b', c = 4 }", "a=b c=4"),
            ("[label]\na = 'b'", "a=b"),
            ("https-cert = 'cert.pem'", "/data/cert.pem"),
            ("https-cert = '/etc/cert.pem'", "/etc/cert.pem"),
            ("host-directory = 'off'", "off"),
        ] {
            assert_eq!(said(text), expected, "{text}");
        }
        assert!(parse("").unwrap().is_empty());
    }

    #[test]
    fn a_mistake_is_reported_with_its_line_and_a_suggestion() {
        for (text, expected) in [
            (
                "\nhtpp = 'x'",
                "/data/wattle.toml:2:1: there is no setting `htpp`; did you mean `http`?",
            ),
            ("labels = []", "did you mean `label`?"),
            ("no_mdns = true", "did you mean `no-mdns`?"),
            ("colour = 'red'", "wattle up --help"),
            ("no-mdns = 'yes'", "expected true or false"),
            ("http = [1, 2]", "http: expected text or a number"),
            ("http = ", "/data/wattle.toml:1:"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
