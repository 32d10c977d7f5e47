//! The default data folder.

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::{NODE_KEY, OPERATOR_KEY};

/// The data folder of users who have neither `$HOME` nor an entry in the user database. Version 0.1 used it whenever
/// `$HOME` was unset.
const IN_CURRENT_FOLDER: &str = "wattle-data";

/// `$WATTLE_DATA`, or a folder below the user's data folder (XDG Base Directory Specification). Service managers and
/// cron start programs without `$HOME`; then the home from the user database is used.
pub(super) fn default_root() -> PathBuf {
    choose(|name| env::var_os(name), env::home_dir(), Path::new(IN_CURRENT_FOLDER))
}

fn choose(
    variable: impl Fn(&str) -> Option<OsString>,
    data_dir: Option<PathBuf>,
    in_current_folder: &Path,
) -> PathBuf {
    let from = |name| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    if let Some(root) = from("WATTLE_DATA") {
        return root;
    }
    if let Some(data) = from("XDG_DATA_HOME") {
        return data.join("wattle");
    }
    match data_dir {
        Some(data_dir) if from("HOME").is_some() || !is_data_folder(in_current_folder) => {
            data_dir.join(".local/share/wattle")
        }
        _ => in_current_folder.into(),
    }
}

fn is_data_folder(path: &Path) -> bool {
    [NODE_KEY, OPERATOR_KEY].iter().any(|key| path.join(key).is_file())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn without_home_the_data_is_in_the_user_home_unless_the_current_folder_has_some() {
        let current = tempfile::tempdir().unwrap();
        let here = current.path().join(IN_CURRENT_FOLDER);
        let root = |variables: &[(&str, &str)], data_dir: Option<&str>| {
            let value = |name: &str| variables.iter().find(|(known, _)| *known == name);
            choose(|name| Some(value(name)?.1.into()), data_dir.map(PathBuf::from), &here)
        };
        let below = |data_dir: &str| PathBuf::from(data_dir).join(".local/share/wattle");

        assert_eq!(root(&[], Some("/home/ada")), below("/home/ada"));
        assert_eq!(root(&[("HOME", "")], Some("/home/ada")), below("/home/ada"));
        assert_eq!(root(&[], None), here);
        // An unrelated folder of that name is not a data folder.
        fs::create_dir(&here).unwrap();
        assert_eq!(root(&[], Some("/home/ada")), below("/home/ada"));

        fs::write(here.join(NODE_KEY), "").unwrap();
        assert_eq!(root(&[], Some("/home/ada")), here);
        let data_dir = ("HOME", "/home/ada");
        assert_eq!(root(&[data_dir], Some("/home/ada")), below("/home/ada"));
        let data = ("XDG_DATA_HOME", "/srv");
        assert_eq!(root(&[data_dir, data], Some("/home/ada")), Path::new("/srv/wattle"));
        assert_eq!(root(&[data, ("WATTLE_DATA", "/data")], None), Path::new("/data"));
    }
}
