//! Runs statements through `wattle:sql`, and through the SQL interfaces of Spin and wasmCloud.

wit_bindgen::generate!({
    path: ["../../../runtime/wit", "../../../contracts/wit/wattle-sql-0.1.0", "../wit/bookkeeper"],
    world: "example:bookkeeper/bookkeeper",
    generate_all,
});

use std::error::Error;
use std::fmt::Debug;

use fermyon::{spin as spin_1, spin2_0_0 as spin_2};
use futures::future::join_all;
use spin::postgres3_0_0::postgres as postgres_3;
use spin::postgres4_2_0::postgres as postgres_4;
use spin::sqlite3_1_0::sqlite as sqlite_3;
use wasmcloud::{postgres0_1_1_draft as wasmcloud_1, postgres0_2_0 as wasmcloud_2};
use wit_bindgen::{FutureReader, StreamReader};

const DATABASE: &str = "default";
const ADDRESS: &str = "host=ignored dbname=default";

struct Bookkeeper;

impl exports::example::bookkeeper::books::Guest for Bookkeeper {
    async fn run(api: String, statements: Vec<String>) -> Vec<String> {
        run(&api, &statements).await.unwrap_or_else(|error| vec![format!("failed: {error}")])
    }
}

/// The `async` interfaces get all statements at once, without waiting for one's result before the next.
async fn run(api: &str, statements: &[String]) -> Result<Vec<String>, Box<dyn Error>> {
    let each = |run: &dyn Fn(&str) -> String| statements.iter().map(|text| run(text)).collect();
    let owned = || statements.iter().cloned();
    Ok(match api {
        "wattle" => {
            let connection = wattle::sql::database::Connection::open(DATABASE)?;
            each(&|text| show(connection.query(text, &[]).map(|found| found.rows)))
        }
        "sqlite-1" => {
            let connection = spin_1::sqlite::open(DATABASE)?;
            let results = each(&|text| show(spin_1::sqlite::execute(connection, text, &[])));
            spin_1::sqlite::close(connection);
            results
        }
        "sqlite-2" => {
            let connection = spin_2::sqlite::Connection::open(DATABASE)?;
            each(&|text| show(connection.execute(text, &[])))
        }
        "sqlite-3" => {
            let connection = sqlite_3::Connection::open(DATABASE)?;
            each(&|text| {
                show(
                    connection
                        .execute(text, &[])
                        .map(|_| (connection.last_insert_rowid(), connection.changes())),
                )
            })
        }
        "sqlite-async" => {
            let connection = sqlite_3::Connection::open_async(DATABASE.into()).await?;
            join_all(owned().map(|text| streamed(connection.execute_async(text, Vec::new())))).await
        }
        "sqlite-unread" => {
            let (connection, mut unread) = (sqlite_3::Connection::open(DATABASE)?, Vec::new());
            for text in owned() {
                unread.push(connection.execute_async(text, Vec::new()).await?);
            }
            vec![show((
                connection.last_insert_rowid_async().await,
                connection.changes_async().await,
            ))]
        }
        "postgres-1" => each(&|text| show(spin_1::postgres::execute(ADDRESS, text, &[]))),
        "postgres-2" => {
            let connection = spin_2::postgres::Connection::open(ADDRESS)?;
            each(&|text| show(connection.execute(text, &[])))
        }
        "postgres-3" => {
            let connection = postgres_3::Connection::open(ADDRESS)?;
            each(&|text| show(connection.execute(text, &[])))
        }
        "postgres-4" => {
            let connection = postgres_4::ConnectionBuilder::new(ADDRESS).build()?;
            each(&|text| show(connection.query(text, &[]).map(|found| found.rows)))
        }
        "postgres-async" => {
            let connection = postgres_4::Connection::open_async(ADDRESS.into()).await?;
            join_all(owned().map(|text| streamed(connection.query_async(text, Vec::new())))).await
        }
        "wasmcloud-batch" => each(&|text| show(wasmcloud_1::query::query_batch(text))),
        "wasmcloud-prepared" => each(&|text| {
            let token = wasmcloud_1::prepared::prepare(text).unwrap_or_default();
            show(wasmcloud_1::prepared::exec(&token, &[]))
        }),
        // The values of each result are the parameters of the next statement, if it has any.
        "wasmcloud-chained" => {
            let (mut values, mut results) = (Vec::new(), Vec::new());
            for text in statements {
                let rows = wasmcloud_1::query::query(
                    text,
                    if text.contains('$') { &values } else { &[] },
                )?;
                values = rows.into_iter().flatten().map(|entry| entry.value).collect();
                results.push(show(&values));
            }
            results
        }
        "wasmcloud-async" => {
            join_all(owned().map(|text| streamed(wasmcloud_2::query::query(text, Vec::new()))))
                .await
        }
        "mysql" => vec![
            show(spin_2::mysql::Connection::open(ADDRESS)),
            show(spin::mysql::mysql::Connection::open(ADDRESS.into()).await),
        ],
        _ => return Err("unknown interface".into()),
    })
}

type Streamed<C, R, E> = Result<(C, StreamReader<R>, FutureReader<Result<(), E>>), E>;

async fn streamed<C, R: Debug + 'static, E: Debug + 'static>(
    query: impl Future<Output = Streamed<C, R, E>>,
) -> String {
    show(match query.await {
        Ok((_, rows, outcome)) => {
            let rows = rows.collect().await;
            outcome.await.map(|()| rows)
        }
        Err(error) => Err(error),
    })
}

fn show(value: impl Debug) -> String {
    format!("{value:?}")
}

export!(Bookkeeper);
