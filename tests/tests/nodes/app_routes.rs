//! Routes with patterns, and HTTP requests between the components of an app.

use wattle_tests::http::{get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::PATIENCE;
use wattle_tests::{TestMesh, Up};

/// `front` (WASI 0.2) and `modern` (WASI 0.3) forward `/HOST/PATH`. The others respond with `hello`.
const SITE: &str = r#"
app = "site"
http = [
    { component = "front" },
    { component = "user", pattern = "/" },
    { component = "user", pattern = "/users/:id" },
    { component = "front", pattern = "/users/me" },
    { component = "admin", path = "/admin" },
    { component = "modern", host = "modern.example", path = "/-" },
]

[component.front]
wasm = "courier.wasm"
on = { name = "near" }
uses = ["front", "user", "hidden"]

[component.modern]
wasm = "forwarder.wasm"
on = { name = "near" }
config = { greeting = "visit" }
uses = ["user", "visits"]

[component.user]
wasm = "hello.wasm"
on = { name = "far" }
config = { "spin.routes" = "/ /users/:id" }

[component.hidden]
wasm = "hello.wasm"
on = { name = "near" }

[component.admin]
wasm = "hello.wasm"

[provider.visits]
contract = "wasi:keyvalue"
"#;

#[tokio::test]
async fn requests_take_the_most_specific_route_and_reach_only_linked_components() {
    let mesh = TestMesh::new().await;
    let nodes = [mesh.node("near").http(), mesh.node("far").args(["--no-wasi-0-3"])];
    let [near, far] = Up::start_all(nodes).await;
    meet(&[&near, &far], PATIENCE).await;
    let manifest = ManifestText::new(SITE).write(&mesh, "site.toml").await;
    let refusal = far.apply(&manifest).await.refused();
    assert!(refusal.contains("turned off with --no-wasi-0-3"), "{refusal}");
    let plan = near.verb(["plan", manifest.to_str().unwrap()]).await.stdout;
    assert!(plan.contains("+ route /users/:id (pattern)"), "{plan}");
    near.apply(&manifest).await.ok();
    let gateway = near.http().await;
    for path in ["/", "/users/7", "/users/7/", "/admin/x"] {
        assert_eq!(served(gateway, "site.example", path).await.text, "hello\n", "{path}");
    }
    // These fall through to `front`, which may not ask the host `users`, or a component that it does not use.
    let cycle = "/self".repeat(40);
    for path in ["/users/me", "/users/7/edit", "/self/admin", "/admin.spin.internal/", &cycle] {
        let answer = get(gateway, "site.example", path).await;
        assert_eq!(answer.text, "ErrorCode::HttpRequestDenied", "{path}");
    }
    near.has_logged("add it to `uses` of `front`").await;
    for path in [
        "/self/users/7",
        "/self.alt/self/users/7",
        "/:80/users/7",
        "/-/users/7",
        "/hidden.spin.internal/any",
        "/User.spin.internal/not/routed",
    ] {
        assert_eq!(get(gateway, "site.example", path).await.text, "hello\n", "{path}");
    }
    let answer = served(gateway, "modern.example", "/-/users/7").await;
    assert!(
        answer.text.starts_with("visit") && answer.text.ends_with("\nhello\n"),
        "{}",
        answer.text
    );
    // The internal names mean nothing to a gateway.
    let answer = get(gateway, "hidden.spin.internal", "/any/path").await;
    assert_eq!(answer.text, "ErrorCode::HttpRequestDenied");
}
