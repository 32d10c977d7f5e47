//! Checks a site's values against the apps that declare them, and fills them in.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{AppName, ConfigName, LabelCondition as _, Labels, LocalName};
use wattle_contracts::record::{
    App, InvalidValue, SiteInputs, SiteValues, ValueKind, ValuePlace, ValueUse,
};

/// The reason why a site's values don't suit the apps.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValueProblem {
    /// No app declares this value.
    #[error("no app declares the value `{0}` in its [site] table")]
    Unknown(ConfigName),
    /// A required value is not set.
    #[error("the app `{app}` requires the value `{name}`")]
    Missing {
        /// The name of the value.
        name: ConfigName,
        /// The app that requires it.
        app: AppName,
    },
    /// A value does not fit a place that it fills.
    #[error("the value `{name}` is invalid: {why}")]
    Invalid {
        /// The name of the value.
        name: ConfigName,
        /// The reason.
        why: InvalidValue,
    },
}

impl ValueProblem {
    /// The name of the value.
    pub fn name(&self) -> &ConfigName {
        let (Self::Unknown(name) | Self::Missing { name, .. } | Self::Invalid { name, .. }) = self;
        name
    }
}

/// The values that a site may set: `zone`, and those that `apps` declare, also in the previous version of an update.
pub fn declared_values<'a>(apps: impl IntoIterator<Item = &'a App>) -> BTreeSet<ConfigName> {
    let versions = apps.into_iter().flat_map(|app| {
        let previous = app.update.as_ref().map(|update| &*update.previous);
        std::iter::once(app).chain(previous)
    });
    let declared = versions.flat_map(|app| app.site.declared.keys().cloned());
    declared.chain(SiteValues::ZONE.parse().ok()).collect()
}

/// The problems of a site that has exactly these `values`. `apps` are as their records declare them.
pub fn check_values<'a>(
    apps: impl IntoIterator<Item = &'a App>,
    values: &BTreeMap<ConfigName, String>,
) -> Vec<ValueProblem> {
    let apps: Vec<&App> = apps.into_iter().collect();
    let declared = declared_values(apps.iter().copied());
    let mut problems = Vec::new();

    for (name, value) in values {
        if !declared.contains(name) {
            problems.push(ValueProblem::Unknown(name.clone()));
            continue;
        }

        let is_zone = name.as_str() == SiteValues::ZONE;
        let own = if is_zone { ValueKind::Zone } else { ValueKind::Text };
        let places = apps.iter().flat_map(|app| {
            let uses = app.site.uses.iter().filter(|one| one.value == *name);
            uses.map(|one| kind_of(app, &one.place))
        });
        let why = std::iter::once(own).chain(places).find_map(|kind| kind.check(value).err());
        problems.extend(why.map(|why| ValueProblem::Invalid { name: name.clone(), why }));
    }

    for app in apps {
        for (name, default) in &app.site.declared {
            if default.is_none() && !values.contains_key(name) {
                problems.push(ValueProblem::Missing { name: name.clone(), app: app.name.clone() });
            }
        }
    }
    problems
}

/// Whether a node with `labels` may run a part of `app` that reads a value of its site.
pub fn reads_values(app: &App, labels: &Labels) -> bool {
    app.site.uses.iter().any(|one| is_read_on(app, &one.place, labels))
}

/// The values that `app` needs on a node with `labels`, and that are missing from `values` or invalid.
pub fn lacking_values(
    app: &App,
    values: &BTreeMap<ConfigName, String>,
    labels: &Labels,
) -> Vec<ValueProblem> {
    let needed = app.site.uses.iter().filter(|one| is_read_on(app, &one.place, labels));
    let problems = needed.filter_map(|one| value_of(app, one, values).err());
    let by_name: BTreeMap<_, _> = problems.map(|one| (one.name().clone(), one)).collect();
    by_name.into_values().collect()
}

/// The values that `app` uses on any node, and that are missing from `values` or invalid.
pub fn unfit_values(app: &App, values: &BTreeMap<ConfigName, String>) -> BTreeSet<ConfigName> {
    let unfit = app.site.uses.iter().filter(|one| value_of(app, one, values).is_err());
    unfit.map(|one| one.value.clone()).collect()
}

/// `app` with a site's `values`, or their defaults, in the places that have `{ from_site = "NAME" }`.
///
/// A value that is missing or invalid grants nothing: the components that need it don't start, and no node serves a
/// backend without one of its settings.
pub fn fill_values(app: &App, values: &BTreeMap<ConfigName, String>) -> App {
    let mut filled = App { site: SiteInputs::default(), ..app.clone() };
    for one in &app.site.uses {
        match value_of(app, one, values) {
            Ok(value) => put(&mut filled, &one.place, value.to_owned()),
            Err(_) => {
                close(&mut filled, &one.place);
                for name in readers(app, &one.place) {
                    if let Some(spec) = filled.components.get_mut(name) {
                        spec.from_node.lacking.insert(one.value.clone());
                    }
                }
            }
        }
    }
    filled
}

fn value_of<'a>(
    app: &'a App,
    ValueUse { place, value: name }: &ValueUse,
    values: &'a BTreeMap<ConfigName, String>,
) -> Result<&'a str, ValueProblem> {
    let value = values.get(name).map(String::as_str).or_else(|| app.site.default_of(name));
    let value =
        value.ok_or_else(|| ValueProblem::Missing { name: name.clone(), app: app.name.clone() })?;

    // The value may have been set before the app had this place for it.
    let checked = kind_of(app, place).check(value);
    checked.map(|()| value).map_err(|why| ValueProblem::Invalid { name: name.clone(), why })
}

fn kind_of(app: &App, place: &ValuePlace) -> ValueKind {
    let provider = place.provider(&app.links).and_then(|name| app.providers.get(name));
    place.kind(provider.map(|spec| &spec.kind))
}

fn put(app: &mut App, place: &ValuePlace, value: String) {
    match place {
        ValuePlace::Config { component, name } => {
            if let Some(spec) = app.components.get_mut(component) {
                spec.config.insert(name.to_string(), value);
            }
        }
        ValuePlace::Setting { provider, .. } | ValuePlace::ProviderHost(provider) => {
            if let Some(spec) = app.providers.get_mut(provider) {
                place.fill_provider(&mut spec.kind, value);
            }
        }
        ValuePlace::LinkHost { .. } => place.fill_link(&mut app.links, value),
        ValuePlace::TimerZone(_) => place.fill_timer(&mut app.timers, value),
        ValuePlace::GatewayAddress | ValuePlace::GatewayName => {
            place.fill_gateway(app.gateway.as_deref_mut(), value);
        }
    }
}

/// Keeps the part with an empty `place` from falling back to a default: all hosts, a local server, UTC, or
/// a gateway on all addresses.
fn close(app: &mut App, place: &ValuePlace) {
    match place {
        ValuePlace::Config { .. } | ValuePlace::ProviderHost(_) => {}
        ValuePlace::Setting { provider, .. } => _ = app.site.unserved.insert(provider.clone()),
        ValuePlace::LinkHost { .. } => place.fill_link(&mut app.links, SiteInputs::NO_HOST.into()),
        ValuePlace::TimerZone(name) => app.timers.retain(|timer| timer.name != *name),
        ValuePlace::GatewayAddress | ValuePlace::GatewayName => app.gateway = None,
    }
}

/// The components that depend on `place`.
fn readers<'a>(app: &'a App, place: &'a ValuePlace) -> Vec<&'a LocalName> {
    match place {
        ValuePlace::Config { component, .. } | ValuePlace::LinkHost { from: component, .. } => {
            vec![component]
        }
        ValuePlace::GatewayAddress | ValuePlace::GatewayName => Vec::new(),
        ValuePlace::TimerZone(name) => {
            let timers = app.timers.iter().filter(|timer| timer.name == *name);
            timers.map(|timer| &timer.component).collect()
        }
        ValuePlace::Setting { provider, .. } | ValuePlace::ProviderHost(provider) => {
            let links = app.links.iter().filter(|link| link.to == *provider);
            let subscriptions =
                app.subscriptions.iter().filter(|one| one.provider.as_ref() == Some(provider));
            links.map(|link| &link.from).chain(subscriptions.map(|one| &one.component)).collect()
        }
    }
}

/// Whether a node with `labels` may run a part that depends on `place`.
fn is_read_on(app: &App, place: &ValuePlace, labels: &Labels) -> bool {
    if matches!(place, ValuePlace::GatewayAddress | ValuePlace::GatewayName) {
        return app.gateway.as_ref().is_some_and(|gateway| gateway.on.matches(labels));
    }
    let has_site = |per: &Option<String>| per.as_ref().is_none_or(|per| labels.contains_key(per));
    let readers = readers(app, place);
    let mut components = readers.iter().filter_map(|name| app.components.get(*name));
    if components.any(|spec| spec.on.matches(labels) && has_site(&spec.per)) {
        return true;
    }

    // A provider without `on` is needed only where its callers are, unless it has none, as that of a bridge.
    let provider = place.provider(&app.links).and_then(|name| app.providers.get(name));
    provider.is_some_and(|spec| {
        (!spec.on.is_empty() || readers.is_empty())
            && spec.on.matches(labels)
            && has_site(&spec.per)
    })
}

#[cfg(test)]
mod tests {
    use wattle_contracts::manifest::Manifest;
    use wattle_contracts::record::{ComponentSpec, ProviderKind, ProviderSpec};

    use super::*;
    use crate::desired_state::tests::component;

    const CHAIN: &str = r#"app = "chain"
[site]
tax = { default = "19" }
plc = { required = true }
cache = { required = true }
zone = { required = true }
[component.till]
wasm = "till.wasm"
on = { role = "till" }
config = { tax = { from_site = "tax" } }
uses = ["carts"]
[component.office]
wasm = "office.wasm"
on = { role = "office" }
[provider.machines]
contract = "wasi:sockets"
hosts = [{ from_site = "plc" }]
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

    const COMPLETE: &str = "plc=10.0.0.5:502 cache=redis://cache zone=Asia/Tokyo";

    fn chain() -> App {
        let manifest = Manifest::parse("app.toml", CHAIN).unwrap();
        let mut app = App::new(manifest.app);
        for (name, one) in manifest.components {
            app.components.insert(name, ComponentSpec { on: one.on, ..component() });
        }
        for (name, one) in manifest.providers {
            app.providers
                .insert(name, ProviderSpec { per: one.per, ..ProviderSpec::new(one.kind) });
        }
        App { links: manifest.links, timers: manifest.timers, site: manifest.site, ..app }
    }

    fn values(text: &str) -> BTreeMap<ConfigName, String> {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(name, value)| (name.parse().unwrap(), value.into())).collect()
    }

    fn name(text: &str) -> LocalName {
        text.parse().unwrap()
    }

    fn node(role: &str) -> Labels {
        [("cell".into(), "north".into()), ("role".into(), role.into())].into()
    }

    #[test]
    fn every_place_gets_the_value_of_the_site_or_the_default() {
        let app = fill_values(&chain(), &values(COMPLETE));
        let till = &app.components[&name("till")];
        assert_eq!((till.config["tax"].as_str(), till.from_node.lacking.len()), ("19", 0));

        let hosts = vec!["10.0.0.5:502".to_owned()];
        assert_eq!(app.links[0].options.grant.hosts, hosts);
        assert_eq!(app.providers[&name("machines")].kind, ProviderKind::Sockets { hosts });
        assert_eq!(app.timers[0].zone.as_deref(), Some("Asia/Tokyo"));
        let ProviderKind::Backend(carts) = &app.providers[&name("carts")].kind else { panic!() };
        assert_eq!(carts.settings["url"], "redis://cache");

        let app = fill_values(&chain(), &values("tax=7"));
        assert_eq!(app.components[&name("till")].config["tax"], "7");
    }

    #[test]
    fn a_missing_or_invalid_value_grants_nothing() {
        for values in [values(""), values("plc=*:* zone=Nowhere")] {
            let mut app = fill_values(&chain(), &values);
            assert!(app.providers[&name("carts")].on.matches(&node("till")), "as for its secrets");
            crate::sites::localize(&mut app, &node("till"));
            assert_eq!(app.components[&name("till")].from_node.lacking.len(), 3);
            assert!(app.components[&name("office")].from_node.lacking.is_empty());

            let hosts = Vec::new();
            assert_eq!(app.providers[&name("machines")].kind, ProviderKind::Sockets { hosts });
            assert_eq!(app.links[0].options.grant.hosts, [SiteInputs::NO_HOST]);
            assert!(!app.providers[&name("carts")].on.matches(&node("till")));
            assert_eq!(app.timers, []);
        }
    }

    #[test]
    fn a_node_needs_only_the_values_of_the_parts_that_may_run_on_it() {
        assert_eq!(lacking_values(&chain(), &values(""), &node("till")).len(), 3);
        assert_eq!(lacking_values(&chain(), &values(COMPLETE), &node("till")), []);
        assert_eq!(lacking_values(&chain(), &values(""), &node("office")), []);
        assert!(!reads_values(&chain(), &node("office")));
    }

    #[test]
    fn each_problem_of_a_site_is_named() {
        let problems = |apps: &[App], text: &str| -> Vec<String> {
            check_values(apps, &values(text)).iter().map(ToString::to_string).collect()
        };
        assert!(problems(&[chain()], COMPLETE).is_empty());
        assert!(problems(&[], "zone=UTC").is_empty());
        assert!(problems(&[], "zone=Europe/Bonn")[0].contains("unknown time zone"));

        let found = problems(&[chain()], "name=x plc=*.shop:502 zone=UTC");
        assert_eq!(found.len(), 3, "{found:?}");
        for (found, part) in found.iter().zip(["no app declares", "without `*`", "requires"]) {
            assert!(found.contains(part), "{found}");
        }
    }
}
