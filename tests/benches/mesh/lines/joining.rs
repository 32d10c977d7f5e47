//! Joining over a line with a round trip of 5 s and 5 % loss.

use std::time::Duration;

use anyhow::Result;
use futures::future::try_join_all;
use wattle_tests::network::{Network, Shape};

use super::host::{Host, seconds_until};
use crate::commands::Options;
use crate::node::Site;
use crate::report::{Report, Target};
use crate::statistics::median;

/// The longest wait for a node to join.
const JOIN_LIMIT: Duration = Duration::from_secs(180);

pub(super) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    let (seeds, stay) = options.pick((5, 120), (2, 20));
    let outcomes = try_join_all((1..=seeds).map(|seed| join(seed, stay))).await?;
    let joined: Vec<(f64, bool)> = outcomes.into_iter().flatten().collect();
    let times: Vec<f64> = joined.iter().map(|(seconds, _)| *seconds).collect();
    let stayed = joined.iter().filter(|(_, has_stayed)| *has_stayed).count();
    let text = format!(
        "{} of {seeds} joined: median {:.0} s, slowest {:.0} s; {stayed} stayed alive for {stay} s",
        times.len(),
        median(&times),
        times.iter().copied().fold(0.0, f64::max),
    );
    let found = 100.0 * stayed as f64 / seeds as f64;
    report.check("joining at 5 s round trip and 5 % loss", text, found, Target::Above(100.0, "%"));
    Ok(())
}

/// The seconds until a new site and its office list each other as alive, and whether neither then lists the other
/// as unreachable for `stay` seconds. `None` if the site does not join.
async fn join(seed: u64, stay: u64) -> Result<Option<(f64, bool)>> {
    let (site, mut network) = (Site::new()?, Network::new());
    let office = Host::first(&site, &mut network, &[]).await?;
    let (place, round_trip) = (network.place(), Duration::from_secs(5));
    place.line().shape(Shape { round_trip, loss: 0.05, seed, ..Shape::default() });
    let remote = office.add(&site, "site", place, &["--label", "cell=site"]).await?;
    let meet =
        async || office.lists(&remote, "alive").await.and(remote.lists(&office, "alive").await);
    let Ok(seconds) = seconds_until(JOIN_LIMIT, meet).await else { return Ok(None) };
    let part = async || {
        office.lists(&remote, "unreachable").await.or(remote.lists(&office, "unreachable").await)
    };
    Ok(Some((seconds, seconds_until(Duration::from_secs(stay), part).await.is_err())))
}
