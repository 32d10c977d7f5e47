//! The catalogue goes to the ship, and the ship's history to the office.

use wattle_tests::manifest::ManifestText;

use super::{Gap, bundle, count};
use crate::followers::copies::{CATALOGUE, COPIED, FILL, reads};
use crate::followers::{CHAIN, CREATE, SHOP, now, sales_at, sell, until_ok};

#[tokio::test]
async fn copies_and_histories_cross_the_gap_despite_lost_and_repeated_bundles() {
    let gap = Gap::new().await;
    let Gap { office, ship, stick, mesh } = &gap;
    let manifest = format!("{CHAIN}{COPIED}").replace("role = \"till\"", "cell = \"ship\"");
    office.apply(&ManifestText::new(manifest).write(mesh, "app.toml").await).await.ok();
    until_ok(office, &["sql", CATALOGUE, FILL]).await;
    gap.trip().await;
    reads(ship, 100).await;

    // The office's answers get lost, so the ship does not learn what has arrived.
    until_ok(ship, &["sql", SHOP, CREATE]).await;
    let mut times = Vec::new();
    for id in 1..=3 {
        times.push(now().await);
        sell(ship, id, 10).await;
        bundle(ship, "pack", stick, &[]).await.ok();
        let carried = gap.copy_of_stick(&format!("carried-{id}"));
        bundle(office, "sync", &carried, &[]).await.ok();
    }
    assert_eq!(sales_at(office, &times[1]).await.ok(), "ids\n1\n");
    assert_eq!(sales_at(office, &times[2]).await.ok(), "ids\n1_2\n");
    let at_sea = now().await;
    assert!(sales_at(office, &at_sea).await.refused().contains("the history ends at"));

    ship.verb(["sql", SHOP, "DELETE FROM sales"]).await.ok();
    for cents in [110, 120] {
        office.verb(["sql", CATALOGUE, &format!("UPDATE goods SET cents = {cents}")]).await.ok();
        bundle(office, "pack", stick, &[]).await.ok();
        bundle(ship, "sync", stick, &[]).await.ok();
        reads(ship, cents).await;
    }
    bundle(office, "sync", stick, &[]).await.ok();
    assert_eq!(sales_at(office, &at_sea).await.ok(), "ids\n1_2_3\n");

    let (at_ship, at_office) = gap.trip().await;
    assert_eq!([&at_ship, &at_office].map(|one| count(&one["packed"][0], "segments")), [0, 0]);
    assert!(!office.verb(["store", "history", SHOP, "--verify"]).await.ok().contains("GAP"));
}
