//! A direct PostgreSQL client, without a mesh.

use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, NoTls, Row};

use crate::job::Job;

/// The role of its process.
pub(crate) const CLIENT: &str = "postgres-client";

/// One row of many, by its key.
pub(crate) const POINT_QUERY: &str = "SELECT value FROM bench WHERE id = $1";
pub(crate) const ROW: i64 = 5_000;

const TABLE: &str = "CREATE TABLE IF NOT EXISTS bench (id bigint PRIMARY KEY, value text NOT NULL);
    INSERT INTO bench SELECT id, repeat('x', 100) FROM generate_series(1, 10000) AS id
        ON CONFLICT DO NOTHING;
    ANALYZE bench";

/// The default size of a node's connection pool.
const CONNECTIONS: u32 = 10;

/// Creates and fills the table.
pub(crate) async fn fill(server: &str) -> Result<()> {
    Ok(connect(server).await?.batch_execute(TABLE).await?)
}

/// The client's process.
pub(crate) async fn work(job: &str) -> Result<()> {
    let job = Job::read(job)?;
    let mut connections = Vec::new();
    for _ in 0..job.tasks.min(CONNECTIONS) {
        let client = connect(job.server).await?;
        let statement = client.prepare(POINT_QUERY).await?;
        connections.push(Arc::new((client, statement)));
    }
    let clients: Vec<_> = connections.iter().cycle().take(job.tasks as usize).cloned().collect();
    match job.operation {
        "prepared" => {
            job.work(clients, |client| {
                Box::pin(async move {
                    let (client, statement) = &**client;
                    one(&client.query(statement, &[&ROW]).await?)
                })
            })
            .await
        }
        "unprepared" => {
            job.work(clients, |client| {
                Box::pin(async move {
                    one(&client.0.query_typed(POINT_QUERY, &[(&ROW, Type::INT8)]).await?)
                })
            })
            .await
        }
        other => bail!("the PostgreSQL client has no operation `{other}`"),
    }
}

async fn connect(server: &str) -> Result<Client> {
    let (client, connection) = tokio_postgres::connect(server, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

fn one(rows: &[Row]) -> Result<()> {
    ensure!(rows.len() == 1, "{} rows came back", rows.len());
    Ok(())
}
