//! Input as users have it: mailed credentials, secrets in the wrong place, huge files, and apps that can't work.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde_json::Value;
use wattle_tests::certificate::Certificate;
use wattle_tests::command::{failing_up, wattle};
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{Operator, TestMesh, ports};

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// `credential` wrapped and quoted in a mail, and saved by Windows in UTF-16.
fn mailed(mesh: &TestMesh, name: &str, credential: &str) -> String {
    let lines = credential.trim().as_bytes().chunks(40).map(String::from_utf8_lossy);
    let quoted: String = lines.map(|line| format!(">   {line}\r\n")).collect();
    let mail = format!("\u{feff}Ann wrote:\r\n{quoted}\r\nThanks\r\n");
    let path = mesh.write(name, mail.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    text(&path).to_owned()
}

#[tokio::test]
async fn mailed_keys_tokens_invitations_and_certificates_are_read() {
    let (mesh, api) = (TestMesh::new().await, ports::tcp());
    let key = mailed(&mesh, "mailed.key", &fs::read_to_string(mesh.key()).unwrap());
    let invitation = wattle(["invite", "--key", &key, "--expires", "1.5 h"]).await.ok();
    let invited = mesh.node("a").invited(&mailed(&mesh, "invitation", &invitation));
    let a = invited.args(["--api", &api.to_string()]).start().await;

    let token = a.verb(["token", "--operator-key", &key, "--for", "30min"]).await.ok();
    let (url, token) = (format!("https://{api}#{}", a.id()), mailed(&mesh, "token", &token));
    wattle(["nodes", "--node", &url, "--token", &token]).await.ok();

    let id = wattle(["id", "--data", text(&mesh.folder().join("b"))]).await.ok();
    let out = mesh.folder().join("b.paper");
    wattle(["mesh", "admit", id.trim(), "--key", &key, "--out", text(&out)]).await.ok();
    let certificate = mailed(&mesh, "mailed.paper", &fs::read_to_string(out).unwrap());
    let b = mesh.node("b").certificate(certificate.into()).start().await;
    assert_eq!(b.id(), id.trim());
}

#[tokio::test]
async fn no_error_repeats_a_secret() {
    let mesh = TestMesh::new().await;
    let key = fs::read_to_string(mesh.key()).unwrap().trim().to_owned();
    let invitation = mesh.invite(["--uses", "1"]).await.token;
    let (_, key_body) = key.split_once(':').unwrap();
    let (start, rest) = invitation.split_at(72);
    let data = mesh.folder().join("a");
    for (args, secret) in [
        (&["key", "show", &key][..], key_body),
        (&["publisher", "add", &key], key_body),
        (&["apply", text(mesh.key()), "--data", text(&data), "--wait", "0"], key_body),
        (&["up", &invitation], rest),
        (&["up", "--invite", start, rest], rest),
        (&["up", "--data", text(&data), "--invite", &invitation[7..]], rest),
        (&["up", "--data", text(&data), "--otlp", "http://me:hunter2@localhost"], "hunter2"),
    ] {
        let answer = wattle(args).await;
        assert!(matches!(answer.code, Some(1 | 2)), "{answer:#?}");
        assert!(!answer.stderr.is_empty() && !answer.stderr.contains(&secret[..7]), "{answer:#?}");
    }

    // rustls reports the line that it can't read as a list of bytes.
    let files = Certificate::write(mesh.folder(), "shop.example");
    let pem = fs::read_to_string(&files.key).unwrap();
    let line = pem.lines().nth(1).unwrap();
    fs::write(&files.key, format!("-----BEGIN PRIVATE KEY----- {line}\n")).unwrap();
    let https = ["--https-cert", text(&files.file), "--https-key", text(&files.key)];
    let node = ["--dev", "--data", text(&data), "--https", "127.0.0.1:0"];
    let error = failing_up(node.into_iter().chain(https)).await.refused();
    let bytes = format!("{:?}", &line.as_bytes()[..8]);
    assert!(error.contains("cut off"), "{error}");
    assert!(!error.contains(line) && !error.contains(bytes.trim_matches(['[', ']'])), "{error}");
}

#[tokio::test]
async fn a_setting_whose_flag_was_left_out_is_named_in_the_log() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").start().await;
    assert!(!node.process().log().contains("remembered setting"));
    eventually("the flags are saved", PATIENCE, async || {
        holds(node.data().join("wattle.toml").exists(), "no wattle.toml")
    })
    .await;
    node.restart_without_flags().await;
    node.has_logged("using the remembered setting --trust; `--trust=off` removes it").await;
}

#[tokio::test]
async fn a_huge_file_is_refused_without_reading_it() {
    let mesh = TestMesh::new().await;
    let huge = mesh.write("huge", "");
    // Sparse, and more than any machine could read into memory.
    fs::File::options().write(true).open(&huge).unwrap().set_len(1 << 40).unwrap();
    let (huge, data) = (text(&huge), text(mesh.folder()));
    for args in [
        &["sign", huge, "--key", text(mesh.key())][..],
        &["inspect", huge],
        &["import", huge],
        &["key", "show", huge],
        &["sim", "run", huge],
        &["apply", huge, "--wait", "0", "--data", data],
        &["secret", "put", "a/b", "c", "--file", huge, "--data", data],
        &["publish", "a", "--file", huge, "--data", data],
    ] {
        let error = wattle(args).await.refused();
        assert!(error.contains("larger than the limit of"), "{args:?}: {error}");
    }
}

#[tokio::test]
async fn an_import_of_wasi_that_no_node_serves_gets_a_warning_and_cannot_be_linked_to_a_provider() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let store = "[provider.store]\ncontract = 'wasi:keyvalue'\n\
                 [[link]]\nfrom = 'needy'\ncontract = 'wasi:keyvalue'\nto = 'store'\n";
    for (interface, more) in [
        ("wasi:weather/report@0.1.0", ""),
        ("wasi:io/weather", ""),
        ("wasi:keyvalue/weather", store),
    ] {
        let wat = format!(r#"(component (import "{interface}" (instance (export "f" (func)))))"#);
        let wasm = mesh.write("needy.wasm", wat::parse_str(wat).unwrap());
        mesh.publisher().sign(&wasm, &wasm).await;
        let manifest = format!("app = 'a'\n[component.needy]\nwasm = 'needy.wasm'\n{more}");
        let applied = node.apply(&mesh.write("app.toml", manifest)).await;
        let (said, part) = if more.is_empty() {
            (applied.ok(), "without a link")
        } else {
            (applied.refused(), "does not serve")
        };
        assert!(said.contains(interface) && said.contains(part), "{said}");
    }
}

#[tokio::test]
async fn a_world_or_an_interface_may_use_a_resource_of_the_host() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let apply = async |app: &str, import: &str| {
        let wat = format!(
            r#"(component
                (import "wasi:io/streams@0.2.1" (instance $streams (export "output-stream" (type (sub resource)))))
                (alias export $streams "output-stream" (type $stream))
                {import}
                (core module $m (func (export "two") (result i32) i32.const 2))
                (core instance $i (instantiate $m))
                (func (export "two") (result u32) (canon lift (core func $i "two"))))"#
        );
        let wasm = mesh.write("uses.wasm", wat::parse_str(wat).unwrap());
        mesh.publisher().sign(&wasm, &wasm).await;
        let manifest = format!("app = '{app}'\n[component.uses]\nwasm = 'uses.wasm'\n");
        node.apply(&mesh.write("app.toml", manifest)).await
    };
    let world = r#"(import "output-stream" (type (eq $stream)))"#;
    let interface = r#"(import "a:b/types" (instance
        (alias outer 1 $stream (type $outer))
        (export "output-stream" (type (eq $outer)))))"#;
    for (app, import) in [("world", world), ("interface", interface)] {
        apply(app, import).await.ok();
        assert_eq!(node.call(&format!("{app}/uses"), "two", "").await.unwrap(), "2");
    }
    let error = apply("own", r#"(import "own" (type (sub resource)))"#).await.refused();
    assert!(error.contains("imports `own`, which is not an interface"), "{error}");
}

#[tokio::test]
async fn two_components_on_one_route_are_noted_by_import_and_refused_by_apply() {
    let mesh = TestMesh::new().await;
    let component = |name: &str| {
        format!(
            "    - name: {name}\n      type: component\n      properties: {{ image: 'file://{name}.wasm' }}\n"
        )
    };
    let link = |name: &str| {
        format!(
            "        - type: link\n          properties: {{ target: {name}, namespace: wasi, package: http, \
             interfaces: [incoming-handler] }}\n"
        )
    };
    let wadm = format!(
        "kind: Application\nmetadata: {{ name: shop }}\nspec:\n  components:\n{}{}    - name: server\n      \
         type: capability\n      properties: {{ image: 'ghcr.io/wasmcloud/http-server:0.23.0' }}\n      traits:\n{}{}",
        component("start"),
        component("rest"),
        link("start"),
        link("rest"),
    );
    let imported = wattle(["import", text(&mesh.write("WADM.YAML", wadm))]).await;
    assert!(
        imported.stderr.contains("its route `/` is the same as that of `start`"),
        "{imported:#?}"
    );
    let manifest = mesh.write("app.toml", imported.ok());
    let apply = ["apply", text(&manifest), "--wait", "0", "--data", text(mesh.folder())];
    let error = wattle(apply).await.refused();
    assert!(error.contains("the route `/` already leads to `start`"), "{error}");
}

#[tokio::test]
async fn a_viewer_sees_that_something_fails_but_not_why() {
    let (mesh, api) = (TestMesh::new().await, ports::tcp());
    let flags = ["--api", &api.to_string(), "--outbox-tries", "1"];
    let node = mesh.node("a").args(flags).start().await;
    let manifest = ManifestText::of_example("messages").with(
        "[component.announcer]",
        "[component.announcer]\nconfig = { a = { from_node = \"absent\" } }",
    );
    let manifest = manifest.write(&mesh, "app.toml").await;
    node.verb([OsStr::new("apply"), manifest.as_os_str(), "--wait=0".as_ref()]).await.ok();
    node.sees_running("messages/ledger", &[&node]).await;
    node.verb(["publish", "notes.a", "refuse always", "--durable"]).await.ok();
    let admin = mesh.admin(&node).await;
    let viewer = Operator::added(&mesh, (&node, &admin), "vera", &["--role", "viewer"]).await;
    let (url, token) = (format!("https://{api}#{}", node.id()), viewer.token(&node, &[]).await);

    for (args, reason) in
        [(&["apps", "--json"][..], "absent"), (&["outbox", "parked", "--json"], "refuse always")]
    {
        eventually("the owner sees the reason", PATIENCE, async || {
            let seen = node.verb(args).await.ok();
            holds(seen.contains(reason), seen)
        })
        .await;
        let seen = viewer.verb(&url, &token, args).await.ok();
        assert!(seen.contains("may not see the reason") && !seen.contains(reason), "{seen}");
    }
}

#[tokio::test]
async fn commands_that_manage_trust_answer_in_json() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let key = text(mesh.key());
    let json =
        async |args: &[&str]| node.verb(args.iter().chain(&["--json"])).await.json::<Value>();

    let ann = Operator::new(&mesh, "ann").await;
    let add = ["operator", "add", ann.public(), "--name", "ann", "--app", "shop", "--key", key];
    assert_eq!(json(&add).await["key"], ann.public());
    let invitation = mesh.invite(["--role", "viewer"]).await.token;
    let out = mesh.folder().join("bob.key");
    let accept = ["operator", "accept", &invitation, "--name", "bob", "--out", text(&out)];
    assert_eq!(json(&accept).await["role"], "viewer");
    assert!(
        json(&["mesh", "renew", node.id(), "--key", key, "--days", "2w"]).await["until"].is_u64()
    );
    assert_eq!(json(&["mesh", "renewer", node.id(), "--key", key]).await["renewer"], node.id());
    assert_eq!(json(&["revoke", ann.public(), "--key", key]).await["revoked"], ann.public());
    let next = mesh.folder().join("next.key");
    let rotated = json(&["mesh", "rotate", "--key", key, "--out", text(&next)]).await;
    assert_eq!((&rotated["certificates"], &rotated["renewers"]), (&1.into(), &1.into()));
}
