//! The changes that the replicas of a blob store get from its leader.

#[path = "../../../node/providers/src/blobstore/files/replica/effect.rs"]
mod effect;
#[path = "../../../node/providers/src/blobstore/files/header.rs"]
#[allow(dead_code, reason = "the decoder needs only a part of it")]
mod header;

use bytes::Bytes;
use effect::{Change, Part};
use header::Header;

/// The input is an effect. It has one encoding, and names no folder but that of a container.
pub fn holds(data: &[u8]) {
    let Ok(changes) = Change::decode_all(Bytes::copy_from_slice(data)) else { return };
    let mut again = Vec::new();
    for change in &changes {
        change.encode(&mut again);
        if let Change::Create(folder, _)
        | Change::Remove(folder)
        | Change::Clear(folder)
        | Change::Delete(folder, _)
        | Change::Write(Part { container: Some(folder), .. }) = change
        {
            assert!(folder.len() == 64 && folder.bytes().all(|byte| byte.is_ascii_hexdigit()));
        }
    }
    assert_eq!(again, data);
}

pub fn seeds() -> Vec<Vec<u8>> {
    let (folder, header) = ("0f".repeat(32), Header { name: "a".into(), created_at: 1 });
    let part = |container| {
        Change::Write(Part {
            transfer: 2,
            header: header.clone(),
            offset: 3,
            data: "tea".into(),
            container,
        })
    };
    let changes = [
        Change::Create(folder.clone(), header.clone()),
        Change::Remove(folder.clone()),
        Change::Clear(folder.clone()),
        Change::Delete(folder.clone(), "a".into()),
        part(Some(folder)),
        part(None),
        Change::Discard(Some(2)),
        Change::Discard(None),
    ];
    let encode = |change: &Change| {
        let mut effect = Vec::new();
        change.encode(&mut effect);
        effect
    };
    changes.iter().map(encode).collect()
}
