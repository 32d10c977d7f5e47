//! The keys and other secrets that are outside a node's data folder, and so are not in its backup.

use std::env;
use std::path::{self, Component, Path, PathBuf};

use serde::Serialize;

use crate::output::shown;
use crate::up::saved_settings;
use crate::user_keys::{usual_mesh_key, usual_operator_key, usual_publisher_key};

/// The settings that name a file or folder with secrets, each with its description.
const SECRET_SETTINGS: [(&str, &str); 4] = [
    ("https-key", "the gateway's TLS key"),
    ("values-dir", "the folder with the node's values"),
    ("values-file", "the file with the node's values"),
    ("otlp-headers", "the headers for the telemetry collector"),
];

/// A secret that needs a backup of its own.
#[derive(Serialize)]
pub(super) struct AbsentKey {
    /// Its name for scripts.
    kind: &'static str,
    description: &'static str,
    /// The file that commands or the node use on this machine, if there is one.
    path: Option<String>,
}

/// The secrets that the backup of the folder `data` lacks.
pub(super) fn of(data: &Path) -> Vec<AbsentKey> {
    let mut absent = Vec::new();
    let mut add = |kind, description, path: Option<PathBuf>| {
        let path = path.and_then(|path| path::absolute(path).ok());
        absent.push(AbsentKey {
            kind,
            description,
            path: path.map(|path| path.display().to_string()),
        });
    };
    let if_outside =
        |path: PathBuf| Some(path).filter(|path| path.exists() && !is_inside(path, data));

    let operator_key =
        env::var_os("WATTLE_OPERATOR_KEY").map_or_else(|| usual_operator_key(data), PathBuf::from);
    let mesh_key = usual_mesh_key();
    if !(mesh_key.exists() && is_inside(&mesh_key, data)) {
        add(
            "mesh-key",
            "the mesh's key, which admits nodes and appoints admins",
            if_outside(mesh_key),
        );
    }
    add(
        "operator-keys",
        "operators' keys outside the data folder, which sign changes",
        if_outside(operator_key),
    );
    add(
        "publisher-keys",
        "publishers' keys, which sign components",
        if_outside(usual_publisher_key()),
    );

    // The system service writes its backup itself, and its settings may be unreadable for this user.
    let settings = saved_settings(data);
    for (name, description) in SECRET_SETTINGS {
        let Ok(settings) = &settings else {
            add(name, description, None);
            continue;
        };
        let paths = settings.get(name).into_iter().flat_map(|(paths, _)| paths).map(PathBuf::from);
        for path in paths.filter(|path| !is_inside(path, data)) {
            add(name, description, Some(path));
        }
    }
    add("environment", "any secrets in the node's environment, such as WATTLE_VALUE_NAME", None);
    absent
}

/// The note that lists them.
pub(super) fn text(absent: &[AbsentKey]) -> String {
    let mut text = String::from("not in this backup, so keep a copy elsewhere:\n");
    for AbsentKey { description, path, .. } in absent {
        let place = path.as_ref().map(|path| format!(": {}", shown(path)));
        text.push_str(&format!("  {description}{}\n", place.unwrap_or_default()));
    }
    text
}

/// Whether `file` is evidently below `folder`. A backup follows symbolic links, so those are not resolved.
fn is_inside(file: &Path, folder: &Path) -> bool {
    let (Ok(file), Ok(folder)) = (path::absolute(file), path::absolute(folder)) else {
        return false;
    };
    file.strip_prefix(folder)
        .is_ok_and(|rest| rest.components().all(|name| name != Component::ParentDir))
}
