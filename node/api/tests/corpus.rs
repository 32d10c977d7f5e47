//! Replays the fuzzing corpus against the properties of the fuzz targets.

#[path = "../../../fuzz/src/node/mod.rs"]
mod properties;

use std::path::Path;

use properties::TARGETS;
use wattle_node_api::{Base64Bytes, DataLine};

#[test]
fn every_input_of_the_fuzz_corpus_passes() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
    TARGETS.iter().for_each(|target| target.replay(&folder));
}

/// `cargo test -p wattle-node-api --test corpus -- --ignored` after a change of a format.
#[test]
#[ignore = "writes the inputs from which fuzzing begins into the repository"]
fn write_the_corpus_seeds() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
    TARGETS.iter().for_each(|target| target.plant(&folder));
}
