//! Saves a node's settings for its next start.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

use anyhow::{Context as _, Result};
use toml_edit::{Array, DocumentMut, Item, Value};
use wattle_contracts::manifest::{Text, as_toml, decode};
use wattle_node_local::data_dir::replace_file;

use super::file::keeps_off;
use super::{Arity, OFF, Said, SettingSpec};

const HEAD: &str = "# The settings of this node. A flag of wattle up changes its line here; wattle up \
     --show-settings shows\n\
     # the settings in effect, and wattle up --help lists all of them.\n\n";

/// Puts settings into the file at `path`, which keeps its comments and its order.
pub(crate) fn remember<'a>(
    path: &Path,
    told: impl IntoIterator<Item = (&'a SettingSpec, &'a Said)>,
) -> Result<()> {
    let bytes = if path.exists() { fs::read(path)? } else { HEAD.into() };
    let name = path.display().to_string();
    let text = decode(&name, &bytes)?;
    let text = as_toml(&text);
    let mut document: DocumentMut = text.parse().map_err(|error: toml_edit::TomlError| {
        Text { file: &name, text: &text }.error(error.span().unwrap_or(0..0), error.message())
    })?;
    // The library treats standalone comments as the end of the file, but operators mean them as its header.
    let head = if document.is_empty() {
        document.trailing().as_str().unwrap_or_default().to_owned()
    } else {
        String::new()
    };
    if !head.is_empty() {
        document.set_trailing("");
    }
    for (setting, said) in told {
        put(&mut document, setting, said);
    }
    let text = head + &document.to_string();
    if text.as_bytes() == bytes && path.exists() { Ok(()) } else { replace(path, text.as_bytes()) }
}

/// Replaces a settings file atomically. A symbolic link stays one, and its target keeps its owner and permissions.
pub(crate) fn replace(path: &Path, content: &[u8]) -> Result<()> {
    if !path.is_symlink() {
        return replace_file(path, content);
    }
    let write = || -> io::Result<()> {
        let target = fs::canonicalize(path)?;
        let (folder, before) = (target.parent().unwrap_or(&target), fs::metadata(&target)?);
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(content)?;
        fchown(file.as_file(), Some(before.uid()), Some(before.gid()))?;
        file.as_file().set_permissions(before.permissions())?;
        file.as_file().sync_all()?;
        file.persist(&target).map_err(|error| error.error)?;
        File::open(folder)?.sync_all()
    };
    write().with_context(|| format!("can't write the file that {} links to", path.display()))
}

fn put(document: &mut DocumentMut, setting: &SettingSpec, said: &Said) {
    let mut value = written(setting, said);
    match document.get_mut(&setting.name) {
        // Keep the comment at the end of the line.
        Some(Item::Value(old)) => {
            *value.decor_mut() = old.decor().clone();
            *old = value;
        }
        Some(_) => {
            document.remove(&setting.name);
            document.insert(&setting.name, Item::Value(value));
        }
        None => _ = document.insert(&setting.name, Item::Value(value)),
    }
}

/// The values of a setting as TOML.
pub(crate) fn written(setting: &SettingSpec, said: &Said) -> Value {
    let scalar = |text: &String| match text.parse::<i64>() {
        Ok(number) if number.to_string() == *text => Value::from(number),
        _ => Value::from(text.as_str()),
    };
    match (setting.kind, said.as_slice()) {
        (Arity::Switch, said) => Value::from(!said.is_empty()),
        (Arity::Many, said) => Value::Array(said.iter().map(scalar).collect::<Array>()),
        (Arity::One, [one, ..]) => scalar(one),
        (Arity::One, []) => {
            debug_assert!(!keeps_off(&setting.name), "it has a value of its own for that");
            Value::from(OFF)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;
    use crate::settings::SettingsFile;

    fn setting(name: &str, kind: Arity) -> SettingSpec {
        SettingSpec { name: name.into(), kind, is_path: false }
    }

    #[test]
    fn a_flag_changes_its_own_line_and_preserves_manual_edits() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("wattle.toml");
        let before = "# the till\nname = 'till'  # by the door\nhttp = \"0.0.0.0:80\" # for all\n\n[label]\nrole = 'store'\n";
        fs::write(&path, before).unwrap();
        let (http, drain) = (setting("http", Arity::One), setting("drain", Arity::One));
        remember(&path, [(&http, &vec!["127.0.0.1:80".into()]), (&drain, &vec!["5".into()])])
            .unwrap();
        let text = fs::read_to_string(&path).unwrap();
        let expected = before.replace("0.0.0.0:80", "127.0.0.1:80");
        let expected = expected.replace("# for all\n", "# for all\ndrain = 5\n");
        assert_eq!(text, expected);
        let label = setting("label", Arity::Many);
        remember(&path, [(&label, &vec!["role=till".into()])]).unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert!(
            text.contains("\nlabel = [\"role=till\"]\n") && !text.contains("[label]"),
            "{text}"
        );
    }

    #[test]
    fn a_flag_changes_the_target_of_a_link_and_keeps_its_permissions() {
        let folder = tempfile::tempdir().unwrap();
        let (link, target) = (folder.path().join("wattle.toml"), folder.path().join("site.toml"));
        symlink("site.toml", &link).unwrap();
        let drain = || remember(&link, [(&setting("drain", Arity::One), &vec!["5".into()])]);
        assert!(drain().unwrap_err().to_string().contains("links to"));
        fs::write(&target, "name = 'till'\n").unwrap();
        fs::set_permissions(&target, fs::Permissions::from_mode(0o640)).unwrap();
        drain().unwrap();
        assert!(link.is_symlink());
        assert_eq!(fs::read_to_string(&target).unwrap(), "name = 'till'\ndrain = 5\n");
        assert_eq!(fs::metadata(&target).unwrap().mode() & 0o777, 0o640);
    }

    #[test]
    fn saved_settings_are_read_back() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("wattle.toml");
        let all = [
            (setting("http", Arity::One), vec![]),
            (setting("name", Arity::One), vec!["007 \"x\"".into()]),
            (setting("drain", Arity::One), vec!["7".into()]),
            (setting("label", Arity::Many), vec!["a=b".into(), "c=d".into()]),
            (setting("trust", Arity::Many), vec![]),
            (setting("no-mdns", Arity::Switch), vec!["true".into()]),
            (setting("log-json", Arity::Switch), vec![]),
        ];
        remember(&path, all.iter().map(|(setting, said)| (setting, said))).unwrap();
        assert!(fs::read_to_string(&path).unwrap().starts_with(HEAD));
        let known: Vec<SettingSpec> = all.iter().map(|(setting, _)| setting.clone()).collect();
        let file = SettingsFile::read(&path, &known).unwrap();
        for (setting, said) in &all {
            let read = file.iter().find(|(name, _)| *name == setting.name).unwrap().1;
            assert_eq!(read, said, "{}", setting.name);
        }
    }
}
