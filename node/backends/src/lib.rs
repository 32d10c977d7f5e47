//! The backends that a manifest can name: clients of external servers, and ONNX. Each has a cargo feature.
//!
//! Each contract is one module, whose backends implement that contract's trait from `node/providers`. The other modules
//! have the lookup by name, and the code that backends of several contracts share.
//!
//! A new backend is a file in its contract's folder, and two lines in the `ContractEntry` there. It must pass the
//! contract's conformance suite in `tests/providers`.

mod blobstore;
#[cfg(any(feature = "amqp", feature = "mqtt", feature = "nats"))]
mod broker_settings;
mod catalog;
#[cfg(any(feature = "openai", feature = "s3"))]
mod http_pool;
mod inference;
mod keyvalue;
mod messaging;
#[cfg(feature = "nats")]
mod nats;
#[cfg(feature = "postgres")]
mod postgres;
mod registry;
#[cfg(any(
    feature = "amqp",
    feature = "mqtt",
    feature = "nats",
    feature = "onnx",
    feature = "postgres",
    feature = "redis"
))]
mod settings;
mod shared_data;
mod sql;
#[cfg(any(
    feature = "amqp",
    feature = "mqtt",
    feature = "nats",
    feature = "openai",
    feature = "postgres",
    feature = "redis",
    feature = "s3"
))]
mod tls;

pub use self::catalog::is_known_to_0_2;
#[cfg(feature = "amqp")]
#[doc(hidden)]
pub use self::messaging::amqp::fuzzing::{amqp_frames, amqp_urls};
#[cfg(feature = "mqtt")]
#[doc(hidden)]
pub use self::messaging::mqtt::fuzzing::mqtt_messages;
#[cfg(feature = "nats")]
#[doc(hidden)]
pub use self::nats::fuzzing::nats_messages;
pub use self::registry::{
    Preflight, check_setting, check_site_settings, has_escape, has_vhost_in_url, kind_named,
    kind_of, preflight,
};
pub use self::shared_data::{can_share_data, shared_data_warnings};
