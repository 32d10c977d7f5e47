//! The user's key folder: the keys that sign their components and declarations, and the key of the mesh that they
//! created. It is separate from every node's data, so that a stolen node reveals none of them.

mod sudo;

use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use wattle_contracts::key::SigningKey;
use wattle_contracts::trust::Authority;
use wattle_node_local::data_dir::{self, OPERATOR_KEY};

use sudo::Account;

const PUBLISHER_KEY: &str = "publisher.key";
const MESH_KEY: &str = "mesh.key";

/// A user's key folder. It is created with the first key.
#[derive(Debug, Clone)]
pub(crate) struct UserKeys {
    root: PathBuf,
    /// The owner's user and group ids, if root acts for them.
    owner: Option<(u32, u32)>,
}

impl UserKeys {
    /// `$XDG_CONFIG_HOME/wattle`, or else `~/.config/wattle` (XDG Base Directory Specification). Under sudo, it is
    /// the invoking user's folder.
    pub(crate) fn open() -> Result<Self> {
        let from = |name: &str| std::env::var_os(name).map(PathBuf::from);
        let (config, home) = (from("XDG_CONFIG_HOME"), std::env::home_dir());
        match Account::behind_sudo(home.as_deref()).filter(|_| config.is_none()) {
            Some(Account { home, ids }) => {
                Ok(Self { owner: Some(ids), ..Self::of(None, Some(home))? })
            }
            None => Self::of(config, home),
        }
    }

    fn of(config: Option<PathBuf>, home: Option<PathBuf>) -> Result<Self> {
        let root = config_folder(config, home)
            .context("can't find your keys: neither $HOME nor $XDG_CONFIG_HOME names a folder")?
            .join("wattle");
        Ok(Self { root, owner: None })
    }

    /// The key that signs this user's components, generated if it is missing.
    pub(crate) fn publisher_key_or_new(&self) -> Result<SigningKey> {
        self.key_or_new(&self.publisher_key_path())
    }

    /// The path of the publisher key, which may not exist.
    pub(crate) fn publisher_key_path(&self) -> PathBuf {
        self.root.join(PUBLISHER_KEY)
    }

    /// The key that signs this user's declarations, generated if it is missing.
    pub(crate) fn operator_key_or_new(&self) -> Result<SigningKey> {
        self.key_or_new(&self.operator_key_path())
    }

    /// The path of the operator key, which may not exist.
    pub(crate) fn operator_key_path(&self) -> PathBuf {
        self.root.join(OPERATOR_KEY)
    }

    /// Generates a mesh key, unless one exists. Returns whether it did.
    pub(crate) fn make_mesh_key(&self) -> Result<bool> {
        let path = self.mesh_key_path();
        let is_new = !is_there(&path)?;
        self.key_or_new(&path)?;
        Ok(is_new)
    }

    /// The authority of the mesh that this user created, if any.
    pub(crate) fn mesh_key(&self) -> Result<Option<Authority>> {
        let path = self.mesh_key_path();
        is_there(&path)?.then(|| data_dir::read_authority(&path)).transpose()
    }

    /// The path of the mesh key, which may not exist.
    pub(crate) fn mesh_key_path(&self) -> PathBuf {
        self.root.join(MESH_KEY)
    }

    fn key_or_new(&self, path: &Path) -> Result<SigningKey> {
        let new = self.root.ancestors().take_while(|folder| !folder.exists());
        let mut new: Vec<PathBuf> = new.map(Into::into).collect();
        data_dir::make_private_folder(&self.root)
            .with_context(|| format!("can't create the folder {}", self.root.display()))?;
        if !is_there(path)? {
            new.push(path.into());
        }
        let key = data_dir::key_or_new(path)?;
        if let Some((user, group)) = self.owner {
            for path in new {
                chown(&path, Some(user), Some(group))
                    .with_context(|| format!("can't set the owner of {}", path.display()))?;
            }
        }
        Ok(key)
    }
}

/// The folder of a user's configuration, by `$XDG_CONFIG_HOME` and their home (XDG Base Directory Specification).
pub(crate) fn config_folder(config: Option<PathBuf>, home: Option<PathBuf>) -> Option<PathBuf> {
    // The specification: a path that is not absolute is to be ignored.
    let config = config.filter(|path| path.is_absolute());
    let in_home = || Some(home.filter(|path| path.is_absolute())?.join(".config"));
    config.or_else(in_home)
}

/// `$XDG_CACHE_HOME/wattle`, or else that folder in `~/.cache`.
pub(crate) fn cache_folder() -> Result<PathBuf> {
    let named =
        std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let base = named.or_else(|| Some(std::env::home_dir()?.join(".cache")));
    let base = base.context("there is no cache folder: set $XDG_CACHE_HOME")?;
    Ok(std::path::absolute(base.join("wattle"))?)
}

/// The default path of the mesh key: `mesh.key` in the working directory, or else that of the mesh that this user
/// created.
pub(crate) fn usual_mesh_key() -> PathBuf {
    usual(MESH_KEY.into(), UserKeys::mesh_key_path)
}

/// The default path of the key that signs components.
pub(crate) fn usual_publisher_key() -> PathBuf {
    usual(PUBLISHER_KEY.into(), UserKeys::publisher_key_path)
}

/// The default path of the key that signs declarations, which may be in a node's data folder.
pub(crate) fn usual_operator_key(data: &Path) -> PathBuf {
    usual(data.join(OPERATOR_KEY), UserKeys::operator_key_path)
}

/// The path `here`, unless only the user's own key exists.
fn usual(here: PathBuf, own: fn(&UserKeys) -> PathBuf) -> PathBuf {
    let own = || Some(own(&UserKeys::open().ok()?)).filter(|path| path.exists());
    if here.exists() { here } else { own().unwrap_or(here) }
}

fn is_there(path: &Path) -> Result<bool> {
    path.try_exists().with_context(|| format!("can't read the key {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn the_user_folder_is_inside_the_configuration_directory() {
        let root = |config: Option<&str>, home: Option<&str>| {
            UserKeys::of(config.map(Into::into), home.map(Into::into))
                .map(|user_keys| user_keys.root)
        };
        assert_eq!(root(None, Some("/home/a")).unwrap(), Path::new("/home/a/.config/wattle"));
        assert_eq!(root(Some("/etc/a"), Some("/home/a")).unwrap(), Path::new("/etc/a/wattle"));
        for ignored in ["", "relative"] {
            let found = root(Some(ignored), Some("/home/a")).unwrap();
            assert_eq!(found, Path::new("/home/a/.config/wattle"));
        }
        assert!(root(None, None).unwrap_err().to_string().contains("$HOME"));
    }

    #[test]
    fn keys_are_generated_once_and_only_their_owner_reads_them() {
        let folder = tempfile::tempdir().unwrap();
        let user_keys = UserKeys::of(Some(folder.path().into()), None).unwrap();
        assert!(user_keys.mesh_key().unwrap().is_none());
        assert!(!user_keys.root.exists(), "looking leaves nothing behind");
        let key = user_keys.publisher_key_or_new().unwrap().public();
        assert_eq!(user_keys.publisher_key_or_new().unwrap().public(), key);
        assert!(user_keys.make_mesh_key().unwrap() && !user_keys.make_mesh_key().unwrap());
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&user_keys.root), 0o700);
        for path in [user_keys.publisher_key_path(), user_keys.mesh_key_path()] {
            assert_eq!(mode(&path), 0o600);
        }
    }
}
