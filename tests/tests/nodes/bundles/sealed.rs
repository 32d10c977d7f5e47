//! A hardened office keeps the earlier states of a site's store, whatever that site sends later.

use std::fs;

use wattle_tests::TestMesh;
use wattle_tests::clock::Clock;
use wattle_tests::manifest::ManifestText;

use super::{Gap, node_of};
use crate::followers::{CHAIN, CREATE, SHOP, now, sales_at, sell, until_ok};

#[tokio::test]
async fn a_site_that_backdates_a_change_alters_neither_its_history_nor_its_earlier_copy() {
    if !Clock::is_available(
        "a_site_that_backdates_a_change_alters_neither_its_history_nor_its_earlier_copy",
    ) {
        return;
    }

    let mesh = TestMesh::new().await;
    let clock = Clock::new(mesh.folder(), "ship");
    let office = node_of(&mesh, "hq", "office").start().await;
    let invite = mesh.invite(["--labels", "cell=ship,role=till"]).await;
    let ship = node_of(&mesh, "ship", "ship").invited(&invite.token).clock(&clock).start().await;
    let admin = mesh.admin(&office).await;
    for node in [&office, &ship] {
        fs::copy(&admin, node.data().join("operator.key")).unwrap();
    }
    office.verb(["mesh", "harden", "--yes"]).await.ok();
    office.verb(["bundle", "offline", "ship"]).await.ok();
    let stick = mesh.folder().join("stick");
    fs::create_dir(&stick).unwrap();
    let gap = Gap { office, ship, stick, mesh };
    gap.trip().await;

    let app = ManifestText::new(CHAIN).and("office_copy = true");
    gap.office.apply(&app.write(&gap.mesh, "app.toml").await).await.ok();
    gap.trip().await;
    until_ok(&gap.ship, &["sql", SHOP, CREATE]).await;
    gap.trip().await;
    sell(&gap.ship, 1, 10).await;
    let sold = now().await;
    gap.trip().await;

    // The store's clock passes the time of the sale once more, now without it.
    clock.set_offset(-60);
    until_ok(&gap.ship, &["sql", SHOP, "DELETE FROM sales"]).await;
    clock.set_offset(0);
    sell(&gap.ship, 2, 10).await;
    let later = now().await;
    gap.trip().await;
    for (time, sales) in [(sold, "1"), (later, "2")] {
        assert_eq!(sales_at(&gap.office, &time).await.ok().lines().last(), Some(sales));
    }

    let copies = fs::read_dir(gap.office.data().join("bundles/store-copies/chain")).unwrap();
    let files = copies.flat_map(|copy| fs::read_dir(copy.unwrap().path()).unwrap()).flatten();
    assert_eq!(
        files.filter(|file| file.file_name().to_string_lossy().starts_with("daily-")).count(),
        1
    );
}
