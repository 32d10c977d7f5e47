//! Packs the files of a model into one signed file, in the same format as programs.

use std::collections::BTreeMap;

use super::program::{enclose, enclosed};
use super::{ArtifactError, leb};

/// The name of the section.
const NAME: &[u8] = b"wattle:files";

/// Packs files, keyed by path, into a component that can be signed.
pub fn of_files(files: &BTreeMap<String, Vec<u8>>) -> Result<Vec<u8>, ArtifactError> {
    let mut all = Vec::with_capacity(files.values().map(Vec::len).sum::<usize>() + 4096);
    for (path, content) in files {
        leb::write_slice(path.as_bytes(), &mut all);
        leb::write_slice(content, &mut all);
    }
    enclose(NAME, &all)
}

/// Unpacks the files from a signed file. Returns `None` for any other kind of component.
pub fn files(component: &[u8]) -> Option<BTreeMap<&str, &[u8]>> {
    let mut rest = enclosed(NAME, component)?;
    let mut files = BTreeMap::new();
    while !rest.is_empty() {
        let path = str::from_utf8(leb::read_slice(&mut rest)?).ok()?;
        files.insert(path, leb::read_slice(&mut rest)?);
    }
    Some(files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::artifact::{of_program, program, sign};
    use crate::key::SigningKey;

    #[test]
    fn files_are_extracted_unchanged_from_a_signed_artifact() {
        let all = [("a", vec![]), ("b/c.json", b"{}".to_vec()), ("d", vec![0; 1000])];
        let all: BTreeMap<String, Vec<u8>> = all.map(|(path, file)| (path.into(), file)).into();
        let key = SigningKey::from_seed([1; 32]).unwrap();
        let packed = of_files(&all).unwrap();
        let signed = sign(&packed, &key).unwrap();
        let found = files(&signed).unwrap().into_iter();
        let found = found.map(|(path, file)| (path.to_owned(), file.to_vec()));
        assert_eq!(found.collect::<BTreeMap<_, _>>(), all);
        assert_eq!((program(&signed), files(&of_program(b"#!/bin/sh").unwrap())), (None, None));
        assert_eq!(files(&of_files(&BTreeMap::new()).unwrap()), Some(BTreeMap::new()));
    }
}
