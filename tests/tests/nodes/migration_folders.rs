//! The migration folders of other tools, and the drops that a plan reports.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use wattle_tests::paths::in_repository;
use wattle_tests::{TestMesh, Up};

/// The SDKs' fakes are tested with the same folders. Each of them leaves `abc` in the table `steps`.
const FOLDERS: &str = "node/sdk/tests/folders";

const REBUILD: &str = "CREATE TABLE new_steps (done text);\n\
                       INSERT INTO new_steps (done) SELECT done FROM steps;\n\
                       DROP TABLE steps;\n\
                       ALTER TABLE new_steps RENAME TO steps;\n";

fn copy(from: &Path, to: &Path) {
    if from.is_file() {
        fs::copy(from, to).unwrap();
        return;
    }
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        copy(&entry.path(), &to.join(entry.file_name()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_forward_part_of_each_tools_folder_runs_and_a_plan_names_its_drops() {
    let mesh = TestMesh::new().await;
    let [node] = Up::start_all([mesh.node("store")]).await;
    copy(&in_repository(FOLDERS), mesh.folder());
    let tools =
        fs::read_dir(in_repository(FOLDERS)).unwrap().map(|entry| entry.unwrap().file_name());
    let tools: Vec<String> = tools.map(|name| name.into_string().unwrap()).collect();
    let mut manifest = String::from("app = \"shop\"\n");
    for tool in &tools {
        mesh.publisher().sign_beside(&mesh.folder().join(tool)).await;
        manifest +=
            &format!("[provider.{tool}]\ncontract = \"wattle:sql\"\nmigrations = \"{tool}\"\n");
    }
    let manifest = mesh.write("app.toml", manifest);
    node.apply(&manifest).await.ok();
    for tool in &tools {
        let steps =
            node.verb(["sql", &format!("shop/{tool}"), "--csv", "SELECT done FROM steps"]).await;
        assert_eq!(steps.ok(), "done\nabc\n", "{tool}");
    }

    let dump = mesh
        .write("old.sql", "CREATE TABLE steps (done, note); INSERT INTO steps VALUES ('x', 0);");
    let dump = dump.to_str().unwrap();
    node.verb(["store", "import", "shop/flyway", dump, "--replace", "--at-migration", "1.2"])
        .await
        .ok();
    let steps = node.verb(["sql", "shop/flyway", "--csv", "SELECT done FROM steps"]).await;
    assert_eq!(steps.ok(), "done\nxc\n");

    let prisma = mesh.folder().join("prisma");
    fs::create_dir(prisma.join("20260401120000_slim")).unwrap();
    fs::write(prisma.join("20260401120000_slim/migration.sql"), REBUILD).unwrap();
    mesh.publisher().sign_beside(&prisma).await;
    let plan = node.verb([OsStr::new("plan"), manifest.as_os_str()]).await;
    let line = "provider `prisma`: 20260401120000_slim.sql:3 drops the column `note` of `steps`";
    assert!(plan.stdout.contains(line), "{}{}", plan.stdout, plan.stderr);
    let plan = node.verb([OsStr::new("plan"), manifest.as_os_str(), OsStr::new("--json")]).await;
    let expected = json!([{
        "provider": "prisma", "file": "20260401120000_slim.sql", "line": 3,
        "kind": "column", "table": "steps", "column": "note",
    }]);
    assert_eq!(serde_json::from_str::<Value>(&plan.stdout).unwrap()["drops"], expected);

    node.apply(&manifest).await.ok();
    let steps = node.verb(["sql", "shop/prisma", "--csv", "SELECT * FROM steps"]).await;
    assert_eq!(steps.ok(), "done\nabc\n");
}
