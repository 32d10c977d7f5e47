use crate::{Imported, import};

fn imported(text: &str) -> Imported {
    import("spin.toml", text.as_bytes()).unwrap_or_else(|error| panic!("{error}"))
}

fn has(imported: &Imported, what: &str) {
    assert!(imported.notes.iter().any(|note| note.contains(what)), "{what}: {:#?}", imported.notes);
}

#[test]
fn two_routes_that_become_one_are_kept_with_a_note() {
    let trigger = |route: &str, name: &str| {
        format!(
            "[[trigger.http]]\nroute = '{route}'\ncomponent = '{name}'\n[component.{name}]\nsource = 'a.wasm'\n"
        )
    };
    let text = format!(
        "spin_manifest_version = 2\n[application]\nname = 'a'\n{}{}",
        trigger("/", "start"),
        trigger("/...", "rest")
    );
    let imported = crate::import("spin.toml", text.as_bytes()).unwrap();
    assert_eq!(imported.manifest.http.len(), 2);
    let note = imported.notes.last().unwrap();
    assert!(
        note.starts_with("component `rest`: its route `/` is the same as that of `start`"),
        "{note}"
    );
}

#[test]
fn an_app_becomes_a_manifest_and_unsupported_parts_are_reported() {
    let imported = imported(
        r#"
spin_manifest_version = 2

[application]
name = "Web_Shop"
version = "1.0.0"

[variables]
currency = { default = "EUR" }
region = { required = true }
token = { required = true, secret = true }

[[trigger.http]]
route = "/shop/..."
component = "shop"

[[trigger.http]]
route = "/users/:id"
component = "users"

[[trigger.redis]]
channel = "orders"
component = "users"

[component.shop]
source = "shop/target/wasm32-wasip1/release/shop.wasm"
allowed_outbound_hosts = ["https://api.example.com", "redis://cache:6379"]
key_value_stores = ["default"]
files = ["pictures/*"]
environment = { MODE = "live" }
[component.shop.variables]
price = "in {{ currency }}"
region = "{{ region }}"
token = "{{ token }}"
[component.shop.build]
command = "cargo build --target wasm32-wasip1 --release"
workdir = "shop"
watch = ["src/**/*.rs"]

[component.users]
source = { url = "https://example.com/users.wasm", digest = "sha256:00" }
allowed_outbound_hosts = ["http://mail.example.com:8025"]
ai_models = ["llama2-chat"]
files = [{ source = "public", destination = "/" }]
sqlite_databases = ["default"]
[component.users.dependencies]
"example:billing/bill@1.0.0" = { path = "bill.wasm" }
"#,
    );
    let expected = r#"app = "web-shop"

[component.shop]
wasm = "shop/target/wasm32-wasip1/release/shop.wasm"
source = "shop"
build = "cargo build --target wasm32-wasip1 --release"
config = { "env.MODE" = "live", "price" = "in EUR", "spin.routes" = "/shop/..." }

[component.users]
wasm = "users.wasm"
adapters = ["bill.wasm"]
files = "public"
config = { "spin.routes" = "/users/:id" }

[provider.databases]
contract = "wattle:sql"

[provider.internet]
contract = "wasi:http/outgoing-handler"
hosts = ["api.example.com", "mail.example.com:8025"]

[provider.messages]
contract = "wattle:messaging"
subjects = [">"]

[provider.store]
contract = "wasi:keyvalue"

[[link]]
from = "shop"
contract = "wasi:http/outgoing-handler"
to = "internet"
hosts = ["api.example.com"]

[[link]]
from = "shop"
contract = "wasi:keyvalue"
to = "store"
buckets = ["default", "redis"]

[[link]]
from = "shop"
contract = "wattle:messaging"
to = "messages"

[[link]]
from = "users"
contract = "wasi:http/outgoing-handler"
to = "internet"
hosts = ["mail.example.com:8025"]

[[link]]
from = "users"
contract = "wattle:sql"
to = "databases"
databases = ["default"]

[[http]]
component = "shop"
path = "/shop"

[[http]]
component = "users"
path = "/users"
"#;
    assert_eq!(imported.manifest.to_string(), expected);
    for note in [
        "`Web_Shop` is renamed to `web-shop`",
        "instead of `redis://cache:6379` it uses the app's store",
        "wattle sign public",
        "`files` is left out",
        "`region` has no value",
        "wattle secret put web-shop/shop token",
        "users.wasm; it is from { digest = \"sha256:00\", url",
        "`ai_models` is left out",
        "below `/users`, and responds with 404 unless they match `/users/:id`",
        "`redis` { channel = \"orders\" } is left out",
        "wattle sign FILE",
    ] {
        has(&imported, note);
    }
    assert_eq!(imported.notes.len(), 11, "{:#?}", imported.notes);
}

#[test]
fn an_app_of_the_first_version_is_read_too() {
    let imported = imported(
        r#"
spin_version = "1"
name = "hello"
trigger = { type = "http", base = "/api" }

[variables]
greeting = { default = "hi" }

[[component]]
id = "hello"
source = "hello.wasm"
allowed_http_hosts = ["insecure:allow-all"]
[component.trigger]
route = "/..."
[component.config]
text = "{{ greeting }}"
"#,
    );
    let component = imported.manifest.components.values().next().unwrap();
    assert_eq!(component.config["text"], "hi");
    assert_eq!(imported.manifest.http[0].path, "/api");
    assert_eq!(imported.manifest.links[0].options.grant.hosts, ["*"]);
    assert_eq!(imported.notes.len(), 1, "{:?}", imported.notes);
}

#[test]
fn a_component_may_be_declared_inline_in_its_trigger() {
    let imported = imported(
        "spin_manifest_version = 2\n[application]\nname = \"a\"\n[[trigger.http]]\nid = \"web\"\n\
         route = { private = true }\ncomponent = { source = \"web.wasm\" }\n",
    );
    assert!(imported.manifest.components.contains_key(&"web".parse().unwrap()));
    assert!(imported.manifest.http.is_empty());
}

#[test]
fn an_invalid_spin_manifest_is_refused_with_the_position() {
    let error = |text: &str| import("spin.toml", text.as_bytes()).unwrap_err().to_string();
    assert!(error("app = \"shop\"\n").contains("spin_manifest_version"));
    assert!(error("spin_manifest_version = 2\nname =\n").starts_with("spin.toml:2:"));
    let name = "spin_manifest_version = 2\n[application]\nname = \"???\"\n";
    assert!(error(name).contains("an app's name"), "{}", error(name));
}
