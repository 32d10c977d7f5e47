//! A copy of the example, which the tests of one run share, since its build takes minutes.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use tokio::sync::{Mutex, MutexGuard};
use wattle_tests::network::Place;
use wattle_tests::paths;

use crate::languages::{path, to_its_end};
use crate::machine::Machine;

/// If this environment variable is set, the copy of an earlier run is used again.
const REUSE: &str = "WATTLE_TEST_REUSE_FACTORY";

/// Held by the test that uses the copy.
static IS_BUILT: Mutex<bool> = Mutex::const_new(false);

pub(super) struct Project {
    folder: PathBuf,
    is_built: MutexGuard<'static, bool>,
}

impl Project {
    /// Waits for its turn, and returns the built copy with the example's own manifest.
    pub(super) async fn set_up() -> Self {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("factory");
        let mut project = Self { folder, is_built: IS_BUILT.lock().await };

        let is_reused = env::var_os(REUSE).is_some() && project.folder.exists();
        if !*project.is_built && !is_reused {
            project.build().await;
            *project.is_built = true;
        }
        project.edit_manifest(&[]);
        project
    }

    /// Writes the example's manifest with these replacements.
    pub(super) fn edit_manifest(&self, edits: &[(&str, &str)]) {
        let mut text =
            fs::read_to_string(paths::in_repository("examples/factory/app.toml")).unwrap();
        for (from, to) in edits {
            assert!(text.contains(from), "there is no `{from}` in\n{text}");
            text = text.replace(from, to);
        }
        fs::write(self.folder.join("app.toml"), text).unwrap();
    }

    /// Runs `wattle deploy` with the node and the keys of `office`.
    pub(super) async fn deploy(&self, office: &Machine) {
        let mut deploy = Command::new(paths::wattle());
        deploy.args(["deploy", "--data"]).arg(office.data());

        let home = PathBuf::from(env::var_os("HOME").unwrap_or_default());
        for (name, usual) in [("CARGO_HOME", ".cargo"), ("RUSTUP_HOME", ".rustup")] {
            deploy.env(name, env::var_os(name).unwrap_or(home.join(usual).into()));
        }
        deploy.env("HOME", &office.admin_home).env_remove("XDG_CONFIG_HOME");
        self.run(deploy).await;
    }

    /// Runs `wattle` in `place`, and returns its output.
    pub(super) async fn wattle_at(&self, place: &Place, args: &[&str]) -> String {
        let mut wattle = place.command(&paths::wattle());
        wattle.args(args);
        self.run(wattle).await
    }

    async fn build(&self) {
        if self.folder.exists() {
            fs::remove_dir_all(&self.folder).unwrap();
        }
        let mut copy = Command::new("cp");
        copy.arg("-R").arg(paths::in_repository("examples/factory")).arg(&self.folder);
        assert!(copy.status().unwrap().success());

        // The last step fetches the crates of unit tests, which later run without a network.
        for line in
            ["wattle add sdk --component line", "./setup", "wattle component build", "cargo fetch"]
        {
            let mut shell = Command::new("sh");
            shell.args(["-c", line]);
            self.run(shell).await;
        }
    }

    async fn run(&self, mut command: Command) -> String {
        let mut folders = vec![paths::wattle().parent().unwrap().to_owned()];
        folders.extend(env::split_paths(&path()));
        command.current_dir(&self.folder).env("PATH", env::join_paths(folders).unwrap());
        // Cargo keeps the compiled dependencies for the next run.
        command.env("CARGO_BUILD_BUILD_DIR", self.folder.with_file_name("projects"));
        to_its_end(command.into()).await
    }
}
