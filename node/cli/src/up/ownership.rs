//! Sets the owner of a mesh that `wattle up -d` has created. The owner is the admin, and components that the owner
//! signs run on every node. A stolen node can then declare nothing.

use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};
use wattle_contracts::id::{LocalName, OperatorKey, PublisherKey};
use wattle_contracts::record::{Admin, OperatorsOnlyPolicy, Publisher, RecordBody, RecordKey};
use wattle_contracts::trust::{Authority, AuthoritySigner as _};
use wattle_node_api::{Client, OperatorsReply};

use crate::operator::{prints, put};
use crate::user_keys::UserKeys;

/// Maximum wait for the records of an existing mesh to arrive.
const RECORD_ARRIVAL_TIME: Duration = Duration::from_secs(3);

/// Makes the owner of `user_keys` the admin of the mesh of `authority`, and a publisher, unless it has an admin.
/// Returns whether it did.
pub(super) async fn claim(
    client: &Client,
    authority: &Authority,
    user_keys: &UserKeys,
    is_new: bool,
) -> Result<bool> {
    let until = Instant::now() + if is_new { Duration::ZERO } else { RECORD_ARRIVAL_TIME };
    loop {
        let known: OperatorsReply = client.get("/v1/operators").await?;
        if known.only_operators {
            return Ok(false);
        }
        if Instant::now() >= until {
            break;
        }
        sleep(Duration::from_millis(100)).await;
    }
    let name = login_name()?;
    let publisher = PublisherKey::from_bytes(user_keys.publisher_key_or_new()?.public());
    let trusted = Publisher {
        name: name.clone(),
        apps: Vec::new(),
        components: Vec::new(),
        digests: Vec::new(),
        contracts: Vec::new(),
        exclusive: false,
    };
    let operator = OperatorKey::from_bytes(user_keys.operator_key_or_new()?.public());
    let admin = Admin { name: name.to_string() };
    let records = [
        (RecordKey::Publisher(publisher), RecordBody::Publisher(Box::new(trusted))),
        (RecordKey::Admin(operator), RecordBody::Admin(admin)),
        // This record is last, because it marks the setup as complete.
        (
            RecordKey::OperatorsOnly,
            RecordBody::OperatorsOnly(OperatorsOnlyPolicy {
                retained: prints(client, "charter").await?.retained,
            }),
        ),
    ];
    for (about, body) in records {
        put(client, authority.key(), about, body).await?;
    }
    Ok(true)
}

/// The user's login name, if it is a valid name here.
fn login_name() -> Result<LocalName> {
    let from = |name: &str| std::env::var(name).ok()?.to_lowercase().parse().ok();
    match from("SUDO_USER").or_else(|| from("USER")) {
        Some(name) => Ok(name),
        None => Ok("owner".parse()?),
    }
}
