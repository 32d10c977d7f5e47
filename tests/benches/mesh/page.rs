//! The dashboard (`wattle ui`): the time until it shows the mesh, and its idle traffic.

use anyhow::{Context as _, Result};
use wattle_tests::browser::{self, Browser};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::is_there;
use wattle_tests::ui::Ui;
use wattle_tests::wait::PATIENCE;
use wattle_tests::{TestMesh, Up};

use crate::commands::Options;
use crate::report::Report;
use crate::statistics::median;

/// The milliseconds until the largest text was painted, which is the sentence about the mesh.
const PAINTED: &str = "new Promise((done) => requestAnimationFrame(() => setTimeout(() =>
    new PerformanceObserver((list) => done(list.getEntries().at(-1).startTime))
        .observe({ type: 'largest-contentful-paint', buffered: true }), 200)))";

/// The bytes received per second, after the first line.
const SENT: &str = "(async () => {
    const { follow } = await import('./api.js');
    let bytes;
    const count = (change) => { bytes = bytes === undefined ? 0 : bytes + JSON.stringify(change).length + 1; };
    await follow('summary', AbortSignal.timeout(10_000), count).catch(() => {});
    return bytes / 10;
})()";

/// The 99th percentile of the frame time over five seconds, in milliseconds.
const FRAME: &str = "(async () => {
    const times = [];
    const frame = () => new Promise(requestAnimationFrame);
    for (let last = await frame(), end = last + 5000; last < end; last += times.at(-1)) times.push(await frame() - last);
    return times.sort((one, other) => one - other)[Math.floor(times.length * 0.99)];
})()";

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("the dashboard");
    if !is_there(browser::PROGRAM) {
        report.print("the dashboard", "not measured: this machine has no chromium");
        return Ok(());
    }
    let mesh = TestMesh::new().await;
    let [a, b, c] = Up::start_all(["a", "b", "c"].map(|name| mesh.node(name))).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    a.apply(&ManifestText::of_example("counter").write(&mesh, "app.toml").await).await.ok();
    let (mut ui, mut painted) = (Ui::start(&a), Vec::new());
    let rounds = options.pick(5, 1);
    for round in 1..=rounds {
        let mut browser = Browser::start().await;
        browser.open(&ui.link().await).await;
        browser.shows("document.querySelectorAll('.map .node').length", 3).await;
        painted.push(browser.value(PAINTED).await.as_f64().context("nothing was painted")?);
        if round == rounds {
            let sent = browser.value(SENT).await.as_f64().context("nothing was sent")?;
            report
                .print("the dashboard of three nodes at rest", format!("{sent:.0} bytes a second"));
            browser.pretend_many_nodes().await;
            let frame = browser.value(FRAME).await.as_f64().context("there was no frame")?;
            let what = "the dashboard of 200 nodes and 1,000 components, from frame to frame";
            report.print(what, format!("p99 {frame:.0} ms"));

            browser.pretend_many_sites().await;
            let shown = browser.value(PAINTED).await.as_f64().context("nothing was painted")?;
            let what = "the browser's part in showing 1,000 sites";
            report.print(what, format!("{shown:.0} ms"));
        }
        browser.close().await;
    }
    report.print(
        "the dashboard in a new browser, until it shows the mesh",
        format!("{:.0} ms", median(&painted)),
    );
    ui.stop().await;
    Ok(())
}
