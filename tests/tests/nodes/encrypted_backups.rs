//! Backups and exports in the format of `age`.

use std::fs;

use tokio::process::Command;
use wattle_tests::command::{Answer, run};
use wattle_tests::operator::Operator;
use wattle_tests::requirement::programs;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, paths};

/// Runs `script` in the mesh's folder, with the program in `$WATTLE`.
async fn shell(mesh: &TestMesh, script: &str) -> Answer {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(mesh.folder()).env("WATTLE", paths::wattle());
    run(shell).await
}

#[tokio::test]
async fn encrypted_backups_are_restored_with_each_of_their_keys_and_age_opens_them() {
    if !programs("encrypted backups", &["age", "tar"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").start().await;
    // A command that used the shared temporary folder would fail.
    let wattle = async |line: &str| {
        let mut command = node.command(line.split(' '));
        command.current_dir(mesh.folder()).env("TMPDIR", mesh.folder().join("absent"));
        run(command).await
    };
    node.apply(
        &mesh.write("app.toml", "app = 'shop'\n[provider.cards]\ncontract = 'wasi:keyvalue'\n"),
    )
    .await
    .ok();
    wattle("store kv put shop/cards ann four-one-one-one").await.ok();

    let ann = Operator::new(&mesh, "ann").await;
    let bob = Operator::new(&mesh, "bob").await;
    shell(&mesh, "mkdir stick; $WATTLE access key to-age ann.key --out ann.identity").await.ok();
    let safe = shell(&mesh, "age-keygen -o safe.identity; age-keygen -y safe.identity").await.ok();
    let to_both = format!("--encrypt-to {} --encrypt-to {}", ann.public(), safe.trim());
    wattle(&format!("revoke {} --key {}", bob.public(), mesh.key().display())).await.ok();

    for (command, file) in [
        ("node backup", "stick/node.age"),
        ("store backup shop/cards", "stick/cards.age"),
        ("store export shop/cards", "stick/cards.csv.age"),
    ] {
        let write = async |flags: &str| wattle(&format!("{command} {file} {flags}")).await;
        write(&to_both).await.ok();
        assert!(write(&to_both).await.refused().contains("add --replace"));
        write(&format!("{to_both} --replace")).await.ok();

        // A failure keeps the earlier file.
        write("--encrypt-to age1typo --replace").await.refused();
        let refusal = write(&format!("--encrypt-to {} --replace", bob.public())).await.refused();
        assert!(refusal.contains("was revoked"), "{refusal}");
        for key in ["ann.identity", "safe.identity"] {
            shell(&mesh, &format!("age -d -i {key} {file} > plain; grep -q four-one plain"))
                .await
                .ok();
        }
    }
    shell(&mesh, "! grep -r four-one stick").await.ok();
    assert_eq!(fs::read_dir(mesh.folder().join("stick")).unwrap().count(), 3);
    assert!(!node.data().join(".tmp-before-encryption").exists());

    for command in
        ["store restore stick/cards.age shop/cards", "store import shop/cards stick/cards.csv.age"]
    {
        for key in ["ann.key", "safe.identity"] {
            wattle("store kv put shop/cards ann changed").await.ok();
            let refusal =
                wattle(&format!("{command} --replace --identity bob.key")).await.refused();
            assert!(refusal.contains("can't decrypt"), "{refusal}");
            wattle(&format!("{command} --replace --identity {key}")).await.ok();
            assert!(wattle("store kv get shop/cards ann").await.ok().contains("four-one"));
        }
    }

    assert_eq!(shell(&mesh, "find . -name '.tmp-wattle-*'").await.ok(), "");
    node.stop(PATIENCE).await;
    mesh.run(&node, &format!("node backup stopped.age {to_both}")).await.ok();
    fs::remove_dir_all(node.data()).unwrap();
    shell(&mesh, "head -c -1 stick/node.age > cut.age").await.ok();
    for (file, key) in [("cut", "ann"), ("stick/cards", "ann"), ("stick/node", "bob")] {
        let refusal = mesh
            .run(&node, &format!("node restore {file}.age --identity {key}.key"))
            .await
            .refused();
        assert!(refusal.contains("nothing was restored") && !node.data().exists(), "{refusal}");
    }

    let by_hand = "mkdir folder; age -d -i ann.identity stopped.age | tar -x -C folder
                   $WATTLE node restore folder --data by-hand";
    assert_eq!(shell(&mesh, by_hand).await.ok().trim(), node.id());

    fs::create_dir(node.data()).unwrap();
    mesh.run(&node, "node restore stick/node.age --identity ann.key").await.ok();
    assert_eq!(shell(&mesh, "find . -name '.tmp-wattle-*'").await.ok(), "");
    node.restart().await;
    eventually("the restored store serves", PATIENCE, async || {
        let answer = mesh.run(&node, "store kv get shop/cards ann").await;
        holds(answer.stdout.contains("four-one"), answer)
    })
    .await;
}
