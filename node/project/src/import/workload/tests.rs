use crate::import::testing::AppFolder;

const CONFIG: &str = ".wash/config.yaml";

#[test]
fn kubernetes_resources_become_one_app() {
    let text = "
kind: Service
metadata: { name: entry }
---
kind: WorkloadDeployment
metadata: { name: shop }
spec:
  replicas: 2
  artifacts: [{ name: code, artifactFrom: { name: release } }]
  template:
    spec:
      hostSelector: { hostgroup: default, zone: east }
      service: { image: registry.example/pool:1, maxRestarts: 3 }
      components:
        - name: web
          image: artifact://code
          localResources:
            allowedHosts: ['https://api.example.com']
            environment: { configFrom: [{ name: site }], secretFrom: [{ name: keys }] }
            volumeMounts: [{ name: data, mountPath: /data }]
      hostInterfaces:
        - { namespace: wasi, package: http, interfaces: [incoming-handler], config: { host: shop.example } }
        - { namespace: wasi, package: keyvalue, interfaces: [store] }
        - { namespace: wasi, package: config, config: { till: 007 } }
        - { namespace: wasi, package: webgpu }
---
kind: Workload
metadata: { name: worker }
spec:
  components: [{ name: store, image: 'example/worker:2' }]
  hostInterfaces:
    - { namespace: wasmcloud, package: messaging, interfaces: [handler], config: { subscriptions: orders.* } }
---
kind: ConfigMap
metadata: { name: site }
data: { COUNTRY: NO }
---
kind: Artifact
metadata: { name: release }
spec: { image: 'registry.example/web:1' }
";
    let imported = AppFolder::new().import("shop.YAML", text);
    imported.assert_has(&[
        "wasm = 'oci://registry.example/web:1'",
        "wasm = 'oci://docker.io/example/worker:2'",
        "[component.shop-service]\nwasm = 'oci://registry.example/pool:1'",
        "service = true",
        "replicas = 2",
        "on = { 'zone' = 'east' }",
        "config = { 'COUNTRY' = 'NO', 'env.COUNTRY' = 'NO', 'till' = '007' }",
        "host = 'shop.example'",
        "hosts = ['api.example.com']",
        "component = 'store'\nsubjects = ['orders.*']",
    ]);
    assert_eq!(
        imported.links(),
        ["web>store-2", "web>internet", "shop-service>store-2", "store>messages"]
    );
    imported.assert_notes(&[
        "Service `entry`",
        "2 replicas",
        "`shop-service`: it runs as a service",
        "`maxRestarts`",
        "`shop-service`: each of its 2 replicas",
        "`shop-service`: `wasi:webgpu`",
        "secret `keys`",
        "`volumeMounts`",
        "new store",
        "`wasi:webgpu`",
        "receives `orders.*`",
        "publishes to the mesh",
    ]);
}

#[test]
fn a_built_project_is_linked_by_the_interfaces_of_its_components() {
    let app = AppFolder::new();
    let build = |file: &str, imports: &[&str], export: &str| {
        let imports: Vec<_> =
            imports.iter().map(|one| format!("(import {one:?} (instance))")).collect();
        let text = format!(
            "(component {} (component (import \"inner:only/api\" (instance))) (instance $e) (export {export:?} (instance $e)))",
            imports.concat()
        );
        app.write(file, wat::parse_str(text).unwrap());
    };
    build("web_api.wasm", &["shop:tax/rates", "wasi:http/client@0.3.0"], "wasi:http/handler@0.3.0");
    build("tax.wasm", &["wasi:keyvalue/store@0.2.0-draft"], "shop:tax/rates");
    let text = "
build: { command: make, env: { MODE: fast }, component_path: web_api.wasm }
workload: { config: { rate: 7, unit: EUR } }
dev:
  wasi_keyvalue_redis_url: redis://:hunter2@cache.example
  components: [{ name: tax, file: tax.wasm, config: { rate: 19 } }]
";
    let imported = app.import(CONFIG, text);
    imported.assert_has(&[
        "app = 'shop'",
        "uses = ['tax']",
        "config = { 'rate' = '19', 'unit' = 'EUR' }",
        "{ 'prefix' = '{bucket}:', 'url' = 'redis://cache.example' }",
        "[[http]]\ncomponent = 'web-api'",
    ]);
    assert!(imported.manifest.to_string().contains("export MODE='fast'; make"));
    assert_eq!(imported.links(), ["web-api>internet", "tax>store"]);
    imported.assert_notes(&["any host", "wattle secret put shop/store password"]);
}

#[test]
fn the_service_of_a_project_is_its_own_component_or_another_file() {
    for (dev, service, routes) in
        [("service: true", "web", 0), ("service_file: poll.wasm", "shop-service", 1)]
    {
        let text = format!("build: {{ component_path: web.wasm }}\ndev: {{ {dev} }}\n");
        let manifest = AppFolder::new().import(CONFIG, &text).manifest;
        let services = manifest.components.iter().filter(|(_, component)| component.service);
        assert_eq!(Vec::from_iter(services.map(|(name, _)| name.as_str())), [service]);
        assert_eq!(manifest.http.len(), routes);
    }
}

#[test]
fn a_project_that_is_not_built_is_linked_by_its_world() {
    let app = AppFolder::new();
    app.write("wit/world.wit", "world web {\n  import wasi:blobstore/blobstore@0.2.0-draft;\n  // import wasi:keyvalue/store;\n}");
    let imported = app.import(CONFIG, "build:\n  component_path: web.wasm\ndev:\n  # empty\n");
    imported.assert_has(&["[[http]]\ncomponent = 'web'"]);
    assert_eq!(imported.links(), ["web>blobs"]);
    imported.assert_notes(&["estimated from wit/", "new store"]);
}
