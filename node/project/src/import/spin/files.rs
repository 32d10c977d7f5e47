//! Converts Spin's file mounts.

use std::path::PathBuf;

use toml::Value;

/// The folder that a component sees as `/`, if its `files` are a single root mount. Otherwise returns advice.
pub(super) fn folder(files: &Value) -> Result<Option<PathBuf>, &'static str> {
    let root = |mount: &Value| {
        let is_root = matches!(mount.get("destination")?.as_str()?, "/" | "." | "./");
        mount.get("source")?.as_str().filter(|_| is_root).map(PathBuf::from)
    };
    match files.as_array().map(Vec::as_slice) {
        Some([]) => Ok(None),
        Some([one]) if root(one).is_some() => Ok(root(one)),
        _ => Err("a component has one folder of files, mounted at `/`: arrange the files in one \
             folder, and set `files` to it"),
    }
}
