//! The index of a bundle.

use wattle_contracts::bundle::{CargoKind, Index, IndexError, Part, Section};
use wattle_contracts::id::Digest;
use wattle_contracts::key::Purpose;
use wattle_contracts::trust::{NodeCertificate, UnixMillis};
use wattle_contracts::wire;

use super::{authority, flipped, member, node, rotated};

/// The input is tried as a file, and as a body that the member has signed. Only an index that its signer has signed is
/// read. It is within the limits and survives a round trip, and a flipped bit or a truncation invalidates it.
pub fn holds(data: &[u8]) {
    if let Ok(index) = Index::read(data) {
        is_within_limits(&index);
        let body = &data[file_of(&[]).len()..];
        assert!(index.signer() != node() || data == file_of(body), "a forged signature");
    }
    let file = file_of(data);
    let decoded = wire::decode_first::<Index>(data).ok().map(|(index, _)| index);
    let Some(decoded) = decoded.filter(|index| index.signer() == node()) else {
        return assert_eq!(Index::read(&file), Err(IndexError::Damaged));
    };
    let signed = match decoded.sign(&member()) {
        Ok(signed) => signed,
        Err(why) => return assert_eq!(Index::read(&file), Err(why)),
    };
    is_within_limits(&decoded);
    assert_eq!(Index::read(&file).as_ref(), Ok(&decoded));
    assert_eq!(Index::read(&signed), Ok(decoded));
    assert!(Index::read(&flipped(&file, data)).is_err());
    assert_eq!(Index::read(&file[..file.len() - 1]), Err(IndexError::Damaged));
}

fn file_of(body: &[u8]) -> Vec<u8> {
    [b"wattle bundle 1\n", &member().sign(Purpose::Bundle, body).0[..], body].concat()
}

fn is_within_limits(index: &Index) {
    assert!(index.parts().count() <= Index::MAX_PARTS);
    assert!(index.parts().all(|part| part.size <= Index::MAX_PART));
    assert_eq!(index.size(), index.parts().map(|part| part.size).sum::<u64>());
    assert!(index.sequence <= Index::MAX_SEQUENCE && index.seen < Index::MAX_SEQUENCE);
    assert_ne!(index.from, index.to);
}

pub fn seeds() -> Vec<Vec<u8>> {
    let packed = UnixMillis(1_800_000_000_000);
    let section = |kind, first_nonce, size| Section {
        kind,
        name: "shop/sales".into(),
        node: node(),
        items: 312,
        first_nonce,
        parts: vec![Part { digest: Digest::of(b"part"), size }; 2],
    };
    let empty = Index {
        from: "office".parse().unwrap(),
        to: "ship".parse().unwrap(),
        sequence: packed.0,
        seen: 0,
        packed,
        certificate: NodeCertificate::issue(&authority(), node(), packed, None).unwrap(),
        signer_name: None,
        is_one_way: false,
        is_clear: false,
        keys: Vec::new(),
        sections: Vec::new(),
        omitted: Vec::new(),
    };
    let full = Index {
        seen: 7,
        certificate: NodeCertificate::issue(&rotated(), node(), packed, Some(packed)).unwrap(),
        signer_name: Some("office-1".into()),
        is_one_way: true,
        is_clear: false,
        sections: vec![
            section(CargoKind::INVENTORY, None, 90),
            section(CargoKind::MESSAGES, Some(3), Index::MAX_PART),
        ],
        omitted: vec!["2 files".into()],
        ..empty.clone()
    };
    let huge = Index { sections: vec![section(CargoKind::FILE, None, u64::MAX)], ..empty.clone() };
    let bodies = [empty, full, huge].map(|index| wire::encode(&index).unwrap());
    bodies.iter().flat_map(|body| [body.clone(), file_of(body)]).collect()
}
