//! A fuzz target: a property and its inputs.

#[path = "corpus.rs"]
mod corpus;

use std::path::Path;

/// A decoder or parser of untrusted input.
pub struct Target {
    /// The name of the fuzz target and of its input archive.
    pub name: &'static str,
    /// Panics if a property is violated.
    pub holds: fn(&[u8]),
    /// The seed inputs.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

impl Target {
    /// Tries the seeds, and every input of the target's archive in `folder`, which must not be empty.
    pub fn replay(&self, folder: &Path) {
        for seed in (self.seeds)() {
            (self.holds)(&seed);
        }
        let archive = corpus::path(folder, self.name);
        let inputs = corpus::read(&archive).unwrap();
        assert!(!inputs.is_empty(), "{} is missing or empty", archive.display());
        for (input, line) in inputs.iter().zip(1..) {
            // Identifies the input if the test fails.
            println!("{}:{line}", archive.display());
            (self.holds)(input);
        }
    }

    /// Adds the seeds to the target's archive in `folder`.
    pub fn plant(&self, folder: &Path) {
        let archive = corpus::path(folder, self.name);
        let mut inputs = corpus::read(&archive).unwrap();
        inputs.extend((self.seeds)());
        corpus::write(&archive, inputs).unwrap();
    }
}
