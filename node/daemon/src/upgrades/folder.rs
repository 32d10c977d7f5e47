//! The folder `program` in a data folder: `state.json`, `attempts.json`, and `VERSION-DIGEST/wattle` for each release.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde::de::DeserializeOwned;
use wattle_contracts::id::Digest;
use wattle_contracts::record::Hlc;
use wattle_contracts::wire;
use wattle_mesh_core::upgrade::{Attempts, Programs, Release, UpgradingNode};
use wattle_node_local::data_dir::{self, PROGRAM, make_private_folder, replace_file};
use wattle_node_local::input::variable;
use wattle_node_stores::backup::has_digest;

use super::own_version;

/// The wire versions that Wattle 0.1 does not read, each with the first release that does.
pub(crate) const FIRST_READERS: [(u16, data_dir::Release); 3] =
    [(wire::OPEN_RECORDS, (0, 2)), (wire::RELEASE_0_3, (0, 3)), (wire::RELEASE_0_4, (0, 4))];

/// The environment variable in which the launcher passes the digest of the release that it has started.
pub(crate) const RELEASE_VARIABLE: &str = "WATTLE_LAUNCHED_RELEASE";

const STATE: &str = "state.json";

/// The file of the [`Attempts`]. An older launcher would drop them from the state when it saves a rollback.
const ATTEMPTS: &str = "attempts.json";

/// The releases on a node's disk. The folder does not exist before the first upgrade.
#[derive(Debug, Clone)]
pub(crate) struct ProgramFolder(PathBuf);

/// The program that this node runs, and the state of its folder.
pub(crate) struct OwnProgram {
    pub(super) folder: ProgramFolder,
    pub(super) programs: Programs,
    pub(super) node: UpgradingNode,
}

/// The artifact of this process's program, if a launcher has started it.
pub(crate) fn launched_release() -> Option<Digest> {
    variable(RELEASE_VARIABLE)?.to_str()?.parse().ok()
}

impl ProgramFolder {
    pub(crate) fn of(data: &Path) -> Self {
        Self(data.join(PROGRAM))
    }

    pub(crate) fn root(&self) -> &Path {
        &self.0
    }

    /// Reads the state; `None` if it is missing or damaged.
    pub(crate) fn load(&self) -> Option<Programs> {
        self.read(STATE)
    }

    /// Reads the trials of the upgrade `id`, if there were any.
    pub(super) fn attempts(&self, id: Hlc) -> Option<Attempts> {
        self.read::<Attempts>(ATTEMPTS).filter(|attempts| attempts.is_of(id))
    }

    /// Replaces the attempts, durably. If that fails, a rollback counts as the release's fault.
    pub(super) fn save_attempts(&self, attempts: &Attempts) {
        let json = serde_json::to_vec(attempts).map_err(anyhow::Error::from);
        if let Err(error) = json.and_then(|json| replace_file(&self.0.join(ATTEMPTS), &json)) {
            tracing::warn!("can't save the attempts of the upgrade: {error:#}");
        }
    }

    /// Replaces the state, durably.
    pub(crate) fn save(&self, programs: &Programs) -> Result<()> {
        replace_file(&self.0.join(STATE), &serde_json::to_vec(programs)?)
    }

    /// The path of the program of `release`.
    pub(crate) fn program(&self, release: &Release) -> PathBuf {
        self.folder_of(release).join("wattle")
    }

    /// Checks that the program of `release` is as it was unpacked.
    pub(crate) fn check(&self, release: &Release) -> Result<()> {
        let path = self.program(release);
        ensure!(has_digest(&path, release.checksum), "{} is missing or damaged", path.display());
        Ok(())
    }

    /// Writes the program of `release`, durably.
    pub(super) fn add(&self, release: &Release, program: &[u8]) -> Result<()> {
        let path = self.program(release);
        make_private_folder(&self.folder_of(release))?;
        replace_file(&path, program)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o700))?;
        // The file's mode, and the entries of the two folders that may be new.
        for one in [Some(path.as_path()), Some(self.root()), self.0.parent()].into_iter().flatten()
        {
            File::open(one)?.sync_all()?;
        }
        Ok(())
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        let path = self.0.join(name);
        let read = match fs::read(&path) {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                return None;
            }
            read => read.and_then(|json| Ok(serde_json::from_slice(&json)?)),
        };
        let warn = |error: &std::io::Error| {
            tracing::warn!(file = %path.display(), %error, "ignoring the state of upgrades");
        };
        read.inspect_err(warn).ok()
    }

    fn folder_of(&self, release: &Release) -> PathBuf {
        self.0.join(format!("{}-{:.12}", release.version, release.digest.hex()))
    }
}

impl OwnProgram {
    /// Finds out which program this process is.
    pub(crate) fn load(data: &Path, is_opted_out: bool) -> Result<Self> {
        let (folder, digest) = (ProgramFolder::of(data), launched_release());
        let mut programs = folder.load().unwrap_or_default();
        if programs.trial().is_some_and(|trial| Some(trial.release.digest) != digest) {
            programs.fail("the state of its trial could not be saved");
        }
        let version = match programs.releases().find(|release| Some(release.digest) == digest) {
            Some(release) => release.version.clone(),
            None => own_version()?,
        };
        let node =
            UpgradingNode { version, digest, processor: std::env::consts::ARCH, is_opted_out };
        Ok(Self { folder, programs, node })
    }

    /// The version that a rollback returns to, if this program is on trial.
    pub(crate) fn fallback(&self) -> Option<data_dir::Release> {
        data_dir::release(&self.programs.fallback()?.to_string())
    }

    /// The protocol version to announce. During a trial, no node may rely on what a rollback would take away.
    pub(crate) fn reads(&self) -> u16 {
        let Some(fallback) = self.fallback() else { return wire::NEWEST };
        let newest = FIRST_READERS.iter().rfind(|(_, first)| *first <= fallback);
        newest.map_or(wire::VERSION, |(version, _)| *version)
    }

    /// Changes the state. Nothing changes unless it can be saved.
    pub(crate) fn change(&mut self, change: impl FnOnce(&mut Programs)) -> Result<()> {
        let mut next = self.programs.clone();
        change(&mut next);
        if next != self.programs {
            self.folder.save(&next)?;
            self.programs = next;
        }
        Ok(())
    }

    /// Deletes the programs that are neither in use nor on trial.
    pub(super) fn remove_unused(&self) {
        let used: Vec<_> = self.programs.releases().map(|one| self.folder.folder_of(one)).collect();
        let entries = fs::read_dir(self.folder.root()).into_iter().flatten().flatten();
        for path in entries.map(|entry| entry.path()) {
            if path.is_dir()
                && !used.contains(&path)
                && let Err(error) = fs::remove_dir_all(&path)
            {
                tracing::warn!(folder = %path.display(), %error, "can't delete an unused release");
            }
        }
    }
}
