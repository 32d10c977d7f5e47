//! Machines whose clocks differ.

use wattle_mesh_core::clock::WrongClock;
use wattle_mesh_net::WallClock;

use crate::common::{World, all_connected, eventually, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_node_with_a_skewed_clock_reports_it() {
    let world = World::new();
    let first = start(world.config(1)).await;
    let second = start(world.joining(2, &first)).await;
    let mut config = world.joining(3, &first);
    config.clock = WallClock { ahead_millis: 5 * 60_000 };
    let third = start(config).await;
    all_connected(&[&first, &second, &third]).await;
    eventually(
        "the third one says that it is ahead",
        || matches!(third.wrong_clock(), Some(WrongClock::Off(off)) if off.of == 2),
    )
    .await;
    let Some(WrongClock::Off(off)) = third.wrong_clock() else { panic!("it has changed its mind") };
    assert!(off.is_ahead && off.from == 2 && off.by.as_secs().abs_diff(300) < 20, "{off}");
    eventually("the others do not", || first.wrong_clock().or(second.wrong_clock()).is_none())
        .await;
}
