//! `wasi:keyvalue` on the key-value buckets of NATS JetStream.
//!
//! One JetStream bucket holds all of a provider's data, and each key there is prefixed with the component's bucket.
//! Other programs can therefore read, write and watch the same data.

mod bucket;
mod expiry;
mod failure;
mod health;
mod listing;
mod name;

use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::{ErrorCode, stream};
use futures::future::BoxFuture;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::timeout;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_node_providers::backends::{Kind, Service, Setting, Settings};
use wattle_node_providers::error::{BackendError, InvalidValue, SettingsError};
use wattle_node_providers::keyvalue::{KeyPage, Store};

use self::bucket::Bucket;
use self::failure::Failure;
use self::health::Writes;
use crate::broker_settings::{SET_PASSWORD, SET_USERNAME};
use crate::nats::endpoint::{Endpoint, SET_DOMAIN, SET_URL};
use crate::nats::error::Error;
use crate::nats::login::{SET_CREDS, SET_JWT, SET_SEED, SET_TOKEN};
use crate::settings::number_in;
use crate::tls::{SET_AUTHORITY, SET_CERTIFICATE, SET_KEY};

pub(crate) const KEY_VALUE: Kind = Kind {
    name: "nats",
    contract: "wasi:keyvalue",
    settings: &[
        SET_URL,
        SET_USERNAME,
        SET_PASSWORD,
        SET_TOKEN,
        SET_CREDS,
        SET_JWT,
        SET_SEED,
        SET_AUTHORITY,
        SET_CERTIFICATE,
        SET_KEY,
        SET_DOMAIN,
        Setting { name: BUCKET, check: check_bucket },
        Setting { name: REPLICAS, check: |number| replicas(number).map(drop) },
    ],
    open: |provider, _, settings| {
        Ok(Service::KeyValue(Arc::new(KeyValue::open(provider, settings)?)))
    },
};

/// The bucket of JetStream.
const BUCKET: &str = "bucket";
/// The number of replicas, if this node creates the bucket.
const REPLICAS: &str = "replicas";

/// Maximum length of a bucket's name, in bytes. The name is a prefix of each key's subject.
const MAX_BUCKET: usize = 200;
/// JetStream's maximum number of replicas.
const MAX_REPLICAS: usize = 5;

/// Timeout of a request, including its retries.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of a health check on an open connection. It is shorter than the node's, so that the check replaces a silent one.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// One provider's store on NATS.
struct KeyValue {
    endpoint: Endpoint,
    bucket: String,
    replicas: usize,
    writes: Writes,
    /// The bucket over the latest connection.
    open: Mutex<Option<Arc<Bucket>>>,
}

fn check_bucket(name: &str) -> Result<(), InvalidValue> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    if !name.is_empty() && name.len() <= MAX_BUCKET && name.chars().all(is_allowed) {
        Ok(())
    } else {
        Err(InvalidValue::expected(format!(
            "up to {MAX_BUCKET} letters, digits, `-` and `_`, such as \"carts\""
        )))
    }
}

fn replicas(number: &str) -> Result<usize, InvalidValue> {
    number_in(number, 1..=MAX_REPLICAS)
}

impl KeyValue {
    fn open(provider: &ComponentId, settings: &Settings) -> Result<Self, SettingsError> {
        let wrong = |name: &str, why| SettingsError::invalid_of(name, provider, why);
        let bucket = match settings.get(BUCKET) {
            Some(name) => name.clone(),
            None => format!("wattle_{}_{}", provider.app, provider.name),
        };
        check_bucket(&bucket).map_err(|why| wrong(BUCKET, why))?;
        let replicas = settings.get(REPLICAS).map_or(Ok(1), |number| replicas(number));
        Ok(Self {
            endpoint: Endpoint::new(provider, settings)?,
            bucket,
            replicas: replicas.map_err(|why| wrong(REPLICAS, why))?,
            writes: Writes::default(),
            open: Mutex::default(),
        })
    }

    /// The bucket, over a usable connection.
    async fn bucket(&self) -> Result<Arc<Bucket>, Failure> {
        let mut open = self.open.lock().await;
        if let Some(bucket) = open.as_ref().filter(|bucket| bucket.is_usable()) {
            return Ok(Arc::clone(bucket));
        }
        *open = None;
        Ok(Arc::clone(open.insert(Arc::new(self.connect().await?))))
    }

    /// Connects, and creates the bucket if it is missing.
    async fn connect(&self) -> Result<Bucket, Failure> {
        let connection = self.endpoint.connect().await?;
        let Self { bucket, replicas, .. } = self;
        let name = format!("KV_{bucket}");
        let stream = match connection.stream_info(&name).await {
            Err(error) if error.is(ErrorCode::STREAM_NOT_FOUND) => {
                // The configuration with which every NATS client creates a bucket.
                let config = stream::Config {
                    name: name.clone(),
                    subjects: vec![format!("$KV.{bucket}.>")],
                    max_messages_per_subject: 1,
                    discard: stream::DiscardPolicy::New,
                    num_replicas: *replicas,
                    allow_rollup: true,
                    deny_delete: true,
                    allow_direct: true,
                    ..stream::Config::default()
                };
                let created = connection.api(&format!("STREAM.CREATE.{name}"), json!(config)).await;
                let created = created.map_err(|error| Failure::NotCreated {
                    bucket: bucket.clone(),
                    replicas: *replicas,
                    error,
                })?;
                tracing::info!(bucket, "created an empty bucket on NATS");
                created
            }
            found => found?,
        };
        health::check_history(&stream)?;
        Ok(Bucket::new(connection, bucket))
    }

    async fn run(&self, request: &KeyValueRequest) -> Result<KeyValueReply, Failure> {
        let bucket = self.bucket().await?;
        if matches!(request.operation, Op::SetExpiring { .. } | Op::Expire { .. }) {
            bucket.sweep_if_due();
        }
        bucket.run(request).await.inspect_err(|failure| bucket.note(failure))
    }

    async fn all_keys(&self, from: Option<&str>) -> Result<KeyPage, Failure> {
        let bucket = self.bucket().await?;
        bucket.all_keys(from).await.inspect_err(|failure| bucket.note(failure))
    }

    async fn check_once(&self) -> Result<(), Failure> {
        let bucket = self.bucket().await?;
        let checked = timeout(CHECK_TIMEOUT, bucket.check(&self.writes)).await;
        let checked = checked.unwrap_or_else(|_| Err(Error::Timeout(CHECK_TIMEOUT).into()));
        checked.inspect_err(|failure| bucket.note(failure))
    }

    /// Runs `attempt` in bounded time, and once more over a new connection if its failure `may_repeat`.
    async fn with_retry<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        attempt: impl Fn() -> F,
        may_repeat: impl Fn(&Failure) -> bool,
    ) -> Result<T, BackendError> {
        let attempts = async {
            match attempt().await {
                Err(failure) if may_repeat(&failure) => attempt().await,
                outcome => outcome,
            }
        };
        match timeout(ANSWER_TIMEOUT, attempts).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(failure @ Failure::Refused(_))) => Err(failure.into()),
            Ok(Err(failure)) => Err(self.endpoint.failed(failure)),
            Err(_) => Err(self.endpoint.failed(Error::Timeout(ANSWER_TIMEOUT))),
        }
    }
}

impl Store for KeyValue {
    fn handle(&self, request: KeyValueRequest) -> BoxFuture<'_, KeyValueReply> {
        Box::pin(async move {
            if let Err(why) = request.check() {
                return KeyValueReply::Failed(why.to_string());
            }
            let is_read = !request.operation.is_write();
            if !is_read {
                self.writes.note_needed();
            }
            // A write without a response may have been executed, and repeating it could undo another client's write.
            let may_repeat = |failure: &Failure| {
                matches!(failure, Failure::NoBucket) || (is_read && failure.spoils_connection())
            };
            let reply = self.with_retry(|| self.run(&request), may_repeat).await;
            reply.unwrap_or_else(|error| KeyValueReply::Failed(error.for_component()))
        })
    }

    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage, BackendError>> {
        Box::pin(async move {
            self.with_retry(|| self.all_keys(from.as_deref()), Failure::spoils_connection).await
        })
    }

    /// Also creates the bucket if it is missing, so that `apply` fails if that is impossible.
    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(
            self.with_retry(|| self.check_once(), |failure| matches!(failure, Failure::NoBucket)),
        )
    }
}
