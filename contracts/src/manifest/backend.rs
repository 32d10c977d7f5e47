//! Parses a provider's backend. Only a node knows which backends exist.

use std::collections::BTreeMap;

use toml::Value;

use super::position::{ManifestError, Text};
use super::process::Process;
use super::raw::RawProvider;
use super::spanned::Spanned;
use super::{site, values};
use crate::id::ContractId;
use crate::record::Backend;

/// The backend that a provider names; `None` for the embedded one.
pub(super) fn provider(
    at: Text<'_>,
    raw: &RawProvider,
    contract: &ContractId,
) -> Result<Option<Backend>, ManifestError> {
    let named = raw.backend.as_ref().filter(|name| !is_embedded(contract, name.get_ref()));
    let (name, place) = match (&raw.process, named) {
        (Some(program), _) if raw.backend.is_some() => {
            let why = "a provider can't have both `process` and `backend`: remove one of them";
            return Err(at.error(program.span(), why));
        }
        (Some(program), _) => (Process::BACKEND, program.span()),
        (None, Some(name)) => (name.get_ref().as_str(), name.span()),
        (None, None) => {
            return match raw.settings.first_key_value().or(raw.secrets.first_key_value()) {
                Some((setting, _)) => {
                    let why = "an embedded provider has no settings or secrets; choose a backend that \
                         takes them, such as backend = \"redis\"";
                    Err(at.error(setting.span(), why))
                }
                None => Ok(None),
            };
        }
    };
    let only_embedded = [
        (raw.hosts.as_ref().map(Spanned::span), "hosts"),
        (raw.subjects.as_ref().map(Spanned::span), "subjects"),
    ];
    for (list, what) in only_embedded {
        if let Some(list) = list {
            let why = format!("the backend `{name}` has no `{what}`");
            return Err(at.error(list, why));
        }
    }
    let literal = raw.settings.iter().filter(|(_, value)| !site::is_reference(value));
    let settings = literal.map(|(name, value)| Ok((name.get_ref().clone(), text(at, value)?)));
    let mut settings = settings.collect::<Result<BTreeMap<_, _>, ManifestError>>()?;
    if let Some(program) = &raw.process {
        settings.insert(Process::PROGRAM.to_owned(), program.get_ref().clone());
    }
    let mut backend = Backend {
        contract: contract.unversioned().to_string(),
        name: name.to_owned(),
        settings,
        secrets: values::secrets(at, &raw.secrets)?,
    };
    backend.check().map_err(|why| at.error(place.clone(), why))?;
    let process = Process::of(&backend).transpose();
    if let Some(process) = process.map_err(|why| at.error(place, why))? {
        process.normalize(&mut backend);
    }
    Ok(Some(backend))
}

/// Whether `name` is a name of the embedded backend of `contract`. All of them give the same record, and so the
/// same data.
fn is_embedded(contract: &ContractId, name: &str) -> bool {
    let contract = contract.unversioned().to_string();
    matches!(
        (contract.as_str(), name),
        (_, Backend::EMBEDDED) | ("wattle:sql", "sqlite") | ("wasi:blobstore", "files")
    )
}

/// Converts a setting to text. Users write numbers and booleans with or without quotes.
fn text(at: Text<'_>, value: &Spanned<Value>) -> Result<String, ManifestError> {
    match value.get_ref() {
        Value::String(text) => Ok(text.clone()),
        value @ (Value::Integer(_) | Value::Float(_) | Value::Boolean(_)) => Ok(value.to_string()),
        _ => Err(at.error(value.span(), "expected a string, a number, true or false")),
    }
}

#[cfg(test)]
mod tests {
    use crate::manifest::Manifest;
    use crate::record::ProviderKind;

    fn parse(provider: &str) -> Result<Manifest, String> {
        let text = format!("app = \"shop\"\n[provider.carts]\n{provider}\n");
        Manifest::parse("app.toml", &text).map_err(|error| error.to_string())
    }

    #[test]
    fn a_provider_names_its_backend_and_settings() {
        let redis = "contract = \"wasi:keyvalue\"\nbackend = \"redis\"\n\
            settings = { url = \"redis://cache.example\", retries = 3, tls = true }";
        let manifest = parse(redis).unwrap();
        let ProviderKind::Backend(backend) = &manifest.providers.values().next().unwrap().kind
        else {
            panic!("a backend is named");
        };
        assert_eq!((backend.contract.as_str(), backend.name.as_str()), ("wasi:keyvalue", "redis"));
        assert_eq!((&*backend.settings["retries"], &*backend.settings["tls"]), ("3", "true"));
        let secret = format!("{redis}\nsecrets = {{ password = {{ from_node = \"redis-key\" }} }}");
        assert!(parse(&secret).unwrap().to_string().contains("\"redis-key\""));
        let embedded = parse("contract = \"wasi:keyvalue\"\nbackend = \"embedded\"").unwrap();
        assert_eq!(embedded.providers.values().next().unwrap().kind, ProviderKind::KeyValue);
    }

    #[test]
    fn sqlite_and_files_are_names_of_the_embedded_backends() {
        let kind = |provider: String| {
            parse(&provider).unwrap().providers.into_values().next().unwrap().kind
        };
        for (contract, name, other) in
            [("wattle:sql", "sqlite", "files"), ("wasi:blobstore", "files", "sqlite")]
        {
            let plain = format!("contract = \"{contract}\"");
            let named = |name: &str| format!("{plain}\nbackend = \"{name}\"");
            assert_eq!(kind(named(name)), kind(plain.clone()));
            assert_ne!(kind(named(other)), kind(plain.clone()));
            let error =
                parse(&format!("{}\nsettings = {{ path = \"x\" }}", named(name))).unwrap_err();
            assert!(error.contains("has no settings"), "{error}");
        }
    }

    #[test]
    fn an_invalid_backend_setting_is_reported_with_its_position() {
        let store = "contract = \"wasi:keyvalue\"";
        for (rest, place, part) in [
            ("settings = { url = \"x\" }", "4:14", "backend = \"redis\""),
            ("backend = \"\"", "4:11", "1 to 64 bytes"),
            ("backend = \"redis\"\nhosts = [\"a\"]", "5:9", "no `hosts`"),
            ("backend = \"redis\"\nsettings = { url = [\"x\"] }", "5:20", "expected a string"),
        ] {
            let error = parse(&format!("{store}\n{rest}")).unwrap_err();
            assert!(
                error.contains(part) && error.contains(&format!("app.toml:{place}: ")),
                "{error}"
            );
        }
    }
}
