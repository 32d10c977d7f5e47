//! Shows the files and stores that are on their way between nodes, and tells a waiting command that they arrive.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use wattle_contracts::id::AppName;
use wattle_node_api::{Client, Names, TransferInfo, TransfersReply};

use crate::output::shown;
use crate::site::SiteLabel;
use crate::store::{bytes, query_string};

/// Pause between two queries during a wait.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Interval between two reports during a wait.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum number of transfers that get a line each.
const MAX_LINES: usize = 5;

/// The transfers of `app`, or else of the upgrade. There are none if the node is too old to report them.
pub(crate) async fn transfers(
    client: &Client,
    app: Option<&AppName>,
    site: Option<&SiteLabel>,
) -> Vec<TransferInfo> {
    let site = site.map(|site| format!("{}={}", site.label, site.value));
    let mut query = Vec::from_iter(app.map(|app| ("app", app.as_str())));
    query.extend(site.as_deref().map(|site| ("site", site)));
    // The command's other requests report a node that does not respond.
    let reply =
        client.get::<TransfersReply>(&format!("/v1/transfers?{}", query_string(&query))).await;
    reply.unwrap_or_default().transfers
}

/// A line for each of the first transfers.
pub(crate) fn lines(transfers: &[TransferInfo], names: &Names) -> Vec<String> {
    let more = transfers.len().checked_sub(MAX_LINES).filter(|more| *more > 0);
    let lines = transfers.iter().take(MAX_LINES).map(|one| line(one, names));
    lines.chain(more.map(|more| format!("and {more} more transfers"))).collect()
}

/// An estimate of the time that is left.
pub(crate) fn time_left(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s left"),
        120..7200 => format!("{} min left", seconds.div_ceil(60)),
        _ => format!("{} h {} min left", seconds / 3600, seconds % 3600 / 60),
    }
}

fn line(one: &TransferInfo, names: &Names) -> String {
    let total = one.total_bytes.map(|total| format!(" of {}", bytes(total))).unwrap_or_default();
    let left = one.seconds_left.map(|left| format!(", {}", time_left(left))).unwrap_or_default();
    let rate = format!("{}/s{left}", bytes(one.bytes_per_second));
    let pace = if one.is_arriving { rate.as_str() } else { "waiting for data" };
    let (from, to, done) = (names.short(one.from), names.short(one.to), bytes(one.done_bytes));
    format!("{} from {from} to {to}: {done}{total}, {pace}", one.name)
}

/// The last time at which the data of each store was arriving, and under `None` that of any file.
#[derive(Default)]
pub(crate) struct Arrivals(Mutex<BTreeMap<Option<String>, Instant>>);

impl Arrivals {
    /// Runs `work`, and meanwhile follows the transfers of `app`, or else of the upgrade, and reports them on standard
    /// error.
    pub(crate) async fn during<T>(
        &self,
        client: &Client,
        app: Option<&AppName>,
        work: impl Future<Output = T>,
    ) -> T {
        tokio::select! {
            done = work => done,
            never = self.follow(client, app) => match never {},
        }
    }

    /// The last time at which a file was arriving.
    pub(crate) fn of_files(&self) -> Option<Instant> {
        self.last(None)
    }

    /// The last time at which the data of `store` was arriving.
    pub(crate) fn of_store(&self, store: &impl ToString) -> Option<Instant> {
        self.last(Some(store.to_string()))
    }

    fn last(&self, store: Option<String>) -> Option<Instant> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&store).copied()
    }

    async fn follow(&self, client: &Client, app: Option<&AppName>) -> std::convert::Infallible {
        let mut told = None::<Instant>;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let all = transfers(client, app, None).await;
            for one in all.iter().filter(|one| one.is_arriving) {
                let store = one.digest.is_none().then(|| one.name.clone());
                self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(store, Instant::now());
            }
            if !all.is_empty() && told.is_none_or(|told| told.elapsed() >= NOTICE_INTERVAL) {
                let names = Names::known_to(client).await.unwrap_or_default();
                for line in lines(&all, &names) {
                    eprintln!("wattle: {}", shown(&line));
                }
                told = Some(Instant::now());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::NodeId;

    use super::*;

    #[test]
    fn a_line_has_the_progress_and_the_time_left_unless_nothing_arrives() {
        let [from, to] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let arriving = TransferInfo {
            name: "shop/web".into(),
            digest: None,
            from,
            to,
            done_bytes: 100 << 10,
            total_bytes: Some(1 << 20),
            bytes_per_second: 7 << 10,
            seconds_left: Some(132),
            is_arriving: true,
        };
        let mut all =
            vec![TransferInfo { is_arriving: false, total_bytes: None, ..arriving.clone() }; 7];
        all[0] = arriving;
        let lines = lines(&all, &Names::default());
        assert!(lines[0].ends_with(": 100 KiB of 1024 KiB, 7 KiB/s, 3 min left"), "{lines:?}");
        assert!(lines[1].ends_with(": 100 KiB, waiting for data"), "{lines:?}");
        assert_eq!(lines[MAX_LINES..], ["and 2 more transfers"]);
    }
}
