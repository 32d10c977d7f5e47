//! The speed and the memory of a copy of a large key-value store to a new replica.

use std::time::Instant;

use anyhow::{Result, ensure};

use super::trio::has_voters;
use super::{NEWS, client, provider};
use crate::commands::Options;
use crate::guest_client::{DATABASE, GUEST};
use crate::idle::status;
use crate::node::{Site, wait};
use crate::places;
use crate::report::{Report, Target};

/// The size of a value, in bytes. With its key and its page's header, it nearly fills 64 KiB.
const VALUE: u32 = 64_000;

/// The data of one call of the guest, in MiB.
const STEP_MIB: u32 = 64;

pub(super) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("a new replica");
    let site = Site::at(places::on_disk("copy")?)?;
    let a = site.start("a", false).await?;
    let manifest = |replicas| {
        let store = provider(
            "store",
            "wasi:keyvalue",
            &format!("replicas = {replicas}\nduring_partition = \"majority\""),
        );
        format!("app = \"bench\"\n{NEWS}{DATABASE}{store}{}", client("a", "a", "store", "database"))
    };
    site.apply(&a, &manifest(1), &[GUEST])?;
    let size = options.pick(1024, STEP_MIB);
    for step in 0..size / STEP_MIB {
        let arguments = format!("\"{step}\", {}, {VALUE}", (STEP_MIB << 20).div_ceil(VALUE));
        let said = a.call("bench/a", "fill", &arguments).await?;
        ensure!(said == "ok", "`fill` gave back {said}");
    }
    let b = site.start("b", false).await?;
    a.sees(1).await?;
    b.sees(1).await?;

    let memory = || anyhow::Ok((status(&a, "RssAnon")?, status(&b, "RssAnon")?));
    let before = memory()?;
    let (mut peak, mut peaks, begun) = (before, Vec::new(), Instant::now());
    site.declare(&a, &manifest(2))?;
    wait("the new replica", async || {
        let now = memory()?;
        peak = (peak.0.max(now.0), peak.1.max(now.1));
        peaks.push(peak.1);
        has_voters(&a, "bench/store", 2).await.map(drop)
    })
    .await?;
    let speed = f64::from(size) / begun.elapsed().as_secs_f64();
    let text = format!("{speed:.0} MiB/s for {size} MiB");
    report.check(
        "a new replica, from `apply` until it votes",
        text,
        speed,
        Target::Above(100.0, "MiB/s"),
    );
    let (sender, receiver) = ((peak.0 - before.0) / 1024, (peak.1 - before.1) / 1024);
    let late = (peak.1 - peaks.get(peaks.len() / 2).unwrap_or(&before.1)) / 1024;
    report.print(
        "additional memory during that copy",
        format!("{sender} MiB on the leader, {receiver} MiB on the new replica ({late} MiB of it in the second half)"),
    );
    Ok(())
}
