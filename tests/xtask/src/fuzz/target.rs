//! Finds the fuzz targets.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};

use super::corpus;
use crate::command;
use crate::paths;

/// A fuzz target.
pub(crate) struct Target {
    pub(crate) name: String,
    /// The feature of the fuzz package that enables the code under test.
    pub(crate) feature: Option<String>,
}

/// The locations of a target's inputs.
pub(crate) struct Folders {
    /// The unpacked inputs of its archive.
    pub(crate) corpus: PathBuf,
    /// Inputs that were found on this machine.
    pub(crate) found: PathBuf,
    /// Inputs that caused a failure.
    pub(crate) artifacts: PathBuf,
    /// The dictionary of its input format, which may not exist.
    pub(crate) dictionary: PathBuf,
}

/// The targets with these names, or all.
pub(crate) fn chosen(names: &[String]) -> Result<Vec<Target>> {
    let folder = paths::fuzz().join("fuzz_targets");
    let mut all = Vec::new();
    let files = fs::read_dir(&folder);
    for file in files.with_context(|| format!("listing the targets in {}", folder.display()))? {
        all.extend(read(&file?.path())?);
    }
    all.sort_by(|one, other| one.name.cmp(&other.name));
    if let Some(unknown) = names.iter().find(|name| !all.iter().any(|one| one.name == **name)) {
        let all: Vec<String> = all.into_iter().map(|target| target.name).collect();
        bail!("unknown fuzz target `{unknown}`; the targets are {}", all.join(", "));
    }
    all.retain(|target| names.is_empty() || names.contains(&target.name));
    Ok(all)
}

/// Reads a target. Its source names its feature: `wattle_fuzz::mesh::gossip::holds` needs `mesh`.
fn read(file: &Path) -> Result<Option<Target>> {
    let Some(name) = file.file_stem().filter(|_| file.extension().is_some_and(|e| e == "rs"))
    else {
        return Ok(None);
    };
    let text = fs::read_to_string(file)?;
    let part = text.split("wattle_fuzz::").nth(1).and_then(|rest| rest.split("::").next());
    let part = part.with_context(|| format!("{} does not call `wattle_fuzz`", file.display()))?;
    let feature = (part != "contracts").then(|| part.to_owned());
    Ok(Some(Target { name: name.to_string_lossy().into_owned(), feature }))
}

impl Target {
    /// The path of the binary from `cargo fuzz build`.
    pub(crate) fn binary(&self) -> Result<PathBuf> {
        let version =
            command::ask(Command::new("rustc").arg("-vV")).context("failed to run rustc")?;
        let host = version.lines().find_map(|line| line.strip_prefix("host: "));
        let host = host.context("`rustc -vV` did not print a host target")?;
        Ok(paths::fuzz().join("target").join(host).join("release").join(&self.name))
    }

    /// The archive of its inputs in the repository.
    pub(crate) fn archive(&self) -> PathBuf {
        corpus::path(&paths::fuzz().join("corpus"), &self.name)
    }

    /// Returns its folders, and creates the missing ones.
    pub(crate) fn folders(&self) -> Result<Folders> {
        let fuzz = paths::fuzz();
        let folders = Folders {
            corpus: fuzz.join("target/corpus").join(&self.name),
            found: fuzz.join("target/found").join(&self.name),
            artifacts: fuzz.join("artifacts").join(&self.name),
            dictionary: fuzz.join("dictionaries").join(format!("{}.dict", self.name)),
        };
        for folder in [&folders.corpus, &folders.found, &folders.artifacts] {
            fs::create_dir_all(folder).with_context(|| format!("creating {}", folder.display()))?;
        }
        Ok(folders)
    }

    /// The command that replays one input.
    pub(crate) fn replay(&self, input: &Path) -> String {
        let fuzz = format!("{}/", paths::fuzz().display());
        let input = input.display().to_string().replace(&fuzz, "");
        let feature = self.feature.as_ref().map(|feature| format!(" --features {feature}"));
        let name = &self.name;
        format!(
            "    RUSTC_BOOTSTRAP=1 cargo fuzz run --sanitizer none{} {name} {input}",
            feature.unwrap_or_default()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fuzz targets are compiled only for fuzzing, so this checks that the modules that they call still exist.
    #[test]
    fn every_fuzz_target_calls_an_existing_module() {
        for target in chosen(&[]).unwrap() {
            let text = paths::fuzz().join("fuzz_targets").join(format!("{}.rs", target.name));
            let text = fs::read_to_string(text).unwrap();
            let (called, _) = text.split_once("::holds").unwrap();
            let module = called.split("wattle_fuzz::").nth(1).unwrap().replace("::", "/");
            let file = paths::fuzz().join("src").join(format!("{module}.rs"));
            assert!(file.is_file(), "{}: {} is missing", target.name, file.display());
        }
    }
}
