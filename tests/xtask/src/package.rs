//! Packages: for Debian, for any Linux, and for containers.

mod binary;
mod checks;
mod debian;
mod files;
mod image;
mod sbom;
mod tarball;
mod trial;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::{command, paths};
use binary::Binary;
pub(crate) use trial::bootstrap;

/// Options of `cargo xtask package`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Package this binary instead of building one with the shipping profile
    #[arg(long, value_name = "FILE", conflicts_with = "target")]
    binary: Option<PathBuf>,
    /// Build for another target, such as `aarch64-unknown-linux-musl`
    #[arg(long, value_name = "TARGET")]
    target: Option<String>,
    /// Compress quickly, giving larger packages
    #[arg(long)]
    quick: bool,
    /// Then install the Debian package in a bare Debian, run a node there, and remove it. Needs root and debootstrap
    #[arg(long = "try")]
    is_tried: bool,
}

/// Builds all packages, and prints their paths.
pub(crate) fn run(options: &Options) -> Result<()> {
    let binary = match &options.binary {
        Some(path) => {
            path.canonicalize().with_context(|| format!("failed to find {}", path.display()))?
        }
        None => binary::build(options.target.as_deref())?,
    };
    let work = tempfile::Builder::new().prefix("package-").tempdir_in(made(&paths::target())?)?;
    let binary = Binary::read(&binary, work.path())?;
    let tree = files::lay_out(&binary, &made(&work.path().join("tree"))?)?;
    let packer =
        Packer { binary, tree, out: made(&out())?, work: work.path().into(), quick: options.quick };
    let package = debian::pack(&packer)?;
    let others = [tarball::pack(&packer)?, image::pack(&packer)?];
    for path in others.iter().chain([&package]) {
        let size = fs::metadata(path)?.len();
        println!("{:>7.1} MB  {}", size as f64 / 1e6, path.display());
    }
    if options.is_tried { trial::in_bare_debian(&package) } else { Ok(()) }
}

/// Packages `binary`, and checks the archive and the image. The Debian package is tested only with `--try`, because
/// that starts its own systemd, which not every machine allows.
pub(crate) fn test(binary: &Path) -> Result<()> {
    let work = tempfile::Builder::new().prefix("package-").tempdir_in(paths::target())?;
    let packages = pack_quickly(binary, work.path())?;
    checks::run(&packages.archive, &packages.image, work.path())
}

/// Packages that were built for a test.
pub(crate) struct Packages {
    /// The folder with all of them.
    pub(crate) folder: PathBuf,
    archive: PathBuf,
    image: PathBuf,
}

/// Packages `binary` below `work`, with little compression.
pub(crate) fn pack_quickly(binary: &Path, work: &Path) -> Result<Packages> {
    let binary = Binary::read(binary, work)?;
    let tree = files::lay_out(&binary, &made(&work.join("tree"))?)?;
    let out = made(&work.join("out"))?;
    let packer = Packer { binary, tree, out, work: work.into(), quick: true };
    debian::pack(&packer)?;
    Ok(Packages {
        archive: tarball::pack(&packer)?,
        image: image::pack(&packer)?,
        folder: packer.out,
    })
}

/// The inputs that all package formats share.
struct Packer {
    binary: Binary,
    /// `bin`, `lib` and `share`, laid out as below `/usr`.
    tree: PathBuf,
    out: PathBuf,
    /// A folder for intermediate files.
    work: PathBuf,
    quick: bool,
}

impl Packer {
    /// The path of an output file.
    fn file(&self, name: impl AsRef<str>) -> PathBuf {
        self.out.join(name.as_ref())
    }

    /// Returns a `tar` command for `folder`. The archive is reproducible: it depends only on the files.
    fn tar(&self, folder: &Path, to: &Path, owner: u32) -> Command {
        let mut tar = Command::new("tar");
        tar.args(["--sort=name", "--numeric-owner", "--format=gnu"])
            // Ignore the user's umask.
            .arg("--mode=go+rX,go-w")
            .args([
                format!("--owner={owner}"),
                format!("--group={owner}"),
                format!("--mtime=@{}", commit_time()),
            ])
            .arg("--directory")
            .arg(folder)
            .arg("--file")
            .arg(to);
        tar
    }

    fn gzip(&self, file: &Path) -> Result<()> {
        let level = if self.quick { "-1" } else { "-9" };
        command::run(Command::new("gzip").args(["--no-name", "--force", level]).arg(file))
    }
}

/// The output folder for packages.
fn out() -> PathBuf {
    paths::target().join("packages")
}

fn made(folder: &Path) -> Result<PathBuf> {
    fs::create_dir_all(folder)
        .with_context(|| format!("failed to create the folder {}", folder.display()))?;
    Ok(folder.to_path_buf())
}

/// Writes a file of a package, and creates its parent folders.
fn write(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    made(path.parent().unwrap_or(path))?;
    fs::write(path, content)
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(mode)))
        .with_context(|| format!("failed to write {}", path.display()))
}

/// The time of the current commit, in seconds since the Unix epoch.
fn commit_time() -> String {
    let mut git = Command::new("git");
    git.current_dir(paths::root()).args(["log", "-1", "--format=%ct"]);
    command::ask(&mut git).filter(|time| !time.is_empty()).unwrap_or_else(|| "0".into())
}
