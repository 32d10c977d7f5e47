//! Packages: for Debian, for any Linux, and for containers.

mod binary;
mod checks;
mod debian;
mod files;
mod image;
mod tarball;
mod trial;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::{command, paths};
use binary::Binary;

/// What `cargo xtask package` takes.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Package this binary, in the place of one that is built now as it is shipped
    #[arg(long, value_name = "FILE", conflicts_with = "target")]
    binary: Option<PathBuf>,
    /// Build for another kind of machine, such as `aarch64-unknown-linux-musl`
    #[arg(long, value_name = "TARGET")]
    target: Option<String>,
    /// Pack in seconds rather than small
    #[arg(long)]
    quick: bool,
    /// Then install the Debian package in a bare Debian, run a node there, and remove it. Needs root and debootstrap
    #[arg(long = "try")]
    is_tried: bool,
}

/// Makes all packages, and says where they are.
pub(crate) fn run(options: &Options) -> Result<()> {
    let binary = match &options.binary {
        Some(path) => {
            path.canonicalize().with_context(|| format!("there is no {}", path.display()))?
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
    match options.is_tried {
        true => trial::in_bare_debian(&package),
        false => Ok(()),
    }
}

/// Packages `binary`, and checks the archive and the image. The Debian package is tried with `--try`: that starts a systemd of its own,
/// which not every machine with these tests lets happen.
pub(crate) fn test(binary: &Path) -> Result<()> {
    let work = tempfile::Builder::new().prefix("package-").tempdir_in(paths::target())?;
    let binary = Binary::read(binary, work.path())?;
    let tree = files::lay_out(&binary, &made(&work.path().join("tree"))?)?;
    let out = made(&work.path().join("out"))?;
    let packer = Packer { binary, tree, out, work: work.path().into(), quick: true };
    debian::pack(&packer)?;
    checks::run(&tarball::pack(&packer)?, &image::pack(&packer)?, work.path())
}

/// What each kind of package is made from.
struct Packer {
    binary: Binary,
    /// `bin`, `lib` and `share`, as they are to be below `/usr`.
    tree: PathBuf,
    out: PathBuf,
    /// A folder for what is in between.
    work: PathBuf,
    quick: bool,
}

impl Packer {
    /// The file of a package, by the name that is usual for its kind.
    fn file(&self, name: impl AsRef<str>) -> PathBuf {
        self.out.join(name.as_ref())
    }

    /// Packs what is in `folder` into a tar archive. The same files make the same archive, whoever packs them.
    fn tar(&self, folder: &Path, to: &Path, owner: u32) -> Command {
        let mut tar = Command::new("tar");
        tar.args(["--sort=name", "--numeric-owner", "--format=gnu"])
            // Whatever the umask of the person who packs.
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

/// Where packages are put.
fn out() -> PathBuf {
    paths::target().join("packages")
}

fn made(folder: &Path) -> Result<PathBuf> {
    fs::create_dir_all(folder)
        .with_context(|| format!("can't make the folder {}", folder.display()))?;
    Ok(folder.to_path_buf())
}

/// Writes a file of a package, with its folders.
fn write(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    made(path.parent().unwrap_or(path))?;
    fs::write(path, content)
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(mode)))
        .with_context(|| format!("can't write {}", path.display()))
}

/// When what is packaged was committed, in seconds since 1970.
fn commit_time() -> String {
    let mut git = Command::new("git");
    git.current_dir(paths::root()).args(["log", "-1", "--format=%ct"]);
    command::ask(&mut git).filter(|time| !time.is_empty()).unwrap_or_else(|| "0".into())
}
