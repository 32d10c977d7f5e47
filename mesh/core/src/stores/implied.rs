//! Keeps a store a group after its manifest has lost `replicas`.
//!
//! The app's record still declares one replica. So all callers keep searching for the leader, and none goes to the first home,
//! which may no longer have the data.

use wattle_contracts::id::LocalName;
use wattle_contracts::record::{App, ProviderSpec, Replication, ReplicationMode};

/// Gives [`Replication::IMPLIED`] to each store of `app` that has no `replicas` and is a group: by the version that is
/// `declared` now, or because it `has_replicas` from an earlier one. An `each-side` store keeps its mode. A store with
/// followers becomes a group, since they follow its log.
pub fn keep_groups(
    app: &mut App,
    declared: Option<&App>,
    has_replicas: impl Fn(&LocalName) -> bool,
) {
    for (name, spec) in &mut app.providers {
        let before = declared.and_then(|app| app.providers.get(name));
        let before = before.filter(|before| before.kind == spec.kind && before.per == spec.per);
        let mode = before.and_then(ProviderSpec::replication_mode);

        if spec.replication.is_none()
            && (mode.is_some() || spec.followers.is_some() || has_replicas(name))
        {
            let mode = mode.unwrap_or(ReplicationMode::Majority);
            spec.replication = Some(Box::new(Replication { mode, ..Replication::IMPLIED }));
        }
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::record::ProviderKind;

    use super::*;
    use crate::app_versions::is_same_version;

    fn app(replication: Option<Replication>) -> App {
        let spec = ProviderSpec {
            replication: replication.map(Box::new),
            ..ProviderSpec::new(ProviderKind::KeyValue)
        };
        App {
            providers: [("carts".parse().unwrap(), spec)].into(),
            ..App::new("shop".parse().unwrap())
        }
    }

    #[test]
    fn a_group_stays_one_and_is_the_version_of_its_manifest() {
        let plain = app(None);
        let implied = app(Some(Replication::IMPLIED));
        let stated = app(Some(Replication { is_implied: false, ..Replication::IMPLIED }));
        for (wanted, declared, has_replicas, recorded) in [
            (&plain, None, false, &plain),
            (&plain, None, true, &implied),
            (&plain, Some(&plain), false, &plain),
            (&plain, Some(&plain), true, &implied),
            (&plain, Some(&stated), false, &implied),
            (&plain, Some(&implied), false, &implied),
            (&stated, Some(&implied), true, &stated),
        ] {
            let mut next = wanted.clone();
            keep_groups(&mut next, declared, |_| has_replicas);
            assert_eq!(next, *recorded);
            assert!(is_same_version(&next, wanted));
        }
        assert!(!is_same_version(&implied, &stated));
    }
}
