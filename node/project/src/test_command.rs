//! Finds and runs the commands that test a project.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::{env, fmt, fs, io};

use serde_json::Value;

use crate::process::{self, RunningCommand};
use crate::{Language, Part, Project};

/// A part of the placeholder that `npm init` writes as the script `test`.
const NO_NPM_TEST: &str = "no test specified";

/// A command that runs tests, or prepares them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TestCommand {
    /// The folder in which it runs.
    pub folder: PathBuf,
    program: OsString,
    arguments: Vec<OsString>,
}

impl TestCommand {
    /// A command that runs in `folder`.
    pub fn new<T: Into<OsString>>(
        folder: &Path,
        program: T,
        arguments: impl IntoIterator<Item = T>,
    ) -> Self {
        let arguments = arguments.into_iter().map(Into::into).collect();
        Self { folder: folder.into(), program: program.into(), arguments }
    }

    /// The usual commands of all source folders that have tests. Call it after the build, which installs packages.
    pub fn of(project: &Project) -> Vec<Self> {
        let mut commands = Vec::new();
        for command in project.parts.iter().flat_map(|part| Self::usual(part, project.folder())) {
            if !commands.contains(&command) {
                commands.push(command);
            }
        }
        commands
    }

    /// Runs it with this process's output and `programs` first in its `PATH`, and stops what it leaves running.
    pub fn run(&self, programs: &Path, configure: &dyn Fn(&mut Command)) -> io::Result<ExitStatus> {
        let usual = process::path(&self.folder);
        let path = std::iter::once(programs.into()).chain(env::split_paths(&usual));
        let mut command = self.command();
        command.env("PATH", env::join_paths(path).map_err(io::Error::other)?).process_group(0);
        configure(&mut command);
        let (mut child, running) = RunningCommand::spawn(&mut command)?;
        let status = child.wait();
        running.stop_group();
        status
    }

    fn command(&self) -> Command {
        let mut command = process::command(&self.folder, &self.program);
        command.args(&self.arguments);
        command
    }

    fn usual(part: &Part, root: &Path) -> Vec<Self> {
        let folder = part.folder.as_path();
        let own = match part.language {
            Language::Rust => vec![Self::new(folder, "cargo", ["test"])],
            // A result from Go's cache would reach no component.
            Language::Go => vec![Self::new(folder, "go", ["test", "-count=1", "./..."])],
            Language::Python => Self::unittest(folder),
            Language::TypeScript | Language::JavaScript | Language::AssemblyScript => {
                Self::npm(if folder.join("package.json").is_file() { folder } else { root })
            }
            Language::C | Language::Other => Vec::new(),
        };
        let makefile = fs::read_to_string(folder.join("Makefile")).unwrap_or_default();
        let is_target = |line: &str| line.split_once(':').is_some_and(|(name, _)| name == "test");
        if own.is_empty() && makefile.lines().any(is_target) {
            return vec![Self::new(folder, "make", ["test"])];
        }
        own
    }

    /// From Python 3.12, `unittest` fails if it finds no test. It searches only those subfolders that are packages.
    fn unittest(folder: &Path) -> Vec<Self> {
        let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
        let has_tests = |folder: &Path| {
            let mut names = entries(folder).filter_map(|one| one.file_name().into_string().ok());
            names.any(|name| name.starts_with("test") && name.ends_with(".py"))
        };
        let is_package = |folder: &Path| folder.join("__init__.py").is_file();
        let walk = walkdir::WalkDir::new(folder).into_iter();
        let mut searched = walk.filter_entry(|one| one.depth() == 0 || is_package(one.path()));

        let mut commands = Vec::new();
        if searched.any(|one| one.is_ok_and(|one| has_tests(one.path()))) {
            commands.push(Self::new(folder, "python3", ["-m", "unittest"]));
        }
        if has_tests(&folder.join("tests")) && !is_package(&folder.join("tests")) {
            commands.push(Self::new(folder, "python3", ["-m", "unittest", "discover", "tests"]));
        }
        commands
    }

    /// A build installs packages only if it lacks its own tools, and the tests may need more.
    fn npm(folder: &Path) -> Vec<Self> {
        let text = fs::read(folder.join("package.json")).unwrap_or_default();
        let package: Value = serde_json::from_slice(&text).unwrap_or_default();
        let script = package.pointer("/scripts/test").and_then(Value::as_str);
        if script.is_none_or(|script| script.contains(NO_NPM_TEST)) {
            return Vec::new();
        }
        let tables = ["dependencies", "devDependencies"].into_iter();
        let mut needed = tables.filter_map(|table| package.get(table)?.as_object()).flatten();
        let is_installed =
            |name| folder.ancestors().any(|above| above.join("node_modules").join(name).exists());

        let mut commands = Vec::new();
        if !needed.all(|(name, _)| is_installed(name)) {
            commands.push(Self::new(folder, "npm", ["install", "--no-fund", "--no-audit"]));
        }
        commands.push(Self::new(folder, "npm", ["test"]));
        commands
    }
}

impl fmt::Display for TestCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&process::typed(&self.command()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Template, create};

    fn commands(folder: &Path) -> Vec<String> {
        let project = Project::find(folder).unwrap();
        let shown = |command: TestCommand| {
            let folder = command.folder.strip_prefix(project.folder()).unwrap();
            format!("{}: {command}", folder.display())
        };
        TestCommand::of(&project).into_iter().map(shown).collect()
    }

    #[test]
    fn each_source_folder_with_tests_has_the_command_of_its_language() {
        for (language, expected) in [
            (Language::Rust, &["greeter: cargo test", "web: cargo test"][..]),
            (Language::Go, &["greeter: go test -count=1 ./...", "web: go test -count=1 ./..."]),
            (Language::C, &["greeter: make test", "web: make test"]),
            (Language::AssemblyScript, &[": npm install --no-fund --no-audit", ": npm test"]),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let made = create(&folder.path().join("hello"), Template::Calls, language).unwrap();
            assert_eq!(commands(&made.folder), expected);
        }
    }

    #[test]
    fn unittest_runs_only_where_it_finds_tests() {
        let folder = tempfile::tempdir().unwrap();
        let made = create(&folder.path().join("hello"), Template::Messages, Language::Python);
        let root = made.unwrap().folder;
        assert_eq!(commands(&root), [": python3 -m unittest"]);
        fs::remove_file(root.join("test_handler.py")).unwrap();
        fs::create_dir(root.join("tests")).unwrap();
        fs::rename(root.join("test_note.py"), root.join("tests/test_note.py")).unwrap();
        assert_eq!(commands(&root), [": python3 -m unittest discover tests"]);
        fs::write(root.join("tests/__init__.py"), "").unwrap();
        assert_eq!(commands(&root), [": python3 -m unittest"]);
        fs::remove_file(root.join("tests/test_note.py")).unwrap();
        assert_eq!(commands(&root), [""; 0]);
    }
}
