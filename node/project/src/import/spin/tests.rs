use crate::import::testing::{AppFolder, refusal};
use crate::superseded::tests::exporting;
use crate::{ImportOptions, Imported};

/// A manifest that ends in the table of the component `web`.
const WEB: &str =
    "spin_manifest_version = 2\n[application]\nname = 'shop'\n[component.web]\nsource = 'a.wasm'\n";

fn imported(text: &str) -> Imported {
    AppFolder::new().import("spin.toml", text)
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
channel = "orders:new"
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
wasm = "https://example.com/users.wasm#sha256:00"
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
from = "users"
contract = "wattle:sql"
to = "databases"
databases = ["default"]

[[link]]
from = "shop"
contract = "wattle:messaging"
to = "messages"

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
from = "users"
contract = "wasi:http/outgoing-handler"
to = "internet"
hosts = ["mail.example.com:8025"]

[[http]]
component = "shop"
path = "/shop"

[[http]]
component = "users"
pattern = "/users/:id"

[[subscribe]]
component = "users"
subjects = ["orders.new"]
group = "users-web-shop"
"#;
    assert_eq!(imported.manifest.to_string(), expected);
    imported.assert_notes(&[
        "`Web_Shop` is renamed to `web-shop`",
        "instead of Redis at `redis://cache:6379`",
        "`files` is left out",
        "--variable region=VALUE",
        "wattle secret put web-shop/shop token",
        "`ai_models` is left out",
        "receives `orders.new`",
        "are `adapters`",
        "`store`: it is a new store",
        "`databases`: it is a new store",
        "no migrations",
        "publishes to the mesh",
    ]);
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
    assert_eq!(imported.manifest.links[1].options.grant.hosts, ["*"]);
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
    let error = |text: &str| refusal("spin.toml", text);
    assert!(error("app = \"shop\"\n").contains("spin_manifest_version"));
    assert!(error("spin_manifest_version = 2\nname =\n").starts_with("spin.toml:2:"));
    assert!(error(&format!("{WEB}key_value_stores = 'default'")).starts_with("spin.toml:6:"));
    let name = "spin_manifest_version = 2\n[application]\nname = \"???\"\n";
    assert!(error(name).contains("an app's name"), "{}", error(name));
}

#[test]
fn overlapping_routes_stay_apart_and_only_allowed_components_are_linked() {
    let mut text = WEB.to_owned();
    for (name, route, host) in [
        ("a", "'/'", "self"),
        ("b", "'/...'", "c.spin.internal"),
        ("c", "{ private = true }", "*.spin.internal"),
    ] {
        text += &format!(
            "[[trigger.http]]\nroute = {route}\ncomponent = '{name}'\n[component.{name}]\n\
             source = 'a.wasm'\nallowed_outbound_hosts = ['http://{host}']\n"
        );
    }
    let imported = imported(&text);
    imported.assert_has(&["component = 'a'\npattern = '/'", "component = 'b'\npath = '/'"]);
    assert_eq!(imported.links(), ["a>a", "a>b", "b>c", "c>a", "c>b", "c>c"]);
    imported.assert_notes(&[]);
}

#[test]
fn a_route_that_would_behave_differently_is_not_served() {
    for (setting, note) in [
        ("executor = { type = 'wagi' }", "no `wagi` executor"),
        ("dependencies.middleware = [{ path = 'login.wasm' }]", "it has middleware"),
    ] {
        let imported =
            imported(&format!("{WEB}[[trigger.http]]\nroute = '/'\ncomponent = 'web'\n{setting}"));
        assert!(imported.manifest.http.is_empty());
        imported.assert_notes(&[note]);
    }
}

#[test]
fn a_schedule_is_kept_or_its_change_is_reported() {
    for (expression, timer, note) in [
        ("0 30 3 * * ?", Some("cron = '30 3 * * *'"), None),
        ("0 0/15 * * * * *", Some("cron = '0-59/15 * * * *'"), None),
        ("0 0 3 1-7 * MON", Some("cron = '0 3 1-7 * +MON'"), None),
        ("*/10 * * * * *", Some("every = '10s'"), None),
        ("1/2 * * * * *", Some("every = '2s'"), Some("each multiple of 2 s")),
        ("20 0 * * * *", Some("cron = '0 * * * *'"), Some("20 s earlier")),
        ("*/10 * 9 * * *", None, Some("left out")),
        ("*/0 * * * * *", None, Some("left out")),
        ("0 0 0 1 1 * 2030", None, Some("left out")),
    ] {
        let trigger =
            format!("[[trigger.cron]]\ncomponent = 'web'\ncron_expression = '{expression}'\n");
        let imported = imported(&format!("{WEB}{trigger}{trigger}"));
        assert_eq!(imported.manifest.timers.len(), timer.map_or(0, |_| 2), "{expression}");
        imported.assert_has(timer.as_slice());
        imported.assert_notes(note.as_slice());
    }
}

#[test]
fn hosts_become_links_with_their_variables_expanded() {
    let text = WEB.to_owned() + "environment = { DB = 'host=db user=till password=hunter2 dbname=carts' }
sqlite_databases = ['default']
allowed_outbound_hosts = ['postgres://db', 'tcp://{{ plc }}:502..504', 'https://{{ api }}', 'mysql://db']
[variables]
plc = { required = true }
api = { default = 'api.example.com' }";
    let import = |name: &str| {
        let variables = [(name.into(), "press".into())].into();
        AppFolder::new().import_with(
            "spin.toml",
            &text,
            &ImportOptions { variables, sqlite: vec![] },
        )
    };
    let imported = import("plc").unwrap();
    imported.assert_has(&[
        "'url' = 'postgres://till@db/carts'",
        "to = 'postgres'\nname = 'carts'",
        "hosts = ['press:502', 'press:503']",
        "functions = ['tcp']",
        "hosts = ['api.example.com']",
    ]);
    imported.assert_notes(&[
        "shop/postgres password",
        "`mysql://db` is left out",
        "new store",
        "no migrations",
    ]);
    assert!(import("plx").unwrap_err().to_string().contains("no such variable"));
}

#[test]
fn mounts_are_copied_into_one_folder_that_is_never_overwritten() {
    let app = AppFolder::new();
    for file in ["a/1.png", "a/2.txt", "a/deep/3.png", "b/c/4", "b/.env", "b/c/5.key", "6"] {
        app.write(file, file);
    }
    std::os::unix::fs::symlink("..", app.path("b/loop")).unwrap();
    let text = WEB.to_owned() + "exclude_files = ['**/*.key']
files = ['./a/*.png', '6', { source = 'b', destination = '/x' }, { source = '6', destination = '/y/7' }]";
    let imported = app.import("spin.toml", &text);
    imported.assert_has(&["files = 'imported/web'"]);
    imported.assert_notes(&["has a copy", "b/loop is left out"]);
    assert_eq!(app.files("imported/web"), ["6", "a/1.png", "x/c/4", "y/7"]);

    let edited = app.write("imported/web/6", "edited");
    app.import("spin.toml", &text).assert_notes(&["used unchanged", "b/loop"]);
    assert_eq!(std::fs::read(edited).unwrap(), b"edited");
    let escape = format!("{WEB}files = [{{ source = 'a', destination = '/../z' }}]");
    app.import("spin.toml", &escape).assert_notes(&["would be outside"]);
}

#[test]
fn sql_files_become_migrations_in_their_order() {
    let text = format!("{WEB}sqlite_databases = ['default', 'old']");
    for (files, copies) in [
        ("pets.sql", "001_pets.sql"),
        ("data.sql db/schema.sql drop.sql", "001_schema.sql 002_data.sql"),
        ("sql/10.sql sql/9.sql sql/9.down.sql schema.sql", "001_9.sql 002_10.sql"),
        ("old.sql", "old/001_old.sql"),
    ] {
        let app = AppFolder::new();
        for file in files.split(' ') {
            app.write(file, "SELECT 1;");
        }
        let imported = app.import("spin.toml", &text);
        imported.assert_has(&["migrations = 'imported/databases'"]);
        assert_eq!(app.files("imported/databases").join(" "), copies);
        assert!(
            files.split(' ').all(|file| imported.notes.concat().contains(file)),
            "{imported:?}"
        );
    }
    let app = AppFolder::new();
    let import = |content: &str, database: &str| {
        let sqlite = vec![(app.write("x/y.txt", content), database.into())];
        app.import_with("spin.toml", &text, &ImportOptions { sqlite, ..Default::default() })
    };
    assert!(import("SELECT 1", "new").unwrap_err().to_string().contains("database `new`"));
    assert!(import("SELECT '", "old").unwrap_err().to_string().contains("y.txt can't be read"));
    import("SELECT 1", "old").unwrap();
    assert_eq!(app.files("imported"), ["databases/old/001_y.sql"]);
}

#[test]
fn a_component_of_a_superseded_sdk_is_refused_unless_its_trigger_can_be_served() {
    let route = "[[trigger.http]]\nroute = '/'\ncomponent = 'web'";
    let import = |export: &str, trigger: &str| {
        let app = AppFolder::new();
        app.write("a.wasm", exporting(&[export, "spin-sdk-language-rust", "spin-sdk-version-1-5"]));
        app.import_with("spin.toml", &format!("{WEB}{trigger}"), &ImportOptions::default())
    };
    let typed = "fermyon:spin/inbound-http#handle-request";
    for (export, trigger) in [("handle-redis-message", ""), (typed, route)] {
        let error = import(export, trigger).unwrap_err().to_string();
        assert!(
            error.contains("`web` can't run: it was built with Spin's Rust SDK 1.5"),
            "{error}"
        );
    }
    import(typed, "").unwrap();
    import("wasi:http/incoming-handler@0.2.0-rc-2023-10-18#handle", route).unwrap();
}
