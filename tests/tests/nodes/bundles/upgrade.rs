//! Wattle itself crosses the gap, and the same stick brings the result back.

use wattle_tests::http::served;
use wattle_tests::manifest::ManifestText;

use super::trips::APP;
use super::{Gap, bundle};
use crate::upgrade::{finished, good_release, release, shows, upgrade};

#[tokio::test]
async fn a_lone_node_upgrades_by_bundle_and_rolls_a_broken_release_back() {
    let gap = Gap::new().await;
    let Gap { office, ship, stick, mesh } = &gap;
    office.apply(&ManifestText::new(APP).write(mesh, "app.toml").await).await.ok();
    gap.trip().await;
    assert_eq!(served(ship.http().await, "any", "/").await.number(), 1);

    for (file, at_ship, at_office) in [
        (good_release(mesh, "9.0.0").await, "1 node runs Wattle 9.0.0", "9.0.0 done"),
        (release(mesh, "9.1.0", "exit 0").await, "9.1.0 failed: it exited", "9.0.0 rolled-back"),
    ] {
        let (code, said) =
            upgrade(office, &file, mesh.key(), "--cell ship --healthy-after 1").await;
        assert!(code == Some(0) && said.contains("the offline site ship upgrades when"), "{said}");
        bundle(office, "pack", stick, &[]).await.ok();
        let sync = ship.command(["bundle".as_ref(), "sync".as_ref(), stick.as_os_str()]);
        let (code, said) = finished(sync).await;
        assert!(code == Some(0) && said.contains(at_ship), "{said}");
        bundle(office, "sync", stick, &[]).await.ok();
        shows(office, &[at_office, "old idle"]).await;
    }
    assert!(office.verb(["upgrade", "status"]).await.ok().contains("9.1.0 failed: it exited"));
    assert_eq!(served(ship.http().await, "any", "/").await.number(), 2);
}
