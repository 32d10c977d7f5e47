use crate::import::testing::{AppFolder, refusal};

#[test]
fn an_application_becomes_a_manifest_and_unsupported_parts_are_reported() {
    let text = r#"
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: shop
  annotations:
    version: v0.0.1
spec:
  components:
    - name: counter
      type: component
      properties:
        image: file://./build/counter.wasm
        config:
          - name: texts
            properties:
              greeting: hello
              retries: 3
        secrets:
          - name: token
            properties: { policy: vault, key: token }
      traits:
        - type: spreadscaler
          properties:
            instances: 10
            spread:
              - name: east
                requirements: { zone: east }
        - type: link
          properties:
            target:
              name: kvredis
              config:
                - name: redis-url
                  properties: { url: "redis://cache.example:6379" }
            namespace: wasi
            package: keyvalue
            interfaces: [atomics, store]
        - type: link
          properties:
            target: pricing
            namespace: example
            package: shop
            interfaces: [pricing]
        - type: link
          properties:
            target: { name: httpclient }
            namespace: wasi
            package: http
            interfaces: [outgoing-handler]
        - type: link
          properties:
            target: { name: messaging }
            namespace: wasmcloud
            package: messaging
            interfaces: [consumer]
        - type: link
          properties:
            name: cache
            target: { name: memory, config: [{ name: memory-config }] }
            namespace: wasi
            package: keyvalue
            interfaces: [store]
    - name: pricing
      type: component
      properties:
        image: ghcr.io/example/pricing:0.1.0
      traits:
        - type: daemonscaler
          properties: { instances: 1 }
        - type: link
          properties:
            target:
              name: sqldb-postgres
              config:
                - name: default-postgres
                  properties:
                    POSTGRES_HOST: db.example
                    POSTGRES_PORT: 5432
                    POSTGRES_USERNAME: shop
                    POSTGRES_PASSWORD: secret
                    POSTGRES_DATABASE: carts
            namespace: wasmcloud
            package: postgres
            interfaces: [query]
    - name: kvredis
      type: capability
      properties:
        image: ghcr.io/wasmcloud/keyvalue-redis:0.30.0
    - name: httpserver
      type: capability
      properties:
        image: ghcr.io/wasmcloud/http-server:0.27.0
      traits:
        - type: link
          properties:
            target: { name: counter }
            namespace: wasi
            package: http
            interfaces: [incoming-handler]
            source:
              config:
                - name: default-http
                  properties: { address: "0.0.0.0:8000" }
    - name: messaging
      type: capability
      properties:
        image: ghcr.io/wasmcloud/messaging-nats:0.27.0
      traits:
        - type: link
          properties:
            target: { name: counter }
            namespace: wasmcloud
            package: messaging
            interfaces: [handler]
            source: { config: [{ name: orders, properties: { subscriptions: "orders.>, stock|books" } }] }
"#;
    let imported = AppFolder::new().import("wadm.yaml", text);
    let expected = r#"app = "shop"

[component.counter]
wasm = "build/counter.wasm"
on = { "zone" = "east" }
config = { "greeting" = "hello", "retries" = "3" }

[component.pricing]
wasm = "oci://ghcr.io/example/pricing:0.1.0"
replicas = "all"

[provider.internet]
contract = "wasi:http/outgoing-handler"
hosts = ["*"]

[provider.kvredis]
contract = "wasi:keyvalue"
backend = "redis"
settings = { "prefix" = "", "url" = "redis://cache.example:6379" }

[provider.memory]
contract = "wasi:keyvalue"

[provider.messaging]
contract = "wattle:messaging"
subjects = [">"]

[provider.sqldb-postgres]
contract = "wattle:sql"
backend = "postgres"
settings = { "url" = "postgres://shop@db.example:5432/carts" }

[[link]]
from = "counter"
contract = "wasi:keyvalue"
to = "kvredis"

[[link]]
from = "counter"
contract = "example:shop"
to = "pricing"

[[link]]
from = "counter"
contract = "wasi:http/outgoing-handler"
to = "internet"
hosts = ["*"]

[[link]]
from = "counter"
contract = "wattle:messaging"
to = "messaging"

[[link]]
from = "counter"
contract = "wasi:keyvalue"
to = "memory"
name = "cache"

[[link]]
from = "pricing"
contract = "wattle:sql"
to = "sqldb-postgres"

[[http]]
component = "counter"
path = "/"

[[subscribe]]
component = "counter"
subjects = ["orders.>", "stock"]
group = "counter-shop"
"#;
    assert_eq!(imported.manifest.to_string(), expected);
    imported.assert_notes(&[
        "wattle secret put shop/counter token",
        "build build/counter.wasm",
        "it may send requests to any host",
        "on any subject",
        "`memory-config` are not in this file",
        "new store in the mesh",
        "wattle secret put shop/sqldb-postgres password",
        "wattle up --http 0.0.0.0:8000",
        "receives `orders.>`",
        "receives `stock`",
        "instead of `books`",
    ]);
}

#[test]
fn a_file_that_is_not_an_application_is_refused() {
    let error = |text: &str| refusal("wadm.yaml", text);
    assert!(error("kind: Deployment\nspec: {}\n").contains("expected a wasmCloud 1"));
    assert!(error("kind: [\n").starts_with("wadm.yaml:"));
}

#[test]
fn a_blob_store_is_linked_and_redis_may_be_named_without_its_scheme() {
    let text = r#"
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata: { name: album }
spec:
  components:
    - name: web
      type: component
      properties: { image: "file://web.wasm" }
      traits:
        - type: link
          properties: { target: blobs, namespace: wasi, package: blobstore, interfaces: [blobstore] }
        - type: link
          properties:
            target: { name: cache, config: [{ name: redis, properties: { url: "0.0.0.0:6380" } }] }
            namespace: wasi
            package: keyvalue
            interfaces: [store]
    - { name: blobs, type: capability, properties: { image: "registry.example/blobstore-fs:1" } }
    - { name: cache, type: capability, properties: { image: "registry.example/keyvalue-redis:1" } }
"#;
    let manifest = AppFolder::new().import("wadm.yaml", text).manifest.to_string();
    for part in ["contract = \"wasi:blobstore\"\nto = \"blobs\"", "redis://127.0.0.1:6380"] {
        assert!(manifest.contains(part), "{manifest}");
    }
}

#[test]
fn each_link_keeps_its_own_redis_server() {
    let component = |name: &str, link: &str| {
        format!(
            "    - {{ name: {name}, type: component, properties: {{ image: a.example/a }}, traits: [{{ type: link, \
             properties: {{ namespace: wasi, package: keyvalue, {link} }} }}] }}\n"
        )
    };
    let text = [
        "kind: Application\nmetadata: { name: shop }\nspec:\n  components:\n",
        &component("a", "target: { name: kv, config: [{ name: a, properties: { URL: one } }] }"),
        &component("b", "target: kv, target_config: [{ name: b, properties: { url: two } }]"),
        &component("c", "target: kv"),
        "    - { name: kv, type: capability, properties: { image: keyvalue-redis, config: [{ name: c, \
         properties: { url: two } }] } }",
    ];
    let imported = AppFolder::new().import("wadm.yaml", &text.concat());
    assert_eq!(imported.links(), ["a>kv", "b>kv-2", "c>kv-2"]);
    imported.assert_has(&["'redis://one' }\n\n[provider.kv-2]", "'redis://two'"]);
    imported.assert_notes(&[]);
}
