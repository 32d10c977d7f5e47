//! Parses the table `[site]` and every `{ from_site = "NAME" }`. The parsers of the other parts skip those.

use std::fmt::{self, Write as _};
use std::ops::Range;

use toml::Value;

use super::parse::parsed;
use super::position::{ManifestError, Text};
use super::raw::{RawManifest, RawSiteValue};
use super::spanned::Spanned;
use super::{Manifest, ModelFolder, Process, quoted, values, with_hint};
use crate::id::{CellName, ConfigName, LocalName};
use crate::record::{ProviderKind, SiteInputs, SiteValues, ValueKind, ValuePlace, ValueUse};
use crate::schedule::Schedule;

/// The key that refers to a site's value.
const FROM_SITE: &str = "from_site";

/// The longest name of a value, in bytes.
const MAX_NAME: usize = 64;

/// The column of a CSV file that names the site, and so no value.
const SITE_COLUMN: &str = "site";

/// A list whose entries are text or references.
pub(super) type Entries = Spanned<Vec<Spanned<Value>>>;

impl Manifest {
    /// Gives each required value a stand-in as its default, for a mesh in which nobody sets values.
    #[must_use]
    pub fn with_stand_ins(mut self) -> Self {
        let stand_in = |name: &ConfigName| {
            let uses = self.site.uses.iter().filter(|one| one.value == *name);
            match uses.map(|one| kind_of(&self, &one.place)).find(|kind| *kind != ValueKind::Text) {
                Some(ValueKind::Zone) => Schedule::DEFAULT_ZONE.to_owned(),
                Some(ValueKind::Address) => SiteInputs::NO_ADDRESS.to_owned(),
                Some(ValueKind::HostName) => "unset.invalid".to_owned(),
                Some(_) => SiteInputs::NO_HOST.to_owned(),
                None if name.as_str() == SiteValues::ZONE => Schedule::DEFAULT_ZONE.to_owned(),
                None => name.to_string(),
            }
        };
        let declared = self.site.declared.iter().map(|(name, default)| {
            (name.clone(), Some(default.clone().unwrap_or_else(|| stand_in(name))))
        });
        self.site.declared = declared.collect();
        self
    }

    /// The manifest for one site that is called `site_name`, with defaults and stand-ins in place of its values. It has
    /// no `[gateway]`, since the address belongs to a real site's network.
    #[must_use]
    pub fn for_one_site(self, site_name: &str) -> Self {
        let mut manifest = self.with_stand_ins();
        let site = std::mem::take(&mut manifest.site);
        manifest.gateway = None;
        for ValueUse { place, value } in &site.uses {
            let value = site.default_of(value).unwrap_or(site_name).to_owned();
            match place {
                ValuePlace::Config { component, name } => {
                    if let Some(component) = manifest.components.get_mut(component) {
                        component.config.insert(name.to_string(), value);
                    }
                }
                ValuePlace::Setting { provider, .. } | ValuePlace::ProviderHost(provider) => {
                    if let Some(provider) = manifest.providers.get_mut(provider) {
                        place.fill_provider(&mut provider.kind, value);
                    }
                }
                ValuePlace::LinkHost { .. } => place.fill_link(&mut manifest.links, value),
                ValuePlace::TimerZone(_) => place.fill_timer(&mut manifest.timers, value),
                ValuePlace::GatewayAddress | ValuePlace::GatewayName => {}
            }
        }
        manifest
    }
}

/// Whether `value` is meant as `{ from_site = "NAME" }`.
pub(super) fn is_reference(value: &Spanned<Value>) -> bool {
    value.get_ref().as_table().is_some_and(|table| table.contains_key(FROM_SITE))
}

/// The text of `value`; `None` if it is a reference.
pub(super) fn literal(
    at: Text<'_>,
    value: &Spanned<Value>,
) -> Result<Option<Spanned<String>>, ManifestError> {
    match value.get_ref() {
        Value::String(text) => Ok(Some(Spanned::new(value.span(), text.clone()))),
        _ if is_reference(value) => Ok(None),
        Value::Table(_) => Err(malformed(at, value)),
        other => {
            let message =
                format!("invalid type: {} `{other}`, expected a string", other.type_str());
            Err(at.error(value.span(), with_hint(&message)))
        }
    }
}

/// The entries of `list` that are text.
pub(super) fn literals(
    at: Text<'_>,
    list: &Entries,
) -> Result<Vec<Spanned<String>>, ManifestError> {
    list.get_ref().iter().filter_map(|entry| literal(at, entry).transpose()).collect()
}

/// Parses the site's values of `raw`, whose other parts have given `manifest`.
pub(super) fn inputs(
    at: Text<'_>,
    raw: &RawManifest,
    manifest: &Manifest,
) -> Result<SiteInputs, ManifestError> {
    let mut inputs = SiteInputs::default();
    for (name, declared) in &raw.site {
        if inputs.declared.len() >= SiteInputs::MAX_DECLARED {
            let why = format!("[site] can have at most {} values", SiteInputs::MAX_DECLARED);
            return Err(at.error(name.span(), why));
        }
        inputs.declared.insert(declared_name(at, name)?, default(at, name, declared)?);
    }

    for (place, reference) in references(at, raw, manifest)? {
        let used = ValueUse { place, value: referenced_name(at, &reference)? };
        check_use(at, reference.span(), &used, &inputs)?;
        check_provider(at, reference.span(), &used.place, manifest)?;

        let declared = raw.site.get(used.value.as_str());
        if let Some(default) = declared.and_then(|declared| declared.default.as_ref()) {
            let checked = kind_of(manifest, &used.place).check(default.get_ref());
            checked.map_err(|why| at.error(default.span(), why))?;
        }
        inputs.uses.insert(used);
    }
    Ok(inputs)
}

fn declared_name(at: Text<'_>, name: &Spanned<String>) -> Result<ConfigName, ManifestError> {
    let text = name.get_ref().as_str();
    let is_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let is_valid = text.len() <= MAX_NAME
        && text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(is_char);

    let why = match text {
        SiteValues::NAME | SITE_COLUMN => format!(
            "`{text}` can't be declared; the name of the site is {{ {FROM_SITE} = \"name\" }}, which needs no declaration"
        ),
        _ if is_valid => return parsed(at, name),
        _ => format!(
            "the name of a site's value starts with a letter, and has at most {MAX_NAME} letters, digits, `-` and `_`"
        ),
    };
    Err(at.error(name.span(), why))
}

fn default(
    at: Text<'_>,
    name: &Spanned<String>,
    raw: &RawSiteValue,
) -> Result<Option<String>, ManifestError> {
    match (&raw.default, raw.required) {
        (None, true) => Ok(None),
        (Some(default), false) => {
            let is_zone = name.get_ref() == SiteValues::ZONE;
            let kind = if is_zone { ValueKind::Zone } else { ValueKind::Text };
            kind.check(default.get_ref()).map_err(|why| at.error(default.span(), why))?;
            Ok(Some(default.get_ref().clone()))
        }
        _ => {
            let why = "expected either { default = \"VALUE\" } or { required = true }";
            Err(at.error(name.span(), why))
        }
    }
}

/// Every reference, with its place.
fn references(
    at: Text<'_>,
    raw: &RawManifest,
    manifest: &Manifest,
) -> Result<Vec<(ValuePlace, Spanned<Value>)>, ManifestError> {
    let entries = |list: &Option<Entries>| {
        list.as_ref().map(|list| list.get_ref().clone()).unwrap_or_default()
    };
    let mut all = Vec::new();

    for (component, declared) in &raw.component {
        let component: LocalName = parsed(at, component)?;
        for (name, value) in values::flattened(at, &declared.config)? {
            let name = parsed(at, &name)?;
            all.push((ValuePlace::Config { component: component.clone(), name }, value));
        }
    }
    for (provider, declared) in &raw.provider {
        let provider: LocalName = parsed(at, provider)?;
        for (name, value) in &declared.settings {
            let name = name.get_ref().clone();
            all.push((ValuePlace::Setting { provider: provider.clone(), name }, value.clone()));
        }
        for host in entries(&declared.hosts) {
            all.push((ValuePlace::ProviderHost(provider.clone()), host));
        }
    }
    // The links of `uses` follow the written ones.
    for (declared, link) in raw.link.iter().zip(&manifest.links) {
        for host in entries(&declared.hosts) {
            all.push((ValuePlace::hosts_of(link), host));
        }
    }
    for (declared, timer) in raw.timer.iter().zip(&manifest.timers) {
        if let Some(zone) = &declared.zone {
            all.push((ValuePlace::TimerZone(timer.name.clone()), zone.clone()));
        }
    }
    if let Some(gateway) = raw.gateway.as_ref().map(Spanned::get_ref) {
        all.extend(gateway.address.clone().map(|value| (ValuePlace::GatewayAddress, value)));
        all.extend(gateway.name.clone().map(|value| (ValuePlace::GatewayName, value)));
    }

    all.retain(|(_, value)| is_reference(value));
    Ok(all)
}

/// The name in `{ from_site = "NAME" }`.
fn referenced_name(at: Text<'_>, value: &Spanned<Value>) -> Result<ConfigName, ManifestError> {
    let table = value.get_ref().as_table().filter(|table| table.len() == 1);
    let name = table.and_then(|table| table.get(FROM_SITE)).and_then(Value::as_str);
    let name = name.ok_or_else(|| malformed(at, value))?;
    parsed(at, &Spanned::new(value.span(), name.to_owned()))
}

fn malformed(at: Text<'_>, value: &Spanned<Value>) -> ManifestError {
    let why =
        format!("expected a string, or the name of a site's value: {{ {FROM_SITE} = \"NAME\" }}");
    at.error(value.span(), why)
}

/// Checks that the value of `used` exists, and may fill its place.
fn check_use(
    at: Text<'_>,
    span: Range<usize>,
    used: &ValueUse,
    inputs: &SiteInputs,
) -> Result<(), ManifestError> {
    let name = &used.value;
    let why = match used.place {
        ValuePlace::Config { .. } if used.is_site_name() => return Ok(()),
        _ if used.is_site_name() => {
            "the site's name can only be used in `config`, because a rename changes it".to_owned()
        }
        _ if inputs.declared.contains_key(name) => return Ok(()),
        _ => format!(
            "the site's value `{name}` is not declared: add {name} = {{ default = \"VALUE\" }} or \
             {name} = {{ required = true }} to [site]"
        ),
    };
    Err(at.error(span, why))
}

/// Checks that the provider of `place` serves only callers of the site whose values it has.
fn check_provider(
    at: Text<'_>,
    span: Range<usize>,
    place: &ValuePlace,
    manifest: &Manifest,
) -> Result<(), ManifestError> {
    let Some(name) = place.provider(&manifest.links) else { return Ok(()) };
    let Some(provider) = manifest.providers.get(name) else { return Ok(()) };

    if let (ValuePlace::Setting { name, .. }, ProviderKind::Backend(backend)) =
        (place, &provider.kind)
        && is_about_code(&backend.name, name)
    {
        let why = format!("the setting `{name}` is the same at all sites, and can't come from one");
        return Err(at.error(span, why));
    }

    let mut links = manifest.links.iter().filter(|link| link.to == *name);
    let is_served_by_caller = match provider.kind {
        ProviderKind::Sockets { .. } => true,
        ProviderKind::HttpClient { .. } => {
            provider.on.is_empty() && links.all(|link| link.options.require.is_empty())
        }
        // The calls of a backend that fails on one node go to another.
        _ => false,
    };
    if is_served_by_caller || provider.per.as_deref() == Some(CellName::LABEL) {
        return Ok(());
    }
    let why = format!(
        "a node of another site could serve `{name}`, with that site's value: add per = \"cell\" to [provider.{name}]"
    );
    Err(at.error(span, why))
}

/// Whether a setting says what a node executes or loads, and within which limits.
fn is_about_code(backend: &str, setting: &str) -> bool {
    match backend {
        Process::BACKEND => Process::SETTINGS.contains(&setting),
        ModelFolder::BACKEND => setting == ModelFolder::MODEL,
        _ => false,
    }
}

fn kind_of(manifest: &Manifest, place: &ValuePlace) -> ValueKind {
    let provider = place.provider(&manifest.links).and_then(|name| manifest.providers.get(name));
    place.kind(provider.map(|provider| &provider.kind))
}

/// Formats `{ from_site = "NAME" }`.
pub(super) fn reference(name: &ConfigName) -> String {
    format!("{{ {FROM_SITE} = {} }}", quoted(name.as_str()))
}

/// Formats the list of `hosts`, followed by the references at `place`; `None` if it is empty.
pub(super) fn hosts(hosts: &[String], site: &SiteInputs, place: ValuePlace) -> Option<String> {
    let literal = hosts.iter().map(|host| quoted(host));
    let all: Vec<String> = literal.chain(site.at(place).map(reference)).collect();
    (!all.is_empty()).then(|| format!("[{}]", all.join(", ")))
}

/// Writes the table `[site]`, unless it is empty.
pub(super) fn write(out: &mut String, site: &SiteInputs) -> fmt::Result {
    if !site.declared.is_empty() {
        writeln!(out, "\n[site]")?;
    }
    for (name, default) in &site.declared {
        let name = quoted(name.as_str());
        match default {
            Some(default) => writeln!(out, "{name} = {{ default = {} }}", quoted(default))?,
            None => writeln!(out, "{name} = {{ required = true }}")?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHAIN: &str = r#"app = "chain"
[site]
tax = { default = "19" }
zone = { default = "Europe/Berlin" }
plc = { required = true }
cache = { required = true }
[component.till]
wasm = "till.wasm"
per = "cell"
config = { currency = "EUR", tax = { from_site = "tax" }, env.SHOP.from_site = "name" }
[provider.machines]
contract = "wasi:sockets"
hosts = ["scale.example:9", { from_site = "plc" }]
[provider.carts]
contract = "wasi:keyvalue"
backend = "redis"
per = "cell"
settings = { url = { from_site = "cache" } }
[[link]]
from = "till"
contract = "wasi:sockets"
to = "machines"
hosts = [{ from_site = "plc" }]
[[timer]]
component = "till"
cron = "0 3 * * *"
zone = { from_site = "zone" }
"#;

    fn parse(text: &str) -> Result<Manifest, String> {
        Manifest::parse("app.toml", text).map_err(|error| error.to_string())
    }

    #[test]
    fn every_reference_is_written_as_it_was_read() {
        let manifest = parse(CHAIN).unwrap();
        assert_eq!((manifest.site.declared.len(), manifest.site.uses.len()), (4, 6));

        let read = parse(&manifest.to_string()).unwrap();
        assert_eq!(read.site, manifest.site);
        assert_eq!(read.to_string(), manifest.to_string());
    }

    #[test]
    fn a_manifest_for_one_site_has_defaults_and_stand_ins() {
        let text = parse(CHAIN).unwrap().for_one_site("dev").to_string();
        assert!(parse(&text).unwrap().site.is_empty());
        for part in [r#""tax" = "19""#, r#""env.SHOP" = "dev""#, "Europe/Berlin", "unset.invalid"] {
            assert!(text.contains(part), "no {part} in {text}");
        }
    }

    #[test]
    fn a_mistake_is_reported_with_its_remedy() {
        let sockets = "contract = \"wasi:sockets\"\nhosts = [\"scale.example:9\",";
        let shared_http = "contract = \"wasi:sockets\"\nhosts = []\n[provider.web]\n\
            contract = \"wasi:http/outgoing-handler\"\non = { role = \"proxy\" }\nhosts = [";
        for (from, to, part) in [
            ("tax = { default = \"19\" }\n", "", "`tax` is not declared"),
            ("{ default = \"19\" }", "{}", "expected either"),
            ("{ default = \"19\" }", "{ default = \"19\", required = true }", "expected either"),
            ("{ default = \"19\" }", "\"19\"", "{ required = true }"),
            ("tax = { default", "name = { default", "can't be declared"),
            ("Europe/Berlin", "Europe/Bonn", "unknown time zone"),
            ("plc = { required = true }", "plc = { default = \"*:502\" }", "without `*`"),
            ("{ from_site = \"cache\" }", "{ from_site = \"name\" }", "only be used in `config`"),
            ("{ from_site = \"cache\" }", "{ from_site = 1 }", "the name of a site's value"),
            ("\"redis\"\nper = \"cell\"", "\"redis\"", "add per = \"cell\" to [provider.carts]"),
            (sockets, shared_http, "add per = \"cell\" to [provider.web]"),
            ("cron = \"0 3 * * *\"", "every = \"1h\"", "applies only to `cron`"),
        ] {
            assert!(CHAIN.contains(from), "{from}");
            let error = parse(&CHAIN.replace(from, to)).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }
}
