//! The health of an app's earlier versions, and the choice of a version to revert to. Nodes use it
//! to retain versions, the command line to revert.

use wattle_contracts::record::{App, VersionHealth};

use super::is_same_version;

/// The number of healthy versions that the history protects: the one that runs, and the one to revert to from there.
const PROTECTED: usize = 2;

/// An earlier version of an app.
#[derive(Debug, Clone, Copy)]
pub struct Earlier<'a> {
    /// Its version number.
    pub number: u64,
    /// Its declaration, including its update; `None` if it was too large to keep.
    pub app: Option<&'a App>,
    /// Its recorded health.
    pub health: Option<VersionHealth>,
}

/// The versions of an app.
pub struct Timeline<'a> {
    current: Option<&'a App>,
    /// Newest first.
    earlier: Vec<(Earlier<'a>, VersionHealth)>,
}

impl<'a> Timeline<'a> {
    /// The timeline of an app that is declared as `current`, with its earlier versions, newest first.
    pub fn new(current: Option<&'a App>, earlier: impl IntoIterator<Item = Earlier<'a>>) -> Self {
        let mut successor = current;
        let judged = earlier.into_iter().map(|version| {
            (version, health(version, std::mem::replace(&mut successor, version.app)))
        });
        Self { current, earlier: judged.collect() }
    }

    /// The health of an earlier version.
    pub fn health(&self, number: u64) -> Option<VersionHealth> {
        let found = self.earlier.iter().find(|(version, _)| version.number == number);
        found.map(|(_, health)| *health)
    }

    /// The last healthy version that differs from the current declaration.
    pub fn revert_target(&self) -> Option<u64> {
        let mut healthy = self.healthy().into_iter();
        healthy.find(|version| !is_same(version.app, self.current)).map(|version| version.number)
    }

    /// The versions that a revert may need, now or after the next change.
    pub(crate) fn protected(&self) -> Vec<u64> {
        self.healthy().iter().take(PROTECTED).map(|version| version.number).collect()
    }

    /// The healthy versions, newest first. If the same app was declared several times, its latest verdict counts.
    fn healthy(&self) -> Vec<Earlier<'a>> {
        let (mut judged, mut healthy) = (Vec::new(), Vec::new());
        for (version, health) in &self.earlier {
            let is_judged = judged.iter().any(|app| is_same(*app, version.app));
            if *health == VersionHealth::Unproven || is_judged {
                continue;
            }
            judged.push(version.app);
            if matches!(health, VersionHealth::Healthy | VersionHealth::MostSites) {
                healthy.push(*version);
            }
        }
        healthy
    }
}

/// The health of a version. Version 0.2 records none, but the next update names the last healthy
/// version as its fallback.
fn health(version: Earlier<'_>, successor: Option<&App>) -> VersionHealth {
    let (own, next) = (fallback(version.app), fallback(successor));
    match version.health {
        // Its update finished just after its health was recorded.
        Some(VersionHealth::Unproven) if own.is_some() && is_same(next, version.app) => {
            VersionHealth::Healthy
        }
        Some(health) => health,
        None if own.is_some() && is_same(own, next.or(successor)) => VersionHealth::Unproven,
        None => VersionHealth::Healthy,
    }
}

/// The version to which the update of `app` rolls back.
fn fallback(app: Option<&App>) -> Option<&App> {
    Some(&app?.update.as_ref()?.previous)
}

fn is_same(one: Option<&App>, other: Option<&App>) -> bool {
    one.zip(other).is_some_and(|(one, other)| is_same_version(one, other))
}

#[cfg(test)]
mod tests {
    use wattle_contracts::record::VersionHealth::{Failed, Healthy, Unproven};
    use wattle_contracts::record::{Hlc, HttpRoute, Update, UpdatePolicy};
    use wattle_contracts::trust::UnixMillis;

    use super::*;

    /// An app with the route `path`, as an update from the one with the route `fallback`.
    fn shop(path: &str, fallback: Option<&str>) -> App {
        let mut app = App::new("shop".parse().unwrap());
        let component = "web".parse().unwrap();
        app.http.push(HttpRoute {
            host: None,
            path: path.into(),
            component,
            on: Default::default(),
            is_pattern: false,
            origins: Vec::new(),
        });
        app.update = fallback.map(|fallback| {
            let (previous, policy) = (shop(fallback, None), UpdatePolicy::default());
            Box::new(Update::new(path.into(), previous, Hlc::default(), policy, UnixMillis(0)))
        });
        app
    }

    /// The revert target of a history, oldest version first.
    fn target(earlier: &[(App, Option<VersionHealth>)], current: Option<&App>) -> Option<u64> {
        let earlier = earlier.iter().enumerate().rev().map(|(at, (app, health))| Earlier {
            number: at as u64 + 1,
            app: Some(app),
            health: *health,
        });
        Timeline::new(current, earlier).revert_target()
    }

    #[test]
    fn revert_skips_failed_and_unfinished_versions_and_the_current_one() {
        let history = [
            (shop("/a", None), Some(Healthy)),
            (shop("/b", Some("/a")), Some(Healthy)),
            (shop("/c", Some("/b")), Some(Failed)),
            (shop("/d", Some("/b")), Some(Unproven)),
        ];
        assert_eq!(target(&history, Some(&shop("/e", Some("/b")))), Some(2));
        assert_eq!(target(&history, None), Some(2), "the app was removed");
        assert_eq!(target(&history, Some(&shop("/b", None))), Some(1));
        assert_eq!(target(&history, Some(&shop("/e", Some("/d")))), Some(4), "it finished");
        assert_eq!(target(&history[2..], None), None);
    }

    #[test]
    fn revert_takes_a_version_that_most_sites_ran_and_skips_one_that_only_some_did() {
        let history = [
            (shop("/a", None), Some(Healthy)),
            (shop("/b", Some("/a")), Some(VersionHealth::MostSites)),
            (shop("/c", Some("/b")), Some(VersionHealth::SomeSites)),
        ];
        assert_eq!(target(&history, Some(&shop("/d", Some("/b")))), Some(2));
    }

    #[test]
    fn a_version_that_failed_later_is_not_healthy_any_more() {
        let history = [
            (shop("/a", None), Some(Healthy)),
            (shop("/b", None), Some(Healthy)),
            (shop("/c", Some("/b")), Some(Healthy)),
            (shop("/b", Some("/c")), Some(Failed)),
        ];
        assert_eq!(target(&history, Some(&shop("/c", None))), Some(1));
    }

    #[test]
    fn the_health_of_versions_recorded_by_0_2_is_inferred_from_the_next_update() {
        let history = [(shop("/a", None), None), (shop("/b", Some("/a")), None)];
        assert_eq!(target(&history, Some(&shop("/c", Some("/b")))), Some(2));
        assert_eq!(target(&history, Some(&shop("/c", Some("/a")))), Some(1));
        assert_eq!(target(&history, Some(&shop("/a", None))), None);
        assert_eq!(target(&history, None), Some(2));
    }
}
