//! Values of a newer node that a client can do without.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// A value that is `None` if this version can't decode it.
///
/// It suits details and lines of progress. Data must never be skipped, and a skipped result must not count as success.
#[derive(Debug)]
pub struct IfKnown<T>(pub Option<T>);

impl<'de, T: DeserializeOwned> Deserialize<'de> for IfKnown<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        field(deserializer).map(Self)
    }
}

/// Decodes an optional field like an [`IfKnown`].
pub(crate) fn field<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    Ok(serde_json::from_value(Value::deserialize(deserializer)?).ok())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};
    use wattle_contracts::call::ErrorKind;

    use super::*;
    use crate::{ApiError, BundleArrival, MoveStatus, ProbeInfo, Transport};

    #[test]
    fn an_error_of_an_unknown_kind_keeps_its_message() {
        for (sent, kind) in [
            (json!({ "error": "no", "kind": "deadline" }), Some(ErrorKind::Deadline)),
            (json!({ "error": "no", "kind": "over-quota" }), None),
            (json!({ "error": "no" }), None),
        ] {
            let error: ApiError = from_value(sent).unwrap();
            assert_eq!((error.error.as_str(), error.kind), ("no", kind));
        }
    }

    #[test]
    fn an_unknown_arrival_is_kept_and_known_ones_keep_their_form() {
        for (sent, arrival) in [
            (json!("new"), BundleArrival::New),
            (json!({ "outdated": { "last": 7 } }), BundleArrival::Outdated { last: 7 }),
            (json!("held"), BundleArrival::Other(json!("held"))),
            (json!({ "held": 1 }), BundleArrival::Other(json!({ "held": 1 }))),
        ] {
            assert_eq!(json!(arrival), sent);
            assert_eq!(from_value::<BundleArrival>(sent).unwrap(), arrival);
        }
    }

    #[test]
    fn a_probe_over_an_unknown_transport_is_decoded() {
        for (word, transport) in [("tcp", Some(Transport::Tcp)), ("sctp", None)] {
            let sent = json!({ "address": "a:1", "transport": word, "through_proxy": false });
            assert_eq!(from_value::<ProbeInfo>(sent).unwrap().transport, transport);
        }
    }

    #[test]
    fn an_unknown_line_of_progress_does_not_hide_the_result() {
        let sent =
            json!([{ "state": "verifying", "pages": 3 }, { "state": "failed", "why": "no" }]);
        let lines: [IfKnown<MoveStatus>; 2] = from_value(sent).unwrap();
        assert_eq!(lines.map(|line| line.0), [None, Some(MoveStatus::Failed { why: "no".into() })]);
    }
}
