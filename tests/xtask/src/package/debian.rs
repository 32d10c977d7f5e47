//! The package for Debian and its derivatives, built with Debian's own tools.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use super::{Packer, commit_time, made, write};
use crate::command;

/// The maintainer scripts: see deb-preinst(5), deb-postinst(5), deb-prerm(5) and deb-postrm(5).
const SCRIPTS: [(&str, &str); 4] = [
    ("preinst", include_str!("debian/preinst")),
    ("postinst", include_str!("debian/postinst")),
    ("prerm", include_str!("debian/prerm")),
    ("postrm", include_str!("debian/postrm")),
];

pub(super) fn pack(packer: &Packer) -> Result<PathBuf> {
    let root = made(&packer.work.join("deb"))?;
    command::run(Command::new("cp").arg("--archive").arg(&packer.tree).arg(root.join("usr")))?;
    let depends = if packer.binary.is_static { String::new() } else { libraries(packer)? };
    let machine = packer.binary.machine.debian;
    let control = control(&packer.binary.version, machine, &depends, kibibytes(&root)?);
    write(&root.join("DEBIAN/control"), control, 0o644)?;
    for (name, script) in SCRIPTS {
        write(&root.join("DEBIAN").join(name), script, 0o755)?;
    }
    // Ignore the user's umask.
    command::run(Command::new("chmod").args(["--recursive", "go+rX,go-w"]).arg(&root))?;
    let package = packer.file(format!("wattle_{}_{machine}.deb", packer.binary.version));
    let compression: &[&str] = if packer.quick { &["-Zgzip", "-z1"] } else { &["-Zxz"] };
    let mut dpkg_deb = Command::new("dpkg-deb");
    dpkg_deb.env("SOURCE_DATE_EPOCH", commit_time()).args(compression);
    command::run(dpkg_deb.args(["--root-owner-group", "--build"]).arg(&root).arg(&package))?;
    // The file name that the documentation uses.
    let short = packer.file("wattle.deb");
    if machine == super::binary::this_machine()?.debian {
        let _ = fs::remove_file(&short);
        symlink(package.file_name().context("the package has no file name")?, short)?;
    }
    Ok(package)
}

/// Returns the dependencies on library packages, with the versions that the binary needs.
fn libraries(packer: &Packer) -> Result<String> {
    let folder = packer.work.join("shlibdeps");
    // `dpkg-shlibdeps` must run in a source package's folder.
    write(
        &folder.join("debian/control"),
        "Source: wattle\n\nPackage: wattle\nArchitecture: any\n",
        0o644,
    )?;
    let mut shlibdeps = Command::new("dpkg-shlibdeps");
    let output = command::read(shlibdeps.current_dir(&folder).arg("-O").arg(&packer.binary.path))?;
    let depends = output.trim().strip_prefix("shlibs:Depends=");
    Ok(format!(", {}", depends.context("dpkg-shlibdeps did not print the dependencies")?))
}

fn control(version: &str, machine: &str, depends: &str, size: u64) -> String {
    format!(
        "Package: wattle\n\
         Version: {version}\n\
         Architecture: {machine}\n\
         Maintainer: Wattle\n\
         Installed-Size: {size}\n\
         Depends: passwd{depends}\n\
         Recommends: age, keepalived\n\
         Suggests: ca-certificates\n\
         Section: net\n\
         Priority: optional\n\
         Description: brokerless mesh that runs signed WebAssembly components\n \
         Nodes find each other, check each other's certificates, and run components whose\n \
         imports are served by any of them. There is no broker, no leader and no cloud.\n \
         .\n \
         `wattle up -d` makes this machine a node; `wattle` alone lists the commands.\n"
    )
}

fn kibibytes(folder: &Path) -> Result<u64> {
    let output =
        command::read(Command::new("du").args(["--summarize", "--block-size=1K"]).arg(folder))?;
    let size = output.split_whitespace().next().and_then(|size| size.parse().ok());
    size.context("du did not print a size")
}
