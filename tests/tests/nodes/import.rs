//! Apps that are brought over with `wattle import` and `wattle deploy` alone.

use std::fs;

use wattle_tests::TestMesh;
use wattle_tests::command::{Answer, wattle};

use crate::exit_status::as_publisher;

const SPIN: &str = r#"
spin_manifest_version = 2
[application]
name = "shop"
[variables]
region = { required = true }
[component.till]
source = "till.wasm"
sqlite_databases = ["books"]
variables = { region = "{{ region }}" }
"#;

#[tokio::test]
async fn a_prebuilt_module_is_deployed_with_its_sql_file() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    mesh.write("till.wasm", wat::parse_str("(module)").unwrap());
    let sql = mesh.write("prices.sql", "CREATE TABLE prices AS SELECT 120 AS cents;");
    let (spin, sql) = (mesh.write("spin.toml", SPIN), format!("@{}:books", sql.display()));
    let import = ["import", spin.to_str().unwrap(), "--sqlite", &sql, "--variable", "region=a=b"];
    let manifest = wattle(import).await.ok();
    assert!(manifest.contains(r#""region" = "a=b""#), "{manifest}");
    mesh.write("app.toml", manifest);

    as_publisher(&mesh, &node, &["deploy"]).await.ok();
    assert_eq!(as_publisher(&mesh, &node, &["plan"]).await.code, Some(0));
    let query = ["sql", "shop/databases", "--database", "books", "--csv", "SELECT * FROM prices"];
    assert_eq!(node.verb(query).await.ok().lines().nth(1), Some("120"));
}

#[tokio::test]
async fn a_superseded_sdk_is_recognized_in_the_sources_before_the_first_build() {
    let go = |module: &str| ("go.mod", format!("module shop\nrequire {module} v2.0.0\n"));
    let rust = |sdk: &str| ("Cargo.toml", format!("[dependencies]\nspin-sdk = {sdk}"));
    let npm = |build: &str| ("package.json", format!(r#"{{"scripts": {{"build": "{build}"}}}}"#));
    let old_go = "github.com/fermyon/spin/sdk/go/v2";
    for (command, (file, text), successor) in [
        ("tinygo build -target=wasi", go(old_go), Some("spin-go-sdk/v3")),
        ("tinygo build -target=wasip2", go(old_go), None),
        ("tinygo build", go("github.com/spinframework/spin-go-sdk/v3"), None),
        ("cargo build", rust("{ git = 'x', tag = 'v0.6.0' }"), Some("version 2")),
        ("cargo build", rust("'1.5'"), Some("version 2")),
        ("cd api && cargo build", rust("'1.5'"), None),
        ("cargo build --manifest-path=api/Cargo.toml", rust("'1.5'"), None),
        ("cargo build", rust("{ version = '10.0' }"), None),
        ("cargo build", rust("{ path = '../sdk' }"), None),
        ("npm run build", npm("spin js2wasm a.js"), Some("@spinframework/spin-sdk")),
        ("npm run build", npm("j2w -i a.js"), None),
        ("spin py2wasm app", ("app.py", String::new()), Some("componentize-py")),
    ] {
        let answer = import_web(command, &[(file, text.as_bytes())]).await;
        match successor {
            Some(successor) => {
                let error = answer.refused();
                assert!(error.contains("superseded") && error.contains(successor), "{error}");
            }
            None => drop(answer.ok()),
        }
    }
}

#[tokio::test]
async fn a_built_file_decides_whether_its_sdk_is_superseded() {
    let import = async |exports: &[&str]| {
        let functions: String =
            exports.iter().map(|name| format!("(func (export {name:?}))")).collect();
        let module = wat::parse_str(format!("(module {functions})")).unwrap();
        let cargo = b"[dependencies]\nspin-sdk = '0.6'";
        import_web("cargo build", &[("Cargo.toml", cargo), ("web.wasm", &module)]).await
    };
    import(&["wasi:http/incoming-handler@0.2.0#handle"]).await.ok();

    let error = import(&["handle-http-request"]).await.refused();
    assert!(error.contains("it was built with Spin's Rust SDK,"), "{error}");

    let error = import(&["handle-http-request", "spin_static_fs"]).await.refused();
    assert!(error.contains("Replace it with release 0.3.0 of `spin-fileserver`"), "{error}");
}

#[tokio::test]
async fn a_build_for_the_retired_rust_target_gets_a_note() {
    for (target, is_noted) in
        [(" wasm32-wasi", true), ("=wasm32-wasi", true), (" wasm32-wasip1", false)]
    {
        let answer = import_web(&format!("cargo build --target{target}"), &[]).await;
        assert_eq!(answer.stderr.contains("Rust 1.84"), is_noted, "{answer:?}");
        answer.ok();
    }
}

/// Imports a Spin app with one HTTP component, which `command` builds in a folder with `files`.
async fn import_web(command: &str, files: &[(&str, &[u8])]) -> Answer {
    let app = tempfile::tempdir().unwrap();
    let source = app.path().join("web");
    fs::create_dir(&source).unwrap();
    for (name, content) in files {
        fs::write(source.join(name), content).unwrap();
    }

    let manifest = format!(
        "spin_manifest_version = 2\napplication.name = 'shop'\n\
         [[trigger.http]]\nroute = '/'\ncomponent = 'web'\n\
         [component.web]\nsource = 'web/web.wasm'\n\
         build = {{ command = '{command}', workdir = 'web' }}"
    );
    let spin = app.path().join("spin.toml");
    fs::write(&spin, manifest).unwrap();
    wattle(["app", "import", spin.to_str().unwrap()]).await
}
