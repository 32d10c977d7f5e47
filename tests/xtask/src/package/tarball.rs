//! The archive for any Linux, with a script that installs it without a network.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use super::{Packer, made, write};
use crate::command;

pub(super) fn pack(packer: &Packer) -> Result<PathBuf> {
    let name = format!("wattle-{}-{}", packer.binary.version, packer.binary.machine.name);
    let folder = made(&packer.work.join("tarball"))?;
    let top = folder.join(&name);
    command::run(Command::new("cp").arg("--archive").arg(&packer.tree).arg(&top))?;
    // Only Debian's packages use `vendor-completions`.
    let zsh = top.join("share/zsh");
    fs::rename(zsh.join("vendor-completions"), zsh.join("site-functions"))?;
    write(&top.join("install.sh"), include_str!("tarball/install.sh"), 0o755)?;
    let archive = packer.file(format!("{name}.tar"));
    command::run(packer.tar(&folder, &archive, 0).arg("--create").arg(&name))?;
    packer.gzip(&archive)?;
    Ok(archive.with_extension("tar.gz"))
}
