//! The list of problems, their starts and ends, and the notifications about them.

mod alerts;
mod conditions;
mod formats;
mod survey;

use std::time::Duration;

use wattle_contracts::id::NodeId;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::problems::{MeshFacts, NodeFacts, Standing};
use wattle_mesh_core::time::Time;

fn node(number: usize) -> NodeId {
    let mut bytes = [7; 32];
    bytes[24..].copy_from_slice(&(number as u64).to_be_bytes());
    NodeId::from_bytes(bytes)
}

/// Both clocks of a node that has run for an hour and `second` seconds.
fn at(second: u64) -> (Time, UnixMillis) {
    (Time::since_start(Duration::from_secs(3600 + second)), UnixMillis((1_000_000 + second) * 1000))
}

/// The sites `shop-0`, `shop-1` and so on, each with one till that has this standing.
fn shops(standings: impl IntoIterator<Item = Standing>) -> MeshFacts {
    let till = |(number, standing)| {
        let cell = format!("shop-{number}").parse().unwrap();
        (node(number), NodeFacts { standing, ..NodeFacts::new(node(number), "till".into(), cell) })
    };
    MeshFacts { nodes: standings.into_iter().enumerate().map(till).collect(), ..Default::default() }
}
