use std::fs;

use tempfile::TempDir;
use wattle_contracts::id::MeshId;
use wattle_contracts::record::{ConfigRecord, Revocation};

use super::*;

/// A stopped node with a certificate, and a value that it declared.
fn stopped(authority: &SigningKey) -> (TempDir, NodeId) {
    let folder = TempDir::new().unwrap();
    let data_dir = DataDir::open(folder.path()).unwrap();
    let key = data_dir.node_key().unwrap();
    let id = data_dir::node_id(&key);
    let now = WallClock::default().now();
    data_dir.keep_certificate(&NodeCertificate::issue(authority, id, now, None).unwrap()).unwrap();
    let table = RecordTable::new(Database::open(&data_dir.database()).unwrap(), &key);
    table.load().unwrap();
    let about = RecordKey::Config("shop/basket/currency".parse().unwrap());
    let body = RecordBody::Config(ConfigRecord { value: "EUR".into() });
    let at = Hlc { millis: now.0, counter: 0 };
    let record = Record::sign(&key, about, at, body).unwrap();
    table.persist(&[Write::Current(Arc::new(record))]).unwrap();
    (folder, id)
}

fn authority() -> SigningKey {
    SigningKey::from_seed([1; 32]).unwrap()
}

/// The records on the node's disk, which must be sealed with its current key.
fn held(data_dir: &DataDir) -> Vec<Record> {
    let key = data_dir.node_key().unwrap();
    let table = RecordTable::new(Database::open(&data_dir.database()).unwrap(), &key);
    let loaded = table.load().unwrap();
    assert!(loaded.damaged.is_empty(), "{:?}", loaded.damaged);
    assert!(loaded.records.iter().all(|stored| stored.is_verified));
    loaded.records.into_iter().map(|stored| stored.record).collect()
}

fn rotated(records: &[Record], former: NodeId) -> &NodeKeyRotationRecord {
    let found = records.iter().find_map(|record| match (&record.key, &record.body) {
        (RecordKey::NodeKeyRotation(old), RecordBody::NodeKeyRotation(by)) if *old == former => {
            Some(by)
        }
        _ => None,
    });
    found.unwrap()
}

#[test]
fn a_node_gets_a_new_key_and_certificate_and_keeps_its_declarations() {
    let (folder, former) = stopped(&authority());
    let second = rotate(folder.path()).unwrap();
    assert_eq!(second.former, former);
    let third = rotate(folder.path()).unwrap();
    assert_eq!(third.former, second.node);
    let data_dir = DataDir::open(folder.path()).unwrap();
    let node = data_dir::node_id(&data_dir.node_key().unwrap());
    assert_eq!(node, third.node);
    let certificate = data_dir.certificate().unwrap().unwrap();
    let mesh = MeshId::from_bytes(authority().public());
    certificate.verify(mesh, node, WallClock::default().now()).unwrap();
    assert_eq!((certificate.body.node, certificate.node_key_rotations.len()), (former, 2));
    let records = held(&data_dir);
    assert_eq!(records.len(), 3);
    let first = rotated(&records, former);
    let declared = records.iter().find(|record| record.version.writer == former).unwrap();
    assert!(first.retained.contains(&declared.fingerprint().unwrap()));
    assert_eq!(data_dir.former_node_keys().unwrap().len(), 2);
}

#[test]
fn an_interrupted_rotation_resumes_with_the_same_key() {
    let (folder, former) = stopped(&authority());
    let data_dir = DataDir::open(folder.path()).unwrap();
    let old = fs::read(folder.path().join("node.key")).unwrap();
    let certificate = fs::read(folder.path().join("node.paper")).unwrap();
    let first = rotate(folder.path()).unwrap();
    let made = rotated(&held(&data_dir), former).clone();
    // As it was before the last two steps.
    fs::rename(folder.path().join("node.key"), folder.path().join("node.key.next")).unwrap();
    data_dir::write_private(&folder.path().join("node.key"), &old).unwrap();
    fs::write(folder.path().join("node.paper"), certificate).unwrap();
    assert!(data_dir.node_key().unwrap_err().to_string().contains("wattle node rotate-key"));
    let again = rotate(folder.path()).unwrap();
    assert_eq!((again.former, again.node), (former, first.node));
    assert_eq!(*rotated(&held(&data_dir), former), made);
    // And before the last one.
    let new = fs::read(folder.path().join("node.key")).unwrap();
    data_dir::write_private(&folder.path().join("node.key.next"), &new).unwrap();
    fs::remove_file(folder.path().join("node.key")).unwrap();
    data_dir::write_private(&folder.path().join("node.key"), &old).unwrap();
    assert_eq!(rotate(folder.path()).unwrap().node, first.node);
    assert_eq!(data_dir::node_id(&data_dir.node_key().unwrap()), first.node);
}

#[test]
fn a_revoked_node_and_one_without_a_certificate_get_no_new_key() {
    let (folder, former) = stopped(&authority());
    let data_dir = DataDir::open(folder.path()).unwrap();
    let key = data_dir.node_key().unwrap();
    let table = RecordTable::new(Database::open(&data_dir.database()).unwrap(), &key);
    table.load().unwrap();
    let at = Hlc { millis: WallClock::default().now().0, counter: 0 };
    let body = RecordBody::Revocation(Revocation::default());
    let about = RecordKey::Revocation(Revoked::Node(former));
    let record = Record::sign(&authority(), about, at, body).unwrap();
    table.persist(&[Write::Current(Arc::new(record))]).unwrap();
    drop(table);
    assert!(format!("{:#}", rotate(folder.path()).unwrap_err()).contains("was revoked"));
    let empty = TempDir::new().unwrap();
    DataDir::open(empty.path()).unwrap().node_key().unwrap();
    assert!(format!("{:#}", rotate(empty.path()).unwrap_err()).contains("no certificate"));
}
