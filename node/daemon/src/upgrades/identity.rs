//! Reads the version and processor of a program from its bytes, so that none is run in order to ask it.

use wattle_contracts::record::{ReleaseVersion, Upgrade};

/// The line by which a program states its version. In a script it is a comment.
const OWN_LINE: &str = concat!("\n# wattle release ", env!("CARGO_PKG_VERSION"), "\n");
const PREFIX: &[u8] = b"# wattle release ";

/// The processors by their numbers in an ELF header, named as in [`std::env::consts::ARCH`].
const PROCESSORS: [(u16, &str); 5] =
    [(3, "x86"), (40, "arm"), (62, "x86_64"), (183, "aarch64"), (243, "riscv64")];

/// The version and processor of a release's program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleaseIdentity {
    /// Its version.
    pub version: ReleaseVersion,
    /// Its processor.
    pub processor: &'static str,
}

/// The reason why a program can't be a release.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotARelease {
    /// It states no version.
    #[error(
        "it is not the `wattle` program of version 0.3 or later; a script that starts one needs the line \
         `# wattle release VERSION`"
    )]
    NoVersion,
    /// Its processor is unknown.
    #[error("it is built for a processor that Wattle does not run on")]
    Processor,
}

impl ReleaseIdentity {
    /// Identifies `program`, a Linux executable or a script.
    pub fn of(program: &[u8]) -> Result<Self, NotARelease> {
        let version = version_in(program)?;
        if program.starts_with(b"#!") {
            return Ok(Self { version, processor: Upgrade::ANY_PROCESSOR });
        }
        let is_its =
            |(number, _): &(u16, &str)| program.get(18..20) == Some(&number.to_le_bytes()[..]);
        let (_, processor) = PROCESSORS.into_iter().find(is_its).ok_or(NotARelease::Processor)?;
        Ok(Self { version, processor })
    }
}

/// The version of this program.
pub(crate) fn own_version() -> Result<ReleaseVersion, NotARelease> {
    // Keeps the whole line in the binary.
    version_in(std::hint::black_box(OWN_LINE).as_bytes())
}

fn version_in(program: &[u8]) -> Result<ReleaseVersion, NotARelease> {
    let version = |line: &[u8]| std::str::from_utf8(line.strip_prefix(PREFIX)?).ok()?.parse().ok();
    program.split(|byte| *byte == b'\n').find_map(version).ok_or(NotARelease::NoVersion)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_identified_without_running_it() {
        let binary =
            |number: u8| [&b"\x7fELF"[..], &[0; 14], &[number, 0], OWN_LINE.as_bytes()].concat();
        let identity = ReleaseIdentity::of(&binary(183)).unwrap();
        assert_eq!(identity.version.to_string(), env!("CARGO_PKG_VERSION"));
        assert_eq!(identity.processor, "aarch64");
        assert_eq!(ReleaseIdentity::of(&binary(2)), Err(NotARelease::Processor));
        assert_eq!(ReleaseIdentity::of(b"#!/bin/sh\n"), Err(NotARelease::NoVersion));
    }
}
