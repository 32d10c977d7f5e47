//! The commands of Redis that a key-value store can execute.

use wattle_contracts::provider::KeyValueOperation as Op;

use super::keys;
use crate::adapters::error::Result;
use crate::adapters::key_value::Store;
use crate::adapters::messaging::publish_live;
use crate::adapters::types::redis::{RedisParameter, RedisResult};

const COMMANDS: &str = "APPEND DEL EXISTS GET INCR INCRBY MGET MSET PING PUBLISH SADD SCARD SET SISMEMBER SMEMBERS SREM STRLEN";

/// Why a command is refused.
#[derive(Debug, thiserror::Error)]
pub(in crate::adapters) enum CommandError {
    #[error(
        "`{0}` is not a command of a key-value store, which takes these, without options: {COMMANDS}"
    )]
    Unknown(String),
    #[error(
        "`{0}` has an option, or a wrong number of arguments. A key-value store takes these, without options: {COMMANDS}"
    )]
    Arguments(String),
    #[error("INCRBY takes a whole number from 0 to {}: it does not count down", i64::MAX)]
    Step,
    #[error("the counter has passed {}", i64::MAX)]
    Overflow,
    #[error("the name of the channel is not UTF-8")]
    Channel,
}

pub(super) async fn execute(
    mut store: Store<'_, '_>,
    command: String,
    arguments: Vec<RedisParameter>,
) -> Result<Vec<RedisResult>> {
    let arguments: Vec<Vec<u8>> = arguments.into_iter().map(bytes).collect();
    let name = command.to_ascii_uppercase();
    Ok(match (name.as_str(), arguments.as_slice()) {
        ("APPEND", [name, tail]) => {
            let mut value = store.get(keys::value(name)).await?.unwrap_or_default();
            value.extend(tail);
            let length = number(value.len());
            store.write(Op::Set(keys::value(name), value)).await?;
            length
        }
        ("DEL", [_, ..]) => number(store.delete_names(&arguments).await?),
        ("EXISTS", [_, ..]) => number(store.count_names(&arguments).await?),
        ("GET", [_]) | ("MGET", [_, ..]) => values(store, &arguments).await?,
        ("INCR", [name]) => number(store.increment(keys::value(name), 1).await?),
        ("INCRBY", [name, digits]) => {
            let step = step(digits).ok_or(CommandError::Step)?;
            number(store.increment(keys::value(name), step).await?)
        }
        ("MSET", [_, ..]) if arguments.len().is_multiple_of(2) => {
            store.write(Op::SetMany(pairs(&arguments))).await?;
            status("OK")
        }
        ("PING", []) => status("PONG"),
        ("PING", [text]) => vec![RedisResult::Binary(text.clone())],
        ("PUBLISH", [channel, body]) => {
            let channel = str::from_utf8(channel).map_err(|_| CommandError::Channel)?;
            publish_live(store.caller, channel, body.clone()).await?;
            // A publisher does not learn the number of subscribers.
            number(0)
        }
        ("SADD", [set, members @ ..]) if !members.is_empty() => {
            number(store.add_members(set, members).await?)
        }
        ("SCARD", [set]) => number(store.members(set).await?.len()),
        ("SET", [name, value]) => {
            store.write(Op::Set(keys::value(name), value.clone())).await?;
            status("OK")
        }
        ("SISMEMBER", [set, member]) => number(store.exists(keys::member(set, member)).await?),
        ("SMEMBERS", [set]) => {
            store.members(set).await?.into_iter().map(RedisResult::Binary).collect()
        }
        ("SREM", [set, members @ ..]) if !members.is_empty() => {
            number(store.remove_members(set, members).await?)
        }
        ("STRLEN", [name]) => number(store.get(keys::value(name)).await?.unwrap_or_default().len()),
        _ if COMMANDS.split(' ').any(|known| known == name) => {
            return Err(CommandError::Arguments(command).into());
        }
        _ => return Err(CommandError::Unknown(command).into()),
    })
}

async fn values(mut store: Store<'_, '_>, names: &[Vec<u8>]) -> Result<Vec<RedisResult>> {
    let mut values = Vec::new();
    for name in names {
        let value = store.get(keys::value(name)).await?;
        store.caller.hold(value.as_ref().map_or(0, Vec::len))?;
        values.push(value.map_or(RedisResult::Nil, RedisResult::Binary));
    }
    Ok(values)
}

/// To Redis, a number is its digits.
fn bytes(argument: RedisParameter) -> Vec<u8> {
    match argument {
        RedisParameter::Int64(number) => number.to_string().into_bytes(),
        RedisParameter::Binary(bytes) => bytes,
    }
}

fn pairs(arguments: &[Vec<u8>]) -> Vec<(String, Vec<u8>)> {
    let (pairs, _) = arguments.as_chunks::<2>();
    pairs.iter().map(|[name, value]| (keys::value(name), value.clone())).collect()
}

fn step(digits: &[u8]) -> Option<u64> {
    str::from_utf8(digits).ok()?.parse::<i64>().ok()?.try_into().ok()
}

fn number(number: impl TryInto<i64>) -> Vec<RedisResult> {
    vec![RedisResult::Int64(number.try_into().unwrap_or(i64::MAX))]
}

fn status(text: &str) -> Vec<RedisResult> {
    vec![RedisResult::Status(text.into())]
}
