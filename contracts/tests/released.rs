//! Records from version 0.1 still decode, and encode to the same bytes.

#![allow(clippy::unwrap_used, reason = "tests")]

use wattle_contracts::record::Record;
use wattle_contracts::wire;

#[test]
fn records_of_each_kind_are_read_and_written_as_version_0_1_did() {
    let text = include_str!("../../tests/released/records.txt");
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let mut kinds = 0;
    for line in lines {
        let (kind, encoded) = line.split_once(' ').unwrap();
        let bytes = hex::decode(encoded).unwrap();
        let record: Record = wire::decode(&bytes).unwrap();
        record.verify().unwrap_or_else(|error| panic!("{kind}: {error}"));
        // As `wattle history --json` shows it.
        let shown = serde_json::to_value(&record.body).unwrap();
        let shown = shown.as_str().or_else(|| shown.as_object()?.keys().next().map(|key| &**key));
        assert_eq!(shown, Some(kind));
        assert_eq!(wire::encode(&record).unwrap(), bytes, "{kind}");
        assert_eq!(record.needs(), wire::VERSION, "{kind}");
        kinds += 1;
    }
    assert_eq!(kinds, 16);
}
