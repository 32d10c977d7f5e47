//! The HTTPS certificate of a site without a line.

use std::process::Command;

use wattle_tests::wait::{PATIENCE, eventually};
use wattle_tests::{TestMesh, ports, requirement};

use super::Gap;
use crate::site_address::{echoes, make_root, named_app};

#[tokio::test]
async fn a_ship_gets_its_certificate_by_stick() {
    if !requirement::programs("a certificate by stick", &["curl"]) {
        return;
    }
    let gap = Gap::start(TestMesh::new().await, |up| up).await;
    let (root, port) = (make_root(&gap.mesh, &gap.office).await, ports::tcp().port());
    let manifest = named_app("ship", port).write(&gap.mesh, "app.toml").await;
    let words = ["apply".as_ref(), "--wait".as_ref(), "0".as_ref(), manifest.as_os_str()];
    gap.office.verb(words).await.ok();

    // The first trip tells the office of the ship's machine.
    gap.trip().await;
    gap.office.has_logged("issued the site's HTTPS certificate").await;
    gap.trip().await;
    eventually("the ship serves its name", PATIENCE, async || {
        echoes(Command::new("curl"), &root, ("ship.shops.internal", "127.0.0.1", port)).await
    })
    .await;
}
