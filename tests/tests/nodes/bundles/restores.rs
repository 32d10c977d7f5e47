//! Undoing and correcting migrations from the office, at shops and on a ship.

mod sequences;

use std::fs;

use wattle_tests::command::Answer;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

use super::{Gap, node_of};
use crate::starts::{calling_part, part, publish, trapping_part};

const STORE: &str = "guestbook/guests";
const INIT: &str = "CREATE TABLE guests (name text PRIMARY KEY, times integer NOT NULL);\n\
                    CREATE VIRTUAL TABLE notes USING fts5(text);\n\
                    INSERT INTO guests VALUES ('anna', 10);\n";
const HARMFUL: &str = "UPDATE guests SET times = 0; INSERT INTO notes VALUES ('reset');";
const DOUBLE: &str = "UPDATE guests SET times = times * 2;";

/// An app without components.
const ONLY_STORE: &str =
    "app = \"guestbook\"\n[provider.guests]\ncontract = \"wattle:sql\"\nmigrations = \"sql\"\n";

const MIGRATIONS: &str = "migrations = 'sql'";
const PER_SITE: &str = "per = \"cell\"\non = { role = \"till\" }";

/// A till that finds the office.
fn till(mesh: &TestMesh, cell: &str, name: &str) -> Up {
    let neighbours = mesh.folder().join("nodes-of-hq");
    let discovery = ["--no-mdns".as_ref(), "--host-directory".as_ref(), neighbours.as_os_str()];
    mesh.node(name)
        .label("cell", cell)
        .label("role", "till")
        .args(["--name", name])
        .discovery(discovery)
}

async fn office_and_ship() -> Gap {
    let mesh = TestMesh::new().await;
    let values = mesh.folder().join("values");
    fs::create_dir(&values).unwrap();
    let ship = node_of(&mesh, "ship", "ship").label("role", "till").args([
        "--values-for",
        "guestbook",
        "--values-dir",
        values.to_str().unwrap(),
    ]);
    let [office, ship] = Up::start_all([node_of(&mesh, "hq", "office"), ship]).await;
    office.verb(["bundle", "offline", "ship"]).await.ok();
    let stick = mesh.folder().join("stick");
    fs::create_dir(&stick).unwrap();
    let gap = Gap { office, ship, stick, mesh };
    gap.trip().await;
    gap
}

async fn knows(node: &TestNode, others: &[&TestNode]) {
    eventually("the tills are known", PATIENCE, async || {
        let nodes = node.nodes().await;
        holds(others.iter().all(|one| nodes.status(one.id()) == "alive"), nodes)
    })
    .await;
}

/// Writes and signs these migrations for each of the `databases`, which are subfolders.
async fn write_migrations(mesh: &TestMesh, files: &[&str], databases: &[&str]) {
    let folder = mesh.folder().join("sql");
    _ = fs::remove_dir_all(&folder);
    _ = fs::remove_file(mesh.folder().join("sql.sig"));
    for database in databases.iter().map(|name| folder.join(name)) {
        fs::create_dir_all(&database).unwrap();
        for (text, number) in files.iter().zip(1..) {
            fs::write(database.join(format!("00{number}_step.sql")), text).unwrap();
        }
    }
    mesh.publisher().sign_beside(&folder).await;
}

/// Applies the guestbook with these migrations, and with `more` settings of its store.
async fn deploy(gap: &Gap, files: &[&str], more: &str) -> Answer {
    deploy_with(gap, files, "", more).await
}

/// The same, with these settings of its `component`.
async fn deploy_with(gap: &Gap, files: &[&str], component: &str, more: &str) -> Answer {
    write_migrations(&gap.mesh, files, &[""]).await;
    let text = ManifestText::of_example("guestbook")
        .with("[component.guestbook]", &format!("[component.guestbook]\n{PER_SITE}\n{component}"))
        .with(
            "[provider.guests]",
            &format!("[provider.guests]\n{PER_SITE}\nmigrations = \"sql\"\n{more}"),
        );
    gap.office.apply(&text.write(&gap.mesh, "app.toml").await).await
}

async fn restore(node: &TestNode, flags: &str) -> Answer {
    node.verb(["store", "restore", STORE].into_iter().chain(flags.split(' '))).await
}

async fn sign(node: &TestNode, name: &str) {
    node.call("guestbook/guestbook", "sign", &format!("\"{name}\"")).await.unwrap();
}

/// Waits until the app at the site of `node` lists these guests.
async fn has(node: &TestNode, guests: &[(&str, u32)]) {
    let expected = format!("ok({guests:?})");
    eventually(&format!("{} lists {expected}", node.name()), PATIENCE, async || {
        let found = node.call("guestbook/guestbook", "guests", "").await;
        holds(found.as_ref().ok() == Some(&expected), found)
    })
    .await;
}

/// Repeats a command until it succeeds, and prints `part`.
async fn prints(node: &TestNode, line: &str, part: &str) {
    eventually(&format!("`{line}` prints `{part}`"), PATIENCE, async || {
        let answer = node.verb(line.split(' ')).await;
        holds(answer.code == Some(0) && answer.stdout.contains(part), answer)
    })
    .await;
}

/// The value that [`HARMFUL`] resets, in the database that `place` names.
async fn times(node: &TestNode, place: &str) -> u32 {
    let query = "SELECT times FROM guests WHERE name = 'anna'";
    let rows = node.verb(["sql"].into_iter().chain(place.split(' ')).chain([query])).await.ok();
    rows.lines().last().unwrap().trim().parse().unwrap()
}

async fn has_points(node: &TestNode, count: usize) {
    eventually("the node has the restore points", PATIENCE, async || {
        let all = fs::read_dir(node.data().join("restore-points")).into_iter().flatten().flatten();
        let found = all
            .filter(|entry| entry.file_name().to_string_lossy().starts_with("guestbook.guests"))
            .count();
        holds(found == count, found)
    })
    .await;
}

/// Carries the stick until the office's status of the ship has `part`, and the ship runs `version`.
async fn hear(gap: &Gap, version: u64, part: &str) {
    eventually(&format!("the ship runs {version}, with `{part}`"), PATIENCE * 2, async || {
        gap.trip().await;
        let status = gap.office.verb(["status", "guestbook", "--cell", "ship", "--json"]).await;
        let json: serde_json::Value = serde_json::from_str(&status.stdout).unwrap_or_default();
        let runs = json["health"]["sites"][0]["versions"] == serde_json::json!([version]);
        holds(runs && status.stdout.contains(part), status)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_undoes_a_migration_at_all_shops_and_a_ship_that_has_sold_since_waits() {
    const REPLICAS: &str = "replicas = 3";
    let gap = office_and_ship().await;
    let Gap { office, ship, mesh, .. } = &gap;
    let mut north = Up::start_all(["a", "b", "c"].map(|name| till(mesh, "north", name))).await;
    let [south] = Up::start_all([till(mesh, "south", "south")]).await;
    knows(office, &[&north[0], &north[1], &north[2], &south]).await;
    deploy(&gap, &[INIT], REPLICAS).await.ok();
    hear(&gap, 1, "").await;
    deploy(&gap, &[INIT, HARMFUL], REPLICAS).await.ok();
    hear(&gap, 2, "").await;
    sign(ship, "bo").await;
    sign(&south, "cy").await;

    // The node that has taken the point fails.
    for node in &north {
        has_points(node, 2).await;
    }
    north.sort_by_key(|node| node.process().log().contains("002_step.sql"));
    north[2].kill();
    has(&north[0], &[("anna", 0)]).await;

    let preview = eventually("both shops are previewed", PATIENCE, async || {
        let preview = restore(office, "--before-version 2 --all-sites").await;
        if preview.stdout.matches("will be restored to").count() == 2 {
            Ok(preview)
        } else {
            Err(preview.stdout)
        }
    })
    .await;
    for part in ["table guests: 1 row added, 1 row changed", "has written nothing since"] {
        assert!(preview.stdout.contains(part), "{preview:?}");
    }
    assert!(preview.refused().contains("add --yes"));
    let undone = restore(office, "--before-version 2 --all-sites --yes").await;
    assert!(undone.stderr.contains("is not restored at 1 of 3 sites"), "{undone:?}");
    has(&north[0], &[("anna", 10)]).await;
    has(&south, &[("anna", 10)]).await;
    assert!(deploy(&gap, &[INIT, HARMFUL], REPLICAS).await.refused().contains("was withdrawn"));

    // The undo is undone, which brings a discarded sale back, and is then made again.
    restore(office, "--undo --site south --yes").await.ok();
    has(&south, &[("cy", 1), ("anna", 0)]).await;
    restore(office, "--undo --site south --yes").await.ok();
    has(&south, &[("anna", 10)]).await;

    // The shops get a correction. The former leader does not repeat the order.
    sign(&north[0], "di").await;
    north[2].restart().await;
    deploy(&gap, &[INIT, DOUBLE], REPLICAS).await.ok();
    has(&north[2], &[("anna", 20), ("di", 2)]).await;

    // A confirmation covers only what the office has seen.
    let confirm = "--site cell=ship --before-version 2";
    hear(&gap, 2, confirm).await;
    sign(ship, "ed").await;
    let sent = restore(office, &format!("{confirm} --yes")).await;
    assert!(sent.code == Some(1) && sent.stdout.contains("guests: 1 row added"), "{sent:?}");
    hear(&gap, 2, confirm).await;
    has(ship, &[("bo", 1), ("ed", 1), ("anna", 0)]).await;
    let sent = restore(office, &format!("{confirm} --yes")).await;
    assert!(sent.stdout.contains("guests: 2 rows added"), "{sent:?}");
    hear(&gap, 6, "").await;
    has(ship, &[("anna", 20)]).await;
    let status = office.verb(["status", "guestbook"]).await.ok();
    assert!(!status.contains("unfinished restores"), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_office_corrects_a_migration_that_fails_on_a_ship_and_points_follow_their_store() {
    const UNIQUE: &str = "CREATE UNIQUE INDEX once ON guests (lower(name));";
    let gap = office_and_ship().await;
    let Gap { office, ship, mesh, .. } = &gap;
    let [old] = Up::start_all([till(mesh, "north", "old")]).await;
    knows(office, &[&old]).await;
    deploy(&gap, &[INIT], "").await.ok();
    hear(&gap, 1, "").await;
    has(ship, &[("anna", 10)]).await;
    sign(ship, "Anna").await;
    deploy(&gap, &[INIT, UNIQUE], "").await.ok();
    hear(&gap, 1, "UNIQUE constraint failed").await;
    sign(&old, "Bo").await;

    // Only the ship runs the corrected file.
    let corrected = format!("DELETE FROM guests WHERE name != lower(name); {UNIQUE}");
    assert!(deploy(&gap, &[INIT, &corrected], "").await.refused().contains("was edited"));
    restore(office, "--before-version 2 --all-sites --keep-data --yes").await.ok();
    let twin =
        format!("contract = \"wattle:sql\"\n[provider.twin]\n{PER_SITE}\nmigrations = \"sql\"");
    deploy(&gap, &[INIT, &corrected], &twin).await.ok();
    hear(&gap, 3, "").await;
    has(ship, &[("anna", 10)]).await;
    has(&old, &[("anna", 10), ("Bo", 1)]).await;

    // One command restores two stores on two nodes, of which one is a new home.
    deploy(&gap, &[INIT, &corrected, HARMFUL], &twin).await.ok();
    hear(&gap, 4, "").await;
    let [new] = Up::start_all([till(mesh, "north", "new")]).await;
    knows(office, &[&new]).await;
    knows(&old, &[&new]).await;
    office.verb(["store", "mv", STORE, "--to", new.id()]).await.ok();
    has_points(&new, 3).await;
    restore(office, "--before-version 4 --all-sites --yes").await.refused();
    has(&new, &[("anna", 10), ("Bo", 1)]).await;
    assert_eq!(times(&old, "guestbook/twin").await, 10);
    let status = office.verb(["status", "guestbook"]).await.ok();
    assert!(!status.contains("was withdrawn"), "{status}");

    // A write to one store holds up both. Without new writes, the ship needs no confirmation.
    ship.verb(["sql", "guestbook/twin", "UPDATE guests SET times = 1"]).await.ok();
    hear(&gap, 4, "waits for the other stores").await;
    has(ship, &[("anna", 0)]).await;
    ship.verb(["sql", "guestbook/twin", "UPDATE guests SET times = 0"]).await.ok();
    hear(&gap, 5, "").await;
    has(ship, &[("anna", 10)]).await;
    assert_eq!(times(ship, "guestbook/twin").await, 10);
    let unsure = restore(office, "--undo --site ship --yes").await.refused();
    assert!(unsure.contains("--before-version 4 --undo"), "{unsure}");

    office.verb(["app", "rm", "guestbook"]).await.ok();
    office.verb(["store", "rm", STORE, "--cell", "north", "--yes"]).await.ok();
    has_points(&old, 0).await;
    has_points(&new, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ship_restores_only_for_a_version_that_can_start_and_never_keeps_the_withdrawn_code() {
    const UNIQUE: &str = "CREATE UNIQUE INDEX once ON guests (lower(name));";
    let gap = office_and_ship().await;
    let Gap { office, ship, mesh, .. } = &gap;
    let sync = async |part: &str| {
        let apps = gap.trip().await.0["apps"].to_string();
        assert!(apps.contains(part), "{apps}");
    };
    let value = mesh.write("values/printer", "lp0");
    deploy_with(&gap, &[INIT], "config = { printer = { from_node = \"printer\" } }", "").await.ok();
    sync("runs version 1").await;
    sign(ship, "Anna").await;
    deploy(&gap, &[INIT, HARMFUL], "").await.ok();
    sync("runs version 2").await;
    deploy(&gap, &[INIT, HARMFUL, DOUBLE], "").await.ok();
    sync("runs version 3").await;

    // The result of a restore leaves on the stick that has ordered it.
    restore(office, "--before-version 3 --all-sites --yes").await.refused();
    sync("runs version 4").await;
    let status = office.verb(["status", "guestbook"]).await.stdout;
    assert!(!status.contains("unfinished restores"), "{status}");

    // Version 1 needs a value that the ship no longer has.
    fs::remove_file(&value).unwrap();
    sign(ship, "bo").await;
    restore(office, "--before-version 2 --all-sites --yes").await.refused();
    let confirm = "--site cell=ship --before-version 2";
    sync(&format!("confirm: wattle store restore {STORE} {confirm}")).await;
    let waits = restore(ship, &format!("{confirm} --yes")).await;
    assert!(waits.code == Some(1) && waits.stdout.contains("printer"), "{waits:?}");
    prints(ship, "status guestbook", "keeps its data, because the next version can't start").await;
    has(ship, &[("bo", 1), ("Anna", 0), ("anna", 0)]).await;

    let early = restore(ship, "--site ship --before-version 3 --undo --yes").await.refused();
    assert!(early.contains(&format!("{confirm} --undo")), "{early}");

    // A correction has the withdrawn code and the unchanged third file, and fails only on the restored data.
    deploy(&gap, &[INIT, UNIQUE, DOUBLE], "").await.ok();
    let remedy = "app revert guestbook 1 --only cell=ship";
    sync(&format!("is stopped; fix that, or run: wattle {remedy}")).await;
    ship.call("guestbook/guestbook", "sign", "\"cy\"").await.unwrap_err();
    fs::write(&value, "lp0").unwrap();
    ship.verb(remedy.split(' ')).await.ok();
    has(ship, &[("anna", 10), ("Anna", 1)]).await;

    gap.trip().await;
    ship.verb(["sql", STORE, "DELETE FROM guests WHERE name = 'Anna'"]).await.ok();
    deploy(&gap, &[INIT, UNIQUE, DOUBLE], "").await.ok();
    sync("runs version 8").await;
    has(ship, &[("anna", 20)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stores_are_restored_to_a_time_and_no_write_is_discarded_unseen() {
    let mesh = TestMesh::new().await;
    let [office, mut shop] =
        Up::start_all([node_of(&mesh, "hq", "office"), till(&mesh, "north", "shop")]).await;
    meet(&[&office, &shop], PATIENCE).await;
    let kept = format!("{PER_SITE}\nhistory = {{ on = {{ cell = \"hq\" }} }}\n");
    let manifest = format!(
        "app = \"guestbook\"\n[provider.guests]\ncontract = \"wattle:sql\"\n{kept}\
         [provider.keys]\ncontract = \"wasi:keyvalue\"\n{kept}\
         [provider.carts]\ncontract = \"wasi:keyvalue\"\nreplicas = 2\nduring_partition = \"each-side\"\n{kept}"
    );
    office.apply(&mesh.write("app.toml", manifest)).await.ok();
    let run = async |line: &str| {
        eventually(line, PATIENCE, async || {
            let answer = office.verb(line.split(' ')).await;
            if answer.code == Some(0) { Ok(answer.stdout) } else { Err(answer.stderr) }
        })
        .await
    };
    run("kv put guestbook/keys tea 3").await;
    run("sql guestbook/guests VALUES(1)").await;
    office.verb(["sql", STORE, INIT]).await.ok();
    run("store history guestbook/keys --verify").await;
    run("store history guestbook/guests --verify").await;
    run("store history guestbook/carts --verify").await;
    let then = jiff::Timestamp::now();

    run("kv rm guestbook/keys tea").await;
    run("kv put guestbook/keys milk 2").await;
    let shown = run(&format!("store restore guestbook/keys --at {then} --yes")).await;
    assert!(shown.contains("1 key added, 1 key deleted"), "{shown}");
    assert_eq!(run("kv ls guestbook/keys").await, "tea\n");
    run("store restore guestbook/keys --undo --yes").await;
    assert_eq!(run("kv ls guestbook/keys").await, "milk\n");

    run("kv put guestbook/carts anna tea").await;
    let merged =
        office.verb(format!("store restore guestbook/carts --at {then} --yes").split(' ')).await;
    assert!(merged.stderr.contains("using the snapshot of"), "{merged:?}");
    assert!(merged.ok().contains("1 key added"));
    assert_eq!(run("kv ls guestbook/carts").await, "");
    run("store restore guestbook/carts --undo --yes").await;
    assert_eq!(run("kv ls guestbook/carts").await, "anna\n");

    // Each acknowledged sale is in the store at the end, or was in the preview of a restore that succeeded.
    assert!(restore(&office, "--undo --yes").await.refused().contains("no restore to undo"));
    let mut discarded = 0;
    let flags = format!("--at {then} --all-sites --yes");
    for round in 0..12 {
        let sale = async {
            tokio::time::sleep(std::time::Duration::from_millis(round * round * 4)).await;
            shop.verb(["sql", STORE, &format!("INSERT INTO guests VALUES ('{round}', 1)")])
                .await
                .ok();
        };
        let (answer, ()) = tokio::join!(restore(&office, &flags), sale);
        if answer.code != Some(0) {
            assert!(answer.stdout.contains("newer writes"), "{answer:?}");
        } else if let Some((_, rows)) = answer.stdout.split_once("table guests: ") {
            discarded += rows.split(' ').next().unwrap().parse::<u32>().unwrap();
        }
    }
    let left =
        office.verb(["sql", STORE, "SELECT count(*) AS n FROM guests WHERE times = 1"]).await;
    assert_eq!(left.ok(), format!("n\n{}\n", 12 - discarded));

    undo_in_a_shared_store(&mesh, &office).await;

    // A site without contact gets its earlier state as a file.
    shop.kill();
    let advice = eventually("the shop is known to be away", PATIENCE, async || {
        let why = office
            .verb(format!("store restore guestbook/keys --site north --at {then}").split(' '))
            .await
            .stderr;
        if why.contains("Take the file there") { Ok(why) } else { Err(why) }
    })
    .await;
    let advice = advice.replace("keys.backup", mesh.folder().join("keys.backup").to_str().unwrap());
    let commands: Vec<_> =
        advice.split('`').filter_map(|part| part.strip_prefix("wattle ")).collect();
    run(commands[0]).await;
    shop.restart().await;
    prints(&shop, commands[1], "restored").await;
    prints(&shop, "kv ls guestbook/keys", "tea").await;
}

/// Undoes migrations and an import in a store that has two databases and no sites.
async fn undo_in_a_shared_store(mesh: &TestMesh, office: &TestNode) {
    const MANIFEST: &str = "app = \"books\"\n[provider.all]\ncontract = \"wattle:sql\"\non = { cell = \"hq\" }\nmigrations = \"sql\"\n";
    let deploy = async |files: &[&str]| {
        write_migrations(mesh, files, &["", "other"]).await;
        office.apply(&mesh.write("books.toml", MANIFEST)).await
    };
    let run = async |line: &str| office.verb(line.split(' ')).await;
    let both = async || {
        [times(office, "books/all").await, times(office, "books/all --database other").await]
    };

    // A file has taken the place of the folder for restore points.
    let obstacle = office.data().join("restore-points");
    fs::write(&obstacle, "").unwrap();
    deploy(&[INIT]).await.ok();
    let backup = mesh.folder().join("books.backup").display().to_string();
    run(&format!("store backup books/all {backup}")).await.ok();
    deploy(&[INIT, DOUBLE]).await.ok();
    prints(office, "status books", "the migration 002_step.sql at").await;
    assert!(
        run("store restore books/all --before-version 2 --yes")
            .await
            .refused()
            .contains("none could be taken")
    );
    fs::remove_file(obstacle).unwrap();

    // An older backup is tried first, and is migrated too. Neither it nor a refused file hides the right point.
    deploy(&[INIT, DOUBLE, HARMFUL]).await.ok();
    run(&format!("store restore {backup} books/all --replace")).await.ok();
    eventually("the backup is migrated", PATIENCE, async || {
        let found = both().await;
        holds(found == [0, 0], found)
    })
    .await;
    run(&format!("store backup guestbook/keys {backup}")).await.ok();
    run(&format!("store restore {backup} books/all --replace")).await.refused();
    run("store restore books/all --undo --yes").await.ok();
    run(&format!("store backup books/all {backup}")).await.ok();
    run("store restore books/all --before-version 3 --yes").await.ok();
    assert_eq!(both().await, [20, 20]);

    // A backup brings the migration back.
    let again = "store restore books/all --all-sites --before-version 3";
    run(&format!("store restore {backup} books/all --replace")).await.ok();
    prints(office, "status books", &format!("from a backup; to undo it: wattle {again}")).await;
    run(&format!("{again} --yes")).await.ok();
    assert_eq!(both().await, [20, 20]);

    let rows = mesh.write("rows.csv", "name,times\nanna,7\n");
    run(&format!("store import books/all {} --table guests --replace", rows.display())).await.ok();
    assert_eq!(both().await, [7, 20]);
    run("store restore books/all --undo --yes").await.ok();
    assert_eq!(both().await, [20, 20]);

    // A correction must be undone before the original can come back.
    let reinstate = "store restore books/all --before-version 3 --undo --yes";
    deploy(&[INIT, DOUBLE, DOUBLE]).await.ok();
    assert!(run(reinstate).await.refused().contains("corrected since"));
    run("store restore books/all --before-version 5 --yes").await.ok();
    run(reinstate).await.ok();
    assert_eq!(both().await, [0, 0]);
    run("store restore books/all --undo --yes").await.ok();
    assert_eq!(both().await, [20, 20]);

    // The next store of this name has no orders.
    run("app rm books").await.ok();
    run("store rm books/all --yes").await.ok();
    deploy(&[INIT, DOUBLE, HARMFUL]).await.ok();
    assert_eq!(both().await, [0, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_comes_back_with_its_own_data_although_a_correction_has_had_its_file() {
    let mesh = TestMesh::new().await;
    let [office] = Up::start_all([node_of(&mesh, "hq", "office")]).await;
    let deploy = async |files: &[&str]| {
        write_migrations(&mesh, files, &[""]).await;
        office.apply(&mesh.write("app.toml", ONLY_STORE)).await.ok();
    };
    deploy(&[INIT]).await;
    deploy(&[INIT, DOUBLE]).await;
    deploy(&[INIT, DOUBLE, DOUBLE]).await;
    restore(&office, "--before-version 3 --yes").await.ok();
    restore(&office, "--before-version 2 --yes").await.ok();

    deploy(&[INIT, HARMFUL, DOUBLE]).await;
    for (flags, expected) in [("6", 10), ("2 --undo", 20), ("3 --undo", 40)] {
        restore(&office, &format!("--before-version {flags} --yes")).await.ok();
        assert_eq!(times(&office, STORE).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_shared_store_serves_the_shops_while_the_site_of_its_node_waits() {
    undo_while_the_office_waits(MIGRATIONS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shared_store_serves_the_shops_after_the_undo_of_its_first_migration() {
    undo_while_the_office_waits("").await;
}

/// In the first version, the shared store has these `settings`.
async fn undo_while_the_office_waits(settings: &str) {
    const BASELINE: &str =
        "CREATE TABLE IF NOT EXISTS guests AS SELECT 'anna' AS name, 10 AS times";
    let mesh = TestMesh::new().await;
    let values = mesh.folder().join("values");
    fs::create_dir(&values).unwrap();
    let value = mesh.write("values/printer", "lp0");
    let flags = ["--values-for", "guestbook", "--values-dir", values.to_str().unwrap()];
    let office = node_of(&mesh, "hq", "office").args(flags);
    let [office, shop] = Up::start_all([office, till(&mesh, "north", "shop")]).await;
    meet(&[&office, &shop], PATIENCE).await;

    let wasm = mesh.signed("guestbook").await.display().to_string();
    let deploy = async |files: &[&str], settings: &str, config: &str| {
        write_migrations(&mesh, files, &[""]).await;
        let store = "contract = 'wattle:sql'\non = { cell = 'hq' }";
        let manifest = format!(
            "app = 'guestbook'\n[provider.guests]\n{store}\n{settings}\n[provider.own]\n{store}\n{MIGRATIONS}\nper = 'cell'\n\
             [component.guestbook]\nwasm = '{wasm}'\nuses = ['guests']\n{PER_SITE}\n\
             [component.desk]\nwasm = '{wasm}'\nuses = ['own']\nper = 'cell'\non = {{ cell = 'hq' }}\n{config}"
        );
        office.apply(&mesh.write("app.toml", manifest)).await.ok();
    };
    deploy(&[BASELINE], settings, "config = { printer = { from_node = 'printer' } }").await;
    office.verb(["store", "sql", STORE, BASELINE]).await.ok();
    deploy(&[BASELINE, DOUBLE], MIGRATIONS, "").await;
    has(&shop, &[("anna", 20)]).await;

    fs::remove_file(value).unwrap();
    let waits = restore(&office, "--before-version 2 --all-sites --yes").await;
    assert!(waits.code == Some(1) && waits.stdout.contains("printer"), "{waits:?}");
    has(&shop, &[("anna", 10)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_needs_a_version_that_can_be_instantiated_without_calling_anything() {
    const PARTS: &str = "[component.main]\nwasm = 'main.wasm'\n[component.front]\nwasm = 'front.wasm'\nuses = ['main']\n";
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let deploy = async |files: &[&str], components: &str| {
        write_migrations(&mesh, files, &[""]).await;
        let manifest = mesh.write("app.toml", format!("{ONLY_STORE}{components}"));
        node.verb(["apply", "--at-once", manifest.to_str().unwrap()]).await
    };

    // The check refuses the call of `front`, which says nothing about its start.
    publish(&mesh, "main", &part("")).await;
    publish(&mesh, "front", &calling_part()).await;
    deploy(&[INIT], PARTS).await.ok();
    deploy(&[INIT, HARMFUL], "").await.ok();
    restore(&node, "--before-version 2 --yes").await.ok();
    assert_eq!(times(&node, STORE).await, 10);

    publish(&mesh, "main", &trapping_part()).await;
    deploy(&[INIT], PARTS).await.refused();
    deploy(&[INIT, DOUBLE], "").await.ok();
    let refused = restore(&node, "--before-version 5 --yes").await;
    let said = format!("{}{}", refused.stdout, refused.stderr);
    assert!(refused.code == Some(1) && said.contains("failed in its initialization"), "{said}");
    assert_eq!(times(&node, STORE).await, 20);
}
