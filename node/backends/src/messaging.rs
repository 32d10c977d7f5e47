//! The backends of `wattle:messaging`.

#[cfg(feature = "amqp")]
pub(crate) mod amqp;
#[cfg(feature = "mqtt")]
pub(crate) mod mqtt;
#[cfg(feature = "nats")]
mod nats;

use crate::catalog::CatalogEntry;
use crate::registry::{ContractEntry, MESSAGING};

pub(crate) const ENTRY: ContractEntry = ContractEntry {
    name: MESSAGING,
    kinds: &[
        #[cfg(feature = "amqp")]
        amqp::KIND,
        #[cfg(feature = "mqtt")]
        mqtt::KIND,
        #[cfg(feature = "nats")]
        nats::KIND,
    ],
    catalog: &[
        CatalogEntry::new("amqp", "url username password authority certificate key vhost exchange"),
        CatalogEntry::new("mqtt", "url username password authority certificate key").located_by(
            |declared| {
                let client = declared.setting("client_id")?.to_owned();
                let consequence = "disconnect each other from the MQTT broker";
                Some(declared.at("url", client, consequence, "give each its own `client_id`"))
            },
        ),
        CatalogEntry::new("nats", "url username password token authority certificate key stream"),
    ],
};

/// The header or property by which a mesh recognises messages that its own bridges published.
#[cfg(any(feature = "amqp", feature = "mqtt", feature = "nats"))]
pub(crate) const MARK: &str = "Wattle-Mesh";
