//! A direct Redis client, without a mesh.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use redis::RedisResult;
use redis::aio::{ConnectionManager, ConnectionManagerConfig};

use crate::job::Job;

/// The role of its process.
pub(crate) const CLIENT: &str = "redis-client";

/// The response timeout, which allows for a slow disk.
const PATIENCE: Duration = Duration::from_secs(10);

const VALUE: [u8; 100] = [b'x'; 100];

/// The client's process. All tasks share a connection, as the crate advises.
pub(crate) async fn work(job: &str) -> Result<()> {
    let job = Job::read(job)?;
    let config = ConnectionManagerConfig::new().set_response_timeout(Some(PATIENCE));
    let connection = ConnectionManager::new_with_config(redis::Client::open(job.server)?, config);
    let connection = connection.await?;
    let mut clients = Vec::new();
    for task in 0..job.tasks {
        let (mut connection, key) = (connection.clone(), format!("key-{task}"));
        // Write the key first, so that reads find it.
        write(&mut connection, &key).await?;
        clients.push((connection, key));
    }
    match job.operation {
        "read" => job.work(clients, |(connection, key)| Box::pin(read(connection, key))).await,
        "write" => job.work(clients, |(connection, key)| Box::pin(write(connection, key))).await,
        other => bail!("the Redis client has no operation `{other}`"),
    }
}

async fn read(connection: &mut ConnectionManager, key: &str) -> Result<()> {
    let value: Option<Vec<u8>> = redis::cmd("GET").arg(key).query_async(connection).await?;
    value.context("there is nothing under the key").map(drop)
}

async fn write(connection: &mut ConnectionManager, key: &str) -> Result<()> {
    let written: RedisResult<()> =
        redis::cmd("SET").arg(key).arg(VALUE.as_slice()).query_async(connection).await;
    Ok(written?)
}
