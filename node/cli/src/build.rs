//! `wattle component build`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use tokio::sync::oneshot;
use wattle_project::{BuildError, BuildLine, Built, Part, Project};

use super::output::print;

/// Build the components of a project.
#[derive(Args)]
pub(super) struct Build {
    /// The project, or a folder in it.
    #[arg(value_name = "FOLDER", default_value = ".")]
    folder: PathBuf,
}

impl Build {
    pub(super) fn run(self) -> Result<()> {
        let project = Project::find(&self.folder)?;
        if project.parts.is_empty() {
            bail!(
                "{} names no source. Set its path, relative to the manifest: [component.NAME] \
                 source = \".\"",
                project.manifest.display()
            );
        }
        let here = std::env::current_dir().unwrap_or_default();
        for part in &project.parts {
            let built = part.build(&mut |line| show(part, line))?;
            let size =
                std::fs::metadata(&built.wasm).context("can't read the built component")?.len();
            let shown = built.wasm.strip_prefix(&here).unwrap_or(Path::new(&built.wasm));
            let news = if built.changed { "" } else { ", unchanged" };
            print(&format!("{} ({} KiB{news})\n", shown.display(), size.div_ceil(1024)))?;
        }
        Ok(())
    }
}

/// Builds a component. The caller may drop the future meanwhile.
pub(super) async fn build(part: &Part) -> Result<Result<Built, BuildError>> {
    let part = part.clone();
    on_thread(move || part.build(&mut |line| show(&part, line))).await
}

/// Runs a blocking step of a build. The caller may drop the future meanwhile.
pub(super) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let (done, outcome) = oneshot::channel();
    // Not a thread of the runtime, for which the process would wait on exit.
    std::thread::Builder::new().name("build".into()).spawn(move || _ = done.send(work()))?;
    outcome.await.context("the build was aborted")
}

/// Prints the toolchain's output to standard error, because a build may take minutes.
fn show(part: &Part, line: BuildLine) {
    match line {
        BuildLine::Command(command) => eprintln!("building {}: {command}", part.component),
        BuildLine::Output(line) => eprintln!("{line}"),
    }
}
