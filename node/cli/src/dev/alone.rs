//! A manifest for a mesh of one node.

use wattle_contracts::id::LabelSelector;
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::{HttpRoute, ProviderKind};

/// Adapts an app to a single node without labels or external services. Everything runs there, with built-in
/// providers, and each route also matches any host.
pub(super) fn alone(written: &Manifest) -> Manifest {
    let mut manifest = written.clone().without_brokers();
    for component in manifest.components.values_mut() {
        (component.on, component.per) = (LabelSelector::new(), None);
        component.replicas = component.replicas.min(1);
        (component.range, component.spread) = (None, None);
    }
    for provider in manifest.providers.values_mut() {
        (provider.on, provider.per) = (LabelSelector::new(), None);
        if let ProviderKind::Backend(backend) = &provider.kind
            && let Some(embedded) = ProviderKind::embedded(&backend.contract)
        {
            provider.kind = embedded;
        }
    }
    for link in &mut manifest.links {
        link.options.require.clear();
        link.options.prefer.clear();
    }
    for route in &written.http {
        let is_taken = |other: &HttpRoute| other.host.is_none() && other.path == route.path;
        if !manifest.http.iter().any(is_taken) {
            manifest.http.push(HttpRoute { host: None, ..route.clone() });
        }
    }
    manifest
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
}
