//! A project with an instant build, which patches a word into an existing component.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::paths;
use crate::process::Process;
use crate::wait::{PATIENCE, eventually};

/// The unpatched guest's response.
const WORD: &[u8] = b"hello\n";

/// A folder with a manifest and the source of one component, which answers HTTP with a word.
#[derive(Debug)]
pub struct TestProject {
    folder: TempDir,
}

impl TestProject {
    /// A project whose component answers with `word`, of five letters.
    pub fn new(word: &str) -> Self {
        let folder = tempfile::Builder::new().prefix("wattle-").tempdir();
        let project = Self { folder: folder.expect("there is a folder for temporary files") };
        fs::create_dir(project.folder().join("src")).unwrap();
        fs::create_dir(project.folder().join("tmp")).unwrap();
        project.write(
            "app.toml",
            "app = \"hello\"\n\n[component.hello]\nwasm = \"hello.wasm\"\nsource = \"src\"\n\
             build = \"cp component ../hello.wasm\"\non = { role = \"compute\" }\n\n\
             [[http]]\ncomponent = \"hello\"\n",
        );
        project.edit(word);
        project
    }

    /// Its folder.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Replaces one of its files with a new one, as editors do.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let (path, aside) = (self.folder().join(name), self.folder().join(format!("{name}~")));
        fs::write(&aside, content).unwrap();
        fs::rename(aside, path).unwrap();
    }

    /// Lets the component answer with another word of five letters.
    pub fn edit(&self, word: &str) {
        let mut component = fs::read(paths::guest("hello")).unwrap();
        let at = component.windows(WORD.len()).position(|part| part == WORD);
        let at = at.expect("the guest has its answer in it");
        component[at..at + word.len()].copy_from_slice(word.as_bytes());
        self.write("src/component", component);
    }

    /// Lets builds fail until the next edit.
    pub fn break_build(&self) {
        fs::remove_file(self.folder().join("src/component")).unwrap();
    }

    /// Starts `wattle dev` in it.
    pub fn dev(&self) -> Dev {
        // Redirect its standard output to standard error.
        let mut command = Command::new("sh");
        command.args(["-c", "exec \"$0\" dev --http \"$1\" >&2"]).arg(paths::wattle());
        // Parallel tests would race for the default port.
        command.arg(crate::ports::tcp().to_string());
        command.current_dir(self.folder()).env("TMPDIR", self.temporary());
        command.env_remove("WATTLE_LOG").env_remove("WATTLE_DATA");
        // The tests' build settings must not affect a user's project.
        for name in ["RUSTC_WORKSPACE_WRAPPER", "CLIPPY_ARGS", "CARGO_TARGET_DIR", "RUSTFLAGS"] {
            command.env_remove(name);
        }
        Dev { process: Process::start(command, &self.folder().join("dev.log")) }
    }

    /// The temporary folder of `wattle dev`.
    pub fn temporary(&self) -> std::path::PathBuf {
        self.folder().join("tmp")
    }
}

/// Copies the example `retail` to `to`, with the components that `cargo xtask guests` has built and without sources.
pub fn copy_retail(to: &Path) {
    let mut copy = Command::new("cp");
    assert!(
        copy.arg("-R")
            .arg(paths::in_repository("examples/retail"))
            .arg(to)
            .status()
            .unwrap()
            .success()
    );
    fs::create_dir_all(to.join("build")).unwrap();
    let mut manifest = fs::read_to_string(to.join("app.toml")).unwrap();
    for name in ["till", "office"] {
        let file = format!("build/{name}.wasm");
        fs::copy(paths::guest(&format!("retail_{name}")), to.join(&file)).unwrap();
        manifest = manifest.replace(&format!("source = \"{name}\""), &format!("wasm = \"{file}\""));
    }
    fs::write(to.join("app.toml"), manifest).unwrap();
}

/// A running `wattle dev`.
#[derive(Debug)]
pub struct Dev {
    /// Its process.
    pub process: Process,
}

impl Dev {
    /// Waits until its output contains `part`.
    pub async fn says(&self, part: &str) -> String {
        eventually(&format!("`wattle dev` says `{part}`"), PATIENCE, async || {
            let said = self.process.log();
            if said.contains(part) { Ok(said) } else { Err(said) }
        })
        .await
    }

    /// Waits until the app is served, and returns its address.
    pub async fn address(&self) -> SocketAddr {
        let said = self.says("answers at http://").await;
        let (_, url) = said.split_once("answers at http://").unwrap();
        url.split('/').next().unwrap().parse().unwrap()
    }
}
