//! Packs a folder on disk into the form that is signed and distributed.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::Path;
use std::{fs, io};

use wattle_contracts::artifact::{self, MAX_ARTIFACT};
use wattle_runtime_wasi::files::{MAX_DEPTH, MAX_FILES};

/// The only hidden name that is meant to be served (RFC 8615).
const WELL_KNOWN: &str = ".well-known";

/// Packs all files below `folder` into one. Hidden files and editor backups such as `.git`, `.env`
/// and `index.html~` are skipped, because neither the mesh nor its clients should see them. A
/// symbolic link must point to something that is packed anyway.
pub fn pack_folder(folder: &Path) -> io::Result<Vec<u8>> {
    let root = fs::canonicalize(folder).map_err(about(folder))?;
    let mut files = BTreeMap::new();
    let mut bytes = 0_u64;
    let mut left = vec![(folder.to_path_buf(), String::new(), 0)];
    while let Some((at, prefix, depth)) = left.pop() {
        if depth > MAX_DEPTH {
            return Err(refused(&at, &format!("is more than {MAX_DEPTH} folders deep")));
        }
        for entry in fs::read_dir(&at).map_err(about(&at))? {
            let entry = entry.map_err(about(&at))?;
            let path = entry.path();
            let name = entry.file_name();
            if is_private(&name) {
                continue;
            }
            if entry.file_type().map_err(about(&path))?.is_symlink() {
                check_link(&root, &path)?;
            }
            let name =
                name.to_str().ok_or_else(|| refused(&path, "has a name that is not UTF-8"))?;
            // Follows symbolic links.
            let is = fs::metadata(&path).map_err(about(&path))?;
            if is.is_dir() {
                left.push((path, format!("{prefix}{name}/"), depth + 1));
                continue;
            }
            if !is.is_file() {
                return Err(refused(&path, "is neither a file nor a folder"));
            }
            bytes = bytes.saturating_add(is.len());
            if files.len() >= MAX_FILES || bytes >= MAX_ARTIFACT as u64 {
                let most = format!("{MAX_FILES} files or {} MiB", MAX_ARTIFACT >> 20);
                return Err(refused(folder, &format!("has more than {most}: use a blob store")));
            }
            files.insert(format!("{prefix}{name}"), fs::read(&path).map_err(about(&path))?);
        }
    }
    artifact::of_files(&files).map_err(io::Error::other)
}

/// Whether a name is hidden, or that of an editor's backup or autosave file.
fn is_private(name: &OsStr) -> bool {
    name != WELL_KNOWN
        && matches!(name.as_encoded_bytes(), [b'.', ..] | [.., b'~'] | [b'#', .., b'#'])
}

fn check_link(root: &Path, link: &Path) -> io::Result<()> {
    let target = fs::canonicalize(link).map_err(about(link))?;
    let problem = match target.strip_prefix(root) {
        Ok(inside) if !inside.iter().any(is_private) => return Ok(()),
        Ok(_) => "is hidden or a backup",
        Err(_) => "is outside the folder",
    };
    let why = format!(
        "is a symbolic link to {}, which {problem}: remove the link, or replace it with a copy to publish it",
        target.display()
    );
    Err(refused(link, &why))
}

fn refused(path: &Path, why: &str) -> io::Error {
    io::Error::other(format!("{} {why}", path.display()))
}

fn about(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn packing_follows_symlinks_and_skips_hidden_files() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        for name in ["index.html", "a/b é.css", ".env", ".git/config", ".well-known/x"] {
            fs::create_dir_all(at(name).parent().unwrap()).unwrap();
            fs::write(at(name), name).unwrap();
        }
        symlink("index.html", at("start.html")).unwrap();
        let packed = pack_folder(folder.path()).unwrap();
        let files = artifact::files(&packed).unwrap();
        let names: Vec<&str> = files.keys().copied().collect();
        assert_eq!(names, [".well-known/x", "a/b é.css", "index.html", "start.html"]);
        assert_eq!(files["start.html"], b"index.html");

        symlink(".", at("a/circle")).unwrap();
        assert!(pack_folder(folder.path()).unwrap_err().to_string().contains("circle"));
        let why = pack_folder(&at("none")).unwrap_err().to_string();
        assert!(why.contains("none: No such file"), "{why}");
    }

    #[test]
    fn editor_backups_are_skipped_and_symlinks_out_of_the_folder_are_refused() {
        let project = tempfile::tempdir().unwrap();
        let public = project.path().join("public");
        fs::create_dir(&public).unwrap();
        for name in ["index.html", "index.html~", "#index.html#", "#1", ".env", "../.env", "../key"]
        {
            fs::write(public.join(name), name).unwrap();
        }
        // Emacs's lock file is a dangling link, and the folder itself may be a link.
        symlink("ann@host.1", public.join(".#index.html")).unwrap();
        symlink("public", project.path().join("current")).unwrap();
        symlink("../public/index.html", public.join("start.html")).unwrap();
        let packed = pack_folder(&project.path().join("current")).unwrap();
        let names: Vec<&str> = artifact::files(&packed).unwrap().into_keys().collect();
        assert_eq!(names, ["#1", "index.html", "start.html"]);

        for target in ["../.env", "../key", "..", ".env", "index.html~"] {
            symlink(target, public.join("link")).unwrap();
            let why = pack_folder(&public).unwrap_err().to_string();
            assert!(why.contains("public/link is a symbolic link to"), "{target}: {why}");
            fs::remove_file(public.join("link")).unwrap();
        }
    }
}
