//! The time until the replicas of an `each-side` store are equal after a partition.

use std::time::Instant;

use anyhow::{Result, ensure};
use wattle_tests::wire::Wires;

use super::{NEWS, client, provider};
use crate::commands::Options;
use crate::guest_client::{DATABASE, GUEST};
use crate::node::{Node, Site, wait};
use crate::places;
use crate::report::{Report, Target};
use crate::statistics::grouped;

pub(super) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("a merge after a partition");
    let (site, wires) = (Site::at(places::on_disk("merge")?)?, Wires::default());
    let (cut, second, third) = (wires.string().await, wires.string().await, wires.string().await);
    let a = site.start_behind("a", &cut, &[]).await?;
    let (b, c) =
        (site.start_behind("b", &second, &[]).await?, site.start_behind("c", &third, &[]).await?);
    let nodes = [("a", &a), ("b", &b), ("c", &c)];
    let store =
        provider("store", "wasi:keyvalue", "replicas = \"all\"\nduring_partition = \"each-side\"");
    let mut manifest = format!("app = \"bench\"\n{NEWS}{DATABASE}{store}");
    for (name, node) in nodes {
        node.sees(2).await?;
        manifest += &client(name, name, "store", "database");
    }
    site.apply(&a, &manifest, &[GUEST])?;
    wait("the store", async || keys((&a, "a"), "fill", "first", 1).await).await?;
    for (name, node) in nodes {
        wait("the replicas", async || keys((node, name), "check", "first", 1).await).await?;
    }

    wires.cut_off(&cut);
    let count = options.pick(100_000, 2_000);
    tokio::try_join!(
        keys((&a, "a"), "fill", "left", count),
        keys((&b, "b"), "fill", "right", count)
    )?;
    ensure!(keys((&b, "b"), "check", "left", 1).await.is_err(), "the partition leaks");
    wires.heal();
    let begun = Instant::now();
    let has = async |node, prefix| {
        wait("the merge", async || keys(node, "check", prefix, count).await).await
    };
    tokio::try_join!(
        has((&a, "a"), "right"),
        has((&b, "b"), "left"),
        has((&c, "c"), "left"),
        has((&c, "c"), "right")
    )?;
    let seconds = begun.elapsed().as_secs_f64();
    let text = format!("{seconds:.2} s for {} keys on each side", grouped(count.into()));
    report.check(
        "`each-side`: from the heal until all replicas are equal",
        text,
        seconds,
        Target::Below(5.0, "s"),
    );
    Ok(())
}

/// Writes or checks `count` values of 100 bytes at a node, through the component of its name.
async fn keys((node, name): (&Node, &str), function: &str, prefix: &str, count: u32) -> Result<()> {
    let said = node
        .call(&format!("bench/{name}"), function, &format!("\"{prefix}\", {count}, 100"))
        .await?;
    ensure!(said == "ok", "`{function}` gave back {said}");
    Ok(())
}
