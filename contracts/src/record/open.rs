//! Extensible records, for kinds that later versions of Wattle add. A node that doesn't know a kind still stores its
//! records, authorizes their writers and replicates them, using only the fields outside the payload.
//!
//! The signature covers the payload as received. The payload is self-describing (JSON), so new
//! fields break nothing, and it is never re-encoded.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::BoundsError;
use crate::id::{AppName, IdError, LocalName};

/// The key of a record whose kind has no dedicated key type. Written `KIND/RIGHT/KEPT/NAME`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OtherKey {
    /// The kind of record.
    pub kind: LocalName,
    /// The right needed to write a record.
    pub right: Right,
    /// The retention policy for the records of a key.
    pub kept: Kept,
    /// A name whose meaning depends on the kind.
    pub name: String,
}

/// The right needed to write a record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Right {
    /// The mesh's authority.
    Authority,
    /// Admins.
    Admin,
    /// Anyone who may declare mesh-wide records, which belong to no app.
    Mesh,
    /// Anyone who may declare this app.
    App(AppName),
    /// Any member node. The last [`OtherKey::MAX_BY_MEMBER`] records of each are kept.
    Member,
}

/// The retention policy for the records of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Kept {
    /// It can be deleted, and superseded writes stay in its history.
    History,
    /// It can be deleted, and only the latest is kept.
    Latest,
    /// It can't be deleted.
    ForGood,
}

/// A record body in the extensible format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Open {
    /// The kind of the payload.
    pub kind: LocalName,
    /// The apps that the writer must also be allowed to declare, in addition to the key's app.
    pub also: Vec<AppName>,
    /// The payload, as JSON.
    pub bytes: Vec<u8>,
}

impl OtherKey {
    /// The longest name, in bytes.
    pub const MAX_NAME: usize = 256;

    /// The number of records with [`Right::Member`] that are kept per writer.
    pub const MAX_BY_MEMBER: usize = 64;

    /// The maximum payload of such a record, in bytes. Any member can write them, and all nodes store them.
    pub const MAX_BYTES_BY_MEMBER: usize = 16 * 1024;

    /// Checks the name and the size of the payload.
    pub fn check(&self, open: &Open) -> Result<(), BoundsError> {
        check_name(&self.name).map_err(BoundsError::OpenName)?;
        if self.right == Right::Member && open.bytes.len() > Self::MAX_BYTES_BY_MEMBER {
            Err(BoundsError::OpenTooLarge)
        } else {
            open.check()
        }
    }
}

fn check_name(name: &str) -> Result<(), &'static str> {
    if (1..=OtherKey::MAX_NAME).contains(&name.len()) && !name.chars().any(char::is_control) {
        Ok(())
    } else {
        Err("its name must have 1 to 256 bytes, without control characters")
    }
}

impl Open {
    /// Serializes `says` as a payload of this `kind`.
    pub(super) fn new(kind: LocalName, says: &impl Serialize) -> Self {
        // These payloads have only string keys and plain numbers, so serializing to JSON can't fail.
        let bytes = serde_json::to_vec(says).unwrap_or_default();
        Self { kind, also: Vec::new(), bytes }
    }

    /// The maximum number of apps in `also`.
    pub const MAX_ALSO: usize = 16;

    /// Checks the number of apps in `also`.
    pub fn check(&self) -> Result<(), BoundsError> {
        if self.also.len() <= Self::MAX_ALSO { Ok(()) } else { Err(BoundsError::TooManyOtherApps) }
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Right::Authority => f.write_str("authority"),
            Right::Admin => f.write_str("admin"),
            Right::Mesh => f.write_str("mesh"),
            Right::App(app) => write!(f, "app:{app}"),
            Right::Member => f.write_str("member"),
        }
    }
}

impl Kept {
    const ALL: [(Kept, &'static str); 3] =
        [(Kept::History, "history"), (Kept::Latest, "latest"), (Kept::ForGood, "for-good")];
}

impl fmt::Display for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Self::ALL.iter().find(|(kept, _)| kept == self);
        f.write_str(name.map_or("", |(_, name)| name))
    }
}

impl fmt::Display for OtherKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}/{}", self.kind, self.right, self.kept, self.name)
    }
}

impl FromStr for OtherKey {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let error = |why| IdError::new(text, "a key (kind/right/kept/name)", why);
        let mut parts = text.splitn(4, '/');
        let mut part =
            || parts.next().ok_or_else(|| error("expected four parts with `/` between them"));
        let (kind, right, kept, name) = (part()?, part()?, part()?, part()?);
        let right = match right {
            "authority" => Right::Authority,
            "admin" => Right::Admin,
            "mesh" => Right::Mesh,
            "member" => Right::Member,
            right => match right.strip_prefix("app:") {
                Some(app) => Right::App(app.parse()?),
                None => return Err(error("the right is unknown")),
            },
        };
        let kept = Kept::ALL.iter().find(|(_, name)| *name == kept).map(|(kept, _)| *kept);
        let kept = kept
            .ok_or_else(|| error("expected `history`, `latest` or `for-good` before the name"))?;
        check_name(name).map_err(error)?;
        Ok(Self { kind: kind.parse()?, right, kept, name: name.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::SigningKey;
    use crate::record::{Hlc, Record, RecordBody, RecordKey};

    const AT: Hlc = Hlc { millis: 5, counter: 0 };

    fn sign(about: RecordKey, body: RecordBody) -> Result<Record, crate::record::RecordError> {
        let key = SigningKey::from_seed([6; 32]).unwrap();
        let record = Record::sign(&key, about, AT, body)?;
        record.verify().unwrap();
        Ok(record)
    }

    fn open(bytes: &str) -> RecordBody {
        let kind = "rollout".parse().unwrap();
        RecordBody::Open(Box::new(Open { kind, also: Vec::new(), bytes: bytes.into() }))
    }

    #[test]
    fn a_key_of_an_unknown_kind_round_trips_through_text() {
        for text in [
            "rollout/app:shop/history/shop/7",
            "verdict/member/latest/a node of ours",
            "key/authority/for-good/x",
            "key/admin/latest/x",
            "key/mesh/latest/x",
        ] {
            assert_eq!(text.parse::<OtherKey>().unwrap().to_string(), text);
            let key: RecordKey = format!("other/{text}").parse().unwrap();
            assert_eq!(key.to_string(), format!("other/{text}"));
        }
        for text in [
            "",
            "a/member/latest",
            "a/all/latest/x",
            "a/member/some/x",
            "a/member/latest/",
            "a/app:/latest/x",
        ] {
            text.parse::<OtherKey>().unwrap_err();
        }
    }

    #[test]
    fn the_key_encodes_whether_a_record_is_deletable_and_has_a_history() {
        let key =
            |kept: &str| -> RecordKey { format!("other/rollout/mesh/{kept}/x").parse().unwrap() };
        for (kept, is_for_good, has_history) in
            [("history", false, true), ("latest", false, false), ("for-good", true, true)]
        {
            let record = sign(key(kept), open("{\"new\": 1}")).unwrap();
            assert_eq!(record.key.is_for_good(), is_for_good);
            assert_eq!(record.is_node_report(), !has_history);
            assert_eq!(sign(key(kept), RecordBody::Tombstone).is_err(), is_for_good);
        }
    }

    #[test]
    fn records_that_any_member_may_write_are_small() {
        let long = "1".repeat(OtherKey::MAX_BYTES_BY_MEMBER + 1);
        sign("other/rollout/mesh/latest/x".parse().unwrap(), open(&long)).unwrap();
        sign("other/verdict/member/latest/x".parse().unwrap(), open(&long)).unwrap_err();
        sign("other/verdict/member/latest/x".parse().unwrap(), open(&long[1..])).unwrap();
    }

    #[test]
    fn apps_and_config_accept_the_open_format_and_cell_and_policy_records_do_not() {
        sign("app/shop".parse().unwrap(), open("{}")).unwrap();
        sign("config/shop/basket/currency".parse().unwrap(), open("{}")).unwrap();
        sign("cell/north".parse().unwrap(), open("{}")).unwrap_err();
        sign("charter/operators".parse().unwrap(), open("{}")).unwrap_err();
    }
}
