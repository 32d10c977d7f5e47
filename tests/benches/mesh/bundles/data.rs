//! A large, incompressible blob from the ship to the office, beside plain copies of the same bytes.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::Method;
use hyper::body::Frame;
use wattle_tests::requirement::is_there;

use super::gap::{Gap, Leg};
use crate::blobs::ask;
use crate::node::{Node, run, wait};
use crate::places;
use crate::report::{Comparison, Report, Target};
use crate::statistics::rate;

const MIB: u64 = 1 << 20;

const APP: &str = r#"app = "bench"

[component.album]
wasm = "album.wasm"
replicas = "all"
uses = ["photos"]

[[http]]
component = "album"

[provider.photos]
contract = "wasi:blobstore"
"#;

/// The baselines: a name, a program that it needs, and a script that copies `data` to `copy`.
const PEERS: [(&str, &str, &str); 2] = [
    ("`cp`", "cp", "cp --reflink=never data copy"),
    ("`tar` and `zstd`", "zstd", "tar -c data | zstd -T0 > copy"),
];

/// The two ways in which a store crosses the gap: its settings, and the rows of packing, taking and memory.
const WAYS: [(&str, [&str; 3]); 2] = [
    (
        "replicas = \"all\"\nduring_partition = \"each-side\"",
        ["`each-side` blob: pack", "`each-side` blob: take", "`each-side` blob: additional memory"],
    ),
    (
        "per = \"cell\"\noffice_copy = true",
        [
            "`office_copy` blob: pack",
            "`office_copy` blob: take",
            "`office_copy` blob: additional memory",
        ],
    ),
];

/// Measures with `size` MiB.
pub(super) async fn measure(size: u64, report: &mut Report) -> Result<()> {
    let folder = places::on_disk("data")?;
    let data = folder.path().join("data");
    let mut file = File::create(&data)?;
    io::copy(&mut File::open("/dev/urandom")?.take(size * MIB), &mut file)?;
    file.sync_all()?;
    for (settings, [packing, taking, memory]) in WAYS {
        let Leg { bytes, pack, take } = carry(settings, &data).await?;
        ensure!(bytes >= size * MIB, "the bundle has only {bytes} bytes");
        let (peer, theirs) = fastest_peer(folder.path(), size)?;
        for (what, cost) in [(packing, &pack), (taking, &take)] {
            let ours = rate(size, cost.time);
            report.compare(Comparison {
                what,
                ours: format!("{ours:.0} MiB/s for {size} MiB"),
                theirs: format!("{theirs:.0} MiB/s with {peer}"),
                found: Some(ours / theirs),
                // The target is 100 MiB/s.
                target: Target::AtLeast((100.0 / theirs * 1e3).ceil() / 1e3),
            });
        }
        let [packs, takes] = [&pack, &take].map(|cost| {
            format!(
                "{} MiB in the node and {} MiB in the command",
                cost.node >> 10,
                cost.command >> 10
            )
        });
        let found = (pack.node + pack.command).max(take.node + take.command) as f64 / 1024.0;
        report.check(
            memory,
            format!("pack: {packs}; take: {takes}"),
            found,
            Target::Below(64.0, "MiB"),
        );
    }
    Ok(())
}

/// Puts `data` into a store with these `settings` on the ship, carries it to the office, and checks it there.
async fn carry(settings: &str, data: &Path) -> Result<Leg> {
    let gap = Gap::new().await?;
    gap.site.apply(&gap.office, &format!("{APP}{settings}\n"), &["album"])?;
    gap.trip().await?;
    wait("the album", async || put(&gap.ship, io::empty()).await).await?;
    put(&gap.ship, File::open(data)?).await?;
    let gap = gap.restart().await?;
    wait("the album", async || has(&gap.ship, data).await).await?;
    let leg = gap.carry(&gap.ship, &gap.office).await?;
    if settings.contains("office_copy") {
        // No component reads a copy.
        let backup = data.with_file_name("backup");
        let args = ["store", "backup", "bench/photos", &backup.to_string_lossy(), "--cell", "ship"];
        run(&mut gap.site.command(&gap.office, &args))?;
        ensure!(backup.metadata()?.len() > data.metadata()?.len(), "the copy lacks the blob");
        fs::remove_file(&backup)?;
    } else {
        has(&gap.office, data).await?;
    }
    Ok(leg)
}

async fn put(node: &Node, mut data: impl io::Read + Send + 'static) -> Result<()> {
    let parts = std::iter::from_fn(move || {
        let mut part = Vec::new();
        // After an error the blob is short, which `has` reports.
        data.by_ref().take(MIB).read_to_end(&mut part).ok().filter(|length| *length > 0)?;
        Some(Ok::<_, Infallible>(Frame::data(Bytes::from(part))))
    });
    let body = StreamBody::new(futures::stream::iter(parts));
    let status = ask(node.http().await?, Method::PUT, body).await?.status();
    ensure!(status == 201, "the album responded with {status}");
    Ok(())
}

/// Checks that the album on `node` has exactly the bytes of `data`.
async fn has(node: &Node, data: &Path) -> Result<()> {
    let mut body = ask(node.http().await?, Method::GET, String::new()).await?.into_body();
    let mut file = File::open(data)?;
    while let Some(frame) = body.frame().await {
        let found = frame?.into_data().unwrap_or_default();
        let mut expected = vec![0; found.len()];
        file.read_exact(&mut expected)?;
        ensure!(found == expected, "the blob differs");
    }
    ensure!(file.read(&mut [0])? == 0, "the blob is too short");
    Ok(())
}

/// The name and the MiB/s of the fastest baseline, including the sync of its copy.
fn fastest_peer(folder: &Path, size: u64) -> Result<(&'static str, f64)> {
    let mut fastest = ("", 0.0);
    for (name, _, script) in PEERS.into_iter().filter(|(_, program, _)| is_there(program)) {
        let begun = Instant::now();
        run(Command::new("sh")
            .args(["-c", &format!("{script} && sync copy")])
            .current_dir(folder))?;
        let speed = rate(size, begun.elapsed());
        if speed > fastest.1 {
            fastest = (name, speed);
        }
        fs::remove_file(folder.join("copy"))?;
    }
    Ok(fastest)
}
