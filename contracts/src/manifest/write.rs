//! Formats a manifest as TOML.

use std::fmt::{self, Display, Write as _};
use std::time::Duration;

use super::{Manifest, replicas, site, timer, update, values};
use crate::id::{LabelSelector, Labels, LinkName};
use crate::record::{
    BridgeDirection, BridgeSpec, Grant, LimitSpec, LinkOptions, ProviderKind, ValuePlace,
};

/// Quotes a string for TOML (TOML 1.0, "basic strings").
pub fn quoted(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            c if c.is_control() => out.push_str(&format!("\\u{:04X}", u32::from(c))),
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

/// Formats pairs as an inline TOML table: `{ "zone" = "a" }`.
pub fn quoted_pairs<'a>(pairs: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    let pairs =
        pairs.into_iter().map(|(key, value)| format!("{} = {}", quoted(key), quoted(value)));
    let pairs: Vec<String> = pairs.collect();
    if pairs.is_empty() { "{}".into() } else { format!("{{ {} }}", pairs.join(", ")) }
}

fn list(texts: impl IntoIterator<Item: Display>) -> String {
    let texts: Vec<String> = texts.into_iter().map(|text| quoted(&text.to_string())).collect();
    format!("[{}]", texts.join(", "))
}

/// Formats the manifest as TOML, omitting defaults. Parsing the output gives the same manifest, except for positions.
impl Display for Manifest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.write(&mut text)?;
        f.write_str(&text)
    }
}

impl Manifest {
    fn write(&self, out: &mut String) -> fmt::Result {
        writeln!(out, "app = {}", quoted(self.app.as_str()))?;
        if self.private {
            writeln!(out, "private = true")?;
        }
        site::write(out, &self.site)?;
        for (name, component) in &self.components {
            writeln!(out, "\n[component.{name}]")?;
            writeln!(out, "wasm = {}", quoted(&component.wasm.display().to_string()))?;
            if let Some(source) = &component.source {
                writeln!(out, "source = {}", quoted(&source.display().to_string()))?;
            }
            if let Some(command) = &component.build {
                writeln!(out, "build = {}", quoted(command))?;
            }
            if !component.adapters.is_empty() {
                let adapters = component.adapters.iter().map(|path| path.display());
                writeln!(out, "adapters = {}", list(adapters))?;
            }
            if let Some(files) = &component.files {
                writeln!(out, "files = {}", quoted(&files.display().to_string()))?;
            }
            if !component.uses.is_empty() {
                writeln!(out, "uses = {}", list(&component.uses))?;
            }
            if component.service {
                writeln!(out, "service = true")?;
            }
            replicas::write(out, component)?;
            selector(out, "on", &component.on)?;
            per(out, component.per.as_deref())?;
            let from_site: Vec<_> = self.site.config_of(name).collect();
            for line in values::lines(&component.config, &component.from_node, &from_site) {
                writeln!(out, "{line}")?;
            }
            limits(out, &component.limits)?;
        }
        for (name, provider) in &self.providers {
            writeln!(out, "\n[provider.{name}]")?;
            writeln!(out, "contract = {}", quoted(provider.kind.contract()))?;
            match &provider.kind {
                ProviderKind::KeyValue => {}
                ProviderKind::HttpClient { hosts } | ProviderKind::Sockets { hosts } => {
                    let all =
                        site::hosts(hosts, &self.site, ValuePlace::ProviderHost(name.clone()));
                    writeln!(out, "hosts = {}", all.as_deref().unwrap_or("[]"))?;
                }
                ProviderKind::Messaging { subjects } => {
                    writeln!(out, "subjects = {}", list(subjects))?;
                }
                ProviderKind::Backend(backend) if backend.is_embedded() => {}
                ProviderKind::Backend(backend) => {
                    writeln!(out, "backend = {}", quoted(&backend.name))?;
                    let literal =
                        backend.settings.iter().map(|(key, text)| (key.as_str(), quoted(text)));
                    let of_site =
                        self.site.settings_of(name).map(|(key, of)| (key, site::reference(of)));
                    let settings = literal
                        .chain(of_site)
                        .map(|(key, value)| format!("{} = {value}", quoted(key)));
                    if let Some(line) = values::table("settings", settings) {
                        writeln!(out, "{line}")?;
                    }
                    if let Some(line) = values::secrets_line(&backend.secrets) {
                        writeln!(out, "{line}")?;
                    }
                }
            }
            provider.migrations.iter().try_for_each(|one| super::migrations::write(out, one))?;
            if let Some(outbox) = &provider.outbox {
                writeln!(out, "outbox = {}", quoted(outbox.as_str()))?;
            }
            super::queue_limits::write(out, provider)?;
            provider.replication.iter().try_for_each(|one| super::replication::write(out, one))?;
            provider.followers.iter().try_for_each(|one| super::followers::write(out, one))?;
            provider.writers.iter().try_for_each(|labels| selector(out, "writers", labels))?;
            if provider.office_copy {
                writeln!(out, "office_copy = true")?;
            }
            selector(out, "on", &provider.on)?;
            per(out, provider.per.as_deref())?;
        }
        for link in &self.links {
            writeln!(out, "\n[[link]]\nfrom = {}", quoted(link.from.as_str()))?;
            writeln!(out, "contract = {}", quoted(&link.contract.to_string()))?;
            writeln!(out, "to = {}", quoted(link.to.as_str()))?;
            if link.name != LinkName::default() {
                writeln!(out, "name = {}", quoted(link.name.as_str()))?;
            }
            options(out, &link.options)?;
            let hosts = &link.options.grant.hosts;
            if let Some(hosts) = site::hosts(hosts, &self.site, ValuePlace::hosts_of(link)) {
                writeln!(out, "hosts = {hosts}")?;
            }
        }
        for route in &self.http {
            writeln!(out, "\n[[http]]\ncomponent = {}", quoted(route.component.as_str()))?;
            if let Some(host) = &route.host {
                writeln!(out, "host = {}", quoted(host))?;
            }
            let key = if route.is_pattern { "pattern" } else { "path" };
            writeln!(out, "{key} = {}", quoted(&route.path))?;
            if !route.origins.is_empty() {
                writeln!(out, "origins = {}", list(&route.origins))?;
            }
            selector(out, "on", &route.on)?;
        }
        self.gateway.iter().try_for_each(|spec| super::gateway::write(out, spec, &self.site))?;
        for subscription in &self.subscriptions {
            writeln!(
                out,
                "\n[[subscribe]]\ncomponent = {}",
                quoted(subscription.component.as_str())
            )?;
            if let Some(provider) = &subscription.provider {
                writeln!(out, "from = {}", quoted(provider.as_str()))?;
            }
            writeln!(out, "subjects = {}", list(&subscription.subjects))?;
            if subscription.group.as_str() != self.app.as_str() {
                writeln!(out, "group = {}", quoted(subscription.group.as_str()))?;
            }
            if let Some(inbox) = &subscription.inbox {
                writeln!(out, "inbox = {}", quoted(inbox.as_str()))?;
            }
            super::retries::write(out, &subscription.retries)?;
        }
        for BridgeSpec { provider, direction, subjects } in &self.bridges {
            let end = match direction {
                BridgeDirection::Out => "to",
                BridgeDirection::In => "from",
            };
            writeln!(out, "\n[[bridge]]\n{end} = {}", quoted(provider.as_str()))?;
            writeln!(out, "subjects = {}", list(subjects))?;
        }
        self.timers.iter().try_for_each(|spec| timer::write(out, spec, &self.site))?;
        update::write(out, &self.update)
    }
}

fn labels(out: &mut String, key: &str, labels: &Labels) -> fmt::Result {
    if labels.is_empty() { Ok(()) } else { writeln!(out, "{key} = {}", quoted_pairs(labels)) }
}

pub(super) fn selector(out: &mut String, key: &str, selector: &LabelSelector) -> fmt::Result {
    let pairs = selector.iter().map(|(label, values)| match values.first() {
        Some(only) if values.len() == 1 => format!("{} = {}", quoted(label), quoted(only)),
        _ => format!("{} = {}", quoted(label), list(values)),
    });
    let pairs: Vec<String> = pairs.collect();
    if pairs.is_empty() { Ok(()) } else { writeln!(out, "{key} = {{ {} }}", pairs.join(", ")) }
}

fn per(out: &mut String, label: Option<&str>) -> fmt::Result {
    label.map_or(Ok(()), |label| writeln!(out, "per = {}", quoted(label)))
}

fn limits(out: &mut String, limits: &LimitSpec) -> fmt::Result {
    let mut parts = Vec::new();
    parts.extend(limits.memory_bytes.map(|bytes| format!("memory = \"{}\"", size(bytes))));
    // Manifests have no unit below a millisecond, so write at least 1ms.
    let millis = |time: Duration| time.as_millis().max(1);
    parts.extend(limits.time.map(|time| format!("time = \"{}ms\"", millis(time))));
    parts.extend(limits.concurrency.map(|count| format!("concurrency = {count}")));
    parts.extend(limits.reuse.map(|count| format!("reuse = {count}")));
    if parts.is_empty() { Ok(()) } else { writeln!(out, "limits = {{ {} }}", parts.join(", ")) }
}

/// Formats a size in KiB if that is exact, and otherwise in bytes.
fn size(bytes: u64) -> String {
    match bytes {
        0 => "1B".into(),
        bytes if bytes.is_multiple_of(1024) => format!("{}KiB", bytes / 1024),
        bytes => format!("{bytes}B"),
    }
}

fn options(out: &mut String, options: &LinkOptions) -> fmt::Result {
    if options.weight != LinkOptions::default_weight() {
        writeln!(out, "weight = {}", options.weight)?;
    }
    labels(out, "require", &options.require)?;
    labels(out, "prefer", &options.prefer)?;
    if !options.idempotent.is_empty() {
        writeln!(out, "idempotent = {}", list(&options.idempotent))?;
    }
    if let Some(millis) = options.hedge_millis {
        writeln!(out, "hedge = \"{millis}ms\"")?;
    }
    grant(out, &options.grant)
}

/// Writes a grant without its hosts, some of which a site may supply.
fn grant(out: &mut String, grant: &Grant) -> fmt::Result {
    let lists = [
        ("functions", &grant.functions),
        ("buckets", &grant.buckets),
        ("keys", &grant.keys),
        ("methods", &grant.methods),
        ("databases", &grant.databases),
        ("containers", &grant.containers),
    ];
    for (key, texts) in lists.into_iter().filter(|(_, texts)| !texts.is_empty()) {
        writeln!(out, "{key} = {}", list(texts))?;
    }
    if !grant.subjects.is_empty() {
        writeln!(out, "subjects = {}", list(&grant.subjects))?;
    }
    if let Some(count) = grant.calls_per_second {
        writeln!(out, "calls_per_second = {count}")?;
    }
    let sizes =
        [("bytes_per_second", grant.bytes_per_second), ("bytes_per_call", grant.bytes_per_call)];
    for (key, bytes) in sizes {
        if let Some(bytes) = bytes {
            writeln!(out, "{key} = \"{bytes}B\"")?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::{btree_map, vec};
    use proptest::option;
    use proptest::prelude::*;

    use super::*;
    use crate::id::{ConfigName, NodeValueName};
    use crate::manifest::{ManifestComponent, ManifestProvider};
    use crate::record::{
        Backend, CatchUp, ComponentSpec, DuringPartition, FromNode, HttpRoute, LinkSpec,
        ReplicaRange, Retries, SubscriptionSpec, TimerSpec, UpdatePolicy,
    };

    /// Formats and parses the manifest, and clears its positions.
    fn read(manifest: &Manifest) -> Manifest {
        let text = manifest.to_string();
        let mut read =
            Manifest::parse("a.toml", &text).unwrap_or_else(|error| panic!("{error}\n{text}"));
        read.components.values_mut().for_each(|component| component.position = (0, 0));
        read.providers.values_mut().for_each(|provider| provider.position = (0, 0));
        read
    }

    fn some_labels() -> impl Strategy<Value = Labels> {
        btree_map("(?s:.){1,9}", "(?s:.){1,9}", 0..3)
    }

    fn some_selector() -> impl Strategy<Value = LabelSelector> {
        vec(("[ab]|(?s:.){1,9}", "(?s:.){1,9}"), 0..4).prop_map(LabelSelector::from_iter)
    }

    /// A fixed number of replicas, or a range.
    fn replicas() -> impl Strategy<Value = (u32, Option<ReplicaRange>)> {
        let range = (0u32..9, 1u32..9, 1u32..=100, 1u64..600_000);
        let range = range.prop_map(|(min, more, target_percent, cooldown_millis)| {
            let range = ReplicaRange { min, max: min + more, target_percent, cooldown_millis };
            (range.fixed(), Some(range))
        });
        let all = Just((ComponentSpec::ALL_REPLICAS, None));
        prop_oneof![(1u32..100).prop_map(|count| (count, None)), range, all]
    }

    fn component() -> impl Strategy<Value = ManifestComponent> {
        let limits = (
            option::of(prop_oneof![(1u64..1 << 30).prop_map(|kib| kib << 10), 1..=u64::MAX]),
            option::of(1u64..100_000),
            option::of(1u32..99),
            option::of(1u32..99),
        );
        let config = btree_map("[a-z][a-z0-9]{0,5}", "(?s:.){0,12}", 0..3);
        // These names differ from the ones above, because each name has one value.
        let of_node = btree_map("[A-Z][a-z ./]{0,5}[a-z]", "[a-zA-Z0-9][a-z0-9._-]{0,9}", 0..3);
        let of_node = of_node.prop_map(|values| {
            let values =
                values.iter().map(|(name, of)| (name.parse().unwrap(), of.parse().unwrap()));
            let values: BTreeMap<_, _> = values.collect();
            let label = |(name, of): (&ConfigName, &NodeValueName)| {
                (format!("_{name}").parse().unwrap(), of.to_string())
            };
            FromNode {
                labels: values.iter().map(label).collect(),
                config: values.clone(),
                secrets: values,
                lacking: Default::default(),
            }
        });
        let source = option::of("(?s:.){1,12}".prop_map(Into::into));
        let build = option::of("[!-~](?s:.){0,12}");
        let path = || "(?s:.){1,12}".prop_map(Into::into);
        let files = ("(?s:.){1,12}", source, build, vec(path(), 0..3), option::of(path()));
        let place =
            (replicas(), option::of("(?s:.){1,9}"), some_selector(), option::of("(?s:.){1,9}"));
        (files, place, (config, of_node), limits).prop_map(
            |(files, place, (config, from_node), (memory, time, concurrency, reuse))| {
                let ((replicas, range), spread, on, per) = place;
                let (wasm, source, build, adapters, files) = files;
                ManifestComponent {
                    wasm: wasm.into(),
                    position: (0, 0),
                    source,
                    build,
                    adapters,
                    files,
                    replicas,
                    service: range.is_none() && reuse.is_some(),
                    range,
                    spread,
                    on,
                    uses: Vec::new(),
                    config,
                    from_node,
                    limits: LimitSpec {
                        memory_bytes: memory,
                        time: time.map(Duration::from_millis),
                        concurrency,
                        reuse,
                    },
                    per,
                }
            },
        )
    }

    fn some_options() -> impl Strategy<Value = LinkOptions> {
        (0u32..9, some_labels(), some_labels(), option::of(1u32..9999)).prop_map(
            |(weight, require, prefer, hedge_millis)| LinkOptions {
                weight,
                require,
                prefer,
                idempotent: hedge_millis.map(|_| "price".to_string()).into_iter().collect(),
                hedge_millis,
                grant: Grant {
                    functions: hedge_millis.map(|_| "price".to_string()).into_iter().collect(),
                    calls_per_second: (weight > 0).then_some(weight),
                    bytes_per_call: hedge_millis.map(u64::from),
                    ..Grant::default()
                },
            },
        )
    }

    proptest! {
        #[test]
        fn a_written_manifest_is_read_back(
            web in component(),
            back in component(),
            options in some_options(),
            host in option::of("[a-z]{1,9}"),
            path in "/([a-z0-9%_~-]{1,9}/?)?",
            on in some_selector(),
            is_of_broker in any::<bool>(),
            millis in 1_000u64..100_000_000,
        ) {
            let name = |text: &str| text.parse().unwrap();
            // Timers and subscriptions need at least one replica.
            let mut back = back;
            if let Some(range) = &mut back.range {
                range.min = range.min.max(1);
                range.max = range.max.max(range.min + 1);
                back.replicas = range.fixed();
            }
            let manifest = Manifest {
                app: "shop".parse().unwrap(),
                components: [(name("web"), web), (name("back"), back)].into(),
                providers: [
                    (name("db"), ProviderKind::KeyValue),
                    (name("net"), ProviderKind::HttpClient { hosts: vec!["*.example.com".into()] }),
                    (name("news"), ProviderKind::Messaging { subjects: vec!["a.*.>".parse().unwrap()] }),
                    (name("orders"), ProviderKind::embedded("wattle:sql").unwrap()),
                    (name("photos"), ProviderKind::embedded("wasi:blobstore").unwrap()),
                    (name("cache"), ProviderKind::Backend(Box::new(Backend {
                        contract: "wasi:keyvalue".into(),
                        name: "redis".into(),
                        settings: [("url".into(), path.clone())].into(),
                        secrets: [("password".parse().unwrap(), "redis.key".parse().unwrap())].into(),
                    }))),
                    (name("broker"), ProviderKind::Backend(Box::new(Backend {
                        contract: "wattle:messaging".into(),
                        name: "nats".into(),
                        settings: [("url".into(), path.clone())].into(),
                        secrets: BTreeMap::new(),
                    }))),
                ]
                .map(|(name, kind)| (name, ManifestProvider { on: on.clone(), per: host.clone(), ..ManifestProvider::new(kind) }))
                .into(),
                links: vec![
                    LinkSpec {
                        from: name("web"),
                        contract: "example:shop/pricing@1.2.3".parse().unwrap(),
                        name: "spare".parse().unwrap(),
                        to: name("back"),
                        options,
                    },
                    LinkSpec {
                        from: name("web"),
                        contract: "wasi:keyvalue".parse().unwrap(),
                        name: LinkName::default(),
                        to: name("db"),
                        options: LinkOptions {
                            grant: Grant {
                                buckets: vec!["b".into()],
                                keys: vec!["k/".into()],
                                bytes_per_second: Some(1000),
                                ..Grant::default()
                            },
                            ..LinkOptions::default()
                        },
                    },
                    LinkSpec {
                        from: name("back"),
                        contract: "wasi:http/outgoing-handler".parse().unwrap(),
                        name: LinkName::default(),
                        to: name("net"),
                        options: LinkOptions {
                            grant: Grant {
                                hosts: vec!["a.example.com".into()],
                                methods: vec!["GET".into()],
                                ..Grant::default()
                            },
                            ..LinkOptions::default()
                        },
                    },
                    LinkSpec {
                        from: name("back"),
                        contract: "wattle:sql".parse().unwrap(),
                        name: LinkName::default(),
                        to: name("orders"),
                        options: LinkOptions {
                            grant: Grant { databases: vec!["default".into()], ..Grant::default() },
                            ..LinkOptions::default()
                        },
                    },
                    LinkSpec {
                        from: name("back"),
                        contract: "wasi:blobstore".parse().unwrap(),
                        name: LinkName::default(),
                        to: name("photos"),
                        options: LinkOptions {
                            grant: Grant { containers: vec!["album".into()], ..Grant::default() },
                            ..LinkOptions::default()
                        },
                    },
                    LinkSpec {
                        from: name("back"),
                        contract: "wattle:messaging".parse().unwrap(),
                        name: LinkName::default(),
                        to: name("news"),
                        options: LinkOptions {
                            grant: Grant {
                                subjects: vec!["a.b".parse().unwrap()],
                                ..Grant::default()
                            },
                            ..LinkOptions::default()
                        },
                    },
                ],
                http: vec![HttpRoute { host, path, component: name("web"), on, is_pattern: false, origins: Vec::new() }],
                subscriptions: vec![SubscriptionSpec {
                    component: name("back"),
                    subjects: vec!["a.>".parse().unwrap()],
                    group: name("back"),
                    provider: is_of_broker.then(|| name("broker")),
                    inbox: None,
                    retries: Retries { max_backoff_millis: Some(millis / 2), ..Retries::default() },
                }],
                private: true,
                gateway: None,
                bridges: [BridgeDirection::Out, BridgeDirection::In]
                    .map(|direction| BridgeSpec {
                        provider: name("broker"),
                        direction,
                        subjects: vec!["a.*".parse().unwrap()],
                    })
                    .into(),
                timers: vec![TimerSpec {
                    name: name("night"),
                    component: name("back"),
                    every_millis: Some(millis),
                    cron: None,
                    zone: None,
                    during_partition: DuringPartition::Majority,
                    catch_up: CatchUp::Last,
                }],
                site: Default::default(),
                update: UpdatePolicy { deadline_millis: millis, ..UpdatePolicy::default() },
            };
            prop_assert_eq!(read(&manifest), manifest);
        }
    }
}
