//! Apps that are brought over with `wattle import` and `wattle deploy` alone.

use wattle_tests::TestMesh;
use wattle_tests::command::wattle;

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
