//! Files of other programs come into stores, and go out again.

use std::fs;

use rusqlite::Connection;
use wattle_contracts::id::Digest;
use wattle_tests::command::{Answer, run};
use wattle_tests::disk::SmallDisk;
use wattle_tests::node::meet;
use wattle_tests::requirement::mounts;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

const MANIFEST: &str = r#"app = "shop"
[provider.books]
contract = "wattle:sql"
migrations = "sql"
replicas = 2
during_partition = "majority"
[provider.plain]
contract = "wattle:sql"
on = { name = "b" }
[provider.named]
contract = "wattle:sql"
[provider.sessions]
contract = "wasi:keyvalue"
replicas = 2
during_partition = "majority"
[provider.photos]
contract = "wasi:blobstore"
[provider.prices]
contract = "wasi:keyvalue"
replicas = 2
during_partition = "each-side"
[provider.several]
contract = "wattle:sql"
[provider.carts]
contract = "wasi:keyvalue"
[provider.offers]
contract = "wasi:keyvalue"
"#;

const GOODS: &str =
    "CREATE TABLE goods (sku text PRIMARY KEY, name text NOT NULL, price real CHECK (price > 0));";

/// It has an orphan, a string in double quotes, a view that searches, and gaps in its rowids.
const LEGACY: &str = r#"
    CREATE VIRTUAL TABLE search USING fts5(name, content = goods);
    CREATE VIRTUAL TABLE shelves USING rtree(id, x0, x1);
    CREATE TABLE sales (id integer PRIMARY KEY AUTOINCREMENT, sku REFERENCES goods, twice AS (id * 2));
    CREATE TABLE renamed (note);
    CREATE TRIGGER rename AFTER UPDATE OF name ON goods BEGIN INSERT INTO renamed VALUES ("name; changed"); END;
    CREATE VIEW teas AS SELECT highlight(search, 0, "<", ">") AS found FROM search WHERE search MATCH 'tea';
    INSERT INTO goods (rowid, sku, name, price) VALUES (5, '007', 'green tea', 2.5), (9, '008', '=1+1', 1);
    INSERT INTO search (search) VALUES ('rebuild');
    INSERT INTO shelves VALUES (3, 1, 2);
    INSERT INTO sales VALUES (4, 'gone');"#;

const PROBE: &str = "SELECT found, shelves.id, twice FROM teas, shelves, sales WHERE x0 < 2";

struct Shop {
    nodes: [TestNode; 2],
    mesh: TestMesh,
}

impl Shop {
    async fn open() -> Self {
        let mesh = TestMesh::new().await;
        let nodes = Up::start_all([mesh.node("a"), mesh.node("b")]).await;
        meet(&[&nodes[0], &nodes[1]], PATIENCE).await;
        let folder = mesh.folder().join("sql");
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("001_goods.sql"), GOODS).unwrap();
        fs::write(folder.join("002_tax.sql"), "ALTER TABLE goods ADD tax DEFAULT 19;").unwrap();
        mesh.publisher().sign_beside(&folder).await;
        nodes[0].apply(&mesh.write("app.toml", MANIFEST)).await.ok();
        Self { nodes, mesh }
    }

    /// Runs `wattle store` with these words, of which the third is a file.
    async fn store(&self, words: &str) -> Answer {
        let mut words: Vec<&str> = ["store"].into_iter().chain(words.split(' ')).collect();
        let file = self.mesh.folder().join(words[3]);
        words[3] = file.to_str().unwrap();
        self.nodes[0].verb(words).await
    }

    async fn says(&self, words: &str, expected: &str) {
        let said = self.store(words).await.ok();
        assert!(said.contains(expected), "{words}: {said}");
    }

    async fn refuses(&self, words: &str, cause: &str) {
        let why = self.store(words).await.refused();
        assert!(why.contains(cause), "{words}: {why}");
    }

    /// The rows of the result, separated by spaces.
    async fn sql(&self, store: &str, text: &str) -> String {
        let csv = self.nodes[0].verb(["sql", store, "--csv", text]).await.ok();
        csv.lines().skip(1).collect::<Vec<_>>().join(" ")
    }

    /// Waits until the first import into `store` writes.
    async fn is_importing(&self, store: &str) {
        let line = format!("an import is replacing the data of {store}");
        tokio::select! {
            () = self.nodes[0].has_logged(&line) => {}
            () = self.nodes[1].has_logged(&line) => {}
        }
    }

    /// A backup of `store`, once that serves.
    async fn contents(&self, store: &str) -> String {
        eventually("the store serves", PATIENCE, async || {
            let answer = self.store(&format!("backup {store} after")).await;
            holds(answer.code == Some(0), &answer.stderr)
        })
        .await;
        String::from_utf8_lossy(&self.read("after")).into_owned()
    }

    fn read(&self, file: &str) -> Vec<u8> {
        fs::read(self.mesh.folder().join(file)).unwrap()
    }

    /// Creates the legacy database. Its commits stay in its log while it is open.
    fn legacy(&self, file: &str, pragma: &str) -> Connection {
        let database = Connection::open(self.mesh.folder().join(file)).unwrap();
        let settings =
            format!("PRAGMA {pragma}; PRAGMA journal_mode = WAL; PRAGMA foreign_keys = OFF;");
        database.execute_batch(&[&settings, GOODS, LEGACY].concat()).unwrap();
        database
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn databases_price_lists_and_keys_come_in_whole_or_not_at_all_and_go_out_unchanged() {
    let mut shop = Shop::open().await;
    databases_of_any_layout(&shop).await;
    logs_that_lack_commits(&shop).await;
    the_only_database_needs_no_name(&shop).await;
    migrations_travel_and_the_outbox_stays(&shop).await;
    price_lists(&shop).await;
    no_other_rows_are_lost(&shop).await;
    several_databases_need_a_flag(&shop).await;
    keys(&shop).await;
    crashes_are_rolled_back(&mut shop).await;
    large_each_side_imports_need_a_flag(&shop).await;
    no_replica_adopts_half_an_import(&shop).await;
}

async fn databases_of_any_layout(shop: &Shop) {
    for (name, pragma) in [
        ("usual", "page_size = 4096"),
        ("small", "page_size = 1024"),
        ("wide", "encoding = 'UTF-16'"),
    ] {
        let _open = shop.legacy(name, pragma);
        let files = || ["", "-wal"].map(|suffix| shop.read(&format!("{name}{suffix}")));
        let before = files();
        let answer = shop.store(&format!("import shop/plain {name} --replace")).await;
        assert!(answer.stderr.contains("`sales` has 1 row whose foreign key"), "{}", answer.stderr);
        answer.ok();
        assert!(files() == before);
        assert_eq!(shop.sql("shop/plain", PROBE).await, "green <tea>,3,8");
    }

    shop.refuses("import shop/plain usual", "add --replace").await;
    let whole = shop.read("usual");
    for missing in [100, 4096] {
        shop.mesh.write("cut", &whole[..whole.len() - missing]);
        shop.refuses("import shop/plain cut --replace", "truncated").await;
    }

    shop.refuses("import shop/plain usual --database other", "add --create-database").await;
    shop.store("import shop/plain usual --database other --create-database").await.ok();
    shop.store("export shop/plain out.sql").await.ok();
    shop.refuses("export shop/plain out.sql", "exists").await;
    shop.store("import shop/plain out.sql --replace").await.ok();
    assert_eq!(shop.sql("shop/plain", PROBE).await, "green <tea>,3,8");
    shop.says("export shop/plain other.csv --database other --table goods", "2 rows").await;
}

async fn logs_that_lack_commits(shop: &Shop) {
    const IMPORT: &str = "import shop/plain torn --replace";
    const FRAME: usize = 24 + 4096;
    let open = shop.legacy("live", "page_size = 4096");
    let earlier = shop.read("live-wal").len();
    open.execute_batch("INSERT INTO goods VALUES ('new', 'milk', 1)").unwrap();
    let log = shop.read("live-wal");
    let mut damaged = log.clone();
    damaged[earlier - 100] ^= 1;

    shop.mesh.write("torn", shop.read("live"));
    for bad in [&log[..20], &log[..log.len() - 100], &log[..log.len() - FRAME], &damaged] {
        shop.mesh.write("torn-wal", bad);
        shop.refuses(IMPORT, "latest commits may be lost").await;
    }

    // Only the index shows a cut between two commits.
    shop.mesh.write("torn-shm", shop.read("live-shm"));
    for length in [0, earlier] {
        shop.mesh.write("torn-wal", &log[..length]);
        shop.refuses(IMPORT, "PRAGMA wal_checkpoint").await;
    }
    Connection::open(shop.mesh.folder().join("torn"))
        .unwrap()
        .execute_batch("PRAGMA wal_checkpoint")
        .unwrap();
    shop.store(IMPORT).await.ok();

    // SQLite itself cuts a log that starts over.
    open.execute_batch(
        "PRAGMA journal_size_limit = 30000; PRAGMA wal_checkpoint; UPDATE goods SET price = 7",
    )
    .unwrap();
    assert_eq!(shop.read("live-wal").len(), 30000);
    shop.mesh.write("torn", shop.read("live"));
    shop.mesh.write("torn-wal", shop.read("live-wal"));
    shop.store(IMPORT).await.ok();
    assert_eq!(shop.sql("shop/plain", "SELECT sum(price) FROM goods").await, "21.0");
}

async fn the_only_database_needs_no_name(shop: &Shop) {
    shop.refuses("import shop/books usual --database defualt", "only default").await;

    shop.mesh.write("days.sql", "CREATE TABLE days (day date);");
    shop.store("import shop/named days.sql --database calendar").await.ok();
    shop.mesh.write("days.csv", "day\n2027-01-30\n31.01.2027\n");
    let answer = shop.store("import shop/named days.csv --table days").await;
    assert!(answer.stderr.contains("line 3: the date `31.01.2027`"), "{}", answer.stderr);
    shop.says("export shop/named days.csv --table days --replace", "2 rows").await;

    shop.store("import shop/named days.sql --database second --create-database").await.ok();
    shop.refuses("import shop/named days.sql", "--database: calendar, second").await;
}

async fn migrations_travel_and_the_outbox_stays(shop: &Shop) {
    let outbox = "CREATE TABLE wattle_outbox (position integer PRIMARY KEY AUTOINCREMENT, body); \
        INSERT INTO wattle_outbox VALUES (1, 'waits'), (2, 'sent'); DELETE FROM wattle_outbox WHERE position = 2";
    shop.sql("shop/books", outbox).await;
    shop.refuses("import shop/books usual", "--at-migration: 2 for 002_tax.sql").await;
    shop.refuses("import shop/books usual --at-migration 3", "no migration `3`").await;
    shop.refuses("import shop/books usual --at-migration 1", "nothing was imported").await;
    Connection::open(shop.mesh.folder().join("usual"))
        .unwrap()
        .execute_batch("UPDATE sales SET sku = '007'")
        .unwrap();
    shop.store("import shop/books usual --at-migration 1").await.ok();
    assert_eq!(shop.sql("shop/books", "SELECT tax FROM goods").await, "19 19");

    shop.store("export shop/books out.sqlite").await.ok();
    let exported = Connection::open(shop.mesh.folder().join("out.sqlite")).unwrap();
    assert!(!exported.table_exists(None, "wattle_outbox").unwrap());
    shop.store("import shop/books out.sqlite --replace").await.ok();
    assert_eq!(shop.sql("shop/books", PROBE).await, "green <tea>,3,8");
    let send = "INSERT INTO wattle_outbox (body) VALUES ('new'); SELECT * FROM wattle_outbox";
    assert_eq!(shop.sql("shop/books", send).await, "1,waits 3,new");
}

async fn price_lists(shop: &Shop) {
    const IMPORT: &str = "import shop/books list.csv --table goods";
    const PRICES: &str = "SELECT sku, price FROM goods ORDER BY sku";
    let replace = format!("{IMPORT} --replace");

    shop.store("export shop/books list.csv --table goods").await.ok();
    assert!(shop.read("list.csv").ends_with(b"\"'008\",\"'=1+1\",1.0,19\n"));
    shop.says(&replace, "0 rows added, 0 changed, 0 deleted, 2 unchanged").await;
    let raw = shop.nodes[0].verb(["sql", "shop/books", "--csv", "SELECT name FROM goods"]).await;
    assert!(raw.stdout.ends_with("\n=1+1\n") && raw.stderr.contains("formula"), "{}", raw.stderr);

    for (file, cause) in [
        ("sku,price\n007,3\n008,-1\n", "line 3: CHECK constraint failed"),
        ("sku,price\n007,3\n007,4\n", "line 3: line 2 has the same"),
        ("sku,name\n7,tea\n", "leading zeros"),
        ("sku,price\n008,3\n", "a row of `sales` would refer to a missing row"),
        ("sku,price\n", "no rows"),
    ] {
        shop.mesh.write("list.csv", file);
        shop.refuses(&replace, cause).await;
    }
    assert_eq!(shop.sql("shop/books", PRICES).await, "007,2.5 008,1.0");

    shop.mesh.write(
        "list.csv",
        b"Preise;;\r\nSKU;Name;Price\r\n007;green tea;2,75\r\n009;K\xe4se;1.200,00\r\n",
    );
    shop.says(IMPORT, "1 row added, 1 changed, 0 deleted").await;
    shop.says(&replace, "0 changed, 1 deleted, 2 unchanged").await;
    assert_eq!(shop.sql("shop/books", PRICES).await, "007,2.75 009,1200.0");
    assert_eq!(shop.sql("shop/books", "SELECT * FROM renamed").await, "");

    shop.refuses("import shop/books list.csv --table new", "in a migration").await;
    shop.says("import shop/plain list.csv --table new", "2 rows added").await;
    shop.refuses("import shop/plain list.csv --table new", "no primary or unique key").await;
    assert_eq!(
        shop.sql("shop/plain", "SELECT * FROM new WHERE price > 3").await,
        "009,Käse,1200.0"
    );

    shop.mesh.write("list.csv", "sku,name\n007,black tea\n");
    shop.says(IMPORT, "1 changed").await;
    assert_eq!(shop.sql("shop/books", "SELECT * FROM renamed").await, "name; changed");
}

async fn no_other_rows_are_lost(shop: &Shop) {
    let schema = "CREATE TABLE kinds (id integer PRIMARY KEY, code UNIQUE ON CONFLICT REPLACE, parent REFERENCES kinds ON DELETE CASCADE);
        CREATE TABLE sold (kind REFERENCES kinds);
        INSERT INTO kinds VALUES (1, 'a', NULL), (2, 'b', 1), (3, 'c', NULL); INSERT INTO sold VALUES (3)";
    shop.sql("shop/plain", schema).await;
    for (file, cause) in [
        ("code\na\nb\nnew\n", "a row of `sold`"),
        ("id,parent\n2,\n3,\n", "ON DELETE"),
        ("id,code\n1,a\n2,b\n3,c\n4,b\n", "ON CONFLICT"),
        ("parent\n1\n", "no primary or unique key"),
    ] {
        shop.mesh.write("kinds.csv", file);
        shop.refuses("import shop/plain kinds.csv --table kinds --replace", cause).await;
    }
    for (dump, cause) in [
        ("BEGIN; COMMIT;", "no table"),
        ("CREATE TABLE t (a);\r-- rows\rINSERT INTO t VALUES (1);\r", "carriage return"),
        ("CREATE TABLE t AS SELECT zeroblob(17e6);", "16 MiB"),
    ] {
        shop.mesh.write("bad.sql", dump);
        shop.refuses("import shop/plain bad.sql --replace", cause).await;
    }
    assert_eq!(shop.sql("shop/plain", "SELECT * FROM kinds").await, "1,a, 2,b,1 3,c,");
}

async fn several_databases_need_a_flag(shop: &Shop) {
    let in_other = async |script| {
        shop.nodes[0].verb(["sql", "shop/several", "--database", "other", script]).await.ok()
    };
    shop.sql("shop/several", "CREATE TABLE t AS SELECT 'saved' AS word").await;
    shop.mesh.write("gone.sql", "CREATE TABLE gone (a);");
    shop.store("import shop/several gone.sql --database other --create-database").await.ok();
    in_other("DROP TABLE gone").await;
    shop.store("export shop/several one.backup").await.ok();
    shop.store("import shop/several one.backup --replace").await.ok();

    in_other("CREATE TABLE t AS SELECT 'kept' AS word").await;
    shop.store("export shop/several two.backup").await.ok();
    shop.sql("shop/several", "UPDATE t SET word = 'newer'").await;
    for file in ["one.backup", "two.backup"] {
        shop.refuses(&format!("import shop/several {file} --replace"), "add --allow-partial").await;
    }
    assert_eq!(shop.sql("shop/several", "SELECT word FROM t").await, "newer");
    assert!(in_other("SELECT * FROM t").await.contains("kept"));

    shop.says("import shop/several two.backup --replace --allow-partial", "2 databases").await;
    assert_eq!(shop.sql("shop/several", "SELECT word FROM t").await, "saved");
}

async fn keys(shop: &Shop) {
    shop.mesh.write("keys.csv", "key,value\nanna,=tea\n007,\\x00ff\n");
    shop.says("import shop/carts keys.csv", "2 keys").await;
    for file in ["carts.backup", "carts.csv"] {
        shop.says(&format!("export shop/carts {file}"), "2 keys").await;
        shop.refuses(&format!("import shop/carts {file}"), "add --replace").await;
        shop.says(&format!("import shop/carts {file} --replace"), "2 keys").await;
    }
    shop.store("export shop/carts raw.csv --raw").await.ok();
    let expected = "bucket,key,value,expires_at\n\"default\",\"007\",\\x00ff,\n\"default\",\"anna\",\"=tea\",\n";
    assert_eq!(String::from_utf8(shop.read("raw.csv")).unwrap(), expected);
    shop.refuses("import shop/carts usual", "must be a backup or CSV").await;

    let put = ["store", "kv", "put", "shop/carts", "a", "1", "--bucket", ".wattle-import"];
    assert!(shop.nodes[0].verb(put).await.refused().contains("is reserved"));
}

/// A backup with `count` keys or objects, which all have this `value`.
fn entries(contract: &str, count: u32, value: &str) -> String {
    let mut text = format!(
        r#"{{"wattle-store-backup":1,"contract":"{contract}","store":"a/b","taken_at":""}}"#
    ) + "\n";
    let entry = if contract == "wasi:blobstore" {
        text.push_str("[{\"container\":\"c\"},0]\n");
        r#""object":{"container":"c","name""#
    } else {
        r#""key":{"bucket":"default","key""#
    };
    for number in 0..count {
        text.push_str(&format!("[{{{entry}:\"{number}\"}}}},{}]\n{value}", value.len()));
    }
    format!("{text}\n{}\n", Digest::of(text.as_bytes()))
}

async fn crashes_are_rolled_back(shop: &mut Shop) {
    for (store, contract, count) in [
        ("shop/sessions", "wasi:keyvalue", 60_000),
        ("shop/photos", "wasi:blobstore", 10_000),
        ("shop/prices", "wasi:keyvalue", 50_000),
    ] {
        let few = shop.mesh.write("few", entries(contract, 3, "earlier"));
        shop.nodes[0].verb(["store", "restore", few.to_str().unwrap(), store]).await.ok();

        let many = shop.mesh.write("many", entries(contract, count, "later"));
        let import =
            shop.nodes[0].command(["store", "import", store, many.to_str().unwrap(), "--replace"]);
        let import = tokio::spawn(run(import));
        shop.is_importing(store).await;
        shop.nodes.iter_mut().for_each(TestNode::kill);
        assert_ne!(import.await.unwrap().code, Some(0));
        for node in &mut shop.nodes {
            node.restart().await;
        }

        // A later rollback would erase this copy.
        let is_copied = store == "shop/sessions";
        if is_copied {
            eventually("keys are copied", PATIENCE, async || {
                let answer = shop.nodes[0].verb(["store", "copy", "shop/carts", store]).await;
                holds(answer.code == Some(0), &answer.stderr)
            })
            .await;
        }

        let after = shop.contents(store).await;
        assert_eq!(after.contains("anna"), is_copied);
        assert_eq!(["earlier", "later"].map(|value| after.matches(value).count()), [3, 0]);
        shop.store(&format!("import {store} few --replace")).await.ok();
    }
}

async fn large_each_side_imports_need_a_flag(shop: &Shop) {
    let import = "import shop/prices prices --replace";
    let partial = format!("{import} --allow-partial");
    for (count, bytes) in [(50_001, 1), (32, 1 << 20)] {
        shop.mesh.write("prices", entries("wasi:keyvalue", count, &"x".repeat(bytes)));
        assert_refused_after_upload(&shop.store(import).await, "the file has more than");
    }
    assert_eq!(shop.contents("shop/prices").await.matches("earlier").count(), 3);
    shop.says(&partial, "32 keys").await;

    shop.mesh.write("prices", entries("wasi:keyvalue", 2, "later"));
    shop.refuses(import, "the store has more than").await;
    shop.says(&partial, "2 keys").await;
    shop.says(import, "2 keys").await;
}

/// The progress of a large file precedes the error.
fn assert_refused_after_upload(answer: &Answer, cause: &str) {
    assert_eq!(answer.code, Some(1), "{answer:?}");
    assert!(answer.stderr.contains(cause), "{answer:?}");
}

async fn no_replica_adopts_half_an_import(shop: &Shop) {
    shop.nodes[0].verb(["kv", "put", "shop/offers", "tea", "earlier"]).await.ok();
    shop.mesh.write("many", entries("wasi:keyvalue", 60_000, "later"));
    let replicate = async {
        shop.is_importing("shop/offers").await;
        let manifest = format!("{MANIFEST}replicas = 2\nduring_partition = \"each-side\"\n");
        shop.nodes[0].apply(&shop.mesh.write("app.toml", &manifest)).await.ok();
    };
    let (import, ()) = tokio::join!(shop.store("import shop/offers many --replace"), replicate);

    let after = shop.contents("shop/offers").await;
    let counts = ["earlier", "later"].map(|value| after.matches(value).count());
    assert!([[0, 60_000], [1, 0]].contains(&counts), "{counts:?}");
    assert!(import.code != Some(0) || counts == [0, 60_000]);
}

#[tokio::test]
async fn an_each_side_import_is_refused_before_it_fills_the_disk() {
    if !mounts("an_each_side_import_is_refused_before_it_fills_the_disk") {
        return;
    }
    let mesh = TestMesh::new().await;
    let disk = SmallDisk::new(&mesh, "small", 32 * 1024);
    let node = mesh.node("a").data(disk.folder().join("a")).start().await;
    let manifest = r#"app = "shop"
        [provider.prices]
        contract = "wasi:keyvalue"
        replicas = "all"
        during_partition = "each-side""#;
    node.apply(&mesh.write("app.toml", manifest)).await.ok();
    node.verb(["kv", "put", "shop/prices", "tea", "earlier"]).await.ok();

    let file = mesh.write("prices", entries("wasi:keyvalue", 800, &"x".repeat(9_000)));
    let import = ["store", "import", "shop/prices", file.to_str().unwrap(), "--replace"];
    assert_refused_after_upload(&node.verb(import).await, "full-disk; nothing was imported");
    assert!(node.verb(["kv", "get", "shop/prices", "tea"]).await.ok().contains("earlier"));
}
