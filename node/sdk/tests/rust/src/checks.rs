//! The behaviour that the fakes share with a node.

mod statements;

use std::io::Write as _;
use std::time::{Duration, UNIX_EPOCH};

use serde::Deserialize;
use wattle_sdk::messages::{Destination, MessageId, Outcome};
use wattle_sdk::{
    Error, ErrorKind, Result, blobs, config, kv, messages, passwords, secrets, sql, websockets,
};

const HOUR: Duration = Duration::from_secs(3600);

pub(crate) fn all() -> Result<()> {
    [
        settings,
        hashing,
        key_value,
        rows,
        transactions,
        counters_of_each_connection,
        statements::all,
        objects,
        messaging,
        broadcasting,
        scheduling,
        sending,
    ]
    .iter()
    .try_for_each(|check| check())
}

#[track_caller]
pub(crate) fn fails<T: std::fmt::Debug>(result: Result<T>, kind: ErrorKind) -> String {
    let error = result.unwrap_err();
    assert_eq!(error.kind(), kind, "{error}");
    error.to_string()
}

fn settings() -> Result<()> {
    assert_eq!(config::require::<u8>("tax")?, 19);
    fails(config::get::<bool>("tax"), ErrorKind::Invalid);
    fails(config::require::<u8>("other"), ErrorKind::NotFound);
    assert_eq!((&*secrets::require("token")?, secrets::get("other")?), ("sesame", None));
    Ok(())
}

fn hashing() -> Result<()> {
    let hash = passwords::hash("tea")?;
    assert!(hash.starts_with("$argon2id$v=19$") && hash != passwords::hash("tea")?);
    assert!(passwords::verify("tea", &hash)? && !passwords::verify("Tea", &hash)?);
    // From the reference implementation of Argon2.
    let known = "$argon2id$v=19$m=64,t=3,p=2$c2FsdCBvZiBhIHRlc3Q$jgHVQ9dsFbSvkBQLXiFZd/mUW1WRtv0v";
    assert!(passwords::verify("grüner Tee", known)?);
    for malformed in ["tea", "$argon2id$v=19$m=64,t=3,p=2", &known.replace("t=3", "t=0")] {
        fails(passwords::verify("tea", malformed), ErrorKind::Invalid);
    }
    for (cost, absurd) in [("m=64", "m=4000000000"), ("t=3", "t=4000000"), ("p=2", "p=4000")] {
        fails(passwords::verify("tea", &known.replace(cost, absurd)), ErrorKind::TooLarge);
    }
    fails(passwords::hash([0; 65537]), ErrorKind::TooLarge);
    Ok(())
}

fn key_value() -> Result<()> {
    let bucket = kv::open("default")?;
    bucket.set("cart", ["tea"])?;
    assert_eq!(bucket.get_bytes("cart")?, Some(br#"["tea"]"#.into()));
    fails(bucket.get::<u8>("cart"), ErrorKind::Invalid);
    fails(bucket.increment("cart", 1), ErrorKind::Other);
    assert_eq!(bucket.increment("count", -2)?, -2);
    let doubled = bucket.update("count", |count| {
        if count == Some(-2) {
            bucket.set("count", 10).unwrap();
        }
        count.unwrap_or(0) * 2
    })?;
    assert_eq!((doubled, bucket.get("count")?), (20, Some(20)), "a concurrent write is kept");
    bucket.set_expiring("session", "a", HOUR)?;
    bucket.delete("cart")?;
    assert!(!bucket.exists("cart")? && !kv::open("other")?.exists("count")?);
    assert_eq!(bucket.keys()?, ["count", "session"]);
    Ok(())
}

fn rows() -> Result<()> {
    #[derive(Debug, PartialEq, Deserialize)]
    enum Size {
        Small,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Item {
        size: Size,
        id: i64,
        sold: bool,
        photo: Vec<u8>,
        note: Option<String>,
    }
    let db = sql::open("default")?;
    fails(db.execute("DELETE FROM items", ()), ErrorKind::NotFound);
    db.execute("CREATE TABLE items (id INTEGER PRIMARY KEY, size TEXT, sold BOOLEAN, photo BLOB, note TEXT)", ())?;
    let row = ("Small", i64::MAX, true, vec![0_u8, 255], None::<&str>);
    assert_eq!(db.execute("INSERT INTO items VALUES ($2, $1, $3, $4, $5)", row)?, 1);
    let item =
        Item { size: Size::Small, id: i64::MAX, sold: true, photo: vec![0, 255], note: None };
    assert_eq!(db.query::<Item>("SELECT * FROM items", ())?, [item]);
    assert_eq!(db.query_untyped("SELECT sold FROM items", ())?.rows, [[sql::Value::Boolean(true)]]);
    assert_eq!(
        db.query_one::<(u8, f64, String)>("SELECT '12', $1, '007'", [0.5])?,
        (12, 0.5, "007".into())
    );
    for (query, part) in [
        ("SELECT id FROM items", "column `id`"),
        ("SELECT note FROM items", "NULL"),
        ("SELECT 1.5", "floating point"),
        ("SELECT 1, 2", "one column"),
        ("SELECT 1 UNION SELECT 2", "got 2"),
    ] {
        assert!(
            fails(db.query_one::<i32>(query, ()), ErrorKind::Invalid).contains(part),
            "{query}"
        );
    }
    fails(db.query_one::<(u8, u8)>("SELECT 1, 2, 3", ()), ErrorKind::Invalid);
    fails(db.query_one::<u8>("SELECT 1 WHERE 0", ()), ErrorKind::NotFound);
    fails(db.execute("SELECT $1", [u64::MAX]), ErrorKind::Invalid);
    for statement in ["SELECT 1", "SELECT $2", "SELECT $1; SELECT 2", "SELECT \"text\", $1"] {
        fails(db.execute(statement, [1]), ErrorKind::Invalid);
    }
    Ok(())
}

fn transactions() -> Result<()> {
    const INSERT: &str = "INSERT INTO ids VALUES ($1)";
    let db = sql::open("default")?;
    assert_eq!(db.execute("CREATE TABLE ids (id INTEGER PRIMARY KEY)", ())?, 0);
    db.transaction(|transaction| transaction.execute(INSERT, [1]))?;
    let abandoned = db.transaction(|transaction| {
        transaction.execute(INSERT, [2])?;
        Err::<(), _>(Error::other("abandoned"))
    });
    fails(abandoned, ErrorKind::Other);
    let transaction = db.begin()?;
    transaction.execute(INSERT, [3])?;
    fails(transaction.execute(INSERT, [1]), ErrorKind::Constraint);
    fails(transaction.commit(), ErrorKind::RolledBack);
    assert_eq!(db.query::<u8>("SELECT id FROM ids", ())?, [1]);
    Ok(())
}

fn counters_of_each_connection() -> Result<()> {
    const COUNTERS: &str = "SELECT last_insert_rowid(), changes(), total_changes()";
    let counters = |executor: &sql::Executor| executor.query_one::<(u8, u8, u8)>(COUNTERS, ());
    let one = sql::open("default")?;
    let other = sql::open("default")?;
    one.execute("CREATE TABLE lots (id INTEGER PRIMARY KEY)", ())?;

    assert_eq!(one.execute("INSERT INTO lots VALUES (10), (11)", ())?, 2);
    assert_eq!(counters(&other)?, (0, 0, 0));
    assert_eq!(other.execute("INSERT INTO lots VALUES (20)", ())?, 1);
    fails(one.execute("INSERT INTO lots VALUES (30), (10)", ()), ErrorKind::Constraint);
    assert_eq!((counters(&one)?, counters(&other)?), ((11, 2, 2), (20, 1, 1)));

    let transaction = one.begin()?;
    transaction.execute("INSERT INTO lots VALUES (last_insert_rowid() + 1)", ())?;
    assert_eq!(counters(&transaction)?, (12, 1, 3));
    transaction.commit()?;
    assert_eq!(other.execute("CREATE INDEX by_id ON lots (id)", ())?, 0);
    assert_eq!((counters(&one)?, counters(&other)?), ((12, 1, 3), (20, 1, 1)));
    Ok(())
}

fn objects() -> Result<()> {
    let container = blobs::open("photos")?;
    let large: Vec<u8> = (0..=250).cycle().take(1 << 20).collect();
    container.put("large", &large)?;
    container.put("empty", "")?;
    container.writer("large")?.write_all(b"unfinished")?;
    assert!(blobs::open("photos")?.get("large")? == Some(large));
    assert_eq!(container.get("empty")?, Some(Vec::new()));
    assert_eq!(container.names()?, ["empty", "large"]);
    container.delete("large")?;
    assert_eq!(container.get("large")?, None);
    Ok(())
}

fn messaging() -> Result<()> {
    fails(messages::publish("checks..a b", ""), ErrorKind::Invalid);
    fails(messages::reply(""), ErrorKind::Invalid);
    messages::publish_durable("checks.note", messages::json(&"durable")?)?;
    assert_eq!(messages::request("checks.shout", "tea", Duration::from_secs(25))?, b"TEA");
    Ok(())
}

fn broadcasting() -> Result<()> {
    assert_eq!(websockets::broadcast("nobody", "text")?.connections, 0);
    fails(websockets::broadcast("", "text"), ErrorKind::Invalid);
    fails(websockets::Connection("any".into()).close(1005, ""), ErrorKind::Invalid);
    Ok(())
}

fn scheduling() -> Result<()> {
    fails(messages::schedule("", HOUR, "checks.note", ""), ErrorKind::Invalid);
    fails(messages::schedule("key", HOUR, "checks..a b", ""), ErrorKind::Invalid);
    assert!(!messages::cancel("key")?);
    messages::schedule("key", HOUR, "checks.note", "")?;
    let abandoned = sql::open("default")?.transaction(|_| {
        assert!(messages::cancel("key")?);
        messages::schedule("other", Duration::ZERO, "checks.note", messages::json(&"abandoned")?)?;
        Err::<(), _>(Error::other("abandoned"))
    });
    fails(abandoned, ErrorKind::Other);
    assert!(messages::cancel("key")? && !messages::cancel("key")? && !messages::cancel("other")?);

    sql::open("default")?.transaction(|_| {
        messages::schedule("key", Duration::ZERO, "checks.note", messages::json(&"replaced")?)?;
        messages::schedule("key", UNIX_EPOCH, "checks.note", messages::json(&"scheduled")?)
    })
}

fn sending() -> Result<()> {
    assert_eq!(messages::origin(), None);
    assert_eq!(messages::origin_app(), None);
    fails(messages::reject::<()>("no message"), ErrorKind::Invalid);
    let transaction = sql::open("default")?.begin()?;
    let abandoned = messages::send("default", "checks.site", messages::json(&"abandoned")?)?;
    assert_eq!(messages::outcome(&abandoned)?, Outcome::Waiting);
    drop(transaction);
    assert_eq!(messages::outcome(&abandoned)?, Outcome::Unknown);

    messages::schedule_to(
        "default",
        "site",
        Duration::ZERO,
        "checks.site",
        messages::json(&"later")?,
    )?;
    let to = Destination::new("default").deadline(HOUR);
    for (name, body) in [("sent", messages::json(&"sent")?), ("malformed", "{".into())] {
        let MessageId { publisher, sequence } = messages::send(to.clone(), "checks.site", body)?;
        kv::open("sent")?.set(name, (publisher, sequence))?;
    }
    Ok(())
}

/// The messages of [`sending`] that are handled or parked.
pub(crate) fn outcomes() -> Result<Vec<String>> {
    let (bucket, mut all) = (kv::open("sent")?, Vec::new());
    for name in bucket.keys()? {
        let (publisher, sequence) = bucket.get(&name)?.unwrap();
        match messages::outcome(&MessageId { publisher, sequence })? {
            Outcome::Handled => all.push(format!("{name} handled")),
            Outcome::Parked(why) if why.contains("not JSON") => all.push(format!("{name} parked")),
            _ => {}
        }
    }
    Ok(all)
}
