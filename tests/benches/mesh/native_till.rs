//! The till of `examples/retail` as a native program: axum, and one thread that owns a SQLite connection.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::mpsc;

use anyhow::Result;
use axum::extract::{self, State};
use axum::http::StatusCode;
use axum::routing::post;
use axum::serve::ListenerExt as _;
use rusqlite::Connection;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use crate::{helper, places};

/// The role of its process.
pub(crate) const SERVER: &str = "native-till";

/// A node's settings, and its table for messages.
const SETUP: &str = "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA foreign_keys = ON;
    CREATE TABLE outbox (position integer PRIMARY KEY AUTOINCREMENT, writer text NOT NULL, sequence integer NOT NULL,
    provider text NOT NULL, site text NOT NULL, subject text NOT NULL, body blob NOT NULL, UNIQUE (writer, sequence))";

const ADD_STOCK: &str = "INSERT INTO stock VALUES ($1, $2) ON CONFLICT (item) \
                         DO UPDATE SET count = stock.count + excluded.count RETURNING count";
const ADD_RECEIPT: &str = "INSERT INTO receipts (item, cents) VALUES ($1, $2) RETURNING id, day";
const ADD_MESSAGE: &str = "INSERT INTO outbox (writer, sequence, provider, site, subject, body) \
                           VALUES ('0123456789abcdef01234567', $1, 'sales', '', 'sales.north', $2)";

const CENTS: i64 = 119;

/// An item, and the channel for its receipt.
type Sale = (String, oneshot::Sender<rusqlite::Result<String>>);

/// Sells on a free port, with a new database in `folder`.
pub(crate) async fn serve(folder: &Path) -> Result<()> {
    let database = Connection::open(folder.join("shop.sqlite"))?;
    database.execute_batch(SETUP)?;
    let schema = places::root().join("examples/retail/till/sql/001_shop.sql");
    database.execute_batch(&std::fs::read_to_string(schema)?)?;
    let (sales, queue) = mpsc::channel::<Sale>();
    std::thread::spawn(move || {
        for (sequence, (item, receipt)) in (1..).zip(queue) {
            drop(receipt.send(sell(&database, &item, sequence)));
        }
    });
    let routes = axum::Router::new().route("/sell/{item}", post(respond)).with_state(sales);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    helper::ready(&listener.local_addr()?.to_string())?;
    Ok(axum::serve(listener.tap_io(|client| drop(client.set_nodelay(true))), routes).await?)
}

async fn respond(
    State(sales): State<mpsc::Sender<Sale>>,
    extract::Path(item): extract::Path<String>,
) -> Result<String, StatusCode> {
    let (sender, receipt) = oneshot::channel();
    drop(sales.send((item, sender)));
    receipt.await.ok().and_then(Result::ok).ok_or(StatusCode::SERVICE_UNAVAILABLE)
}

fn sell(database: &Connection, item: &str, sequence: i64) -> rusqlite::Result<String> {
    database.prepare_cached("BEGIN IMMEDIATE")?.execute([])?;
    database.prepare_cached(ADD_STOCK)?.query_row((item, -1), |_| Ok(()))?;
    let (id, day): (String, String) =
        database.prepare_cached(ADD_RECEIPT)?.query_row((item, CENTS), |row| row.try_into())?;
    let receipt = format!("{id} {day} {item} {CENTS}");
    database.prepare_cached(ADD_MESSAGE)?.execute((sequence, receipt.as_bytes()))?;
    database.prepare_cached("COMMIT")?.execute([])?;
    Ok(receipt + "\n")
}
