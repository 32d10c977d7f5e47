//! The files of every package, laid out as below `/usr`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::{Binary, made, sbom, write};
use crate::{command, manual, paths};

/// The systemd unit.
pub(super) const UNIT: &str = include_str!("../../../../node/cli/src/up/wattle.service");

/// The unit that keeps a site's floating address.
const ADDRESS_UNIT: &str = include_str!("../../../../node/cli/src/up/wattle-address.service");

/// The path of each shell's completion script.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/wattle"),
    ("zsh", "share/zsh/vendor-completions/_wattle"),
    ("fish", "share/fish/vendor_completions.d/wattle.fish"),
];

/// Writes the files into `tree`.
pub(super) fn lay_out(binary: &Binary, tree: &Path) -> Result<PathBuf> {
    write(&tree.join("bin/wattle"), fs::read(&binary.path)?, 0o755)?;
    write(&tree.join("lib/systemd/system/wattle.service"), UNIT, 0o644)?;
    write(&tree.join("lib/systemd/system/wattle-address.service"), ADDRESS_UNIT, 0o644)?;
    for (shell, place) in COMPLETIONS {
        let script = command::read(binary.command()?.args(["completions", shell]))?;
        write(&tree.join(place), script, 0o644)?;
    }
    let pages = made(&tree.join("share/man/man1"))?;
    command::run(binary.command()?.arg("man").arg(&pages))?;
    let mut gzip = Command::new("gzip");
    gzip.args(["--no-name", "-9", "--recursive"]).arg(&pages);
    command::run(&mut gzip)?;
    let doc = tree.join("share/doc/wattle");
    for (from, to) in
        [("LICENSE", "copyright"), ("CHANGELOG.md", "CHANGELOG.md"), ("README.md", "README.md")]
    {
        write(&doc.join(to), fs::read(paths::root().join(from))?, 0o644)?;
    }
    write(&tree.join(sbom::PATH), sbom::of(&binary.target())?, 0o644)?;
    manual::build(&doc.join("manual"))?;
    Ok(tree.to_path_buf())
}
