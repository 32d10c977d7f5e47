//! Signatures in components.

use wattle_contracts::artifact::{self, ArtifactError};
use wattle_contracts::id::PublisherKey;
use wattle_contracts::key::SigningKey;

use super::{authority, flipped, member, publisher};

/// The first bytes of a component: magic number, version, layer.
const HEADER: [u8; 8] = [0x00, 0x61, 0x73, 0x6d, 0x0d, 0x00, 0x01, 0x00];

/// A signed component verifies, and signing it again changes nothing. Flipping one bit invalidates
/// it. A valid signature is the one that its publisher produces.
pub fn holds(data: &[u8]) {
    if let Ok(table) = wattle_contracts::wire::decode::<artifact::LineTable>(data) {
        for row in table.rows.iter().take(16) {
            table.frames(row.function, row.first).for_each(drop);
        }
    }
    for component in [data.to_vec(), [&HEADER, data].concat()] {
        is_signed_by_its_publisher(&component);
        let _ = artifact::signers(&component);
        let _ = artifact::LineTable::of(&component);
        let signed = match artifact::sign(&component, &member()) {
            Ok(signed) => signed,
            Err(
                ArtifactError::NotAComponent(_) | ArtifactError::Malformed(_) | ArtifactError::Full,
            ) => continue,
            Err(error) => panic!("{error}"),
        };
        assert_eq!(artifact::verify(&signed, &[publisher()]), Ok(publisher()));
        assert!(artifact::signers(&signed).unwrap().contains(&publisher()));
        assert_eq!(artifact::sign(&signed, &member()).as_ref(), Ok(&signed));
        let detached = artifact::sign_detached(&component, &member()).unwrap();
        assert_eq!(artifact::attach(&component, &detached).as_ref(), Ok(&signed));
        check_corrupted(&flipped(&signed, data), &signed);
        let Ok(both) = artifact::sign(&signed, &authority()) else { continue };
        let all = artifact::verify_all(&both, &[by_authority(), publisher()]).unwrap();
        assert_eq!(all.len(), 2);
    }
    // The input as a detached signature.
    if let Ok(attached) = artifact::attach(&HEADER, data) {
        is_signed_by_its_publisher(&attached);
    }
}

fn by_authority() -> PublisherKey {
    PublisherKey::from_bytes(authority().public())
}

/// Checks a file with one bit flipped. If it has other publishers' signatures, the bit may be in
/// one of those or in its key id, which leaves the signed contents intact.
fn check_corrupted(changed: &[u8], signed: &[u8]) {
    let section = |file| artifact::sign_detached(file, &member()).unwrap().len();
    if section(signed) == section(&HEADER) {
        assert!(artifact::verify(changed, &[publisher()]).is_err());
    } else {
        is_signed_by_its_publisher(changed);
    }
}

fn is_signed_by_its_publisher(component: &[u8]) {
    for (publisher, key) in [(publisher(), member()), (by_authority(), authority())] {
        if artifact::verify_all(component, &[publisher]).is_ok() {
            let made = signature_of(component, &key);
            assert!(component.windows(64).any(|bytes| bytes == made), "by nobody");
        }
    }
}

/// The signature that this key makes: the last of the section.
fn signature_of(component: &[u8], key: &SigningKey) -> Vec<u8> {
    let detached = artifact::sign_detached(component, key).unwrap();
    detached[detached.len() - 64..].to_vec()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let plain = [HEADER.as_slice(), &[0, 4, 1, b'x', 7, 7]].concat();
    let once = artifact::sign(&plain, &member()).unwrap();
    let twice = artifact::sign(&once, &authority()).unwrap();
    // The form of a tool that omits the key id: without its 32 bytes, and with adjusted lengths.
    let payload = artifact::sign_detached(&plain, &member()).unwrap();
    let mut unnamed = [&payload[..4], &[0x66, 1], &payload[7..39], &[1, 0x43, 0, 1, 0x40]].concat();
    unnamed.extend_from_slice(&payload[payload.len() - 64..]);
    let unnamed = artifact::attach(&plain, &unnamed).unwrap_or(once.clone());
    let mut changed = twice.clone();
    *changed.last_mut().unwrap() ^= 1;
    // As many signatures as there may be, all but one by others.
    let full = (0..64u8).fold(plain.clone(), |file, seed| {
        artifact::sign(&file, &SigningKey::from_seed([seed + 100; 32]).unwrap()).unwrap()
    });
    vec![plain, once, twice, unnamed, changed, payload, full]
}
