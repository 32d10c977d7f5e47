//! `wattle component sign`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use tempfile::NamedTempFile;
use wattle_contracts::artifact::{self, MAX_ARTIFACT};
use wattle_contracts::id::{Digest, PublisherKey};
use wattle_contracts::manifest::ModelFolder;
use wattle_contracts::provider::{SqlDialect, convert_migrations};
use wattle_node_local::data_dir;
use wattle_node_local::input::read_file;
use wattle_project::componentize;
use wattle_runtime::pack_folder;

use super::output::print;
use crate::user_keys::usual_publisher_key;

#[derive(Args)]
pub(super) struct Sign {
    /// A component, or a module for WASI preview 1, which is converted into one. It may also be a provider's program,
    /// or a folder with a model, migrations or a component's files; their signature is written beside them.
    file: PathBuf,
    /// The publisher's private key: `publisher.key` in this folder, or else your own (`~/.config/wattle`).
    #[arg(long, value_name = "FILE", default_value_os_t = usual_publisher_key())]
    key: PathBuf,
    /// The file for the signed component. Default: replace the unsigned one.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Leave the component unchanged, and write a detached signature to --out or FILE.sig. `wattle app apply` reads both
    /// files.
    #[arg(long)]
    detached: bool,
    /// With --out: the folder has the migrations of another tool, such as Prisma, so sign their forward part.
    #[arg(long, requires = "out")]
    migrations: bool,
}

impl Sign {
    pub(super) fn run(self) -> Result<()> {
        let key = data_dir::read_key(&self.key)?;
        let name = self.file.display();
        let mut file = contents(&self.file)?;
        let failed = || format!("can't sign {name}");
        if self.migrations {
            file = convert_migrations(&file, None).with_context(failed)?.unwrap_or(file);
        }
        // Only a manifest tells whether a folder has migrations or a component's files, so both forms are signed. If it
        // can't be converted, the command that reads the manifest says why.
        if self.out.is_none()
            && self.file.is_dir()
            && let Ok(Some(converted)) = convert_migrations(&file, None)
        {
            let out = beside_migrations(&self.file);
            let detached = artifact::sign_detached(&converted, &key).with_context(failed)?;
            write(&out, &self.file, &detached)?;
            eprintln!("wattle: the signature of its forward migrations is in {}", out.display());
        }
        // A program is left unchanged unless `--out` is given, so that it can still be run and edited. So is a
        // folder.
        let is_kept = artifact::is_program(&file) || self.file.is_dir();
        let detached = self.detached || is_kept && self.out.is_none();
        let component = as_component(file).with_context(failed)?;
        let (out, signed) = if detached {
            let out = self.out.unwrap_or_else(|| beside(&self.file));
            let detached = artifact::sign_detached(&component, &key).with_context(failed)?;
            write(&out, &self.file, &detached)?;
            (out, artifact::attach(&component, &detached).with_context(failed)?)
        } else {
            let component = component_of(&component).with_context(failed)?;
            let signed = artifact::sign(&component, &key).with_context(failed)?;
            let out = self.out.unwrap_or(self.file.clone());
            write(&out, &self.file, &signed)?;
            (out, signed)
        };
        print(&format!(
            "{}\nsigned by {}\n{}\n",
            out.display(),
            PublisherKey::from_bytes(key.public()),
            Digest::of(&signed)
        ))
    }
}

/// The contents of a file. For a folder, all its files, or those that a node needs of the model in it.
fn contents(path: &Path) -> Result<Vec<u8>> {
    let read = |path: &Path| {
        read_file(path, MAX_ARTIFACT).with_context(|| format!("can't read {}", path.display()))
    };
    if !path.is_dir() {
        return read(path);
    }
    let Some(graph) = graph_in(path) else { return Ok(pack_folder(path)?) };
    let data = ModelFolder::DATA.map(|end| format!("{graph}{end}"));
    let others = ModelFolder::FILES.map(str::to_owned).into_iter().chain(data);
    let is_needed = |file: &String| ModelFolder::FILES.iter().take(2).any(|name| name == file);
    let others = others.filter(|file| is_needed(file) || path.join(file).is_file());
    let files = others.chain([graph.to_owned()]).map(|file| {
        let content = read(&path.join(&file))?;
        Ok((file, content))
    });
    let files = files.collect::<Result<BTreeMap<_, _>>>()?;
    artifact::of_files(&files).with_context(|| format!("can't use {}", path.display()))
}

/// The name of the model's graph in a folder, if it has one.
fn graph_in(folder: &Path) -> Option<&'static str> {
    ModelFolder::GRAPHS.into_iter().find(|graph| folder.join(graph).is_file())
}

/// A program is signed in the form of a component.
fn as_component(file: Vec<u8>) -> Result<Vec<u8>> {
    if artifact::is_program(&file) { Ok(artifact::of_program(&file)?) } else { Ok(file) }
}

/// Converts a module for WASI preview 1 into a component.
pub(super) fn component_of(bytes: &[u8]) -> Result<Cow<'_, [u8]>> {
    if bytes.starts_with(b"\0asm") {
        Ok(componentize(bytes, None)?)
    } else {
        Ok(Cow::Borrowed(bytes))
    }
}

/// Writes `content` to `out` atomically. An existing file keeps its mode, its owner and the links to it; a new file
/// gets those of `component`.
fn write(out: &Path, component: &Path, content: &[u8]) -> Result<()> {
    let failed = || format!("can't write {}", out.display());
    // For a symbolic link, write its target.
    let (out, like) = match std::fs::canonicalize(out) {
        Ok(there) => (there.clone(), there),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            (out.to_path_buf(), component.to_path_buf())
        }
        Err(error) => return Err(error).with_context(failed),
    };
    let write = || -> std::io::Result<()> {
        let is = std::fs::metadata(&like)?;
        // A replacement would break hard links, and does not work for a device.
        if out == like && (is.nlink() > 1 || !is.is_file()) {
            return std::fs::write(&out, content);
        }
        let folder = out.parent().filter(|folder| !folder.as_os_str().is_empty());
        let mut file = NamedTempFile::new_in(folder.unwrap_or(Path::new(".")))?;
        file.write_all(content)?;
        // A user who may not change the owner keeps the file. Change the owner first, because that clears permission
        // bits.
        let _ = fchown(file.as_file(), Some(is.uid()), Some(is.gid()));
        file.as_file().set_permissions(is.permissions())?;
        file.as_file().sync_all()?;
        file.persist(&out)?;
        Ok(())
    };
    write().with_context(failed)
}

/// The file with the signature beside a component.
fn beside(component: &Path) -> PathBuf {
    // Strip a folder's trailing slash.
    let mut name = component.components().as_path().as_os_str().to_owned();
    name.push(".sig");
    name.into()
}

/// The file with the signature of a folder's converted migrations.
fn beside_migrations(folder: &Path) -> PathBuf {
    beside(folder).with_extension("migrations.sig")
}

/// Reads a component, or a program or a model in the form of one, and attaches its detached signature, if any.
pub(super) fn read(component: &Path) -> Result<Vec<u8>> {
    let name = component.display();
    let bytes = as_component(contents(component)?).with_context(|| format!("can't use {name}"))?;
    attach(bytes, component, &beside(component))
}

/// Attaches the signature in the file `detached`, if that exists, to the `bytes` of `component`.
fn attach(bytes: Vec<u8>, component: &Path, detached: &Path) -> Result<Vec<u8>> {
    let name = component.display();
    match read_file(detached, MAX_ARTIFACT) {
        Ok(signature) => artifact::attach(&bytes, &signature)
            .with_context(|| format!("{} does not match {name}", detached.display())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(bytes),
        Err(error) => Err(error).with_context(|| format!("can't read {}", detached.display())),
    }
}

/// Like [`read`], for the model of a provider.
pub(super) fn read_model(path: &Path) -> Result<Vec<u8>> {
    let (name, graphs) = (path.display(), ModelFolder::GRAPHS.join(", "));
    ensure!(
        !path.is_dir() || graph_in(path).is_some(),
        "{name} is a folder without a model: expected {graphs} in it"
    );
    read(path)
}

/// Like [`read`], for the files of a component.
pub(super) fn read_files(path: &Path) -> Result<Vec<u8>> {
    let name = path.display();
    if let Some(graph) = graph_in(path) {
        bail!(
            "{name} has {graph} in it, and would be signed as a model: move that into a subfolder"
        );
    }
    let file = read(path)?;
    ensure!(artifact::files(&file).is_some(), "{name} is one file: expected a folder of files");
    Ok(file)
}

/// Like [`read`], for the migrations of a provider. Those of another tool are converted.
pub(super) fn read_migrations(path: &Path, dialect: SqlDialect) -> Result<Vec<u8>> {
    let name = path.display();
    let packed = read_files(path)?;
    let converted = convert_migrations(&packed, Some(dialect))
        .with_context(|| format!("the migrations in {name}"))?;
    let Some(converted) = converted else { return Ok(packed) };
    ensure!(
        path.is_dir(),
        "{name} has the unconverted migrations of another tool. Sign their folder again: wattle \
         component sign FOLDER --migrations --out {name}"
    );
    attach(converted, path, &beside_migrations(path))
}

/// Like [`read`], for the program of a provider.
pub(super) fn read_program(path: &Path) -> Result<Vec<u8>> {
    let file = read(path)?;
    let is_program = artifact::program(&file).is_some_and(artifact::is_program);
    ensure!(
        is_program,
        "{} is not a program: expected a Linux executable, or a script that names its \
         interpreter in the first line, such as #!/usr/bin/env python3",
        path.display()
    );
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn only_the_model_files_that_nodes_need_are_signed() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str| {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, name).unwrap();
        };
        let why = read_model(folder.path()).unwrap_err().to_string();
        assert!(why.contains("without a model") && why.contains("model.onnx"), "{why}");
        let needed = ["config.json", "onnx/model.onnx", "onnx/model.onnx_data"];
        needed.iter().for_each(|name| write(name));
        let why = contents(folder.path()).unwrap_err().to_string();
        assert!(why.contains("tokenizer.json"), "{why}");
        ["tokenizer.json", "README.md", "onnx/model_quantized.onnx"]
            .iter()
            .for_each(|name| write(name));
        let packed = read(folder.path()).unwrap();
        let files = artifact::files(&packed).unwrap();
        assert!(files.iter().all(|(name, content)| name.as_bytes() == *content));
        let names: Vec<&str> = files.into_keys().collect();
        assert_eq!(names, [&needed[..], &["tokenizer.json"]].concat());
        let why = read_files(folder.path()).unwrap_err().to_string();
        assert!(why.contains("would be signed as a model"), "{why}");
        assert_eq!(beside(Path::new("models/small/")), Path::new("models/small.sig"));
    }

    #[test]
    fn signing_preserves_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let mode = |name: &str| fs::metadata(at(name)).unwrap().mode() & 0o777;
        fs::write(at("component"), "old").unwrap();
        fs::set_permissions(at("component"), Permissions::from_mode(0o644)).unwrap();
        symlink("component", at("link")).unwrap();

        write(&at("link"), &at("link"), b"new").unwrap();
        assert!(fs::symlink_metadata(at("link")).unwrap().is_symlink());
        assert_eq!((fs::read(at("component")).unwrap(), mode("component")), (b"new".into(), 0o644));

        fs::hard_link(at("component"), at("other")).unwrap();
        write(&at("component"), &at("component"), b"newer").unwrap();
        assert_eq!(fs::read(at("other")).unwrap(), b"newer");

        write(&at("component.sig"), &at("component"), b"signature").unwrap();
        assert_eq!(mode("component.sig"), 0o644);
    }
}
