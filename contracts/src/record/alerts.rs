//! The admins' records about alerts: the webhooks that get them, and the problems that are silenced.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{ConfigKey, Kept, Open, OtherKey, Record, RecordBody, RecordKey, Right, Secret};
use crate::id::{CellName, ConfigName, IdError, LocalName};
use crate::trust::UnixMillis;

const DESTINATION: &str = "alert-destination";
const SILENCE: &str = "alert-silence";

/// A webhook that is notified of problems. The record's key has its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertDestination {
    /// The site whose nodes send to it.
    pub site: CellName,
    /// The form of its requests.
    pub format: AlertFormat,
    /// Its URL, which is a credential, sealed to those nodes.
    pub url: Secret,
}

/// The form of the requests that a webhook accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertFormat {
    /// Version 2 of Alertmanager's API.
    Alertmanager,
    /// A webhook of Discord.
    Discord,
    /// An incoming webhook of Mattermost.
    Mattermost,
    /// An incoming webhook of Slack.
    Slack,
    /// A workflow of Microsoft Teams.
    Teams,
}

/// The order not to report one problem for a time. The record's key has the problem's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertSilence {
    /// Its end.
    pub until: UnixMillis,
}

impl AlertDestination {
    /// The key of the destination `name`.
    pub fn key(name: &LocalName) -> RecordKey {
        key_of(DESTINATION, name.as_str())
    }

    /// The name under which the URL of the destination `name` is sealed. No secret of a component can have it, so
    /// a deployer gains nothing by copying the ciphertext into one.
    pub fn sealed_as(name: &LocalName) -> Result<ConfigKey, IdError> {
        Ok(ConfigKey { component: "wattle/alerts".parse()?, name: ConfigName::reserved(name) })
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        body_of(DESTINATION, self)
    }

    /// The name and the destination, if `record` declares one.
    pub fn of(record: &Record) -> Option<(LocalName, Self)> {
        let (name, payload) = parts_of(DESTINATION, record)?;
        let destination: Self = serde_json::from_slice(payload).ok()?;
        destination.url.check().ok()?;
        Some((name.parse().ok()?, destination))
    }
}

impl AlertSilence {
    /// The key of the silence of the problem `id`.
    pub fn key(id: &str) -> RecordKey {
        key_of(SILENCE, id)
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        body_of(SILENCE, self)
    }

    /// The problem's id and the silence, if `record` declares one.
    pub fn of(record: &Record) -> Option<(&str, Self)> {
        let (id, payload) = parts_of(SILENCE, record)?;
        Some((id, serde_json::from_slice(payload).ok()?))
    }
}

impl AlertFormat {
    /// All formats.
    pub const ALL: [Self; 5] =
        [Self::Alertmanager, Self::Discord, Self::Mattermost, Self::Slack, Self::Teams];

    /// Its name in commands.
    pub fn name(self) -> &'static str {
        match self {
            Self::Alertmanager => "alertmanager",
            Self::Discord => "discord",
            Self::Mattermost => "mattermost",
            Self::Slack => "slack",
            Self::Teams => "teams",
        }
    }
}

impl fmt::Display for AlertFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for AlertFormat {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        Self::ALL.into_iter().find(|format| format.name() == text).ok_or_else(|| {
            let why = "expected alertmanager, discord, mattermost, slack or teams";
            IdError::new(text, "a format of alerts", why)
        })
    }
}

fn key_of(kind: &'static str, name: &str) -> RecordKey {
    RecordKey::Other(Box::new(OtherKey {
        kind: LocalName::fixed(kind),
        right: Right::Mesh,
        kept: Kept::History,
        name: name.into(),
    }))
}

fn body_of(kind: &'static str, payload: &impl Serialize) -> RecordBody {
    RecordBody::Open(Box::new(Open::new(LocalName::fixed(kind), payload)))
}

/// The name and the payload of a record of this `kind`. A key with a weaker right is another key, and does not count.
fn parts_of<'r>(kind: &str, record: &'r Record) -> Option<(&'r str, &'r [u8])> {
    let (RecordKey::Other(key), RecordBody::Open(open)) = (&record.key, &record.body) else {
        return None;
    };
    let is_it = key.kind.as_str() == kind && key.right == Right::Mesh && key.kept == Kept::History;
    is_it.then_some((key.name.as_str(), open.bytes.as_slice()))
}
