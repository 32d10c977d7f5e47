//! The version history of an app. Each replaced declaration is kept in a separate record.
//!
//! That record contains the replaced one with its original signature, so nobody else can forge the
//! history. An app's history records form a ring: each replaces the one that is
//! [`AppVersion::EARLIER`] versions older. None is deleted, since each deletion would leave a
//! tombstone. One more record pins a healthy version that the ring would overwrite.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::{Kept, Open, OtherKey, Record, RecordBody, RecordKey, Right, Version};
use crate::id::{AppName, LocalName};
use crate::wire;

/// The name of this kind of record.
const KIND: &str = "app-version";

/// The name of the record that pins a version. Version 0.2 replicates it without reading it.
const PINNED: &str = "pinned";

/// The health of a version at the moment when it was replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VersionHealth {
    /// Its update finished, or it needed none.
    Healthy,
    /// It was released to all sites and healthy at most of them, but failed at some.
    MostSites,
    /// It was healthy at some sites, but failed at as many, or was never released to the others.
    SomeSites,
    /// Its update failed.
    Failed,
    /// Its update had not finished, or it could not start.
    #[serde(other)]
    Unproven,
}

/// A declaration of an app that was replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppVersion {
    /// The version number, which counts the app's distinct declarations from 1.
    pub number: u64,
    /// The time and the signer of the declaration.
    pub declared: Version,
    /// The record that declared it; `None` if it was too large to keep.
    pub record: Option<Box<Record>>,
    /// Its health; `None` if version 0.2 recorded it.
    pub health: Option<VersionHealth>,
}

/// The serialized form of an [`AppVersion`].
#[derive(Serialize, Deserialize)]
struct Written {
    number: u64,
    declared: Version,
    /// The wire-encoded record, in Base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    record: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    health: Option<VersionHealth>,
}

impl AppVersion {
    /// The number of earlier versions kept in addition to the current one.
    pub const EARLIER: u64 = 9;

    /// The maximum length of the stored record's text, in bytes. The rest of [`Record::MAX_SIZE`]
    /// is for the enclosing record.
    const MAX_TEXT: usize = Record::MAX_SIZE - 16 * 1024;

    /// Archives `record`, which is about to be replaced, as version `number` of its app.
    pub fn new(number: u64, record: &Record) -> Self {
        Self {
            number,
            declared: record.version,
            record: Some(Box::new(record.clone())),
            health: None,
        }
    }

    /// The key of the ring slot that holds version `number` of `app`.
    pub fn key(app: &AppName, number: u64) -> RecordKey {
        Self::named_key(app, (number % Self::EARLIER).to_string())
    }

    /// The key of the pinned version of `app`.
    pub fn pinned_key(app: &AppName) -> RecordKey {
        Self::named_key(app, PINNED.to_owned())
    }

    fn named_key(app: &AppName, name: String) -> RecordKey {
        RecordKey::Other(Box::new(OtherKey {
            kind: LocalName::fixed(KIND),
            right: Right::App(app.clone()),
            kept: Kept::Latest,
            name,
        }))
    }

    /// Converts the version to a record, which anyone who may declare `app` can write.
    pub fn to_record(&self, app: &AppName) -> (RecordKey, RecordBody) {
        let text = self.record.as_ref().and_then(|record| wire::encode(&**record).ok());
        let text = text.map(|bytes| STANDARD.encode(bytes));
        let written = Written {
            number: self.number,
            declared: self.declared,
            record: text.filter(|text| text.len() <= Self::MAX_TEXT),
            health: self.health,
        };
        let body = Open::new(LocalName::fixed(KIND), &written);
        (Self::key(app, self.number), RecordBody::Open(Box::new(body)))
    }

    /// Parses the app and its version from a record. Returns `None` if the record is of another
    /// kind or fails verification.
    pub fn read(key: &RecordKey, body: &RecordBody) -> Option<(AppName, Self)> {
        let (RecordKey::Other(about), RecordBody::Open(open)) = (key, body) else { return None };
        let Right::App(app) = &about.right else { return None };
        if open.kind.as_str() != KIND {
            return None;
        }
        let Written { number, declared, record, health } =
            serde_json::from_slice(&open.bytes).ok()?;
        let record = match record {
            None => None,
            Some(text) => {
                let record: Record = wire::decode(&STANDARD.decode(text).ok()?).ok()?;
                let is_that = record.key == RecordKey::App(app.clone())
                    && record.version == declared
                    && record.verify().is_ok();
                Some(Box::new(is_that.then_some(record)?))
            }
        };
        let is_its_key = *key == Self::key(app, number) || *key == Self::pinned_key(app);
        is_its_key.then(|| (app.clone(), Self { number, declared, record, health }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::SigningKey;
    use crate::record::{App, Hlc, HttpRoute};

    const AT: Hlc = Hlc { millis: 5, counter: 0 };

    fn key(seed: u8) -> SigningKey {
        SigningKey::from_seed([seed; 32]).unwrap()
    }

    fn shop(path: &str) -> Record {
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
        Record::sign(&key(1), RecordKey::App(app.name.clone()), AT, RecordBody::of_app(app))
            .unwrap()
    }

    #[test]
    fn a_version_holds_the_signed_declaration_and_a_forgery_is_refused() {
        let (app, record) = ("shop".parse().unwrap(), shop("/"));
        let version = AppVersion::new(12, &record);
        let (about, body) = version.to_record(&app);
        assert_eq!(about.to_string(), "other/app-version/app:shop/latest/3");
        let kept = Record::sign(&key(2), about.clone(), AT, body.clone()).unwrap();
        assert_eq!(AppVersion::read(&kept.key, &kept.body), Some((app.clone(), version.clone())));
        // Rejected under another number, under another app, or when modified.
        assert_eq!(AppVersion::read(&AppVersion::key(&app, 13), &body), None);
        assert_eq!(AppVersion::read(&AppVersion::key(&"bank".parse().unwrap(), 12), &body), None);
        let mut forged = record;
        forged.body = shop("/mine").body;
        let (about, body) = AppVersion::new(12, &forged).to_record(&app);
        assert_eq!(AppVersion::read(&about, &body), None);
    }

    #[test]
    fn a_version_keeps_its_health_in_the_ring_and_when_pinned() {
        let app = "shop".parse().unwrap();
        let health = Some(VersionHealth::Failed);
        let version = AppVersion { health, ..AppVersion::new(12, &shop("/")) };
        let (in_ring, body) = version.to_record(&app);
        for key in [in_ring, AppVersion::pinned_key(&app)] {
            assert_eq!(AppVersion::read(&key, &body), Some((app.clone(), version.clone())));
        }
        let later: VersionHealth = serde_json::from_str("\"degraded\"").unwrap();
        assert_eq!(later, VersionHealth::Unproven);
    }

    #[test]
    fn an_oversized_declaration_keeps_only_its_version_number() {
        let (app, record) = ("shop".parse().unwrap(), shop(&"/long".repeat(40_000)));
        let (about, body) = AppVersion::new(1, &record).to_record(&app);
        let kept = Record::sign(&key(2), about, AT, body).unwrap();
        let (_, version) = AppVersion::read(&kept.key, &kept.body).unwrap();
        assert_eq!((version.number, version.record), (1, None));
    }
}
