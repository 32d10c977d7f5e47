//! The files of a provider's process: its program, and a data folder that outlives the process.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;
use wattle_contracts::id::{ComponentId, Digest};

use super::{Program, as_own_users};

/// The Python module. It is written beside each program, so that a single-file program can import it.
const PYTHON: &str = include_str!("../../../../provider-sdk/python/wattle_provider.py");
const PYTHON_FILE: &str = "wattle_provider.py";

/// The names of the program and of its data folder. Neither comes from user input.
const PROGRAM_FILE: &str = "provider";
const FILES: &str = "files";

/// The first user id for processes, and the size of the range. Linux distributions leave these ids unassigned.
const FIRST_USER: u32 = 50_000;
const USERS: u32 = 10_000;

/// The files of a process that is ready to start.
pub(super) struct Files {
    pub(super) program: PathBuf,
    pub(super) folder: PathBuf,
    /// The user to run as, if that is not the node's own user.
    pub(super) user: Option<u32>,
}

/// Writes the program below `root`, and removes the provider's previous programs.
pub(super) fn prepare(root: &Path, program: &Program) -> io::Result<Files> {
    let user = as_own_users().then(|| user_of(&program.provider));
    // A process that runs as another user must traverse these folders. It can list only its program's folder.
    let passable = if user.is_some() { 0o711 } else { 0o700 };
    let app = root.join(program.provider.app.as_str());
    let home = app.join(program.provider.name.as_str());
    let code = home.join(program.digest.hex());
    for folder in [root, app.as_path(), home.as_path()] {
        make_folder(folder, passable)?;
    }
    // Python lists the program's folder to find the module.
    make_folder(&code, if user.is_some() { 0o755 } else { 0o700 })?;
    let folder = home.join(FILES);
    make_folder(&folder, 0o700)?;
    if let Some(user) = user {
        chown(&folder, Some(user), Some(user))?;
    }
    for entry in fs::read_dir(&home)? {
        let path = entry?.path();
        if path != code && path != folder {
            fs::remove_dir_all(path)?;
        }
    }
    write(&code.join(PYTHON_FILE), PYTHON.as_bytes(), 0o444)?;
    let file = code.join(PROGRAM_FILE);
    write(&file, &program.bytes, 0o555)?;
    Ok(Files { program: file, folder, user })
}

fn make_folder(path: &Path, mode: u32) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(mode).create(path)?;
    // Overrides the umask.
    fs::set_permissions(path, Permissions::from_mode(mode))
}

fn write(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mut file = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    file.as_file().lock()?;
    file.write_all(content)?;
    file.as_file().set_permissions(Permissions::from_mode(mode))?;
    drop(file.persist(path)?);
    // A child that another thread has forked meanwhile holds the file open for writing, and its lock, until that child
    // executes. Until then, Linux refuses to run the file (ETXTBSY).
    File::open(path)?.lock_shared()
}

/// The user id of a provider. It is stable, and rarely collides with that of another provider.
fn user_of(provider: &ComponentId) -> u32 {
    let digest = Digest::of(provider.to_string().as_bytes());
    let number = digest.as_bytes().first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
    FIRST_USER + number % USERS
}
