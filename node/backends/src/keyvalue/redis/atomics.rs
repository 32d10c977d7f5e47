//! Counters, compare-and-swap and expiry. The connection is shared, so a script takes the place of `WATCH`.

use redis::cmd;
use wattle_contracts::provider::{Counter, KeyValueReply, KeyValueRequest};

use super::connection::Connection;
use super::failure::Failure;

/// Sets the value `ARGV[1]` if the key has the value `ARGV[3]`, or is missing where there is no such argument. Returns
/// whether it did, and otherwise the value, unless that has more than `ARGV[2]` bytes.
const SWAP: &str = "\
    if redis.call('STRLEN', KEYS[1]) > tonumber(ARGV[2]) then return {-1, false} end \
    local found = redis.call('GET', KEYS[1]) \
    if found ~= (ARGV[3] or false) then return {0, found} end \
    redis.call('SET', KEYS[1], ARGV[1], 'KEEPTTL') \
    return {1, false}";

/// Makes a key permanent, and returns whether it exists. `PERSIST` alone returns 0 for a permanent key too.
const PERSIST: &str = "redis.call('PERSIST', KEYS[1]) return redis.call('EXISTS', KEYS[1])";

/// Adds `delta` to the counter `name`, whose key on the server is `key`.
pub(super) async fn add(
    connection: &Connection,
    name: &str,
    key: &str,
    delta: i128,
) -> Result<KeyValueReply, Failure> {
    let delta = i64::try_from(delta).map_err(|_| Failure::Overflow(name.into()))?;
    let sum: i64 = connection.query(cmd("INCRBY").arg(key).arg(delta)).await?;
    Ok(Counter::from(sum).into())
}

pub(super) async fn swap(
    connection: &Connection,
    key: &str,
    expected: Option<&[u8]>,
    value: &[u8],
) -> Result<KeyValueReply, Failure> {
    let mut command = cmd("EVAL");
    command.arg(SWAP).arg(1).arg(key).arg(value).arg(KeyValueRequest::MAX_VALUE);
    if let Some(expected) = expected {
        command.arg(expected);
    }
    match connection.query::<(i64, Option<Vec<u8>>)>(&command).await? {
        (1, _) => Ok(KeyValueReply::Done),
        (0, found) => Ok(KeyValueReply::Mismatch(found)),
        _ => Err(Failure::ValueTooLarge),
    }
}

pub(super) async fn expire(
    connection: &Connection,
    key: &str,
    ttl_millis: Option<u64>,
) -> Result<KeyValueReply, Failure> {
    let exists = match ttl_millis {
        Some(millis) => connection.query(cmd("PEXPIRE").arg(key).arg(millis)).await,
        None => connection.query(cmd("EVAL").arg(PERSIST).arg(1).arg(key)).await,
    };
    exists.map(KeyValueReply::Exists)
}

pub(super) async fn time_to_live(
    connection: &Connection,
    key: &str,
) -> Result<KeyValueReply, Failure> {
    // -2 stands for a missing key, and -1 for a permanent one.
    let millis: i64 = connection.query(cmd("PTTL").arg(key)).await?;
    Ok(KeyValueReply::TimeToLive((millis != -2).then(|| u64::try_from(millis).ok())))
}
