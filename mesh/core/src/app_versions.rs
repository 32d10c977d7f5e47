//! The versions of an app, as the records keep them: the current one and its history.

mod timeline;

use wattle_contracts::id::{AppName, LocalName};
use wattle_contracts::record::{App, AppVersion, Hlc, ProviderSpec, Record, RecordKey};

pub use self::timeline::{Earlier, Timeline};

/// The current and earlier versions of an app.
#[derive(Debug)]
pub struct VersionHistory {
    /// The replaced versions, oldest first.
    pub earlier: Vec<AppVersion>,
    /// The current version; `None` if the app is not declared.
    pub current: Option<AppVersion>,
    /// Whether the history has the current version already, because its replacement never arrived.
    pub is_kept: bool,
}

impl VersionHistory {
    /// Reads the versions of `app`. `get` looks up a record; `lost` are the changes of the app's
    /// record that lost against concurrent ones.
    pub fn read<'a>(
        app: &AppName,
        get: impl Fn(&RecordKey) -> Option<&'a Record>,
        lost: impl Iterator<Item = &'a Record>,
    ) -> Self {
        let kept = (0..AppVersion::EARLIER).filter_map(|slot| get(&AppVersion::key(app, slot)));
        let pinned = get(&AppVersion::pinned_key(app));
        Self::new(get(&RecordKey::App(app.clone())), kept, lost).with_pinned(pinned)
    }

    /// Adds the pinned version, unless newer healthy versions have made it obsolete.
    fn with_pinned(mut self, record: Option<&Record>) -> Self {
        let pinned = record.and_then(|record| AppVersion::read(&record.key, &record.body));
        let Some((_, pinned)) = pinned else { return self };
        let number = pinned.number;
        if let Err(at) = self.earlier.binary_search_by_key(&number, |version| version.number) {
            self.earlier.insert(at, pinned);
            if !self.timeline().protected().contains(&number) {
                self.earlier.remove(at);
            }
        }
        self
    }

    /// The versions with their health.
    pub fn timeline(&self) -> Timeline<'_> {
        let current = self.current.as_ref().and_then(app_of);
        Timeline::new(current, self.earlier.iter().rev().map(earlier))
    }

    /// The healthy version that must be pinned before `kept` overwrites it in the ring, if there is one.
    pub fn displaced_by(&self, kept: &AppVersion) -> Option<AppVersion> {
        let all = std::iter::once(kept).chain(self.earlier.iter().rev());
        let timeline = Timeline::new(None, all.map(earlier));
        let slot = |version: &AppVersion| version.number % AppVersion::EARLIER;
        let displaced = self.earlier.iter().rfind(|version| slot(version) == slot(kept))?;
        let health = timeline.health(displaced.number);
        let is_protected = timeline.protected().contains(&displaced.number);
        is_protected.then(|| AppVersion { health, ..displaced.clone() })
    }

    /// The declarations that a revert may need.
    pub fn protected(&self) -> impl Iterator<Item = &App> {
        let numbers = self.timeline().protected();
        let protected = self.earlier.iter().filter(move |one| numbers.contains(&one.number));
        protected.filter_map(app_of)
    }

    /// Builds the versions from an app's record, the records of its earlier versions, and its
    /// superseded concurrent writes.
    fn new<'a>(
        declared: Option<&Record>,
        kept: impl Iterator<Item = &'a Record>,
        lost: impl Iterator<Item = &'a Record>,
    ) -> Self {
        let kept = kept.filter_map(|record| AppVersion::read(&record.key, &record.body));
        let mut earlier: Vec<AppVersion> = kept.map(|(_, version)| version).collect();
        earlier.sort_by_key(|version| version.number);
        let declared = declared.filter(|record| record.app().is_some());
        let is_current = |version: &mut AppVersion| {
            declared.is_some_and(|record| record.version == version.declared)
        };
        let kept = earlier.pop_if(is_current).map(|version| version.number);
        let last = earlier.last();
        // Changes on both sides of a partition each count, since neither writer has seen the other.
        let is_since = |lost: &&Record| {
            !lost.is_tombstone() && last.is_none_or(|last| lost.version > last.declared)
        };
        let next = || {
            let changes = 1 + lost.filter(is_since).count() as u64;
            last.map_or(0, |last| last.number).saturating_add(changes)
        };
        let number = kept.unwrap_or_else(next);
        let current = declared.map(|record| AppVersion::new(number, record));
        Self { earlier, current, is_kept: kept.is_some() }
    }

    /// The number of the version that was in force at `declared`; `None` if the history no longer has it. A version
    /// may have been declared several times, and the history has the last of them.
    pub fn number_of(&self, declared: Hlc) -> Option<u64> {
        let mut previous = 0;
        for version in self.earlier.iter().chain(&self.current) {
            if declared <= version.declared.at {
                let is_certain = declared == version.declared.at || version.number == previous + 1;
                return is_certain.then_some(version.number);
            }
            previous = version.number;
        }
        None
    }

    /// The declarations of the provider `name`, oldest first, each with its date.
    pub fn declarations(&self, name: &LocalName) -> impl Iterator<Item = (Hlc, &ProviderSpec)> {
        self.earlier.iter().chain(&self.current).filter_map(move |version| {
            Some((version.declared.at, app_of(version)?.providers.get(name)?))
        })
    }

    /// Whether it has every version of an app that was first declared after `since`, and none of them has the provider `name`.
    /// An older app may be from Wattle 0.1, which neither kept nor counted its versions.
    pub fn has_never_declared(&self, name: &LocalName, since: Hlc) -> bool {
        let all = || self.earlier.iter().chain(&self.current);
        all().next().is_some_and(|first| first.declared.at > since)
            && all().zip(1..).all(|(version, number)| {
                version.number == number
                    && app_of(version).is_some_and(|app| !app.providers.contains_key(name))
            })
    }

    /// The number of the current version; 0 if the app is not declared.
    pub fn number(&self) -> u64 {
        self.current.as_ref().map_or(0, |current| current.number)
    }
}

fn app_of(version: &AppVersion) -> Option<&App> {
    version.record.as_deref()?.app()
}

fn earlier(version: &AppVersion) -> Earlier<'_> {
    Earlier { number: version.number, app: app_of(version), health: version.health }
}

/// Whether two declarations are the same version of an app. Moved stores, implied replication and
/// update settings are ignored.
pub fn is_same_version(one: &App, other: &App) -> bool {
    let without_homes = |app: &App| {
        let mut app = app.alone();
        for provider in app.providers.values_mut() {
            provider.node = None;
            provider.replication = provider.stated_replication();
        }
        app
    };
    without_homes(one) == without_homes(other)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use wattle_contracts::key::SigningKey;
    use wattle_contracts::record::{HttpRoute, ProviderKind, RecordBody, VersionHealth};

    use super::*;

    fn name() -> AppName {
        "shop".parse().unwrap()
    }

    fn sign(key: RecordKey, millis: u64, body: RecordBody) -> Record {
        let signer = SigningKey::from_seed([1; 32]).unwrap();
        Record::sign(&signer, key, Hlc { millis, counter: 0 }, body).unwrap()
    }

    /// The shop as it was declared at this moment.
    fn shop(millis: u64) -> Record {
        let mut app = App::new(name());
        let (path, component) = (format!("/{millis}"), "web".parse().unwrap());
        app.http.push(HttpRoute {
            host: None,
            path,
            component,
            on: Default::default(),
            is_pattern: false,
            origins: Vec::new(),
        });
        sign(RecordKey::App(name()), millis, RecordBody::of_app(app))
    }

    fn kept(number: u64, record: &Record) -> Record {
        let (key, body) = AppVersion::new(number, record).to_record(&name());
        sign(key, record.version.at.millis + 1, body)
    }

    #[test]
    fn version_numbers_keep_growing_while_the_oldest_versions_are_dropped() {
        let mut ring: BTreeMap<RecordKey, Record> = BTreeMap::new();
        let mut declared = shop(10);
        for number in 1..=25 {
            let versions = VersionHistory::new(Some(&declared), ring.values(), std::iter::empty());
            assert_eq!(versions.number(), number);
            let earlier: Vec<u64> = versions.earlier.iter().map(|one| one.number).collect();
            let first = number.saturating_sub(AppVersion::EARLIER).max(1);
            assert_eq!(earlier, (first..number).collect::<Vec<_>>());
            let at = |millis| versions.number_of(Hlc { millis, counter: 0 });
            assert_eq!((at(10 * number), at(10 * number - 1)), (Some(number), Some(number)));
            assert_eq!((at(10), at(10 * number + 1)), ((first == 1).then_some(1), None));
            let kept = kept(number, &declared);
            ring.insert(kept.key.clone(), kept);
            // A version stays current until it is replaced.
            let versions = VersionHistory::new(Some(&declared), ring.values(), std::iter::empty());
            assert_eq!(versions.number(), number);
            declared = shop(10 * (number + 1));
        }
        let removed = sign(RecordKey::App(name()), 900, RecordBody::Tombstone);
        let versions = VersionHistory::new(Some(&removed), ring.values(), std::iter::empty());
        assert_eq!((versions.number(), versions.earlier.last().unwrap().number), (0, 25));
    }

    #[test]
    fn only_a_complete_history_shows_that_a_provider_is_new() {
        let notes: LocalName = "notes".parse().unwrap();
        let mut app = App::new(name());
        app.providers.insert(notes.clone(), ProviderSpec::new(ProviderKind::KeyValue));
        let with_notes = sign(RecordKey::App(name()), 10, RecordBody::of_app(app));
        let is_new = |earlier: Record, millis| {
            VersionHistory::new(Some(&shop(20)), [&earlier].into_iter(), std::iter::empty())
                .has_never_declared(&notes, Hlc { millis, counter: 0 })
        };

        assert!(is_new(kept(1, &shop(10)), 5));
        assert!(!is_new(kept(1, &shop(10)), 15));
        assert!(!is_new(kept(2, &shop(10)), 5));
        assert!(!is_new(kept(1, &with_notes), 5));
    }

    #[test]
    fn the_last_healthy_version_survives_any_number_of_failures() {
        let mut has_pinned = false;
        for seed in 0..4 {
            let mut random = SmallRng::seed_from_u64(seed);
            let mut ring: BTreeMap<RecordKey, Record> = BTreeMap::new();
            let (mut pinned, mut last_healthy) = (None, None);
            for number in 1..=30 {
                let declared = shop(10 * number);
                let versions =
                    VersionHistory::new(Some(&declared), ring.values(), std::iter::empty())
                        .with_pinned(pinned.as_ref());
                assert_eq!(versions.number(), number);
                assert_eq!(versions.timeline().revert_target(), last_healthy, "seed {seed}");
                assert!(versions.earlier.len() as u64 <= AppVersion::EARLIER + 1);
                let is_healthy = number == 1 || random.random_ratio(1, 12);
                let health =
                    if is_healthy { VersionHealth::Healthy } else { VersionHealth::Failed };
                last_healthy = is_healthy.then_some(number).or(last_healthy);
                let kept =
                    AppVersion { health: Some(health), ..AppVersion::new(number, &declared) };
                if let Some(displaced) = versions.displaced_by(&kept) {
                    let (_, body) = displaced.to_record(&name());
                    pinned = Some(sign(AppVersion::pinned_key(&name()), number, body));
                }
                let (key, body) = kept.to_record(&name());
                ring.insert(key.clone(), sign(key, number, body));
            }
            has_pinned |= pinned.is_some();
        }
        assert!(has_pinned);
    }

    #[test]
    fn a_version_declared_on_the_other_side_of_a_partition_is_detected() {
        let (first, here, there) = (shop(10), shop(20), shop(30));
        let ring = [kept(1, &first)];
        let number = |declared: &Record, lost: &[Record]| {
            VersionHistory::new(Some(declared), ring.iter(), lost.iter()).number()
        };
        assert_eq!((number(&here, &[]), number(&there, &[])), (2, 2));
        assert_eq!(number(&there, &[here]), 3);
        // Writes superseded before that are already counted.
        assert_eq!(number(&there, &[shop(5)]), 2);
    }
}
