//! The binary that is packaged.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};

use crate::{command, paths};

/// The binary, stripped if it is for this machine.
pub(super) struct Binary {
    pub(super) path: PathBuf,
    /// Its processor architecture.
    pub(super) machine: Machine,
    /// The version that it reports.
    pub(super) version: String,
    /// Whether it is statically linked.
    pub(super) is_static: bool,
}

/// A processor architecture, with its names in the package formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Machine {
    /// The name in `uname -m`.
    pub(super) name: &'static str,
    /// The name in Debian and in container images.
    pub(super) debian: &'static str,
    /// The machine number in an ELF header.
    number: u16,
}

const MACHINES: [Machine; 2] = [
    Machine { name: "x86_64", debian: "amd64", number: 62 },
    Machine { name: "aarch64", debian: "arm64", number: 183 },
];

/// Returns the architecture of this machine.
pub(super) fn this_machine() -> Result<Machine> {
    let this = MACHINES.into_iter().find(|machine| machine.name == std::env::consts::ARCH);
    this.context("packaging is not supported on this architecture")
}

/// Builds the binary with the shipping profile.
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
        // The C library's headers are in a separate package, which the compiler's package only recommends.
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
        // Fortified C code calls checking functions that not every C library has.
        cargo.env(format!("CFLAGS_{name}"), "-U_FORTIFY_SOURCE");
        // With these headers SQLite would call `open64` and similar functions, which musl lacks. On a 64-bit machine,
        // `open` is equivalent.
        cargo.env("LIBSQLITE3_FLAGS", "-DSQLITE_DISABLE_LFS");
    }
    command::run(cargo.args(["--target", target]))?;
    Ok(paths::target().join(target).join("dist/wattle"))
}

/// Returns the architecture of `target`, if it differs from this machine's.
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
    /// Copies the binary into `work`, and inspects it.
    pub(super) fn read(program: &Path, work: &Path) -> Result<Self> {
        let path = work.join("wattle");
        fs::copy(program, &path)
            .with_context(|| format!("failed to copy {}", program.display()))?;
        let head = fs::read(&path)?;
        let machine = machine(&head).with_context(|| {
            format!("{} is not a supported Linux executable", program.display())
        })?;
        if machine.name == std::env::consts::ARCH {
            command::run(Command::new("strip").arg(&path))?;
        }
        let is_static = !names_loader(&head);
        if !is_static && machine.name != std::env::consts::ARCH {
            bail!(
                "the libraries of {} can only be listed on {}: build it there, or for a musl target",
                program.display(),
                machine.name
            );
        }
        let mut binary = Self { path, machine, version: String::new(), is_static };
        let output = command::read(binary.command()?.arg("--version"))?;
        binary.version = output
            .trim()
            .strip_prefix("wattle ")
            .with_context(|| format!("{} is not Wattle: it printed {output:?}", program.display()))?
            .to_owned();
        Ok(binary)
    }

    /// Returns a command that runs the binary, in an emulator if it is for another architecture.
    pub(super) fn command(&self) -> Result<Command> {
        let mut command = Command::new(&self.path);
        if self.machine.name != std::env::consts::ARCH {
            let emulator = format!("/usr/bin/qemu-{}-static", self.machine.name);
            if !Path::new(&emulator).exists() {
                crate::packages::install(&["qemu-user-static"])?;
            }
            command = Command::new(emulator);
            command.arg(&self.path);
        }
        // Keep the packager's home folder out of the help texts.
        command.env_clear().env("HOME", "~");
        Ok(command)
    }

    /// The Rust target for which it was built.
    pub(super) fn target(&self) -> String {
        let library = if self.is_static { "musl" } else { "gnu" };
        format!("{}-unknown-linux-{library}", self.machine.name)
    }

    /// The paths of its shared libraries on this machine.
    pub(super) fn libraries(&self) -> Result<Vec<PathBuf>> {
        if self.is_static { Ok(Vec::new()) } else { libraries_of(&self.path) }
    }
}

/// The libraries that a dynamically linked program of this machine loads.
pub(super) fn libraries_of(program: &Path) -> Result<Vec<PathBuf>> {
    Ok(libraries(&command::read(Command::new("ldd").arg(program))?))
}

/// Returns the architecture of an ELF file (elf(5)).
fn machine(program: &[u8]) -> Option<Machine> {
    let number = program.get(18..20).filter(|_| program.starts_with(b"\x7fELF"))?;
    let number = u16::from_le_bytes(number.try_into().ok()?);
    MACHINES.into_iter().find(|machine| machine.number == number)
}

/// Whether the binary names a dynamic loader, which linkers write into its first page.
fn names_loader(program: &[u8]) -> bool {
    program.iter().take(4096).copied().collect::<Vec<u8>>().windows(4).any(|four| four == b"/ld-")
}

/// Parses the lines of `ldd`: `libc.so.6 => /lib/x86_64-linux-gnu/libc.so.6 (0x…)`, or the loader without an arrow.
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
    fn the_target_architecture_of_a_binary_is_read() {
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
