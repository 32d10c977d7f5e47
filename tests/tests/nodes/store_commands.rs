//! Every command that moves data, on every kind and mode of embedded store.

use std::fs;

use futures::future::join_all;
use serde_json::Value;
use wattle_contracts::id::Digest;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

/// The name, the contract and the modes of each kind.
const KINDS: [(&str, &str, &[&str]); 3] = [
    ("keys", "wasi:keyvalue", &["plain", "majority", "each-side"]),
    ("blobs", "wasi:blobstore", &["plain", "majority", "each-side"]),
    ("sql", "wattle:sql", &["plain", "majority"]),
];

/// One store, through the command line of one node.
struct Store<'a> {
    mesh: &'a TestMesh,
    node: &'a TestNode,
    kind: &'a str,
    mode: &'a str,
    id: String,
}

impl Store<'_> {
    fn file(&self, ending: &str) -> String {
        self.mesh
            .folder()
            .join(format!("{}-{}.{ending}", self.kind, self.mode))
            .display()
            .to_string()
    }

    async fn run(&self, args: &[&str]) -> String {
        self.node.verb([&["store"], args].concat()).await.ok()
    }

    /// Adds an entry with this name and value. No command writes a single object, so a blob store gets only this one.
    async fn write(&self, word: &str) {
        match self.kind {
            "keys" => self.run(&["kv", "put", &self.id, word, word]).await,
            "sql" => {
                let script = format!(
                    "CREATE TABLE IF NOT EXISTS t (word text); INSERT INTO t VALUES ('{word}')"
                );
                self.run(&["sql", &self.id, &script]).await
            }
            _ => {
                let head = r#"{"wattle-store-backup":1,"contract":"wasi:blobstore","store":"a/b","taken_at":""}"#;
                let object =
                    format!(r#"[{{"object":{{"container":"c","name":"{word}"}}}},{}]"#, word.len());
                let content = format!("{head}\n[{{\"container\":\"c\"}},0]\n{object}\n{word}");
                let file = self.file("object");
                fs::write(&file, format!("{content}\n{}\n", Digest::of(content.as_bytes())))
                    .unwrap();
                self.run(&["restore", &file, &self.id, "--replace"]).await
            }
        };
    }

    /// All its data as text.
    async fn contents(&self) -> String {
        if self.kind == "sql" {
            return self.run(&["sql", &self.id, "SELECT word FROM t"]).await;
        }
        let file = self.file("contents");
        self.run(&["backup", &self.id, &file]).await;
        let text = fs::read_to_string(file).unwrap();
        text.split_once('\n').unwrap().1.rsplit_once("sha256:").unwrap().0.to_owned()
    }

    /// Its leader or home.
    async fn server(&self) -> Value {
        let all = self.node.api(&format!("/v1/stores?all=true&store={}", self.id)).await;
        all[0]["homes"].get(0).unwrap_or(&all[0]["replication"]["leader"]).clone()
    }

    /// Runs all commands on it. The copy goes to `next`, which has another mode.
    async fn passes_all_commands(&self, next: &Self, nodes: [&TestNode; 2]) {
        let id = self.id.as_str();
        self.write(self.mode).await;
        let expected = self.contents().await;
        assert!(expected.contains(self.mode), "{id}: {expected}");

        let backup = self.file("saved");
        self.run(&["backup", id, &backup]).await;
        self.write("mistake").await;
        self.run(&["restore", &backup, id, "--replace"]).await;
        assert_eq!(self.contents().await, expected, "{id} is restored");

        let export = self.file(match self.kind {
            "keys" => "csv",
            "sql" => "sqlite",
            _ => "backup",
        });
        self.run(&["export", id, &export]).await;
        self.write("mistake").await;
        self.run(&["import", id, &export, "--replace"]).await;
        assert_eq!(self.contents().await, expected, "{id} is imported");

        if self.kind == "sql" {
            self.write("mistake").await;
            self.run(&["import", id, &backup, "--replace"]).await;
            assert_eq!(self.contents().await, expected, "the backup of {id} is imported");
        }

        next.write("other").await;
        if self.kind != "keys" || [self.mode, next.mode].contains(&"each-side") {
            let why = self.node.verb(["store", "copy", id, &next.id]).await.refused();
            assert!(why.contains("add --replace"), "{why}");
            assert!(next.contents().await.contains("other"));
        }
        self.run(&["copy", id, &next.id, "--replace"]).await;
        assert_eq!(next.contents().await, expected, "{id} is copied");

        let server = self.server().await;
        let to = nodes.into_iter().find(|node| server != node.id()).unwrap();
        let moved = self.node.verb(["store", "mv", id, "--to", to.id()]).await;
        if self.mode == "each-side" {
            // It has no home or leader that could move.
            assert!(moved.refused().contains("change its `on`"));
        } else {
            moved.ok();
            assert_eq!(self.server().await, to.id(), "{id} has moved");
        }
        assert_eq!(self.contents().await, expected, "{id} has kept its data");
    }
}

#[tokio::test]
async fn backup_restore_export_import_copy_and_mv_run_on_every_kind_and_mode() {
    let mesh = TestMesh::new().await;
    let [a, b] = Up::start_all(["a", "b"].map(|name| mesh.node(name))).await;
    meet(&[&a, &b], PATIENCE).await;

    // An app for each kind, since a move changes its app's record.
    for (kind, contract, modes) in KINDS {
        let mut text = format!("app = \"{kind}\"\n");
        for mode in modes {
            text.push_str(&format!("[provider.{mode}]\ncontract = \"{contract}\"\n"));
            if *mode != "plain" {
                text.push_str(&format!("replicas = 2\nduring_partition = \"{mode}\"\n"));
            }
        }
        a.apply(&ManifestText::new(text).write(&mesh, "app.toml").await).await.ok();
    }
    eventually("all replicas work", PATIENCE, async || {
        let all = a.api("/v1/stores").await;
        let complete =
            all.as_array().unwrap().iter().filter(|one| one["replication"]["complete"] == true);
        holds(complete.count() == 5, &all)
    })
    .await;

    join_all(KINDS.iter().map(async |&(kind, _, modes)| {
        let store =
            |mode| Store { mesh: &mesh, node: &a, kind, mode, id: format!("{kind}/{mode}") };
        for (&mode, &next) in modes.iter().zip(modes.iter().cycle().skip(1)) {
            store(mode).passes_all_commands(&store(next), [&a, &b]).await;
        }
    }))
    .await;

    let sender = "app = \"till\"\n[provider.shop]\ncontract = \"wattle:sql\"\n\
                  [provider.sales]\ncontract = \"wattle:messaging\"\nsubjects = [\"sales.>\"]\noutbox = \"shop\"\n";
    a.apply(&ManifestText::new(sender).write(&mesh, "app.toml").await).await.ok();
    for (to, flag, expected) in [
        ("till/shop", "--delete", "is an outbox"),
        ("sql/plain", "--delete", "to itself"),
        ("keys/plain", "--delete", "of the same kind"),
        ("sql/majority", "--switch", "can't pause the writes"),
    ] {
        let why = a.verb(["store", "copy", "sql/plain", to, flag]).await.refused();
        assert!(why.contains(expected), "{why}");
    }
}
