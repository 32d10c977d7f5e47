use std::fs;

use proptest::prelude::*;
use wattle_contracts::bundle::{CargoKind, Index};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::trust::{NodeCertificate, UnixMillis};

use super::*;

/// Bytes that don't compress.
fn noise(seed: u8, length: usize) -> Vec<u8> {
    let blocks = (0..length.div_ceil(32)).map(|n| Digest::of(format!("{seed} {n}").as_bytes()));
    blocks.flat_map(|digest| *digest.as_bytes()).take(length).collect()
}

/// Packs one section of `frames`, and returns its events without the index, the index, and the number that fitted.
fn pack(
    key: &BundleKey,
    frames: &[Vec<u8>],
    encoding: Encoding,
    sizes: (u64, u64),
) -> (Vec<PackEvent>, Index, usize) {
    let node = NodeId::from_bytes(signer().public());
    let mut writer = BundleWriter::new(key.clone(), sizes.0, sizes.1);
    writer.begin(CargoKind::LOGS, "log".into(), node, encoding);
    let fitted = frames.iter().take_while(|frame| writer.push(1, frame).unwrap()).count();
    writer.end();
    let events = writer.take_events();
    let index = Index {
        from: "hq".parse().unwrap(),
        to: "ship".parse().unwrap(),
        sequence: 1,
        seen: 0,
        packed: UnixMillis(1),
        certificate: NodeCertificate::issue(&signer(), node, UnixMillis(1), None).unwrap(),
        signer_name: None,
        is_one_way: false,
        is_clear: false,
        keys: Vec::new(),
        sections: writer.finish(),
        omitted: Vec::new(),
    };
    (events, index, fitted)
}

fn signer() -> SigningKey {
    SigningKey::from_seed([1; 32]).unwrap()
}

/// Writes `events` through their encoding, and then `index`.
fn write(stick: &Stick, events: Vec<PackEvent>, index: Option<&Index>) {
    let (mut writer, mut deframer) = (stick.writer().unwrap(), Deframer::new(PackEvent::MAX_BYTES));
    let index = index.map(|index| PackEvent::Index(index.sign(&signer()).unwrap().into()));
    for event in events.into_iter().chain(index) {
        event.encode().iter().for_each(|piece| deframer.push(piece));
        writer.write(&PackEvent::decode(deframer.pop_frozen().unwrap().unwrap()).unwrap()).unwrap();
    }
}

fn read(stick: &Stick, index: &Index, key: &BundleKey) -> Result<Vec<Vec<u8>>, ReadError> {
    let frames = index.sections.iter().flat_map(|one| stick.parts().frames(one, Some(key.clone())));
    frames.map(|frame| frame.map(Vec::from)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn the_frames_that_fit_are_read_back_within_both_limits(
        frames in prop::collection::vec((any::<u8>(), 0..2000_usize), 0..5),
        encoding in prop::sample::select(vec![Encoding::Plain, Encoding::Compressed, Encoding::Encrypted]),
        part_size in 700..5000_u64,
        room in 0..8000_u64,
    ) {
        let frame = |(seed, length): (u8, usize)| if seed < 128 { noise(seed, length) } else { vec![seed; length] };
        let frames: Vec<Vec<u8>> = frames.into_iter().map(frame).collect();
        let (folder, key) = (tempfile::tempdir().unwrap(), BundleKey::generate().unwrap());
        let stick = Stick::open(folder.path()).unwrap();
        let (events, index, fitted) = pack(&key, &frames, encoding, (part_size, room));
        write(&stick, events, Some(&index));
        prop_assert_eq!(&read(&stick, &index, &key).unwrap()[..], &frames[..fitted]);
        prop_assert!(index.parts().all(|part| part.size <= part_size));
        let entries = wattle_contracts::wire::encode(&index.sections).unwrap().len() as u64 - 1;
        prop_assert!(index.size() + entries <= room);
    }
}

#[test]
fn an_encrypted_section_needs_its_key_and_intact_parts() {
    let (folder, key) = (tempfile::tempdir().unwrap(), BundleKey::generate().unwrap());
    let (stick, frames) = (Stick::open(folder.path()).unwrap(), [noise(1, 100)]);
    let (events, index, _) = pack(&key, &frames, Encoding::Encrypted, (1000, 1000));
    write(&stick, events, Some(&index));
    let path = stick.parts().path(index.sections[0].parts[0].digest);
    let mut stored = fs::read(&path).unwrap();
    assert!(!stored.windows(16).any(|window| window == &frames[0][..16]));
    let other = BundleKey::generate().unwrap();
    assert!(matches!(read(&stick, &index, &other), Err(ReadError::Frame(FrameError::Malformed))));

    stored[50] ^= 1;
    fs::write(&path, &stored).unwrap();
    assert!(matches!(read(&stick, &index, &key), Err(ReadError::Damaged(_))));
    fs::write(&path, &stored[..50]).unwrap();
    assert!(matches!(read(&stick, &index, &key), Err(ReadError::WrongSize { found: 50, .. })));
    fs::remove_file(&path).unwrap();
    assert!(matches!(read(&stick, &index, &key), Err(ReadError::Missing(_))));
    std::os::unix::fs::symlink("/dev/zero", &path).unwrap();
    assert!(matches!(read(&stick, &index, &key), Err(ReadError::Io { .. })));
}

#[test]
fn an_interrupted_bundle_leaves_the_old_one_and_a_finished_one_replaces_it() {
    let (folder, key) = (tempfile::tempdir().unwrap(), BundleKey::generate().unwrap());
    let stick = Stick::open(folder.path()).unwrap();
    let bundle = |seed| pack(&key, &[noise(seed, 150)], Encoding::Plain, (100, 1000));
    let ((old_events, old, _), (events, new, _)) = (bundle(1), bundle(2));
    write(&stick, old_events, Some(&old));
    for added in ["._hq.ship.0.index", "desktop.ini", "parts/.DS_Store", "parts/notes.part"] {
        fs::write(stick.folder().join(added), "other").unwrap();
    }
    let state = || {
        let indexes = stick.indexes().unwrap().into_iter().map(|found| found.read.unwrap().1);
        (indexes.collect::<Vec<_>>(), fs::read_dir(stick.parts().0).unwrap().count())
    };
    for count in 0..=events.len() {
        write(&stick, events[..count].to_vec(), None);
        assert_eq!(state(), (vec![old.clone()], 4));
    }
    write(&stick, events, Some(&new));
    assert_eq!(state(), (vec![new.clone()], 4));
    assert_eq!(read(&stick, &new, &key).unwrap(), [noise(2, 150)]);
}

#[test]
fn a_frame_that_expands_beyond_the_limit_is_refused() {
    let bomb = [&[1][..], &zstd::bulk::compress(&vec![0; MAX_FRAME + 1], 1).unwrap()].concat();
    assert!(matches!(frame::decode(bomb[..].into(), None), Err(FrameError::TooLong(_))));
}
