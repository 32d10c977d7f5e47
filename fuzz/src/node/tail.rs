//! The file with the newest writes to the node's database.

#[path = "../../../node/storage/src/state/database/tail_format.rs"]
mod format;

use format::{BLOCK_BYTES, Found, GROWTH_BYTES, record};

const ID: u64 = 7;
const GENERATION: u64 = 2;

/// Records are read as they were written, over those of an earlier generation. If one byte is damaged, that is noticed, or
/// at most the last record is missing. Any other bytes can be read without a panic.
pub fn holds(data: &[u8]) {
    let [block, offset, flipped, rest @ ..] = data else { return };
    let payloads: Vec<&[u8]> = rest.split(|byte| *byte == 0xff).take(8).collect();
    let records =
        |generation| payloads.iter().flat_map(move |it| record(ID, generation, it).unwrap());
    let file_with = |content: Vec<u8>| {
        let mut file = ID.to_be_bytes().to_vec();
        file.resize(BLOCK_BYTES, 0);
        file.extend(content);
        file.resize((file.len() + 1).next_multiple_of(GROWTH_BYTES), 0);
        Found(file)
    };

    let mut file = file_with(records(GENERATION).chain(records(GENERATION - 1)).collect());
    assert_eq!((file.id(), file.generation()), (Some(ID), Some(GENERATION)));
    assert_eq!(file.payloads(GENERATION).as_ref(), Some(&payloads));

    file.0[(1 + usize::from(*block) % payloads.len()) * BLOCK_BYTES + usize::from(*offset)] ^=
        flipped;
    if let Some(found) = file.payloads(GENERATION) {
        assert!(found == payloads || found == payloads[..payloads.len() - 1]);
    }

    assert!(
        file_with(data.to_vec()).payloads(GENERATION).is_none_or(|found| found.len() <= data.len())
    );
}

pub fn seeds() -> Vec<Vec<u8>> {
    let payloads = b"first\xffsecond\xff\xfflast";
    [[0, 0, 0], [0, 21, 1], [1, 19, 0x80], [3, 9, 1]]
        .map(|head| [&head[..], payloads].concat())
        .into()
}
