//! The time from `wattle apply` to the first response of a JavaScript app, and of its next version.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::commands::Options;
use crate::load::{self, Exchange, Expected};
use crate::node::{Site, run, wait};
use crate::places;
use crate::report::{Comparison, Report, Target};
use crate::statistics::median;

const APP: &str = r#"app = "bench"

[component.service]
wasm = "service.wasm"

[[http]]
component = "service"
"#;

/// Each version's row, its response, and its target.
const VERSIONS: [(&str, &str, Target); 2] = [
    (
        "a new JavaScript app, from `apply` to its first response",
        "Hello, world!\n",
        Target::Below(5.0, "s"),
    ),
    ("its next version", "Good day, world!\n", Target::Below(2.0, "s")),
];

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("JavaScript");
    let folder = tempfile::tempdir()?;
    let files = match build(folder.path()) {
        Ok(files) => files,
        Err(error) => {
            eprintln!("  {error:#}");
            for (what, _, target) in VERSIONS {
                report.compare(Comparison::missing(
                    what,
                    target,
                    "the template can't be built here",
                ));
            }
            return Ok(());
        }
    };
    let mut seconds = [const { Vec::new() }; 2];
    for _ in 0..options.pick(3, 1) {
        let site = Site::new()?;
        let node = site.start("a", true).await?;
        let gateway = node.http().await?;
        for ((file, (_, greeting, _)), seconds) in files.iter().zip(VERSIONS).zip(&mut seconds) {
            site.sign(file, "service")?;
            let begun = Instant::now();
            site.declare(&node, APP)?;
            let exchange = Exchange { response: Expected::Exactly(greeting), ..load::HELLO };
            wait("the app", async || {
                load::put(gateway, exchange, 1, Duration::ZERO).await.map(drop)
            })
            .await?;
            seconds.push(begun.elapsed().as_secs_f64());
        }
    }
    for ((what, _, target), seconds) in VERSIONS.into_iter().zip(seconds) {
        let seconds = median(&seconds);
        report.check(what, format!("{seconds:.1} s"), seconds, target);
    }
    Ok(())
}

/// Builds the template, and a version of it with another greeting.
fn build(folder: &Path) -> Result<[PathBuf; 2]> {
    let (wattle, project) = (places::wattle()?, folder.join("bench"));
    run(Command::new(&wattle).args(["new", "--language", "javascript"]).arg(&project))?;
    let (source, files) =
        (project.join("src/greeting.js"), ["1.wasm", "2.wasm"].map(|name| folder.join(name)));
    for file in &files {
        run(Command::new(&wattle).arg("build").arg(&project))?;
        fs::copy(project.join("build/service.wasm"), file)?;
        fs::write(&source, fs::read_to_string(&source)?.replace("Hello", "Good day"))?;
    }
    Ok(files)
}
