//! An app and its update over 64 kbit/s, beside curl on an equal line.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use wattle_tests::http::HttpConnection;
use wattle_tests::network::{Network, Shape};

use super::host::{CALLS, Host, seconds_until};
use crate::commands::Options;
use crate::node::{Site, run};
use crate::places;
use crate::report::{Comparison, Report, Target};
use crate::statistics::{grouped, median};

const KBIT: u32 = 64;

/// The longest wait for an app to arrive.
const TRANSFER_LIMIT: Duration = Duration::from_secs(240);

/// The pause between two calls during a transfer.
const CALL_INTERVAL: Duration = Duration::from_secs(2);

const WEB: &str = r#"app = "web"

[component.hello]
wasm = "hello.wasm"
on = { role = "site" }

[[http]]
component = "hello"
"#;

/// An office, and a site in its cell behind a thin line.
struct Thin {
    office: Host,
    remote: Host,
    site: Site,
    /// The component of the app, not signed.
    component: Vec<u8>,
}

/// The first transfer of the app.
struct Transfer {
    seconds: f64,
    /// The bytes of IP packets that the site has received.
    received: u64,
    /// The size of the component after `zstd`.
    compressed: usize,
    /// The time that curl takes for the compressed component.
    curl_seconds: f64,
    /// The seconds of each call. That of a failed call is infinite.
    calls: Vec<f64>,
}

pub(super) async fn clean_line(options: &Options, report: &mut Report) -> Result<()> {
    let shape = Shape::new(KBIT, 100, 0);
    let mut thin = Thin::start(options).await?;
    let transfer = thin.transfer(shape).await?;
    let ideal = transfer.compressed as f64 * 8.0 / f64::from(KBIT * 1000);
    report.compare(Comparison {
        what: "a 2 MB app over 64 kbit/s, until it serves (its size after `zstd` at that rate)",
        ours: format!("{:.1} s, {} kB on the line", transfer.seconds, transfer.received / 1000),
        theirs: format!(
            "{ideal:.1} s for {} kB; curl takes {:.1} s",
            transfer.compressed / 1000,
            transfer.curl_seconds
        ),
        found: Some(transfer.seconds / ideal),
        target: Target::AtMost(1.2),
    });
    let (slowest, text) = transfer.slowest_call();
    report.check("the slowest call during that transfer", text, slowest, Target::Below(2.0, "s"));

    let (seconds, bytes) = thin.update().await?;
    let text = format!("{} bytes in {seconds:.1} s", grouped(bytes as f64));
    let what = "an update that changes one string of it, all traffic both ways";
    report.check(what, text, bytes as f64 / 1e3, Target::Below(20.0, "kB"));
    Ok(())
}

pub(super) async fn lossy_line(options: &Options, report: &mut Report) -> Result<()> {
    let transfer = Thin::start(options).await?.transfer(Shape::new(KBIT, 600, 2)).await?;
    let Transfer { seconds, curl_seconds, .. } = transfer;
    report.print(
        "the 2 MB app over 64 kbit/s with 600 ms round trip and 2 % loss",
        format!("{seconds:.1} s; curl takes {curl_seconds:.1} s for the compressed file"),
    );
    report.print("the slowest call during that transfer", transfer.slowest_call().1);
    Ok(())
}

impl Thin {
    async fn start(options: &Options) -> Result<Self> {
        let (site, mut network) = (Site::new()?, Network::new());
        let office = Host::first(&site, &mut network, &[]).await?;
        let place = network.place();
        // The small app for the calls arrives before the line gets thin.
        place.line().shape(Shape::new(1000, 100, 0));
        let remote = office.add(&site, "site", place, &["--http", "127.0.0.1:8080"]).await?;
        office.node.sees(1).await?;
        site.apply(&office.node, CALLS, &["relay", "echo"])?;
        remote.node.call_when_ready("calls/relay", "relay", "[7]").await?;
        Ok(Self { office, remote, site, component: padded(options.pick(2_000_000, 400_000))? })
    }

    async fn transfer(&self, shape: Shape) -> Result<Transfer> {
        let line = self.remote.place.line();
        line.shape(shape);
        let file = self.sign()?;
        let compressed = Command::new("zstd").arg("-c").arg(file).output()?.stdout;
        ensure!(!compressed.is_empty(), "zstd failed");
        let size = compressed.len();
        let curl = thread::spawn(move || curl(shape, compressed));
        tokio::time::sleep(Duration::from_secs(10)).await;

        let (before, is_over) = (line.traffic(), Cell::new(false));
        let deploy = async {
            let seconds = self.deploy("hello\n").await;
            is_over.set(true);
            (seconds, (line.traffic() - before).received)
        };
        let ((seconds, received), calls) = tokio::join!(deploy, self.call_until(&is_over));
        let curl_seconds = curl.join().map_err(|_| anyhow!("the download panicked"))??;
        Ok(Transfer { seconds: seconds?, received, compressed: size, curl_seconds, calls })
    }

    /// Changes the response. Returns the seconds until the site serves the new one, and the bytes on its line.
    async fn update(&mut self) -> Result<(f64, u64)> {
        let (old, new) = (b"hello\n", b"howdy\n");
        let at = self.component.windows(old.len()).position(|part| part == old);
        let at = at.context("the guest lacks the string to change")?;
        self.component.splice(at..at + old.len(), *new);
        self.sign()?;
        let before = self.remote.place.line().traffic();
        let seconds = self.deploy("howdy\n").await?;
        // The office hears of it afterwards.
        tokio::time::sleep(Duration::from_secs(2)).await;
        Ok((seconds, (self.remote.place.line().traffic() - before).total()))
    }

    /// Signs the component for the app, and returns the path of the signed file.
    fn sign(&self) -> Result<PathBuf> {
        let unsigned = self.site.signed("unsigned");
        fs::write(&unsigned, &self.component)?;
        self.site.sign(&unsigned, "hello")?;
        Ok(self.site.signed("hello"))
    }

    /// Applies the app at the office, and returns the seconds until the site responds with `expected`.
    async fn deploy(&self, expected: &str) -> Result<f64> {
        let begun = Instant::now();
        self.site.declare(&self.office.node, WEB)?;
        let gateway = self.remote.place.tcp_socket().connect((Ipv4Addr::LOCALHOST, 8080).into());
        let mut gateway = HttpConnection::over(gateway.await?).await;
        seconds_until(TRANSFER_LIMIT, async || {
            let answer = gateway.get("web", "/").await;
            ensure!(answer.text == expected, "the site responds with {answer:?}");
            Ok(())
        })
        .await?;
        Ok(begun.elapsed().as_secs_f64())
    }

    /// Calls the office from the site, and returns the seconds of each call.
    async fn call_until(&self, is_over: &Cell<bool>) -> Vec<f64> {
        let mut calls = Vec::new();
        while !is_over.get() {
            let begun = Instant::now();
            let result = self.remote.node.call("calls/relay", "relay", "[7]").await;
            calls.push(result.map_or(f64::INFINITY, |_| begun.elapsed().as_secs_f64()));
            tokio::time::sleep(CALL_INTERVAL).await;
        }
        calls
    }
}

impl Transfer {
    /// The seconds of the slowest call, and a description of all calls.
    fn slowest_call(&self) -> (f64, String) {
        let slowest = self.calls.iter().copied().fold(0.0, f64::max);
        let (count, median) = (self.calls.len(), median(&self.calls));
        let text = match self.calls.iter().filter(|seconds| seconds.is_infinite()).count() {
            0 => format!("{slowest:.2} s; the median of {count} is {median:.2} s"),
            failed => format!("{failed} of {count} calls failed"),
        };
        (slowest, text)
    }
}

/// The guest `hello` with `size` bytes. A custom section holds machine code, which compresses like WebAssembly.
fn padded(size: usize) -> Result<Vec<u8>> {
    let mut component = places::guest("hello")?;
    let mut section = vec![0; size - component.len()];
    let mut program = File::open(places::wattle()?)?;
    program.seek(SeekFrom::Start(program.metadata()?.len() / 3))?;
    program.read_exact(&mut section)?;
    // The section's id, its size in LEB128, and its name.
    section.splice(..2, *b"\x01p");
    let digit = |shift: u32| (section.len() >> shift & 0x7f) as u8;
    component.extend([0, digit(0) | 0x80, digit(7) | 0x80, digit(14) | 0x80, digit(21)]);
    component.extend(section);
    Ok(component)
}

/// The seconds in which curl downloads `file` over a line with `shape`.
fn curl(shape: Shape, file: Vec<u8>) -> Result<f64> {
    let mut network = Network::new();
    let (server, client) = (network.place(), network.place());
    client.line().shape(shape);
    let listener = server.enter(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80)))?;
    thread::spawn(move || {
        let (mut stream, _) = listener.accept()?;
        ensure!(stream.read(&mut [0; 1024])? > 0, "there is no request");
        let head = format!("HTTP/1.0 200 OK\r\ncontent-length: {}\r\n\r\n", file.len());
        Ok(stream.write_all(&[head.into_bytes(), file].concat())?)
    });
    let mut curl = client.command(Path::new("curl"));
    curl.args(["-sS", "--noproxy", "*", "-o", "/dev/null", "-w", "%{time_total}", "--max-time"]);
    curl.arg(TRANSFER_LIMIT.as_secs().to_string()).arg(server.address().to_string());
    Ok(run(curl.env("LC_ALL", "C"))?.parse()?)
}
