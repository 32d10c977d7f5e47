//! Compares a manifest with the declared app, part by part.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use wattle_contracts::id::{Digest, LocalName};
use wattle_contracts::manifest::{
    Manifest, ManifestComponent, ManifestMigrations, ManifestProvider,
};
use wattle_contracts::record::{App, UpdatePolicy};
use wattle_node_api::AppFiles;

use super::flat::{Parts, flat};

/// The changes that applying a manifest would make.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Plan {
    /// Whether no app of this name is declared.
    pub(crate) is_new: bool,
    /// The parts that change: `component web`, `link web -> carts (wasi:keyvalue)`, `route /`.
    pub(crate) changes: Vec<PlannedChange>,
}

/// A part of an app that would be added, removed or changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct PlannedChange {
    pub(crate) part: String,
    pub(crate) kind: ChangeKind,
    /// Its settings that are new or changed, under their names in the manifest.
    pub(crate) settings: Vec<SettingChange>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ChangeKind {
    Added,
    Changed,
    Removed,
}

/// A value before and after; `None` if it is not set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct SettingChange {
    pub(crate) name: String,
    pub(crate) before: Option<String>,
    pub(crate) after: Option<String>,
}

/// The name of the setting that holds a component's digest.
pub(crate) const CODE: &str = "code";

impl Plan {
    /// Compares `manifest`, whose components have this code, with the `declared` app.
    pub(crate) fn new(
        declared: Option<&App>,
        manifest: &Manifest,
        code: &BTreeMap<LocalName, Digest>,
    ) -> Self {
        let before = declared.map(|app| {
            let files = AppFiles::of(app);
            flat(&manifest_of(app), |name| files.code(name))
        });
        let after = flat(manifest, |name| code.get(name).copied());
        let changes = changes(before.as_ref().unwrap_or(&Parts::new()), &after);
        Self { is_new: before.is_none(), changes }
    }

    /// The changes from one version of an app to the next. Without a previous version, everything is new.
    pub(crate) fn between(before: Option<&App>, after: &App) -> Self {
        let files = AppFiles::of(after);
        let code = after.components.keys();
        let code = code.filter_map(|name| Some((name.clone(), files.code(name)?)));
        Self::new(before, &manifest_of(after), &code.collect())
    }

    /// Whether it only adds parts and replaces code, so that no setting of an operator is lost.
    pub(crate) fn is_harmless(&self) -> bool {
        self.is_new
            || self.changes.iter().all(|change| match change.kind {
                ChangeKind::Added => true,
                ChangeKind::Changed => change.settings.iter().all(SettingChange::is_code),
                ChangeKind::Removed => false,
            })
    }
}

fn changes(before: &Parts, after: &Parts) -> Vec<PlannedChange> {
    let parts: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let changes = parts.into_iter().filter_map(|part| {
        let (old, new) = (before.get(part), after.get(part));
        let kind = match (old, new) {
            (None, _) => ChangeKind::Added,
            (_, None) => ChangeKind::Removed,
            _ => ChangeKind::Changed,
        };
        let value = |of: Option<&BTreeMap<String, String>>, name: &str| of?.get(name).cloned();
        let names: BTreeSet<&String> =
            [old, new].into_iter().flatten().flat_map(BTreeMap::keys).collect();
        let settings = names.into_iter().filter_map(|name| {
            let (before, after) = (value(old, name), value(new, name));
            (before != after).then(|| SettingChange { name: name.clone(), before, after })
        });
        let settings: Vec<SettingChange> = settings.collect();
        (kind != ChangeKind::Changed || !settings.is_empty()).then(|| PlannedChange {
            part: part.clone(),
            kind,
            settings,
        })
    });
    changes.collect()
}

/// The manifest that would declare `app`. The paths of its files are no longer known.
pub(crate) fn manifest_of(app: &App) -> Manifest {
    let components = app.components.iter().map(|(name, spec)| {
        let component = ManifestComponent {
            wasm: format!("{name}.wasm").into(),
            source: None,
            build: None,
            adapters: Vec::new(),
            files: None,
            uses: Vec::new(),
            position: (0, 0),
            replicas: spec.replicas,
            range: spec.range.clone(),
            spread: spec.spread.clone(),
            service: spec.service,
            on: spec.on.clone(),
            config: spec.config.clone(),
            from_node: spec.from_node.clone(),
            limits: spec.limits.clone(),
            per: spec.per.clone(),
        };
        (name.clone(), component)
    });
    let providers = app.providers.iter().map(|(name, spec)| {
        let (kind, on) = (spec.kind.clone(), spec.on.clone());
        let migrations = spec
            .migrations
            .clone()
            .map(|signed| ManifestMigrations { path: name.as_str().into(), signed: Some(signed) });
        (
            name.clone(),
            ManifestProvider {
                kind,
                position: (0, 0),
                on,
                per: spec.per.clone(),
                migrations,
                queue: spec.queue,
                retain_millis: spec.retain_millis,
                outbox: spec.outbox.clone(),
                replication: spec.stated_replication(),
                writers: spec.writers.clone(),
                office_copy: spec.office_copy,
                followers: spec.followers.clone(),
            },
        )
    });
    Manifest {
        app: app.name.clone(),
        components: components.collect(),
        providers: providers.collect(),
        links: app.links.clone(),
        // Earlier versions accepted routes that get no request.
        http: app.http.iter().filter(|one| one.shadowed_by(&app.http).is_none()).cloned().collect(),
        subscriptions: app.subscriptions.clone(),
        bridges: app.bridges.clone(),
        private: app.private,
        gateway: app.gateway.clone(),
        timers: app.timers.clone(),
        site: app.site.clone(),
        update: UpdatePolicy::default(),
    }
}

impl std::fmt::Display for Plan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for PlannedChange { part, kind, settings } in &self.changes {
            let sign = match kind {
                ChangeKind::Added => '+',
                ChangeKind::Changed => '~',
                ChangeKind::Removed => '-',
            };
            writeln!(f, "  {sign} {part}")?;
            // A removed part is shown by its name alone.
            for setting in settings.iter().filter(|_| *kind != ChangeKind::Removed) {
                writeln!(f, "      {setting}")?;
            }
        }
        Ok(())
    }
}

impl SettingChange {
    /// Whether it replaces code, or adds a migration.
    fn is_code(&self) -> bool {
        let is_migration = self.name.starts_with("migration ") && self.before.is_none();
        self.name == CODE || self.name == "migrations" || is_migration
    }
}

impl std::fmt::Display for SettingChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { name, before, after } = self;
        match (before, after) {
            (Some(before), Some(after)) => write!(f, "{name}: {before} -> {after}"),
            (None, Some(after)) => write!(f, "{name}: {after}"),
            (Some(before), None) => write!(f, "{name}: {before} -> not set"),
            (None, None) => write!(f, "{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::{NodeId, PublisherKey};
    use wattle_contracts::record::{ComponentSpec, ProviderSpec};

    use super::*;

    const MANIFEST: &str = "app = \"shop\"\n\n[component.web]\nwasm = \"web.wasm\"\n\
        config = { currency = \"EUR\" }\n\n[provider.carts]\ncontract = \"wasi:keyvalue\"\n\n\
        [[link]]\nfrom = \"web\"\ncontract = \"wasi:keyvalue\"\nto = \"carts\"\n\n\
        [[http]]\ncomponent = \"web\"\n";

    fn digests(code: &str) -> BTreeMap<LocalName, Digest> {
        BTreeMap::from([("web".parse().unwrap(), Digest::of(code.as_bytes()))])
    }

    fn read(text: &str) -> Manifest {
        Manifest::parse("app.toml", text).unwrap()
    }

    /// The app that a node has made of [`MANIFEST`].
    fn app() -> App {
        let manifest = read(MANIFEST);
        let mut app = App::new(manifest.app);
        app.components = manifest
            .components
            .into_iter()
            .map(|(name, component)| {
                let spec = ComponentSpec {
                    digest: Digest::of(b"old"),
                    publisher: PublisherKey::from_bytes([1; 32]),
                    size: 3,
                    exports: Vec::new(),
                    imports: Vec::new(),
                    replicas: component.replicas,
                    on: component.on,
                    config: component.config,
                    limits: component.limits,
                    adapters: Vec::new(),
                    from_node: component.from_node,
                    range: component.range,
                    spread: component.spread,
                    service: component.service,
                    per: component.per,
                };
                (name, spec)
            })
            .collect();
        app.providers = manifest
            .providers
            .into_iter()
            .map(|(name, provider)| {
                let node = Some(NodeId::from_bytes([2; 32]));
                (name, ProviderSpec { node, on: provider.on, ..ProviderSpec::new(provider.kind) })
            })
            .collect();
        (app.links, app.http) = (manifest.links, manifest.http);
        app
    }

    #[test]
    fn an_unchanged_declaration_plans_no_change() {
        let plan = Plan::new(Some(&app()), &read(MANIFEST), &digests("old"));
        assert_eq!(plan, Plan { is_new: false, changes: Vec::new() });
    }

    #[test]
    fn the_folder_of_files_counts_as_code_and_not_as_a_setting() {
        let text = MANIFEST.replace("config =", "files = \"public\"\nconfig =");
        assert_eq!(Plan::new(Some(&app()), &read(&text), &digests("old")).changes, []);
    }

    #[test]
    fn new_code_is_one_line_and_harmless() {
        let plan = Plan::new(Some(&app()), &read(MANIFEST), &digests("new"));
        let short = |code: &str| Digest::of(code.as_bytes()).hex()[..12].to_owned();
        let expected =
            format!("  ~ component web\n      code: {} -> {}\n", short("old"), short("new"));
        assert_eq!(plan.to_string(), expected);
        assert!(plan.is_harmless());
    }

    #[test]
    fn every_setting_that_changes_is_named_as_in_the_manifest() {
        let text = MANIFEST
            .replace(
                "config = { currency = \"EUR\" }",
                "replicas = 2\non = { zone = \"a\" }\nlimits = { memory = \"64MiB\" }",
            )
            .replace("to = \"carts\"", "to = \"carts\"\nkeys = [\"cart/\"]")
            .replace("component = \"web\"\n", "component = \"web\"\npath = \"/shop\"\n");
        let plan = Plan::new(Some(&app()), &read(&text), &digests("old"));
        let expected = "  ~ component web\n      config.currency: \"EUR\" -> not set\n      \
             limits.memory: \"65536KiB\"\n      on.zone: \"a\"\n      replicas: 1 -> 2\n  \
             ~ link web -> carts (wasi:keyvalue)\n      keys: [\"cart/\"]\n  - route /\n  \
             + route /shop\n      component: \"web\"\n";
        assert_eq!(plan.to_string(), expected);
        assert!(!plan.is_harmless(), "a route and a value are gone");
    }

    #[test]
    fn retries_and_retention_are_compared() {
        let text = |provider: &str, subscription: &str| {
            format!(
                "{MANIFEST}[provider.news]\ncontract = \"wattle:messaging\"\nsubjects = [\">\"]\n{provider}\n\
                 outbox = \"db\"\n[provider.db]\ncontract = \"wattle:sql\"\n\
                 [[subscribe]]\ncomponent = \"web\"\nsubjects = [\">\"]\n{subscription}"
            )
        };
        let before = read(&text("retain = \"1d\"", "attempts = 3"));
        let without_code = wattle_node_api::from_manifest::app(&before, [].into(), &[].into());
        let declared = App { components: app().components, ..without_code };
        let after = read(&text("retain = \"0\"", "backoff = \"1s\""));
        let expected = "  ~ provider news\n      retain: \"1d\" -> \"none\"\n  ~ subscription of web\n      \
             attempts: 3 -> not set\n      backoff: \"1s\"\n";
        assert_eq!(Plan::new(Some(&declared), &after, &digests("old")).to_string(), expected);
    }

    #[test]
    fn all_of_a_new_app_is_new() {
        let plan = Plan::new(None, &read(MANIFEST), &digests("old"));
        assert!(plan.is_new && plan.is_harmless());
        let parts: Vec<_> = plan.changes.iter().map(|one| (one.kind, one.part.as_str())).collect();
        assert_eq!(
            parts,
            [
                (ChangeKind::Added, "component web"),
                (ChangeKind::Added, "link web -> carts (wasi:keyvalue)"),
                (ChangeKind::Added, "provider carts"),
                (ChangeKind::Added, "route /"),
            ]
        );
    }
}
