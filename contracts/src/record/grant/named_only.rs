//! Serde adapter for a grant list that version 0.1 does not know. It is a named field in JSON. In
//! the 0.1 encoding it takes no bytes and must be empty, because dropping it would widen the grant.

use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(super) fn serialize<S: Serializer>(list: &[String], serializer: S) -> Result<S::Ok, S::Error> {
    match (serializer.is_human_readable(), list.is_empty()) {
        (true, _) => list.serialize(serializer),
        (false, true) => serializer.serialize_unit(),
        (false, false) => Err(S::Error::custom(
            "databases and containers can be granted by the [[link]] of a manifest only, not by an override of it",
        )),
    }
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<String>, D::Error> {
    if deserializer.is_human_readable() {
        Vec::deserialize(deserializer)
    } else {
        <()>::deserialize(deserializer).map(|()| Vec::new())
    }
}
