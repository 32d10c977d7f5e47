//! A TypeScript app with Hono: a route with one query beside workerd, and a login beside the same hash in this program.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use argon2::{Argon2, PasswordVerifier as _};
use wattle_tests::ports;
use wattle_tests::process::Process;

use crate::commands::Options;
use crate::hello::CONNECTIONS;
use crate::load::{self, Exchange, Expected};
use crate::node::{Site, run, wait};
use crate::places;
use crate::report::{Comparison, Report, Target};
use crate::statistics::{Latencies, grouped, median, micros, nanos_since};

/// The rows of this section.
pub(crate) const ROWS: [&str; 2] = ["login", "hono"];

/// The packages from npm. The sources are in the folder beside this file.
const PACKAGES: [&str; 3] = ["hono@5.0.9", "workerd@1.20270101.1", "esbuild@0.28.2"];

const APP: &str = r#"app = "bench"

[component.service]
wasm = "service.wasm"
uses = ["data"]

[provider.data]
contract = "wattle:sql"

[[http]]
component = "service"
"#;

const SET_UP: Exchange =
    Exchange { method: "POST", path: "/set-up", response: Expected::Exactly("ok"), ..load::HELLO };

const ITEM: Exchange = Exchange {
    path: "/items/42",
    response: Expected::Exactly(r#"{"id":42,"name":"item 42","cents":420}"#),
    ..load::HELLO
};

const PASSWORD: &str = "correct horse";

/// Sets the password of `ada`, and returns its hash.
const REGISTER: Exchange = Exchange { path: "/users", ..LOGIN };

const LOGIN: Exchange = Exchange {
    method: "POST",
    path: "/login",
    authorization: Some("Basic YWRhOmNvcnJlY3QgaG9yc2U="),
    response: Expected::Exactly("welcome"),
};

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    if !ROWS.iter().any(|row| options.wants(row)) {
        return Ok(());
    }
    eprintln!("TypeScript");
    let folder = places::on_disk("project")?;
    let project = folder.path().join("bench");
    build(&project)?;

    let site = Site::at(places::on_disk("typescript")?)?;
    // The same code as by default, without the first seconds on that of the baseline compiler.
    let node = site.start_with("a", &["--http", "127.0.0.1:0", "--no-baseline-compiler"]).await?;
    site.sign(&project.join("build/service.wasm"), "service")?;
    site.apply(&node, APP, &[])?;
    let address = node.http().await?;
    set_up(address).await?;

    if options.wants("login") {
        login(options, address, report).await?;
    }
    if options.wants("hono") {
        let (_workerd, peer) = start_workerd(&project).await?;
        route(options, [address, peer], report).await?;
    }
    Ok(())
}

fn build(project: &Path) -> Result<()> {
    let wattle = places::wattle()?;
    run(Command::new(&wattle).args(["new", "--language", "typescript"]).arg(project))?;
    for feature in ["sql", "passwords"] {
        run(Command::new(&wattle).args(["add", feature]).current_dir(project))?;
    }
    run(Command::new("npm").arg("install").args(PACKAGES).current_dir(project))?;

    for source in fs::read_dir(places::root().join("tests/benches/mesh/typescript"))? {
        let source = source?;
        fs::copy(source.path(), project.join("src").join(source.file_name()))?;
    }
    run(Command::new(&wattle).arg("build").arg(project)).map(drop)
}

async fn start_workerd(project: &Path) -> Result<(Process, SocketAddr)> {
    let bundle = ["src/worker.js", "--bundle", "--format=esm", "--outfile=src/bundle.js"];
    let mut esbuild = Command::new(project.join("node_modules/.bin/esbuild"));
    run(esbuild.args(bundle).arg("--external:cloudflare:workers").current_dir(project))?;

    // The program in `.bin` may be a script, whose end would leave the server running.
    let path =
        run(Command::new("node").args(["-p", "require('workerd').default"]).current_dir(project))?;
    let mut workerd = Command::new(path.trim());
    workerd.current_dir(project);
    let address = ports::tcp();
    fs::create_dir(project.join("storage"))?;
    workerd.args(["serve", "src/workerd.capnp", &format!("--socket-addr=http={address}")]);
    let workerd = Process::start(workerd, &project.join("workerd.log"));
    set_up(address).await.map_err(|error| error.context(workerd.log()))?;
    Ok((workerd, address))
}

async fn set_up(server: SocketAddr) -> Result<()> {
    wait("the tables", async || load::put(server, SET_UP, 1, Duration::ZERO).await.map(drop)).await
}

async fn login(options: &Options, server: SocketAddr, report: &mut Report) -> Result<()> {
    let hash = REGISTER.text(server).await?;
    let (rounds, time) = options.pick((6, Duration::from_secs(1)), (1, Duration::from_millis(200)));
    let [mut ours, mut theirs] = [(); 2].map(|()| Latencies::default());
    for _ in 0..rounds {
        let logins = load::put(server, LOGIN, 1, time).await?.times;
        theirs.round(logins.iter().map(|_| verify(&hash)).collect::<Result<_>>()?);
        ours.round(logins);
    }

    let millis = |times: &Latencies| format!("{:.1} ms", times.p50() / 1e6);
    report.compare(Comparison {
        what: "a password login, p50 (the same hash in a native program)",
        ours: millis(&ours),
        theirs: millis(&theirs),
        found: Some(ours.p50() / theirs.p50()),
        target: Target::AtMost(1.5),
    });
    Ok(())
}

/// Verifies the password, and returns the nanoseconds for that.
fn verify(hash: &str) -> Result<u64> {
    let begun = Instant::now();
    let verified = Argon2::default().verify_password(PASSWORD.as_bytes(), hash);
    verified.map_err(|why| anyhow!("the password does not match `{hash}`: {why}"))?;
    Ok(nanos_since(begun))
}

/// The results of one server.
#[derive(Default)]
struct Speed {
    single: Latencies,
    rates: Vec<f64>,
}

/// Measures the route on a node, and on workerd.
async fn route(options: &Options, servers: [SocketAddr; 2], report: &mut Report) -> Result<()> {
    let (rounds, time) = options.pick((5, Duration::from_secs(2)), (1, Duration::from_millis(300)));
    let mut speeds: [Speed; 2] = Default::default();
    for round in 0..=rounds {
        for (server, speed) in servers.into_iter().zip(&mut speeds) {
            let single = load::put(server, ITEM, 1, time).await?;
            let many = load::put(server, ITEM, CONNECTIONS, time).await?;
            if round > 0 {
                speed.single.round(single.times);
                speed.rates.push(many.rate);
            }
        }
    }

    let [ours, theirs] = speeds;
    report.compare(Comparison {
        what: "a Hono route with one query, p50 (workerd)",
        ours: micros(ours.single.p50()),
        theirs: micros(theirs.single.p50()),
        found: Some(ours.single.p50() / theirs.single.p50()),
        target: Target::AtMost(1.0),
    });
    let ours = median(&ours.rates);
    let theirs = median(&theirs.rates);
    report.compare(Comparison {
        what: "a Hono route with one query, 32 connections, requests per second (workerd)",
        ours: grouped(ours),
        theirs: grouped(theirs),
        found: Some(ours / theirs),
        target: Target::AtLeast(1.0),
    });
    Ok(())
}
