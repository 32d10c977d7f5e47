//! The catalogue goes to the ship, and the ship's history to the office.

use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::{Gap, bundle, count, node_of};
use crate::followers::copies::{CATALOGUE, COPIED, FILL, reads};
use crate::followers::{CHAIN, CREATE, SHOP, now, sales_at, sell, until_ok};

#[tokio::test]
async fn copies_and_histories_cross_the_gap_despite_lost_and_repeated_bundles() {
    let mut gap = Gap::new().await;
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

    // No answer tells the office that the ship has lost its copy.
    gap.ship.stop(PATIENCE).await;
    std::fs::remove_dir_all(gap.ship.data().join("followers/archives")).unwrap();
    gap.ship.restart().await;
    for cents in [130, 140] {
        gap.office
            .verb(["sql", CATALOGUE, &format!("UPDATE goods SET cents = {cents}")])
            .await
            .ok();
        bundle(&gap.office, "pack", &gap.stick, &["--one-way"]).await.ok();
        bundle(&gap.ship, "sync", &gap.stick, &[]).await.ok();
        reads(&gap.ship, cents).await;
    }
}

#[tokio::test]
async fn the_changes_since_the_last_stick_move_with_the_only_replica() {
    let mut gap = Gap::new().await;
    let manifest = CHAIN.replace("role = \"till\"", "cell = \"ship\"");
    gap.office.apply(&ManifestText::new(manifest).write(&gap.mesh, "app.toml").await).await.ok();
    gap.trip().await;
    until_ok(&gap.ship, &["sql", SHOP, CREATE]).await;
    bundle(&gap.ship, "pack", &gap.stick, &[]).await.ok();
    bundle(&gap.office, "sync", &gap.stick, &[]).await.ok();

    // The ship never learns that its base has arrived. Each old machine is switched off at once.
    let mut times = Vec::new();
    for (id, name) in [(1, "second"), (2, "third")] {
        let successor = node_of(&gap.mesh, "ship", name).start().await;
        eventually("the new machine knows the office", PATIENCE, async || {
            let nodes = successor.nodes().await;
            holds(nodes.get(gap.office.id()).is_some_and(|office| office.from_summary), nodes)
        })
        .await;
        sell(&gap.ship, id, 400_000).await;
        times.push(now().await);
        until_ok(&gap.ship, &["store", "mv", SHOP, "--to", name]).await;
        std::mem::replace(&mut gap.ship, successor).stop(PATIENCE).await;
    }
    gap.ship.stop(PATIENCE).await;
    gap.ship.restart().await;
    sell(&gap.ship, 3, 10).await;
    times.push(now().await);

    bundle(&gap.ship, "pack", &gap.stick, &[]).await.ok();
    bundle(&gap.office, "sync", &gap.stick, &[]).await.ok();
    for (time, ids) in times.iter().zip(["1", "1_2", "1_2_3"]) {
        assert_eq!(sales_at(&gap.office, time).await.ok(), format!("ids\n{ids}\n"));
    }
    assert!(!gap.office.verb(["store", "history", SHOP, "--verify"]).await.ok().contains("GAP"));

    // The office loses the history, and the changes since its base are more than a bundle holds.
    for _ in 0..8 {
        gap.ship.verb(["sql", SHOP, "UPDATE sales SET receipt = randomblob(300000)"]).await.ok();
    }
    gap.office.stop(PATIENCE).await;
    std::fs::remove_dir_all(gap.office.data().join("followers/archives")).unwrap();
    gap.office.restart().await;
    for code in [1, 0] {
        bundle(&gap.office, "pack", &gap.stick, &[]).await.ok();
        bundle(&gap.ship, "sync", &gap.stick, &["--max-size", "5MB"]).await.ok();
        assert_eq!(bundle(&gap.office, "sync", &gap.stick, &[]).await.code, Some(code));
    }
    gap.office.verb(["store", "history", SHOP, "--verify"]).await.ok();
}
