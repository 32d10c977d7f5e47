//! `wasi:keyvalue` on Redis and compatible servers.
//!
//! Keys and values are stored as they are, behind a prefix that separates apps, providers and buckets. Other programs can
//! therefore share data with components.

mod atomics;
mod client;
mod connection;
mod cursor;
mod endpoint;
mod failure;
mod health;
mod info;
mod listing;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use redis::{cmd, pipe};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_node_providers::backends::{Kind, Setting, Settings};
use wattle_node_providers::error::{BackendError, InvalidValue, SettingsError};
use wattle_node_providers::keyvalue::{KeyPage, Store};

use self::client::{Access, Client};
use self::connection::Connection;
use self::cursor::Cursors;
use self::endpoint::{Endpoint, EndpointError};
use self::failure::Failure;
use super::stand_by::{self, Away, ReplicatedStore, STAND_BY};
use crate::settings::NOT_PUBLIC;
use crate::tls;

pub(crate) const KIND: Kind = Kind {
    name: "redis",
    contract: "wasi:keyvalue",
    settings: &[
        Setting { name: URL, check: check_public_url },
        Setting { name: USERNAME, check: |_| Ok(()) },
        Setting { name: PASSWORD, check: |_| Err(NOT_PUBLIC) },
        Setting { name: PREFIX, check: check_prefix },
        tls::SET_AUTHORITY,
        tls::SET_CERTIFICATE,
        tls::SET_KEY,
        Setting { name: STAND_BY, check: check_public_url },
        stand_by::AGE_SETTING,
    ],
    open: |provider, _, primary| {
        stand_by::open(provider, primary, URL, |provider, own| Redis::open(provider, own, primary))
    },
};

const URL: &str = "url";
const USERNAME: &str = "username";
const PASSWORD: &str = "password";
/// The prefix of each key.
const PREFIX: &str = "prefix";

const DEFAULT_PREFIX: &str = "{app}/{provider}/{bucket}/";

/// The characters that are escaped in a bucket's name, so that it can't reach another bucket's keys, whatever follows
/// it in the prefix.
const IN_BUCKET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// A provider's store in one database of a server.
struct Redis {
    client: Client,
    /// The parts of the prefix, which the bucket's name joins.
    prefix: Vec<String>,
    cursors: Cursors,
    /// Whether the app has tried to write, or a health check has found the server writable. An app that only reads may use a
    /// replica or a read-only user.
    expects_writes: AtomicBool,
}

/// Refuses settings that can never work, such as a URL that leads to a cluster. A server that is unreachable or refuses the
/// login passes: it may be set up later.
pub(crate) fn preflight(settings: &Settings) -> BoxFuture<'_, Result<(), SettingsError>> {
    let check = move |name: &'static str| async move {
        let (Some(url), Some(primary)) = (settings.get(name), settings.get(URL)) else {
            return Ok(());
        };
        let invalid =
            |error: EndpointError| SettingsError::invalid(name, InvalidValue::malformed(error));
        endpoint::check_parameters(url).map_err(invalid)?;
        let endpoint = match Endpoint::new(url, primary, settings) {
            // The key is a secret, which is put after the app is declared.
            Err(EndpointError::Tls(
                tls::TlsError::MissingKey | tls::TlsError::MissingCertificate,
            )) => {
                return Ok(());
            }
            endpoint => endpoint.map_err(invalid)?,
        };
        match Connection::open(&endpoint).await {
            Err(failure @ Failure::Unsupported(_)) => Err(SettingsError::UnsupportedServer(
                BackendError::from(failure).context(name_of(&endpoint)),
            )),
            _ => Ok(()),
        }
    };
    let checks = [check(URL), check(STAND_BY)];
    Box::pin(async move {
        stand_by::preflight(settings).await?;
        try_join_all(checks).await.map(drop)
    })
}

fn check_public_url(url: &str) -> Result<(), InvalidValue> {
    endpoint::check_public(url).map_err(InvalidValue::malformed)
}

fn check_prefix(prefix: &str) -> Result<(), InvalidValue> {
    let rest = ["{app}", "{provider}", "{bucket}"]
        .iter()
        .fold(prefix.to_owned(), |rest, name| rest.replace(name, ""));
    if rest.contains(['{', '}']) {
        Err(InvalidValue::malformed("the only placeholders are {app}, {provider} and {bucket}"))
    } else {
        Ok(())
    }
}

fn name_of(endpoint: &Endpoint) -> String {
    format!("Redis at {}", endpoint.address)
}

impl Redis {
    /// The store on the server that `settings` name. They differ from those of the `primary` for a standby.
    fn open(
        provider: &ComponentId,
        settings: &Settings,
        primary: &Settings,
    ) -> Result<Self, SettingsError> {
        let (url, primary_url) = settings.get(URL).zip(primary.get(URL)).ok_or_else(|| {
            SettingsError::Incomplete(format!(
                "`{provider}` has no Redis URL: add settings = {{ url = \"redis://HOST:6379\" }} \
                 to it in the manifest, or run: wattle secret put {provider} url"
            ))
        })?;
        let name = if url == primary_url { URL } else { STAND_BY };
        let endpoint = Endpoint::new(url, primary_url, settings).map_err(|error| match error {
            EndpointError::Tls(error) => SettingsError::unusable(format!("`{provider}`"), error),
            error => SettingsError::invalid_of(name, provider, InvalidValue::malformed(error)),
        })?;
        let prefix = settings.get(PREFIX).map_or(DEFAULT_PREFIX, String::as_str);
        let prefix = prefix
            .replace("{app}", provider.app.as_str())
            .replace("{provider}", provider.name.as_str());
        Ok(Self {
            client: Client::new(endpoint),
            prefix: prefix.split("{bucket}").map(Into::into).collect(),
            cursors: Cursors::default(),
            expects_writes: AtomicBool::new(false),
        })
    }

    fn prefix(&self, bucket: &str) -> String {
        self.prefix.join(&Cow::from(utf8_percent_encode(bucket, IN_BUCKET)))
    }

    /// An error message that names the server.
    fn explain(&self, error: impl std::fmt::Display) -> String {
        format!("{}: {error}", name_of(&self.client.endpoint))
    }

    /// Adds the name of the server to `error`.
    fn failed(&self, error: impl Into<BackendError>) -> BackendError {
        error.into().context(name_of(&self.client.endpoint))
    }

    /// Each write is a single command, so the server executes all of it or nothing.
    async fn run(
        &self,
        connection: &Connection,
        request: &KeyValueRequest,
    ) -> Result<KeyValueReply, Failure> {
        let prefix = self.prefix(&request.bucket);
        let at = |key: &String| [prefix.as_str(), key].concat();
        match &request.operation {
            Op::Open => {}
            Op::Get(key) => return get(connection, &at(key)).await.map(KeyValueReply::Value),
            Op::Set(key, value) => {
                connection.query::<()>(cmd("SET").arg(at(key)).arg(value)).await?
            }
            Op::Delete(key) => connection.query::<()>(cmd("DEL").arg(at(key))).await?,
            Op::Exists(key) => {
                let exists = connection.query(cmd("EXISTS").arg(at(key))).await;
                return exists.map(KeyValueReply::Exists);
            }
            Op::ListKeys(cursor) => return self.list(connection, &request.bucket, *cursor).await,
            Op::Increment(key, delta) => {
                return atomics::add(connection, key, &at(key), i128::from(*delta)).await;
            }
            Op::Decrement(key, delta) => {
                return atomics::add(connection, key, &at(key), -i128::from(*delta)).await;
            }
            Op::Swap { key, expected, value } => {
                return atomics::swap(connection, &at(key), expected.as_deref(), value).await;
            }
            Op::SetExpiring { key, value, ttl_millis } => {
                connection
                    .query::<()>(cmd("SET").arg(at(key)).arg(value).arg("PX").arg(*ttl_millis))
                    .await?
            }
            Op::Expire { key, ttl_millis } => {
                return atomics::expire(connection, &at(key), *ttl_millis).await;
            }
            Op::TimeToLive(key) => return atomics::time_to_live(connection, &at(key)).await,
            Op::GetMany(keys) => {
                let values = get_many(connection, keys.iter().map(at).collect()).await?;
                let pairs = keys.iter().zip(values).map(|(key, value)| Some((key.clone(), value?)));
                return Ok(KeyValueReply::Values(pairs.collect()));
            }
            Op::SetMany(pairs) if pairs.is_empty() => {}
            Op::SetMany(pairs) => {
                let mut command = cmd("MSET");
                for (key, value) in pairs {
                    command.arg(at(key)).arg(value);
                }
                connection.query::<()>(&command).await?;
            }
            Op::DeleteMany(keys) if keys.is_empty() => {}
            Op::DeleteMany(keys) => {
                let keys: Vec<String> = keys.iter().map(at).collect();
                connection.query::<()>(cmd("DEL").arg(keys)).await?;
            }
        }
        Ok(KeyValueReply::Done)
    }
}

/// Reads no more than a value may have: another program may have written a larger one.
async fn get(connection: &Connection, key: &str) -> Result<Option<Vec<u8>>, Failure> {
    let most = KeyValueRequest::MAX_VALUE;
    let mut value: Vec<u8> = connection.query(cmd("GETRANGE").arg(key).arg(0).arg(most)).await?;
    if value.is_empty() {
        // `GETRANGE` does not distinguish an empty value from a missing key.
        let (found,): (Option<Vec<u8>>,) = connection.query(cmd("MGET").arg(key)).await?;
        let Some(found) = found else { return Ok(None) };
        value = found;
    }
    if value.len() > most { Err(Failure::ValueTooLarge) } else { Ok(Some(value)) }
}

async fn get_many(
    connection: &Connection,
    keys: Vec<String>,
) -> Result<Vec<Option<Vec<u8>>>, Failure> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    // `STRLEN` also fails for a key of another type, which `MGET` would report as missing.
    let mut lengths = pipe();
    for key in &keys {
        lengths.cmd("STRLEN").arg(key);
    }
    let lengths = connection.query_all::<usize>(&lengths).await?;
    let total = lengths.into_iter().sum::<Result<usize, _>>()?;
    KeyValueRequest::check_values(total).map_err(|why| Failure::ValuesTooLarge(why.to_string()))?;
    connection.query(cmd("MGET").arg(keys)).await
}

impl ReplicatedStore for Redis {
    /// Each server has an order of its own.
    const HAS_PORTABLE_CURSORS: bool = false;

    fn attempt<'a>(
        &'a self,
        request: &'a KeyValueRequest,
    ) -> BoxFuture<'a, Result<KeyValueReply, Away>> {
        Box::pin(async move {
            if request.operation == Op::Open {
                return Ok(KeyValueReply::Done);
            }
            let is_read = !request.operation.is_write();
            if !is_read {
                self.expect_writes();
            }
            let access = if is_read { Access::Read } else { Access::Write };
            let run =
                |connection: Arc<Connection>| async move { self.run(&connection, request).await };
            let failure = match self.client.run(access, run).await {
                Ok(reply) => return Ok(reply),
                Err(failure) => failure,
            };
            let is_perhaps_done = !is_read && failure.is_in_doubt();
            let mut why = self.explain(&failure);
            if is_perhaps_done {
                why.push_str("; the write may have been applied");
            }
            if failure.is_outage() {
                return Err(Away { why, is_perhaps_done });
            }
            Ok(KeyValueReply::Failed(why))
        })
    }

    fn age(&self) -> BoxFuture<'_, Result<Duration, BackendError>> {
        Box::pin(async move {
            let info = self.client.run_hedged(|connection| async move {
                connection.query::<String>(cmd("INFO").arg("replication")).await
            });
            let info = info.await.map_err(|failure| self.failed(failure))?;
            info::age(&info).map_err(|why| self.failed(why))
        })
    }
}

impl Store for Redis {
    fn handle(&self, request: KeyValueRequest) -> BoxFuture<'_, KeyValueReply> {
        Box::pin(async move {
            if let Err(why) = request.check() {
                return KeyValueReply::Failed(why.to_string());
            }
            self.attempt(&request).await.unwrap_or_else(Away::reply)
        })
    }

    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage, BackendError>> {
        Box::pin(async move {
            self.all_keys(from.as_deref()).await.map_err(|failure| self.failed(failure))
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move { self.check_health().await.map_err(|failure| self.failed(failure)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redis(settings: &[(&str, &str)]) -> Result<Redis, SettingsError> {
        let settings =
            settings.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        Redis::open(&"shop/carts".parse().unwrap(), &settings, &settings)
    }

    #[tokio::test]
    async fn no_bucket_reaches_into_another_one() {
        let url = (URL, "redis://:secret@cache.example");
        let usual = redis(&[url]).unwrap();
        assert_eq!(usual.prefix("a"), "shop/carts/a/");
        assert_eq!(usual.prefix("a/b"), "shop/carts/a%2Fb/");
        assert_eq!(usual.explain("why"), "Redis at cache.example:6379: why");
        assert_eq!(redis(&[url, (PREFIX, "{bucket}:")]).unwrap().prefix("é:"), "%C3%A9%3A:");
        assert_eq!(redis(&[url, (PREFIX, "")]).unwrap().prefix("a"), "");
        check_prefix("{app}-{buckt}").unwrap_err();
        let why = redis(&[]).err().unwrap().to_string();
        assert!(why.contains("wattle secret put shop/carts url"), "{why}");
    }
}
