//! The memory of a node with a thousand small apps, each of which has answered one request.

use std::time::Duration;

use anyhow::Result;
use wattle_tests::http::served;

use crate::commands::Options;
use crate::idle::resident_mib;
use crate::node::Site;
use crate::report::{Report, Target};

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("idle apps");
    let site = Site::new()?;
    let node = site.start("a", true).await?;
    let (gateway, count) = (node.http().await?, options.pick(1000, 100));
    let empty = resident_mib(&node)?;
    for number in 0..count {
        site.sign_version("hello", number)?;
        site.declare(&node, &manifest(number))?;
    }
    for number in 0..count {
        served(gateway, &format!("app-{number}"), "/").await;
    }
    tokio::time::sleep(options.pick(Duration::from_secs(15), Duration::from_secs(3))).await;
    let all = resident_mib(&node)?;
    let each = (all - empty) * 1024.0 / f64::from(count);
    report.check(
        "a node with small idle apps, each from a file of its own",
        format!("{all:.0} MiB resident with {count} apps, {each:.0} KiB for each"),
        all,
        Target::Below(300.0, "MiB"),
    );
    Ok(())
}

fn manifest(number: u32) -> String {
    format!(
        r#"app = "app-{number}"

[component.hello]
wasm = "hello.wasm"

[[http]]
component = "hello"
host = "app-{number}"
"#
    )
}
