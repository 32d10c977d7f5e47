//! Wraps a provider's program in a component that consists of one custom section. The program can then be signed,
//! sent, verified and stored like any component, even by nodes that run no programs.

use super::{ArtifactError, COMPONENT_HEADER, MAX_ARTIFACT, leb, unsigned};

/// The name of the section.
const NAME: &[u8] = b"wattle:program";

/// Whether a file is a program that Linux can start: a binary, or a script that names its interpreter in the first
/// line.
pub fn is_program(file: &[u8]) -> bool {
    file.starts_with(b"#!") || file.starts_with(b"\x7fELF")
}

/// Wraps `program` in a component that can be signed.
pub fn of_program(program: &[u8]) -> Result<Vec<u8>, ArtifactError> {
    enclose(NAME, program)
}

/// Extracts the program from a signed file. Returns `None` for an ordinary component.
pub fn program(component: &[u8]) -> Option<&[u8]> {
    enclosed(NAME, component)
}

/// Builds a component that consists of one custom section called `name`.
pub(super) fn enclose(name: &[u8], data: &[u8]) -> Result<Vec<u8>, ArtifactError> {
    if data.len() >= MAX_ARTIFACT {
        return Err(ArtifactError::TooLarge { size: data.len() });
    }
    let mut content = Vec::with_capacity(name.len() + 1 + data.len());
    leb::write_slice(name, &mut content);
    content.extend_from_slice(data);
    let mut component = COMPONENT_HEADER.to_vec();
    component.push(0);
    leb::write_slice(&content, &mut component);
    Ok(component)
}

/// Returns the contents of the section `name`, if it is the only section of a signed file.
pub(super) fn enclosed<'a>(name: &[u8], component: &'a [u8]) -> Option<&'a [u8]> {
    let mut rest = unsigned(component).ok()?.strip_prefix(&[0])?;
    let mut content = leb::read_slice(&mut rest)?;
    let is_it = leb::read_slice(&mut content)? == name && rest.is_empty();
    is_it.then_some(content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::artifact::{sign, verify};
    use crate::id::PublisherKey;
    use crate::key::SigningKey;

    #[test]
    fn a_program_is_signed_like_a_component_and_extracted_unchanged() {
        let script = b"#!/bin/sh\nexit 0\n";
        assert!(is_program(script) && !is_program(b"\0asm") && !is_program(b"text"));
        let key = SigningKey::from_seed([1; 32]).unwrap();
        let mut signed = sign(&of_program(script).unwrap(), &key).unwrap();
        assert_eq!(program(&signed), Some(script.as_slice()));
        let publisher = PublisherKey::from_bytes(key.public());
        assert_eq!(verify(&signed, &[publisher]), Ok(publisher));
        *signed.last_mut().unwrap() ^= 1;
        assert!(verify(&signed, &[publisher]).is_err());
        // A component with another section, or with more than that one.
        let other = [COMPONENT_HEADER.as_slice(), &[0, 4, 1, b'x', 7, 7]].concat();
        assert_eq!(program(&other), None);
        assert_eq!(program(&[of_program(script).unwrap(), vec![0, 1, 0]].concat()), None);
    }
}
