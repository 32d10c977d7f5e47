//! The backends of `wasi:keyvalue`.

#[cfg(feature = "nats")]
pub(crate) mod nats;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "redis")]
mod redis;
#[cfg(any(feature = "postgres", feature = "redis"))]
mod stand_by;
#[cfg(any(feature = "nats", feature = "postgres"))]
mod sweep;

#[cfg(any(feature = "nats", feature = "redis"))]
use wattle_contracts::provider::KeyValueRequest;

use crate::catalog::CatalogEntry;
use crate::registry::{ContractEntry, KEY_VALUE, Preflight};

pub(crate) const ENTRY: ContractEntry = ContractEntry {
    name: KEY_VALUE,
    kinds: &[
        #[cfg(feature = "nats")]
        nats::KEY_VALUE,
        #[cfg(feature = "postgres")]
        postgres::KIND,
        #[cfg(feature = "redis")]
        redis::KIND,
    ],
    catalog: &[
        CatalogEntry::new(
            "nats",
            "url username password token authority certificate key bucket replicas",
        )
        .located_by(|declared| {
            let domain = declared.setting("domain").unwrap_or_default();
            let bucket = format!("{domain}/{}", declared.setting("bucket")?);
            let consequence = "share their keys in NATS";
            Some(declared.at("url", bucket, consequence, "give each its own `bucket`"))
        }),
        // Each row contains the app.
        CatalogEntry::new("postgres", "url password table connections stand_by stand_by_age"),
        CatalogEntry::new("redis", "url username password prefix stand_by stand_by_age")
            .located_by(|declared| {
                let prefix = format!("prefix {}", declared.expand(declared.setting("prefix")?));
                let consequence = "share their keys in Redis";
                Some(declared.at("url", prefix, consequence, "give each its own `prefix`"))
            }),
    ],
};

/// The kinds, by name, whose servers `apply` examines before it declares an app.
pub(crate) const PREFLIGHTS: &[(&str, Preflight)] = &[
    #[cfg(feature = "postgres")]
    (postgres::KIND.name, stand_by::preflight),
    #[cfg(feature = "redis")]
    (redis::KIND.name, redis::preflight),
];

/// A key that another program has written into a bucket, and that no component can name. It fails a listing, which would
/// otherwise be incomplete.
#[cfg(any(feature = "nats", feature = "redis"))]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "bucket `{bucket}` can't be listed completely, because its key \"{key}\" is not valid UTF-8 or not encoded as Wattle \
     does: rename or delete that key on the server"
)]
pub(crate) struct UnnamableKey {
    bucket: String,
    key: String,
}

#[cfg(any(feature = "nats", feature = "redis"))]
impl UnnamableKey {
    pub(crate) fn new(bucket: &str, key: &[u8]) -> Self {
        let key = key.get(..KeyValueRequest::MAX_KEY).unwrap_or(key);
        Self { bucket: bucket.into(), key: key.escape_ascii().to_string() }
    }
}
