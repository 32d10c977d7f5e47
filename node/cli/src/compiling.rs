//! Reports compilations, and the migrations of an update, while an operator waits for them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use wattle_contracts::id::{AppName, ComponentId, NodeId};
use wattle_mesh_core::deployment::ReplicaTrouble;
use wattle_node_api::{AppsReply, Client, CompilingInfo, Names};

use crate::output::shown;

/// Interval between two queries of the compilations.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Compilations that take longer than this are reported.
const FIRST_NOTICE_DELAY: Duration = Duration::from_secs(3);

/// Interval between two reports of one compilation.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

/// Runs `work`, and meanwhile reports on standard error the compilations for `app`. Without an app, it reports those
/// of the responding node.
pub(super) async fn told<T>(
    client: &Client,
    app: Option<&AppName>,
    work: impl Future<Output = T>,
) -> T {
    let tell = async {
        let (mut told, mut migration_told) = (Reported::default(), None::<Instant>);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            // `work` itself reports a node that does not respond.
            let Ok(reply) = client.get::<AppsReply>("/v1/apps").await else { continue };
            let is_asked = |info: &&CompilingInfo| match app {
                Some(app) => info.component.app == *app,
                None => info.millis.is_some(),
            };
            for line in
                told.lines(Instant::now(), reply.compiling.iter().filter(is_asked), &reply.names)
            {
                eprintln!("{line}");
            }
            if migration_told.is_none_or(|told| told.elapsed() >= NOTICE_INTERVAL)
                && let Some(line) = app.and_then(|app| migration_line(&reply, app))
            {
                eprintln!("{line}");
                migration_told = Some(Instant::now());
            }
        }
    };
    let mut work = std::pin::pin!(work);
    tokio::select! {
        done = &mut work => done,
        () = tell => work.await,
    }
}

/// The report of one migration that the update of `app` waits for.
fn migration_line(reply: &AppsReply, app: &AppName) -> Option<String> {
    let app = reply.apps.iter().find(|info| info.name == *app)?;
    app.update.as_ref().filter(|update| !update.is_done())?;
    app.providers.iter().find_map(|provider| {
        let (node, step) = provider
            .failing
            .iter()
            .find(|(_, why)| ReplicaTrouble::of(why) == ReplicaTrouble::Migrating)?;
        let node = reply.names.short(*node);
        Some(shown(&format!("wattle: `{}` on {node} is {step}", provider.id)))
    })
}

/// The compilations that have been seen and reported.
#[derive(Default)]
struct Reported {
    /// The times at which each was first seen and last reported.
    known: BTreeMap<(ComponentId, NodeId), (Instant, Option<Instant>)>,
}

impl Reported {
    fn lines<'a>(
        &mut self,
        now: Instant,
        compiling: impl Iterator<Item = &'a CompilingInfo>,
        names: &Names,
    ) -> Vec<String> {
        let mut lines = Vec::new();
        let mut still = BTreeMap::new();
        for CompilingInfo { component, node, millis } in compiling {
            let key = (component.clone(), *node);
            let (seen, mut told) = self.known.remove(&key).unwrap_or((now, None));
            let takes = millis.map_or(now - seen, Duration::from_millis);
            if takes >= FIRST_NOTICE_DELAY && told.is_none_or(|told| now - told >= NOTICE_INTERVAL)
            {
                told = Some(now);
                let (node, seconds) = (names.short(*node), takes.as_secs());
                lines.push(format!("wattle: compiling {component} on {node} for {seconds} s"));
            }
            still.insert(key, (seen, told));
        }
        self.known = still;
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_compilation_is_reported_periodically() {
        let info = |millis| CompilingInfo {
            component: "js/hello".parse().unwrap(),
            node: NodeId::from_bytes([1; 32]),
            millis,
        };
        let (mut told, begun) = (Reported::default(), Instant::now());
        let mut count = |seconds, millis| {
            let now = begun + Duration::from_secs(seconds);
            told.lines(now, [info(millis)].iter(), &Names::default()).len()
        };
        // The start time on another node is unknown, so it counts from when it is first seen.
        assert_eq!([count(0, None), count(2, None), count(3, None), count(4, None)], [0, 0, 1, 0]);
        assert_eq!([count(13, None), count(14, None)], [1, 0]);
        assert_eq!(told.lines(begun, [].iter(), &Names::default()), Vec::<String>::new());
        let line = told.lines(begun, [info(Some(75_000))].iter(), &Names::default());
        assert!(
            line[0].starts_with("wattle: compiling js/hello on ") && line[0].ends_with(" for 75 s")
        );
    }
}
