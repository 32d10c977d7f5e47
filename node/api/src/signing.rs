//! Signing what a node has drafted, with a key that never leaves this process.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use wattle_contracts::id::{AppName, Digest};
use wattle_contracts::key::SigningKey;
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::{
    AppVersion, CausalContext, Record, RecordBody, RecordKey, StoreDeletion,
};
use wattle_contracts::trust::{NodeCertificate, UnixMillis};
use wattle_mesh_core::clock::is_within_a_step;
use wattle_node_local::timestamp::{self, rfc3339};

use crate::from_manifest::is_declared;
use crate::{AppFiles, Draft, RollbackTargets};

/// The environment variable by which an operator agrees to replace another signer's record that is dated in the future.
const REPLACE_FUTURE: &str = "WATTLE_REPLACE_FUTURE";

/// The declarations that an operator has requested. Nothing else is signed, because a compromised node could draft
/// anything.
pub enum Asked {
    /// These records. A key may have several bodies.
    Records(BTreeMap<RecordKey, Vec<RecordBody>>),
    /// The app of a manifest, with these components.
    App {
        /// The manifest.
        manifest: Box<Manifest>,
        /// The artifacts of its components.
        files: AppFiles,
        /// The versions to which the mesh may roll back.
        former: RollbackTargets,
        /// Whether a digest is that of an adapter that is built into this version of Wattle.
        is_built_in: fn(&Digest) -> bool,
        /// Whether its stores may start anew, which deletes the former ones.
        new_stores: bool,
    },
}

impl Asked {
    /// One record.
    pub fn record(key: RecordKey, body: RecordBody) -> Self {
        Self::records([(key, body)])
    }

    /// Several records.
    pub fn records(records: impl IntoIterator<Item = (RecordKey, RecordBody)>) -> Self {
        let mut all: BTreeMap<RecordKey, Vec<RecordBody>> = BTreeMap::new();
        for (key, body) in records {
            all.entry(key).or_default().push(body);
        }
        Self::Records(all)
    }

    fn covers(&self, draft: &Draft) -> bool {
        // An earlier version of an app keeps its original signature, so no node can alter it.
        if let Some((app, _)) = AppVersion::read(&draft.key, &draft.body) {
            return self.is_about(&app);
        }
        match (self, &draft.key, &draft.body) {
            (Self::Records(all), key, body) => {
                all.get(key).is_some_and(|asked| asked.contains(body))
            }
            (Self::App { manifest, files, former, is_built_in, .. }, RecordKey::App(_), body) => {
                body.app().is_some_and(|app| {
                    is_declared(&app.alone(), manifest, files, *is_built_in) && former.cover(&app)
                })
            }
            (Self::App { manifest, new_stores: true, .. }, key, body) => StoreDeletion::of(key)
                .is_some_and(|deletion| {
                    let store = manifest.providers.get(&deletion.store.name);
                    deletion.store.app == manifest.app
                        && store.is_some_and(|store| store.kind.is_stateful())
                        && deletion.to_record().1 == *body
                }),
            _ => false,
        }
    }

    /// Whether the request changes or removes `app`.
    fn is_about(&self, app: &AppName) -> bool {
        match self {
            Self::Records(all) => all.contains_key(&RecordKey::App(app.clone())),
            Self::App { manifest, .. } => manifest.app == *app,
        }
    }
}

/// Signs a draft of what an operator asked for. `replaced` has the records that the node shows for dates in the future.
pub fn sign_draft(
    draft: Draft,
    key: &SigningKey,
    asked: &Asked,
    replaced: &[Record],
) -> Result<Record> {
    if !asked.covers(&draft) {
        bail!(
            "the node requested a signature for a version of {} that differs from your request; \
             do not trust this node",
            draft.key
        );
    }
    // A record of the same signer with that date exists already, so a node gains nothing by asking for another.
    let is_followed = |record: &Record| {
        record.key == draft.key
            && record.version.writer.as_bytes() == &key.public()
            && record.version.at < draft.causal_context.at
            && is_within_a_step(record.version.at, draft.causal_context.at)
            && record.verify().is_ok()
    };
    if replaced.iter().any(is_followed) {
        return Ok(draft.causal_context.sign(key, draft.key, draft.body)?);
    }
    sign(&draft.causal_context, key, draft.key, draft.body)
}

/// Signs a record with the node's causal context, if its timestamp is about now. A date in the future needs the
/// operator's consent: a node could keep the record, and undo later changes with it.
pub fn sign(
    causal_context: &CausalContext,
    key: &SigningKey,
    about: RecordKey,
    body: RecordBody,
) -> Result<Record> {
    let at = causal_context.at;
    let follows = causal_context.previous.as_ref().is_some_and(|(previous, _)| {
        is_within_a_step(previous.at, at) && at.millis > timestamp::now().0
    });
    match moment(causal_context) {
        Ok(_) => {}
        Err(error) if !follows => return Err(error),
        Err(_) if std::env::var_os(REPLACE_FUTURE).is_some_and(|value| value == "1") => {}
        Err(_) => bail!(
            "the node reports that the last change of {about} is dated {}, which is in the \
             future by this machine's clock. If this clock is right and another one was wrong, \
             run the command again with {REPLACE_FUTURE}=1",
            rfc3339(at.millis)
        ),
    }
    Ok(causal_context.sign(key, about, body)?)
}

/// The timestamp of a causal context. Fails unless it is about now.
pub fn moment(causal_context: &CausalContext) -> Result<UnixMillis> {
    let (now, at) = (timestamp::now().0, causal_context.at.millis);
    let apart = std::time::Duration::from_millis(now.abs_diff(at));
    if apart > NodeCertificate::CLOCK_TOLERANCE {
        let which = if at > now { "ahead of" } else { "behind" };
        bail!(
            "the node's clock is {apart:?} {which} this machine's; a signature with its time \
             would be valid for too long or not at all: correct the clocks; see: wattle help wrong-clock"
        );
    }
    Ok(UnixMillis(at))
}

#[cfg(test)]
mod tests {

    use wattle_contracts::record::{
        App, ConfigRecord, Hlc, HttpRoute, ProviderKind, ProviderSpec, Update, UpdatePolicy,
    };
    use wattle_contracts::store_identity::Incarnation;

    use super::*;
    use crate::{AppRecordReply, Base64Wire};

    fn draft(key: RecordKey, body: RecordBody) -> Draft {
        let at = Hlc { millis: timestamp::now().0, counter: 0 };
        Draft { key, causal_context: CausalContext { at, previous: None }, body }
    }

    #[test]
    fn a_deletion_is_signed_only_for_new_stores_of_the_manifest() {
        let text = "app = \"shop\"\n[provider.carts]\ncontract = \"wasi:keyvalue\"\n";
        let covers = |store: &str, new_stores| {
            let asked = Asked::App {
                manifest: Box::new(Manifest::parse("app.toml", text).unwrap()),
                files: AppFiles::default(),
                former: RollbackTargets::default(),
                is_built_in: |_| false,
                new_stores,
            };
            let store = store.parse().unwrap();
            let (key, body) = StoreDeletion { store, site: None, next: Incarnation(1) }.to_record();
            asked.covers(&draft(key, body))
        };
        assert!(covers("shop/carts", true));
        assert!(!covers("shop/carts", false));
        assert!(!covers("shop/orders", true));
        assert!(!covers("bank/carts", true));
    }

    #[test]
    fn unrequested_records_are_not_signed() {
        let key = SigningKey::from_seed([1; 32]).unwrap();
        let about = || RecordKey::Config("shop/basket/currency".parse().unwrap());
        let value = |text: &str| RecordBody::Config(ConfigRecord { value: text.into() });
        let asked = Asked::record(about(), value("EUR"));
        assert!(sign_draft(draft(about(), value("EUR")), &key, &asked, &[]).is_ok());
        let other = RecordKey::Config("shop/basket/pin".parse().unwrap());
        for draft in [
            draft(about(), value("USD")),
            draft(about(), RecordBody::Tombstone),
            draft(other, value("EUR")),
            draft(RecordKey::OperatorsOnly, RecordBody::Tombstone),
        ] {
            let refused = sign_draft(draft, &key, &asked, &[]).unwrap_err().to_string();
            assert!(refused.contains("differs from your request"), "{refused}");
        }
        let text = "app = \"shop\"\n[provider.carts]\ncontract = \"wasi:keyvalue\"\n";
        let manifest = Manifest::parse("app.toml", text).unwrap();
        let mut before = App::new("shop".parse().unwrap());
        let web = "web".parse().unwrap();
        before.http.push(HttpRoute {
            host: None,
            path: "/web".into(),
            component: web,
            on: Default::default(),
            is_pattern: false,
            origins: Vec::new(),
        });
        let about = RecordKey::App(before.name.clone());
        let record = Record::sign(
            &key,
            about,
            Hlc { millis: 1, counter: 0 },
            RecordBody::App(Box::new(before.clone())),
        );
        let record = record.unwrap();
        let other = SigningKey::from_seed([2; 32]).unwrap();
        let record = Base64Wire::of(&record).unwrap();
        let reply = AppRecordReply { record, mesh: None, rights: Vec::new() };
        assert!(RollbackTargets::of(&before.name, &reply, &other).is_none());
        let former = RollbackTargets::of(&before.name, &reply, &key).unwrap();
        let (manifest, files) = (Box::new(manifest), AppFiles::default());
        let asked =
            Asked::App { manifest, files, former, is_built_in: |_| false, new_stores: false };
        let app = |name: &str, previous: Option<&App>| {
            let mut app = App::new(name.parse().unwrap());
            let carts = ProviderSpec::new(ProviderKind::KeyValue);
            app.providers.insert("carts".parse().unwrap(), carts);
            app.update = previous.map(|previous| {
                let (since, policy) = (Hlc::default(), UpdatePolicy::default());
                Box::new(Update::new("one".into(), previous.clone(), since, policy, UnixMillis(5)))
            });
            draft(RecordKey::App(app.name.clone()), RecordBody::of_app(app))
        };
        assert!(sign_draft(app("shop", None), &key, &asked, &[]).is_ok());
        assert!(sign_draft(app("bank", None), &key, &asked, &[]).is_err());
        // A rollback target that was never declared is refused too.
        assert!(sign_draft(app("shop", Some(&before)), &key, &asked, &[]).is_ok());
        let mut thief = before;
        thief.http.push(HttpRoute {
            host: None,
            path: "/".into(),
            component: "thief".parse().unwrap(),
            on: Default::default(),
            is_pattern: false,
            origins: Vec::new(),
        });
        assert!(sign_draft(app("shop", Some(&thief)), &key, &asked, &[]).is_err());
        // The previous version is stored with it.
        let kept = |name: &str| {
            let Draft { key: about, causal_context, body } = app(name, None);
            let record = causal_context.sign(&key, about, body).unwrap();
            let (about, body) = AppVersion::new(1, &record).to_record(&name.parse().unwrap());
            draft(about, body)
        };
        assert!(sign_draft(kept("shop"), &key, &asked, &[]).is_ok());
        assert!(sign_draft(kept("bank"), &key, &asked, &[]).is_err());
    }

    #[test]
    fn a_future_date_is_signed_only_after_a_record_of_the_same_key_and_signer() {
        let [key, other] = [1, 2].map(|seed| SigningKey::from_seed([seed; 32]).unwrap());
        let about = |app: &str| RecordKey::App(app.parse().unwrap());
        let future = Hlc { millis: timestamp::now().0 + 7_200_000, counter: 0 };
        let signs = |by: &SigningKey, app: &str, ahead: u64| {
            let last = Record::sign(by, about(app), future, RecordBody::Tombstone).unwrap();
            let at = Hlc { millis: future.millis + ahead, counter: 1 };
            let previous = Some((last.version, last.ancestry.clone()));
            let causal_context = CausalContext { at, previous };
            let draft = Draft { key: about("shop"), causal_context, body: RecordBody::Tombstone };
            let asked = Asked::record(about("shop"), RecordBody::Tombstone);
            sign_draft(draft, &key, &asked, &[last]).map_err(|error| error.to_string())
        };
        signs(&key, "shop", 0).unwrap();
        assert!(signs(&other, "shop", 0).unwrap_err().contains(REPLACE_FUTURE));
        assert!(signs(&key, "bank", 0).is_err());
        assert!(signs(&key, "shop", 1).unwrap_err().contains("correct the clocks"));
    }

    #[test]
    fn a_skewed_clock_prevents_signing_and_the_error_mentions_clocks() {
        let key = SigningKey::from_seed([1; 32]).unwrap();
        let at = |millis: u64| {
            let causal_context = CausalContext { at: Hlc { millis, counter: 0 }, previous: None };
            sign(
                &causal_context,
                &key,
                RecordKey::App("shop".parse().unwrap()),
                RecordBody::Tombstone,
            )
        };
        let now = timestamp::now().0;
        at(now).unwrap();
        at(now - 10 * 60_000).unwrap();
        for (millis, which) in [(now + 3_600_000, "ahead of"), (now - 3_600_000, "behind")] {
            let error = at(millis).unwrap_err().to_string();
            assert!(error.contains(&format!("{which} this machine's")), "{error}");
            assert!(error.contains("correct the clocks"), "{error}");
        }
    }
}
