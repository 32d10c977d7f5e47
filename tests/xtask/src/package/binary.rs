//! The program that is packaged.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};

use crate::{command, paths};

/// The program, without what only a debugger needs.
pub(super) struct Binary {
    pub(super) path: PathBuf,
    /// The machines that it is for.
    pub(super) machine: Machine,
    /// What it says of itself.
    pub(super) version: String,
    /// Whether it brings all of its libraries.
    pub(super) is_static: bool,
}

/// A kind of processor, under the names that packages have for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Machine {
    /// As `uname -m` says it.
    pub(super) name: &'static str,
    /// As Debian and containers call it.
    pub(super) debian: &'static str,
    /// Its number in the head of a program.
    number: u16,
}

const MACHINES: [Machine; 2] = [
    Machine { name: "x86_64", debian: "amd64", number: 62 },
    Machine { name: "aarch64", debian: "arm64", number: 183 },
];

/// What this program runs on.
pub(super) fn this_machine() -> Result<Machine> {
    let this = MACHINES.into_iter().find(|machine| machine.name == std::env::consts::ARCH);
    this.context("there are no packages for this kind of machine")
}

/// Builds the program as it is shipped.
pub(super) fn build(target: Option<&str>) -> Result<PathBuf> {
    let mut cargo = command::cargo();
    cargo.args(["build", "--profile", "dist", "--package", "wattle-node", "--bin", "wattle"]);
    let Some(target) = target else {
        command::run(&mut cargo)?;
        return Ok(paths::target().join("dist/wattle"));
    };
    install_target(target)?;
    if let Some(machine) = other_machine(target) {
        let compiler = format!("{}-linux-gnu-gcc", machine.name);
        // The headers of the C library are in a package of their own, which the compiler's only recommends.
        let headers = format!("/usr/{}-linux-gnu/include/stdlib.h", machine.name);
        if command::ask(Command::new(&compiler).arg("--version")).is_none()
            || !Path::new(&headers).exists()
        {
            crate::packages::install(&[
                &format!("gcc-{}-linux-gnu", machine.name.replace('_', "-")),
                &format!("libc6-dev-{}-cross", machine.debian),
            ])?;
        }
        let name = target.replace('-', "_");
        cargo.env(format!("CC_{name}"), &compiler);
        cargo.env(format!("CARGO_TARGET_{}_LINKER", name.to_uppercase()), &compiler);
        // What C code checks by the system's library is not in every one.
        cargo.env(format!("CFLAGS_{name}"), "-U_FORTIFY_SOURCE");
        // With these headers SQLite would call `open64` and its like, which musl has not. On a machine of 64 bits, `open` is the same.
        cargo.env("LIBSQLITE3_FLAGS", "-DSQLITE_DISABLE_LFS");
    }
    command::run(cargo.args(["--target", target]))?;
    Ok(paths::target().join(target).join("dist/wattle"))
}

/// The machine that a target is for, where it is not this one.
fn other_machine(target: &str) -> Option<Machine> {
    let name = target.split('-').next().filter(|name| *name != std::env::consts::ARCH)?;
    MACHINES.into_iter().find(|machine| machine.name == name)
}

fn install_target(target: &str) -> Result<()> {
    let installed = command::ask(Command::new("rustup").args(["target", "list", "--installed"]));
    if installed.is_none_or(|all| all.lines().any(|one| one == target)) {
        return Ok(());
    }
    command::run(Command::new("rustup").args(["target", "add", target]))
}

impl Binary {
    /// Takes a copy of the program into `work`, and looks what it is.
    pub(super) fn read(program: &Path, work: &Path) -> Result<Self> {
        let path = work.join("wattle");
        fs::copy(program, &path).with_context(|| format!("can't copy {}", program.display()))?;
        let head = fs::read(&path)?;
        let machine = machine(&head)
            .with_context(|| format!("{} is no program for Linux", program.display()))?;
        if machine.name == std::env::consts::ARCH {
            command::run(Command::new("strip").arg(&path))?;
        }
        let is_static = !names_loader(&head);
        if !is_static && machine.name != std::env::consts::ARCH {
            bail!(
                "which libraries {} needs can only be seen on {}: build it there, or for a target with musl",
                program.display(),
                machine.name
            );
        }
        let mut binary = Self { path, machine, version: String::new(), is_static };
        let said = command::read(binary.speak()?.arg("--version"))?;
        binary.version = said
            .trim()
            .strip_prefix("wattle ")
            .with_context(|| format!("{} is not Wattle: it says {said:?}", program.display()))?
            .to_owned();
        Ok(binary)
    }

    /// The program, to be asked about itself; in an emulator, where it is for another machine.
    pub(super) fn speak(&self) -> Result<Command> {
        let mut command = Command::new(&self.path);
        if self.machine.name != std::env::consts::ARCH {
            let emulator = format!("/usr/bin/qemu-{}-static", self.machine.name);
            if !Path::new(&emulator).exists() {
                crate::packages::install(&["qemu-user-static"])?;
            }
            command = Command::new(emulator);
            command.arg(&self.path);
        }
        // Help texts name folders of whoever reads them, not of whoever made the package.
        command.env_clear().env("HOME", "~");
        Ok(command)
    }

    /// The libraries that it loads, where they are on this machine.
    pub(super) fn libraries(&self) -> Result<Vec<PathBuf>> {
        if self.is_static { Ok(Vec::new()) } else { libraries_of(&self.path) }
    }
}

/// The libraries that a dynamically linked program of this machine loads.
pub(super) fn libraries_of(program: &Path) -> Result<Vec<PathBuf>> {
    Ok(libraries(&command::read(Command::new("ldd").arg(program))?))
}

/// For what an ELF file is (elf(5)).
fn machine(program: &[u8]) -> Option<Machine> {
    let number = program.get(18..20).filter(|_| program.starts_with(b"\x7fELF"))?;
    let number = u16::from_le_bytes(number.try_into().ok()?);
    MACHINES.into_iter().find(|machine| machine.number == number)
}

/// Whether it names a program that loads its libraries, which linkers write into its first page.
fn names_loader(program: &[u8]) -> bool {
    program.iter().take(4096).copied().collect::<Vec<u8>>().windows(4).any(|four| four == b"/ld-")
}

/// `libc.so.6 => /lib/x86_64-linux-gnu/libc.so.6 (0x…)`, or the loader without an arrow.
fn libraries(listed: &str) -> Vec<PathBuf> {
    let path = |line: &str| {
        let line = line.split_once(" => ").map_or(line, |(_, path)| path);
        line.split_whitespace().next().filter(|path| path.starts_with('/')).map(PathBuf::from)
    };
    listed.lines().filter_map(path).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_says_for_which_machine_it_is() {
        let this = fs::read(std::env::current_exe().unwrap()).unwrap();
        assert_eq!(machine(&this).unwrap().name, std::env::consts::ARCH);
        assert!(names_loader(&this));
        assert_eq!(machine(b"#!/bin/sh\necho wattle 0.2.0\n"), None);
    }

    #[test]
    fn libraries_are_read_from_ldd() {
        let listed = "\tlinux-vdso.so.1 (0x00007ffd)\n\
                      \tlibc.so.6 => /lib/x86_64-linux-gnu/libc.so.6 (0x00007f)\n\
                      \t/lib64/ld-linux-x86-64.so.2 (0x00007f)\n";
        let expected = ["/lib/x86_64-linux-gnu/libc.so.6", "/lib64/ld-linux-x86-64.so.2"];
        assert_eq!(libraries(listed), expected.map(PathBuf::from));
    }
}
