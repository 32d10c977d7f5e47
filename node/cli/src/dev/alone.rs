//! A manifest for a mesh of one node.

use wattle_contracts::id::{LabelSelector, SubjectPattern};
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::{HttpRoute, ProviderKind};

/// The value of a label that the manifest leaves open.
const SITE: &str = "dev";

/// The end of the host names for routes that only their gateways tell apart. Browsers resolve these to this machine.
pub(super) const LOCAL_HOST: &str = ".localhost";

/// Adapts an app to a single node without labels or external services. Everything runs there, with built-in
/// providers, and each route also matches any host. A value from a label is the first that `on` allows, or [`SITE`].
/// A site's value is its default, or a stand-in.
pub(super) fn alone(written: &Manifest) -> Manifest {
    let mut manifest = written.clone().for_one_site(SITE).without_brokers();
    for component in manifest.components.values_mut() {
        let mut labels = component.on.example();
        for (name, label) in std::mem::take(&mut component.from_node.labels) {
            let value = labels.entry(label).or_insert_with(|| SITE.into());
            component.config.insert(name.to_string(), value.clone());
        }
        (component.on, component.per) = (LabelSelector::new(), None);
        component.replicas = component.replicas.min(1);
        (component.range, component.spread) = (None, None);
    }
    for provider in manifest.providers.values_mut() {
        (provider.on, provider.per, provider.replication) = (LabelSelector::new(), None, None);
        provider.followers = None;
        if let ProviderKind::Messaging { subjects } = &mut provider.kind {
            unbind(subjects);
        }
        provider.writers = None;
        if let ProviderKind::Backend(backend) = &provider.kind
            && let Some(embedded) = ProviderKind::embedded(&backend.contract)
        {
            provider.kind = embedded;
        }
    }
    for link in &mut manifest.links {
        link.options.require.clear();
        link.options.prefer.clear();
        unbind(&mut link.options.grant.subjects);
    }
    let mut routes = std::mem::take(&mut manifest.http);
    routes.sort_by_key(|route| !route.on.is_empty());
    for route in &routes {
        let mut route = HttpRoute { on: LabelSelector::new(), ..route.clone() };
        if route.shadowed_by(&manifest.http).is_some() {
            route.host = Some(format!("{}{LOCAL_HOST}", route.component));
        }
        manifest.http.push(route);
    }
    for route in manifest.http.clone() {
        let route = HttpRoute { host: None, ..route };
        let is_taken = |other: &HttpRoute| other.is_same_as(&route);
        if !manifest.http.iter().any(is_taken) {
            manifest.http.push(route);
        }
    }
    manifest
}

/// Lets `{site}` match the stand-in for the site's id.
fn unbind(subjects: &mut [SubjectPattern]) {
    for pattern in subjects {
        *pattern = pattern.for_any_site();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_app_for_many_nodes_runs_on_one() {
        let text = r#"app = "shop"
[component.web]
wasm = "web.wasm"
on = { role = "compute" }
replicas = "0..3"
spread = "zone"
config = { currency = "EUR" }
[provider.carts]
contract = "wasi:keyvalue"
backend = "redis"
settings = { url = "redis://store.example" }
on = { role = "store" }
[[link]]
from = "web"
contract = "wasi:keyvalue"
to = "carts"
prefer = { zone = "a" }
keys = ["cart/"]
[[http]]
component = "web"
host = "shop.example"
[[http]]
component = "web"
host = "shop.test"
"#;
        let manifest = alone(&Manifest::parse("app.toml", text).unwrap()).to_string();
        for gone in ["on =", "replicas", "spread", "redis", "prefer"] {
            assert!(!manifest.contains(gone), "{gone} in {manifest}");
        }
        for kept in ["currency", "cart/", "shop.example", "shop.test"] {
            assert!(manifest.contains(kept), "no {kept} in {manifest}");
        }
        let read = Manifest::parse("app.toml", &manifest).unwrap();
        assert_eq!(read.http.iter().filter(|route| route.host.is_none()).count(), 1);
    }

    #[test]
    fn an_app_for_many_sites_runs_as_one_site() {
        let text = r#"app = "chain"
[component.till]
source = "till"
on = { role = "till" }
per = "cell"
replicas = "all"
config = { shop = { from_label = "cell" }, role = { from_label = "role" } }
[component.office]
source = "office"
[[http]]
component = "office"
on = { cell = "hq" }
[[http]]
component = "till"
"#;
        let manifest = alone(&Manifest::parse("app.toml", text).unwrap()).to_string();
        for gone in ["on =", "per =", "replicas", "from_label"] {
            assert!(!manifest.contains(gone), "{gone} in {manifest}");
        }
        assert!(manifest.contains(r#"{ "role" = "till", "shop" = "dev" }"#), "{manifest}");
        let routes = Manifest::parse("app.toml", &manifest).unwrap().http;
        let routes: Vec<_> =
            routes.iter().map(|route| (route.host.as_deref(), route.component.as_str())).collect();
        assert_eq!(routes, [(None, "till"), (Some("office.localhost"), "office")]);
    }
}
