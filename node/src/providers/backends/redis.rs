//! `wasi:keyvalue` on Redis, and on what speaks its protocol.
//!
//! A key stands there as it is, behind a prefix that tells apps, providers and buckets apart. So other programs can read
//! what components write, and the other way round.

mod listing;
mod replication;

use std::borrow::Cow;
use std::time::Duration;

use futures::future::BoxFuture;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use redis::aio::{ConnectionManager, ConnectionManagerConfig};
use redis::{
    Cmd, ErrorKind, FromRedisValue, IntoConnectionInfo as _, Pipeline, RedisError, RedisResult,
    ServerErrorKind, cmd, pipe,
};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};

use super::stand_by::{self, Away, Server};
use super::{KeyPage, Kind, NOT_PUBLIC, Setting, Settings, Store};

pub(super) const KIND: Kind = Kind {
    name: "redis",
    contract: "wasi:keyvalue",
    settings: &[
        Setting { name: URL, check: check_public_url },
        Setting { name: USERNAME, check: |_| Ok(()) },
        Setting { name: PASSWORD, check: |_| Err(NOT_PUBLIC.into()) },
        Setting { name: PREFIX, check: check_prefix },
        Setting { name: stand_by::STAND_BY, check: check_public_url },
        stand_by::AGE_SETTING,
    ],
    open: |provider, _, settings| stand_by::open(provider, settings, URL, Redis::open),
};

const URL: &str = "url";
const USERNAME: &str = "username";
const PASSWORD: &str = "password";
/// What stands before each key.
const PREFIX: &str = "prefix";

const DEFAULT_PREFIX: &str = "{app}/{provider}/{bucket}/";

/// How long connecting may take, and how long one answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// A bucket's name can't reach into another one's keys, whatever stands behind it in the prefix.
const IN_BUCKET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// One database of a server.
struct Redis {
    connection: ConnectionManager,
    /// The server, for errors; without what is secret.
    server: String,
    /// Its parts, between which the bucket stands.
    prefix: Vec<String>,
}

fn check_url(url: &str) -> Result<(), String> {
    let expected = || {
        "expected a URL such as \"redis://cache.example:6379/0\" (rediss:// with TLS)".to_owned()
    };
    url.into_connection_info().map(drop).map_err(|_| expected())
}

fn check_public_url(url: &str) -> Result<(), String> {
    check_url(url)?;
    match url.into_connection_info().is_ok_and(|info| info.redis_settings().password().is_some()) {
        true => Err(NOT_PUBLIC.into()),
        false => Ok(()),
    }
}

fn check_prefix(prefix: &str) -> Result<(), String> {
    let rest = ["{app}", "{provider}", "{bucket}"]
        .iter()
        .fold(prefix.to_owned(), |rest, name| rest.replace(name, ""));
    match rest.contains(['{', '}']) {
        true => Err("only {app}, {provider} and {bucket} stand for something in it".into()),
        false => Ok(()),
    }
}

impl Redis {
    fn open(provider: &ComponentId, settings: &Settings) -> Result<Self, String> {
        let set = |name: &str| settings.get(name).map(String::as_str);
        let url = set(URL).ok_or_else(|| {
            format!(
                "`{provider}` does not say where Redis is: add settings = {{ url = \"redis://HOST:6379\" }} to it in the \
                 manifest, or say: wattle secret put {provider} url"
            )
        })?;
        check_url(url).map_err(|why| format!("the setting `{URL}` of `{provider}`: {why}"))?;
        let info = url.into_connection_info().map_err(|error| error.to_string())?;
        let mut login = info.redis_settings().clone();
        if let Some(username) = set(USERNAME) {
            login = login.set_username(username);
        }
        if let Some(password) = set(PASSWORD) {
            login = login.set_password(password);
        }
        let server = info.addr().to_string();
        // For TLS it asks for what the whole process uses; the first one that is set counts.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let config = ConnectionManagerConfig::new()
            .set_number_of_retries(1)
            .set_connection_timeout(Some(CONNECT_TIMEOUT))
            .set_response_timeout(Some(ANSWER_TIMEOUT));
        let connection = redis::Client::open(info.set_redis_settings(login))
            .and_then(|client| ConnectionManager::new_lazy_with_config(client, config))
            .map_err(|error| format!("Redis at {server}: {error}"))?;
        let prefix = set(PREFIX).unwrap_or(DEFAULT_PREFIX);
        let prefix = prefix
            .replace("{app}", provider.app.as_str())
            .replace("{provider}", provider.name.as_str());
        Ok(Self { connection, server, prefix: prefix.split("{bucket}").map(Into::into).collect() })
    }

    fn prefix(&self, bucket: &str) -> String {
        self.prefix.join(&Cow::from(utf8_percent_encode(bucket, IN_BUCKET)))
    }

    async fn ask<T: FromRedisValue>(&self, command: &Cmd) -> RedisResult<T> {
        command.query_async(&mut self.connection.clone()).await
    }

    async fn ask_all<T: FromRedisValue>(&self, commands: &Pipeline) -> RedisResult<T> {
        commands.query_async(&mut self.connection.clone()).await
    }

    /// Why an operation failed, in words.
    fn told(&self, failure: Failure) -> String {
        match failure {
            Failure::Redis(error) => format!("Redis at {}: {error}", self.server),
            Failure::Told(why) => why,
        }
    }

    async fn run(&self, request: &KeyValueRequest) -> Result<KeyValueReply, Failure> {
        let prefix = self.prefix(&request.bucket);
        let at = |key: &String| [prefix.as_str(), key].concat();
        let done = KeyValueReply::Done;
        match &request.operation {
            Op::Open => Ok(done),
            Op::Get(key) => self.get(&at(key)).await.map(KeyValueReply::Value),
            Op::Set(key, value) => {
                self.ask::<()>(cmd("SET").arg(at(key)).arg(value)).await?;
                Ok(done)
            }
            Op::Delete(key) => {
                self.ask::<()>(cmd("DEL").arg(at(key))).await?;
                Ok(done)
            }
            Op::Exists(key) => {
                Ok(KeyValueReply::Exists(self.ask(cmd("EXISTS").arg(at(key))).await?))
            }
            Op::ListKeys(cursor) => self.list(&prefix, *cursor).await,
            Op::Increment(key, delta) => {
                let delta = i64::try_from(*delta).map_err(|_| Failure::too_large_a_number(key))?;
                let sum: i64 = self.ask(cmd("INCRBY").arg(at(key)).arg(delta)).await?;
                u64::try_from(sum)
                    .map(KeyValueReply::Number)
                    .map_err(|_| Failure::too_large_a_number(key))
            }
            Op::GetMany(keys) if keys.is_empty() => Ok(KeyValueReply::Values(Vec::new())),
            Op::GetMany(keys) => self.get_many(keys, keys.iter().map(at).collect()).await,
            Op::SetMany(pairs) if pairs.is_empty() => Ok(done),
            Op::SetMany(pairs) => {
                let mut command = cmd("MSET");
                for (key, value) in pairs {
                    command.arg(at(key)).arg(value);
                }
                self.ask::<()>(&command).await?;
                Ok(done)
            }
            Op::DeleteMany(keys) if keys.is_empty() => Ok(done),
            Op::DeleteMany(keys) => {
                self.ask::<()>(cmd("DEL").arg(keys.iter().map(at).collect::<Vec<_>>())).await?;
                Ok(done)
            }
        }
    }

    /// Never more of a value than one may have: others may have written it.
    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Failure> {
        loop {
            let most = KeyValueRequest::MAX_VALUE;
            let value: Vec<u8> = self.ask(cmd("GETRANGE").arg(key).arg(0).arg(most)).await?;
            if value.len() > most {
                return Err(Failure::Told(format!("the value has more than {most} bytes")));
            }
            if !value.is_empty() {
                return Ok(Some(value));
            }
            // It is empty, or not there; or was not a moment ago.
            let mut both = pipe();
            both.atomic().cmd("EXISTS").arg(key).cmd("STRLEN").arg(key);
            match self.ask_all(&both).await? {
                (false, _) => return Ok(None),
                (true, 0) => return Ok(Some(value)),
                (true, _) => {}
            }
        }
    }

    async fn get_many(&self, keys: &[String], at: Vec<String>) -> Result<KeyValueReply, Failure> {
        let mut lengths = pipe();
        for key in &at {
            lengths.cmd("STRLEN").arg(key);
        }
        let lengths: Vec<usize> = self.ask_all(&lengths).await?;
        KeyValueRequest::check_values(lengths.iter().sum()).map_err(Failure::Told)?;
        let values: Vec<Option<Vec<u8>>> = self.ask(cmd("MGET").arg(at)).await?;
        let pairs = keys.iter().zip(values).map(|(key, value)| Some((key.clone(), value?)));
        Ok(KeyValueReply::Values(pairs.collect()))
    }
}

/// Why an operation was not done.
enum Failure {
    /// By the server, or on the way.
    Redis(RedisError),
    /// As it stands there.
    Told(String),
}

impl Failure {
    fn too_large_a_number(key: &str) -> Self {
        Self::Told(format!("`{key}` would pass the largest number of Redis, 63 bits"))
    }
}

impl From<RedisError> for Failure {
    fn from(error: RedisError) -> Self {
        Self::Redis(error)
    }
}

impl Server for Redis {
    /// Each server has an order of its own.
    const LISTINGS_GO_ON: bool = false;

    fn attempt<'a>(
        &'a self,
        request: &'a KeyValueRequest,
    ) -> BoxFuture<'a, Result<KeyValueReply, Away>> {
        Box::pin(async move {
            let mut outcome = self.run(request).await;
            let mut is_perhaps_done = is_perhaps_done(&outcome);
            // A connection that was cut while nobody used it is noticed by the next request. All but a number can be
            // written twice.
            if let Err(Failure::Redis(error)) = &outcome
                && error.is_connection_dropped()
                && !matches!(request.operation, Op::Increment(..))
            {
                outcome = self.run(request).await;
                is_perhaps_done |= self::is_perhaps_done(&outcome);
            }
            let is_away = matches!(&outcome, Err(Failure::Redis(error)) if is_away(error));
            match outcome.map_err(|failure| self.told(failure)) {
                Ok(reply) => Ok(reply),
                Err(why) if is_away => Err(Away { why, is_perhaps_done }),
                Err(why) => Ok(KeyValueReply::Failed(why)),
            }
        })
    }

    fn age(&self) -> BoxFuture<'_, Result<Duration, String>> {
        Box::pin(async move {
            let said: RedisResult<String> = self.ask(cmd("INFO").arg("replication")).await;
            let said = said.map_err(|error| self.told(error.into()))?;
            replication::age(&said).map_err(|why| format!("Redis at {}: {why}", self.server))
        })
    }
}

/// Whether a server does not answer, or not yet.
fn is_away(error: &RedisError) -> bool {
    error.is_io_error() || error.kind() == ErrorKind::Server(ServerErrorKind::BusyLoading)
}

/// Whether the server may have done what was not answered.
fn is_perhaps_done(outcome: &Result<KeyValueReply, Failure>) -> bool {
    matches!(outcome, Err(Failure::Redis(error)) if error.is_io_error() && !error.is_connection_refusal())
}

impl Store for Redis {
    fn handle(&self, request: KeyValueRequest) -> BoxFuture<'_, KeyValueReply> {
        Box::pin(async move {
            if let Err(why) = request.check() {
                return KeyValueReply::Failed(why);
            }
            self.attempt(&request).await.unwrap_or_else(Away::reply)
        })
    }

    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage, String>> {
        Box::pin(async move {
            let mut outcome = self.all_keys(from.as_deref()).await;
            if matches!(&outcome, Err(Failure::Redis(error)) if error.is_connection_dropped()) {
                outcome = self.all_keys(from.as_deref()).await;
            }
            outcome.map_err(|failure| self.told(failure))
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let answer: RedisResult<()> = self.ask(&cmd("PING")).await;
            answer.map_err(|error| format!("Redis at {} does not answer: {error}", self.server))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redis(settings: &[(&str, &str)]) -> Result<Redis, String> {
        let settings =
            settings.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        Redis::open(&"shop/carts".parse().unwrap(), &settings)
    }

    #[tokio::test]
    async fn no_bucket_reaches_into_another_one() {
        let url = (URL, "redis://:secret@cache.example");
        let usual = redis(&[url]).unwrap();
        assert_eq!(usual.prefix("a"), "shop/carts/a/");
        assert_eq!(usual.prefix("a/b"), "shop/carts/a%2Fb/");
        assert!(!usual.server.contains("secret"), "{}", usual.server);
        assert_eq!(redis(&[url, (PREFIX, "{bucket}:")]).unwrap().prefix("é:"), "%C3%A9%3A:");
        assert_eq!(redis(&[url, (PREFIX, "")]).unwrap().prefix("a"), "");
        check_prefix("{app}-{buckt}").unwrap_err();
        let why = redis(&[]).err().unwrap();
        assert!(why.contains("wattle secret put shop/carts url"), "{why}");
    }
}
