use proptest::prelude::*;

use super::*;
use crate::record::ProviderKind;

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

fn store<'a>(bucket: &'a str, keys: &[&'a str]) -> AccessRequest<'a> {
    AccessRequest::Store { bucket, keys: keys.to_vec() }
}

fn http<'a>(method: &'a str, host: &'a str) -> AccessRequest<'a> {
    AccessRequest::Http { method, host, port: 443, usual: 443 }
}

fn denial(grant: &Grant, function: &str, asked: &AccessRequest<'_>, bytes: u64) -> Option<Rule> {
    grant.allows(function, asked, bytes).err().map(|denial| denial.rule)
}

#[test]
fn each_rule_refuses_by_its_name() {
    let subject: Subject = "orders.eu.placed".parse().unwrap();
    assert_eq!(denial(&Grant::ALL, "any", &AccessRequest::Function, u64::MAX), None);

    let grant = Grant { functions: texts(&["get"]), ..Grant::ALL };
    assert_eq!(denial(&grant, "get", &AccessRequest::Function, 0), None);
    assert_eq!(denial(&grant, "[method]bucket.get", &store("b", &["k"]), 0), None);
    assert_eq!(denial(&grant, "[method]bucket.set", &store("b", &["k"]), 0), Some(Rule::Function));

    let grant = Grant { buckets: texts(&["carts"]), keys: texts(&["eu/", "us/"]), ..Grant::ALL };
    assert_eq!(denial(&grant, "get", &store("carts", &["eu/1", "us/2"]), 0), None);
    assert_eq!(denial(&grant, "get", &store("other", &["eu/1"]), 0), Some(Rule::Bucket));
    assert_eq!(denial(&grant, "get", &store("carts", &["eu/1", "e"]), 0), Some(Rule::KeyPrefix));
    assert_eq!(denial(&grant, "list-keys", &store("carts", &[]), 0), None);

    let grant = Grant { hosts: texts(&["*.example"]), methods: texts(&["GET"]), ..Grant::ALL };
    assert_eq!(denial(&grant, "handle", &http("GET", "api.example"), 0), None);
    assert_eq!(denial(&grant, "handle", &http("GET", "example.org"), 0), Some(Rule::Host));
    assert_eq!(denial(&grant, "handle", &http("POST", "api.example"), 0), Some(Rule::Method));

    let grant = Grant { subjects: vec!["orders.*.placed".parse().unwrap()], ..Grant::ALL };
    assert_eq!(denial(&grant, "publish", &AccessRequest::Publish(&subject), 0), None);
    let other: Subject = "orders.eu.sent".parse().unwrap();
    assert_eq!(denial(&grant, "publish", &AccessRequest::Publish(&other), 0), Some(Rule::Subject));

    let grant = Grant { databases: texts(&["default"]), ..Grant::ALL };
    assert_eq!(denial(&grant, "query", &AccessRequest::Database("default"), 0), None);
    let other = AccessRequest::Database("other");
    assert_eq!(denial(&grant, "query", &other, 0), Some(Rule::Database));

    let grant = Grant { containers: texts(&["photos", "films"]), ..Grant::ALL };
    let both = AccessRequest::Containers(vec!["films", "photos"]);
    assert_eq!(denial(&grant, "copy-object", &both, 0), None);
    let other = AccessRequest::Containers(vec!["photos", "bills"]);
    assert_eq!(denial(&grant, "copy-object", &other, 0), Some(Rule::Container));

    let grant = Grant { bytes_per_call: Some(10), ..Grant::ALL };
    assert_eq!(denial(&grant, "f", &AccessRequest::Function, 10), None);
    assert_eq!(denial(&grant, "f", &AccessRequest::Function, 11), Some(Rule::BytesPerCall));
}

#[test]
fn a_refusal_names_the_request_and_the_grant() {
    let grant = Grant { keys: texts(&["eu/"]), ..Grant::ALL };
    let denial = grant.allows("get", &store("b", &["us/1"]), 0).unwrap_err();
    let said = denial.to_string();
    assert!(said.contains("`us/1`") && said.contains("`eu/*`"), "{said}");
    assert!(said.contains("rule: key-prefix"), "{said}");
}

/// A grant that is restricted to one kind of resource allows no other kind.
#[test]
fn a_narrowed_link_grants_nothing_of_another_kind() {
    let narrowed = [
        Grant { buckets: texts(&["b"]), ..Grant::ALL },
        Grant { keys: texts(&["k"]), ..Grant::ALL },
        Grant { hosts: texts(&["h"]), ..Grant::ALL },
        Grant { methods: texts(&["GET"]), ..Grant::ALL },
        Grant { subjects: vec![">".parse().unwrap()], ..Grant::ALL },
        Grant { databases: texts(&["default"]), ..Grant::ALL },
        Grant { containers: texts(&["photos"]), ..Grant::ALL },
    ];
    for grant in narrowed {
        assert!(grant.allows("f", &AccessRequest::Function, 0).is_err(), "{grant:?}");
        assert!(grant.check_for(None).is_err(), "{grant:?}");
    }
    let messages = ProviderKind::Messaging { subjects: Vec::new() };
    let subjects = Grant { subjects: vec![">".parse().unwrap()], ..Grant::ALL };
    subjects.check_for(Some(&messages)).unwrap();
    subjects.check_for(Some(&ProviderKind::KeyValue)).unwrap_err();
    let streamed = Grant { bytes_per_second: Some(1), ..Grant::ALL };
    streamed.check_for(Some(&ProviderKind::HttpClient { hosts: Vec::new() })).unwrap_err();
    streamed.check_for(ProviderKind::embedded("wasi:blobstore").as_ref()).unwrap_err();
}

/// The encoding is the one that version 0.1 reads.
#[test]
fn databases_and_containers_are_written_by_name_or_not_at_all() {
    for grant in [
        Grant { databases: texts(&["default"]), ..Grant::ALL },
        Grant { containers: texts(&["photos"]), ..Grant::ALL },
    ] {
        let json = serde_json::to_string(&grant).unwrap();
        assert_eq!(serde_json::from_str::<Grant>(&json).unwrap(), grant);
        let why = crate::wire::encode(&grant).unwrap_err().to_string();
        assert!(why.contains("by the [[link]] of a manifest only"), "{why}");
    }

    let all = serde_json::to_string(&Grant::ALL).unwrap();
    assert!(!all.contains("databases") && !all.contains("containers"), "{all}");
    let bytes = crate::wire::encode(&Grant::ALL).unwrap();
    assert_eq!(bytes, [0; 9]);
    assert_eq!(crate::wire::decode::<Grant>(&bytes).unwrap(), Grant::ALL);
}

#[test]
fn the_bounds_of_a_grant_are_checked() {
    Grant::ALL.check().unwrap();
    for (grant, part) in [
        (Grant { functions: texts(&["a#b"]), ..Grant::ALL }, "name of a function"),
        (Grant { functions: texts(&[""]), ..Grant::ALL }, "1 to 256"),
        (Grant { keys: vec!["k".into(); 65], ..Grant::ALL }, "65 entries"),
        (Grant { hosts: texts(&["http://x"]), ..Grant::ALL }, "not a host name"),
        (Grant { methods: texts(&["get"]), ..Grant::ALL }, "upper-case"),
        (Grant { calls_per_second: Some(0), ..Grant::ALL }, "at least 1"),
        (Grant { bytes_per_call: Some(0), ..Grant::ALL }, "at least 1"),
    ] {
        let why = grant.check().unwrap_err().to_string();
        assert!(why.contains(part), "{why}");
    }
}

proptest! {
    /// Restricting a grant never allows more.
    #[test]
    fn a_narrower_grant_allows_no_more(
        functions in prop::collection::vec("[ab]", 0..2),
        buckets in prop::collection::vec("[ab]", 0..2),
        keys in prop::collection::vec("[ab]{1,2}", 0..3),
        more in "[ab]{1,2}",
        function in "[abc]",
        bucket in "[abc]",
        asked in prop::collection::vec("[ab]{0,3}", 0..3),
    ) {
        let wide = Grant { functions: functions.clone(), buckets, keys, ..Grant::ALL };
        let keys: Vec<&str> = asked.iter().map(String::as_str).collect();
        let asked = AccessRequest::Store { bucket: &bucket, keys };
        // Remove one entry, but never the last, because an empty list is unrestricted.
        let mut narrow = wide.clone();
        if narrow.keys.len() > 1 {
            narrow.keys.pop();
        } else if narrow.keys.is_empty() {
            narrow.keys.push(more);
        }
        if narrow.allows(&function, &asked, 0).is_ok() {
            prop_assert!(wide.allows(&function, &asked, 0).is_ok());
        }
        // An allowed call satisfies every rule.
        if wide.allows(&function, &asked, 0).is_ok() {
            prop_assert!(functions.is_empty() || functions.contains(&function));
            prop_assert!(wide.buckets.is_empty() || wide.buckets.contains(&bucket));
        }
    }
}
