//! Replays the saved fuzzing corpus against the properties of the fuzz targets.

#[path = "../../fuzz/src/runtime/mod.rs"]
mod properties;

use std::path::Path;

use properties::TARGETS;

#[test]
fn every_input_of_the_fuzz_corpus_passes() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus");
    TARGETS.iter().for_each(|target| target.replay(&folder));
}

/// `cargo test -p wattle-runtime --test corpus -- --ignored` after a change of a format.
#[test]
#[ignore = "writes the inputs from which fuzzing begins into the repository"]
fn write_the_corpus_seeds() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus");
    TARGETS.iter().for_each(|target| target.plant(&folder));
}

proptest::proptest! {
    #[test]
    fn sql_literals_survive_a_round_trip(
        text in r#"\{(NULL|[aé,"\\{} ]){0,9}\}|[(\[]-?[0-9]{0,19},[0-9]{0,3}[)\]]|(-?[0-9]{1,10} (year|mon|day)s ){0,3}-?[0-9]{2,10}:05:06"#,
    ) {
        properties::sql_literals::holds(text.as_bytes());
    }
}
