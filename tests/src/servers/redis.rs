//! Redis.

use std::path::Path;

use super::{Server, command};

/// Starts Redis with its data in `folder`, and with additional `flags`. It may still be loading its data.
pub async fn start(folder: &Path, port: u16, flags: &[&str]) -> Server {
    let mut redis = command("redis-server");
    redis.args(["--port", &port.to_string(), "--bind", "127.0.0.1"]).args(flags);
    Server::start("redis", redis, folder, &[port]).await
}
