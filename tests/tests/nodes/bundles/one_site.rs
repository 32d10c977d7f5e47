//! A message to one site that crosses the gap.

use std::time::Duration;

use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::{Gap, bundle};
use crate::sending::one_site::{CHAIN, command, in_office};
use crate::sending::{CREATE_SEEN, SEEN, becomes, try_in};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_stick_takes_a_message_to_its_site_and_brings_back_the_outcome_and_a_reply() {
    let mut gap = Gap::new().await;
    let manifest = ManifestText::new(CHAIN.replace("role = \"till\"", "cell = \"ship\""));
    let manifest = manifest.write(&gap.mesh, "chain.toml").await;
    gap.office.run(&manifest, "chain/office", &gap.office).await;
    gap.trip().await;
    for (node, component) in [(&gap.office, "chain/office"), (&gap.ship, "chain/till")] {
        eventually("the table is created", PATIENCE, async || {
            try_in(node, component, CREATE_SEEN).await
        })
        .await;
    }

    let send = async |rest: &str| in_office(&gap.office, &format!("send {rest}")).await;
    let reply = "send $origin replies.a INSERT INTO seen VALUES ('reply')";
    let ids = [
        send(&format!("ship,1 {}", command("late"))).await,
        send("ship commands.a reject no such lane").await,
        send(&format!("ship {}|{reply}", command("$origin"))).await,
    ];
    let outcomes = ids.map(|id| format!("outcome {id}"));
    assert_eq!(in_office(&gap.office, &outcomes[2]).await, "Waiting");

    eventually("the outcomes have come back", PATIENCE * 2, async || {
        gap.trip().await;
        let all = in_office(&gap.office, &outcomes.join(";")).await;
        let is_parked = all.starts_with("Expired Parked") && all.contains("across the air gap");
        holds(is_parked && all.ends_with("Handled"), all)
    })
    .await;
    becomes(&gap.ship, "chain/shop", SEEN, "hq").await;
    gap.trip().await;
    becomes(&gap.office, "chain/books", SEEN, "reply").await;

    // One message is dropped at the ship, and the deadline of another passes while it is on the stick.
    gap.ship.verb(["message", "outbox", "drop", "chain/tills"]).await.ok();
    let slow = send(&format!("ship,+2000 {}", command("slow"))).await;
    bundle(&gap.office, "pack", &gap.stick, &[]).await.ok();
    tokio::time::sleep(Duration::from_secs(2)).await;
    gap.ship.kill();
    gap.ship.restart().await;
    let both = format!("{}; outcome {slow}", outcomes[1]);
    eventually("the office knows that neither was handled", PATIENCE * 2, async || {
        gap.trip().await;
        let all = in_office(&gap.office, &both).await;
        holds(all == "Dropped Expired", all)
    })
    .await;
    gap.trip().await;
    assert_eq!(in_office(&gap.office, &both).await, "Dropped Expired");
    becomes(&gap.ship, "chain/shop", SEEN, "hq").await;
}
