//! A folder on a disk, in the form in which it is signed and sent.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use wattle_contracts::artifact::{self, MAX_ARTIFACT};

use super::{MAX_DEPTH, MAX_FILES};

/// The only hidden name that is meant to be served (RFC 8615).
const WELL_KNOWN: &str = ".well-known";

/// All files below `folder` as one, without hidden ones: `.git` and `.env` are not for a mesh, nor for its clients.
pub fn pack_folder(folder: &Path) -> io::Result<Vec<u8>> {
    let (mut files, mut bytes) = (BTreeMap::new(), 0_u64);
    let mut left = vec![(folder.to_path_buf(), String::new(), 0)];
    while let Some((at, prefix, depth)) = left.pop() {
        if depth > MAX_DEPTH {
            return Err(refused(&at, &format!("is more than {MAX_DEPTH} folders deep")));
        }
        for entry in fs::read_dir(&at).map_err(about(&at))? {
            let entry = entry.map_err(about(&at))?;
            let (path, name) = (entry.path(), entry.file_name());
            if name.as_encoded_bytes().starts_with(b".") && name != WELL_KNOWN {
                continue;
            }
            let name =
                name.to_str().ok_or_else(|| refused(&path, "has a name that is not UTF-8"))?;
            // Of a symbolic link, what it leads to.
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
    fn a_folder_is_packed_with_what_its_links_lead_to_and_without_what_is_hidden() {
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
}
