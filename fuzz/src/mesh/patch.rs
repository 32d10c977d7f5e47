//! The segments of a file that a peer sends: a header and a patch.

use wattle_contracts::wire;
use wattle_mesh_core::patch::{self, Decoder, Effort, Segment};

const BASE: &[u8] = b"The base of all patches here, which is long enough to be referred to.";
const LIMIT: usize = 4096;

/// A valid header is within the file and bounds the memory. A patch never exceeds its limit, and its result does not
/// depend on the chunks in which it arrives. Any file survives a round trip.
pub fn holds(data: &[u8]) {
    let (size, base_size) = (1 << 28, 1 << 28);
    if let Ok((segment, _)) = wire::decode_first::<Segment>(data)
        && segment.is_valid(segment.range.start, size, base_size)
    {
        assert!(segment.range.end <= size && segment.base.end <= base_size);
        let ranges = [segment.preceding(), segment.base, segment.range];
        let bytes: u64 = ranges.iter().map(|range| range.end - range.start).sum();
        assert!(bytes + segment.packed < 12 << 20);
    }
    let (mut decoder, mut file) = (Decoder::new(BASE, LIMIT).unwrap(), Vec::new());
    let fed =
        data.chunks(3).try_for_each(|chunk| decoder.feed(chunk).map(|more| file.extend(more)));
    assert!(file.len() <= LIMIT);
    // zstd checks the window only if it needs a buffer, so the two may differ in what they refuse.
    if let (Ok(()), Ok(whole)) = (fed.and(decoder.finish()), patch::apply(BASE, data, LIMIT)) {
        assert_eq!(file, whole);
    }
    let made = patch::make(BASE, data, Effort::Fast).unwrap();
    assert_eq!(patch::apply(BASE, &made, data.len()).unwrap(), data);
}

pub fn seeds() -> Vec<Vec<u8>> {
    let files = [Vec::new(), [BASE, b" And more.", BASE].concat(), vec![0; 1 << 20]];
    let patches = files.iter().map(|file| patch::make(BASE, file, Effort::Fast).unwrap());
    let header = wire::encode(&Segment::plan(5 << 20, 1 << 20, 1 << 28, 1 << 27)).unwrap();
    patches.chain([header]).collect()
}
