//! Imports the interfaces of Spin and of older WASI drafts, and reports their results.

mod bindings {
    wit_bindgen::generate!({ path: "../wit/adapted", world: "guest", generate_all });
}

use std::fmt::Debug;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::time::UNIX_EPOCH;
use std::{env, fs};

use bindings::exports::example::adapted::probe::Guest;
use bindings::fermyon::spin::key_value::Store;
use bindings::fermyon::spin::rdbms_types::ParameterValue;
use bindings::fermyon::spin::{mqtt, postgres, redis, sqlite, variables};
use bindings::wasi::config::runtime;
use bindings::wasi::keyvalue::atomics::{self, Cas, CasError};
use bindings::wasi::keyvalue::{batch, store};
use bindings::wattle::keyvalue::expiry::{self, Lifetime};

struct Probe;

/// Converts a value to text, so that tests can compare it.
fn text<E>(read: Result<Option<Vec<u8>>, E>) -> Result<Option<String>, E> {
    read.map(|value| value.map(|value| String::from_utf8_lossy(&value).into_owned()))
}

/// Formats the result of an operation.
fn report(operation: &str, outcome: impl Debug) -> String {
    format!("{operation}: {outcome:?}")
}

/// Formats an error, so that tests can compare it.
fn failed(error: impl Debug) -> String {
    format!("{error:?}")
}

/// Returns the total number of bytes from `times` reads.
fn sum<E: Debug>(times: u32, read: impl Fn() -> Result<Option<Vec<u8>>, E>) -> Result<u64, String> {
    let mut bytes = 0;
    for _ in 0..times {
        let value = read().map_err(|error| format!("{error:?}"))?;
        bytes += value.map_or(0, |value| value.len() as u64);
    }
    Ok(bytes)
}

impl Guest for Probe {
    fn spin_redis() -> Vec<String> {
        let server = match redis::Connection::open("redis://:secret@cache.example") {
            Ok(server) => server,
            Err(error) => return vec![report("open", error)],
        };
        vec![
            report("set", server.set("a", b"one")),
            report("get", text(server.get("a"))),
            report("incr", (server.incr("n"), server.incr("n"))),
            report("del", server.del(&["a", "none", "n"].map(String::from))),
            report("get", text(server.get("a"))),
            report("publish", server.publish("orders:new", b"7")),
            report("smembers", server.smembers("a")),
        ]
    }

    fn spin_mqtt(topic: String) -> Vec<String> {
        let broker = match mqtt::Connection::open("mqtt://broker.example", "user", "secret", 30) {
            Ok(broker) => broker,
            Err(error) => return vec![report("open", error)],
        };
        let publish = |qos| report("publish", broker.publish(&topic, b"21", qos));
        vec![publish(mqtt::Qos::AtMostOnce), publish(mqtt::Qos::AtLeastOnce)]
    }

    fn file(path: String) -> Vec<String> {
        let names = fs::read_dir(&path).and_then(|entries| {
            entries.map(|entry| Ok(entry?.file_name())).collect::<Result<Vec<_>, _>>()
        });
        let end = fs::File::open(&path).and_then(|mut file| {
            let mut end = String::new();
            file.seek(SeekFrom::End(-2))?;
            file.read_to_string(&mut end).map(|_| end)
        });
        vec![
            report("list", names.map_err(|error| error.kind())),
            report("size", fs::read(&path).map(|all| all.len()).map_err(|error| error.kind())),
            report("end", end.ok()),
            report("changed", fs::write(&path, "").is_ok() || fs::remove_file(&path).is_ok()),
        ]
    }

    fn modified(path: String) -> Result<u64, String> {
        let time = fs::metadata(path).and_then(|file| file.modified()).map_err(failed)?;
        Ok(time.duration_since(UNIX_EPOCH).map_err(failed)?.as_millis() as u64)
    }

    fn environment() -> Vec<String> {
        env::vars().map(|(name, value)| format!("{name}={value}")).collect()
    }

    fn spin_store(label: String) -> Vec<String> {
        let store = match Store::open(&label) {
            Ok(store) => store,
            Err(error) => return vec![report("open", error)],
        };
        let keys = store.get_keys().map(|mut keys| {
            keys.sort();
            (keys.len(), keys.first().cloned(), keys.last().cloned())
        });
        vec![
            report("get-keys", keys),
            report("get", text(store.get("a"))),
            report("set", store.set("a", b"one")),
            report("exists", store.exists("a")),
            report("get", text(store.get("a"))),
            report("delete", store.delete("a")),
            report("exists", store.exists("a")),
        ]
    }

    fn spin_variable(name: String) -> Result<String, String> {
        variables::get(&name).map_err(|error| format!("{error:?}"))
    }

    fn spin_sqlite(database: String, statement: String) -> Result<Vec<String>, String> {
        use sqlite::Value;
        let database = sqlite::Connection::open(&database).map_err(failed)?;
        let parameters = [
            Value::Integer(-1),
            Value::Real(0.5),
            Value::Text("é".to_owned()),
            Value::Blob(vec![0, 255]),
            Value::Null,
        ];
        let found = database.execute(&statement, &parameters).map_err(failed)?;
        let values = found.rows.iter().flat_map(|row| &row.values);
        let values = values.map(|value| format!("{value:?}"));
        Ok(found.columns.iter().cloned().chain(values).collect())
    }

    fn sqlite_execute(statement: String) -> Result<(), String> {
        let database = sqlite::Connection::open("default").map_err(failed)?;
        database.execute(&statement, &[]).map(drop).map_err(failed)
    }

    fn spin_postgres(address: String, statement: String) -> Result<Vec<String>, String> {
        let database = postgres::Connection::open(&address).map_err(failed)?;
        let parameters = [
            ParameterValue::Boolean(true),
            ParameterValue::Int8(-8),
            ParameterValue::Int16(-16),
            ParameterValue::Int32(-32),
            ParameterValue::Int64(i64::MIN),
            ParameterValue::Uint8(u8::MAX),
            ParameterValue::Uint16(u16::MAX),
            ParameterValue::Uint32(u32::MAX),
            ParameterValue::Uint64(64),
            ParameterValue::Floating32(0.5),
            ParameterValue::Floating64(0.25),
            ParameterValue::Str("é".to_owned()),
            ParameterValue::Binary(vec![0, 255]),
            ParameterValue::DbNull,
        ];
        let found = database.query(&statement, &parameters).map_err(failed)?;
        let columns =
            found.columns.iter().map(|column| format!("{} {:?}", column.name, column.data_type));
        let values = found.rows.iter().flatten().map(|value| format!("{value:?}"));
        Ok(columns.chain(values).collect())
    }

    fn spin_change(address: String, too_large: bool) -> Result<u64, String> {
        let database = postgres::Connection::open(&address).map_err(failed)?;
        let parameters =
            if too_large { vec![ParameterValue::Uint64(u64::MAX)] } else { Vec::new() };
        database.execute("DELETE FROM carts", &parameters).map_err(failed)
    }

    fn draft_store(bucket: String) -> Vec<String> {
        let bucket = match store::open(&bucket) {
            Ok(bucket) => bucket,
            Err(error) => return vec![report("open", error)],
        };
        let (mut keys, mut pages, mut cursor) = (0, 0, None);
        let listed = loop {
            match bucket.list_keys(cursor.as_deref()) {
                Ok(page) => {
                    (keys, pages, cursor) = (keys + page.keys.len(), pages + 1, page.cursor);
                    if cursor.is_none() {
                        break Ok((keys, pages));
                    }
                }
                Err(error) => break Err(error),
            }
        };
        let pairs = [("b".to_owned(), b"two".to_vec()), ("c".to_owned(), b"three".to_vec())];
        let names = ["b", "none", "c"].map(str::to_owned);
        let many = |keys: &[String]| {
            let found = batch::get_many(&bucket, keys)?;
            let found = found.into_iter().map(|(key, value)| Ok((key, text(Ok(value))?)));
            found.collect::<Result<Vec<_>, store::Error>>()
        };
        let mut lines = vec![
            report("list-keys", listed),
            report("wrong cursor", bucket.list_keys(Some("x")).map(|page| page.keys)),
            report("set", bucket.set("a", b"one")),
            report("get", text(bucket.get("a"))),
            report("exists", bucket.exists("a")),
            report("delete", bucket.delete("a")),
            report("set-many", batch::set_many(&bucket, &pairs)),
            report("get-many", many(&names)),
            report("delete-many", batch::delete_many(&bucket, &names)),
            report("increment", atomics::increment(&bucket, "n", 2)),
            report("increment", atomics::increment(&bucket, "n", 40)),
            report("count down", atomics::increment(&bucket, "n", -50)),
        ];
        let (first, stale) = match (Cas::new(&bucket, "n"), Cas::new(&bucket, "n")) {
            (Ok(first), Ok(stale)) => (first, stale),
            (Err(error), _) | (_, Err(error)) => return vec![report("cas", error)],
        };
        lines.push(report("first swap", atomics::swap(first, b"first")));
        match atomics::swap(stale, b"stale") {
            Err(CasError::CasFailed(retry)) => {
                lines.push(report("stale swap", Err::<(), _>(text(retry.current()))));
                lines.push(report("retried swap", atomics::swap(retry, b"retried")));
            }
            other => lines.push(report("stale swap", other)),
        }
        lines.push(report("get", text(bucket.get("n"))));
        // The instance ends with an open swap, as after a timeout.
        std::mem::forget(atomics::Cas::new(&bucket, "n"));
        lines
    }

    fn lifetime(key: String) -> Result<Option<u64>, String> {
        let lifetime =
            store::open("default").and_then(|bucket| expiry::time_to_live(&bucket, &key));
        match lifetime.map_err(|error| format!("{error:?}"))? {
            Lifetime::Missing => Err("missing".to_owned()),
            Lifetime::Permanent => Ok(None),
            Lifetime::Millis(millis) => Ok(Some(millis)),
        }
    }

    fn old_config(name: String) -> Result<(Option<String>, u32), String> {
        let all = runtime::get_all().map_err(|error| format!("{error:?}"))?;
        let value = runtime::get(&name).map_err(|error| format!("{error:?}"))?;
        Ok((value, u32::try_from(all.len()).unwrap_or(u32::MAX)))
    }

    fn read_often(spin: bool, label: String, key: String, times: u32) -> Result<u64, String> {
        if spin {
            let store = Store::open(&label).map_err(|error| format!("{error:?}"))?;
            sum(times, || store.get(&key))
        } else {
            let bucket = store::open(&label).map_err(|error| format!("{error:?}"))?;
            sum(times, || bucket.get(&key))
        }
    }
}

bindings::export!(Probe with_types_in bindings);
