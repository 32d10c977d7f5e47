//! The reports on an undeclared store by nodes that have no say in it, in a hardened mesh.
//!
//! Believing one could hand the store to a thief, so a plan leaves them out. Ignoring one could start the store empty, so a
//! plan that knows of no other data is refused, unless the records show that the store is new.

use wattle_contracts::id::{AppName, ComponentId, NodeId};
use wattle_contracts::manifest::ManifestProvider;
use wattle_contracts::record::{
    Hardening, ProviderSpec, Record, RecordBody, RecordKey, Revoked, StoreInstance,
};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::homes::{DataReport, HomeDirectory};
use wattle_mesh_core::rights::Rights;
use wattle_mesh_net::RecordSnapshot;
use wattle_node_base::change_error::Notes;
use wattle_node_stores::asides::Purpose;

use super::Deployer;
use super::store_deletion::kept_declarations;
use super::stores::StoreChangeError;

impl Deployer {
    /// The claims to `store` that count once it is declared as `wanted`, or that counted under its `last`, other `per`.
    pub(super) async fn believed_homes(
        &self,
        desired: &DesiredState,
        store: &ComponentId,
        (last, wanted): (Option<&ProviderSpec>, &ManifestProvider),
        is_elected: bool,
    ) -> HomeDirectory {
        let Some(mesh) = self.state.mesh() else { return desired.homes().clone() };
        let rights = mesh.rights();
        let has_wanted_per = |spec: &ProviderSpec| spec.per == wanted.per;
        let had_wanted_per = match last {
            Some(last) => {
                kept_declarations(&mesh.records(), store).iter().chain([last]).any(has_wanted_per)
            }
            // Without a kept version, only the data tells which `per` the store had.
            None => !self.has_disputed_shared_data(desired, store, &rights).await,
        };

        desired.homes().believing(store, |node, instance| {
            let per = instance.site.as_ref().map(|site| &site.label);
            let is_wanted = per == wanted.per.as_ref();
            match last.filter(|spec| spec.per.as_ref() == per) {
                _ if !rights.is_confined(node) => true,
                // The directory has checked the claims to a site's store, and to a declared one.
                Some(_) if per.is_some() || is_elected => true,
                _ if is_wanted && per.is_some() => had_wanted_per,
                _ if is_wanted => rights.will_have_say(node, &wanted.on),
                last => last.is_some_and(|spec| rights.will_have_say(node, &spec.on)),
            }
        })
    }

    /// Whether a site claims an instance of `store`, although its last home has the data of a shared store.
    async fn has_disputed_shared_data(
        &self,
        desired: &DesiredState,
        store: &ComponentId,
        rights: &Rights,
    ) -> bool {
        let mut claims: Vec<_> = desired.homes().reports(store).collect();
        claims.retain(|(instance, _)| instance.site.is_some());
        if !claims.iter().any(|(_, report)| rights.is_confined(report.reporter)) {
            return false;
        }

        let Ok(Some(home)) = self.data_of(store, None, &mut Notes::new()).await else {
            return false;
        };
        claims.iter().all(|(_, report)| *report != DataReport::own(home))
    }

    /// Refuses if only claims that are not `believed` tell of data of `store`.
    pub(super) async fn check_ignored_claims(
        &self,
        desired: &DesiredState,
        store: &ComponentId,
        believed: &HomeDirectory,
        notes: &mut Notes,
    ) -> Result<(), StoreChangeError> {
        let Some((_, report)) = desired.homes().reports(store).next() else { return Ok(()) };
        let is_claimed = believed.reports(store).next().is_some();
        if is_claimed || matches!(self.last_home(store, None, &mut Notes::new()).await, Ok(Some(_)))
        {
            return Ok(());
        }
        self.check_report(store, report, notes)
    }

    /// Whether a node with a say has recorded a lineage of the shared store `instance`. Refuses if only other members have.
    pub(super) fn has_believed_lineage(
        &self,
        instance: &StoreInstance,
        wanted: &ManifestProvider,
        notes: &mut Notes,
    ) -> Result<bool, StoreChangeError> {
        let Some(rights) = self.state.mesh().map(|mesh| mesh.rights()) else { return Ok(true) };
        let desired = self.state.desired();
        let epochs = self.state.epochs();
        let lineages = epochs.of(instance, desired.deletions()).lineages();
        let writers: Vec<NodeId> = lineages.map(|(node, _)| rights.present(node)).collect();
        if writers.iter().any(|node| rights.will_have_say(*node, &wanted.on)) {
            return Ok(true);
        }

        if let Some(node) = writers.into_iter().find(|node| !self.state.is_gone(*node)) {
            self.check_report(&instance.store, DataReport::own(node), notes)?;
        }
        Ok(false)
    }

    /// Ignores `report` with a note if the store is new. Otherwise it refuses, and so leaves the report to the operator.
    pub(super) fn check_report(
        &self,
        store: &ComponentId,
        report: DataReport,
        notes: &mut Notes,
    ) -> Result<(), StoreChangeError> {
        let DataReport { reporter, holder } = report;
        let name = self.name_of(reporter);
        let holder = self.name_of(holder);
        if !self.state.mesh().is_some_and(|mesh| is_new(&mesh.records(), store)) {
            return Err(StoreChangeError::UnverifiedData {
                store: store.clone(),
                reporter,
                name,
                holder,
            });
        }

        let note = format!(
            "store `{store}` starts empty, since no version of its app had it. Node {name} reports data of it on node \
             {holder}; if that can't be true, see: wattle help stolen-key"
        );
        if !notes.contains(&note) {
            notes.push(note);
        }
        Ok(())
    }
}

/// Whether the records of a hardened mesh show that `store` has never existed.
pub(super) fn is_new(records: &RecordSnapshot, store: &ComponentId) -> bool {
    let Some(hardening) = records.get(&Hardening::key()) else { return false };
    let key = RecordKey::App(store.app.clone());
    let mut lost = records.lost(&key).filter_map(Record::app);
    let is_in_no_version = records.get(&key).is_none()
        || records.versions(&store.app).has_never_declared(&store.name, hardening.version.at);

    // Data that a node has set aside has a name without any declaration.
    Purpose::of(store).is_none()
        && is_in_no_version
        && !lost.any(|app| app.providers.contains_key(&store.name))
        && !records.iter().any(may_drop_apps)
}

/// Whether the records show that `app` has never been declared.
pub(super) fn is_new_app(records: &RecordSnapshot, app: &AppName) -> bool {
    records.get(&RecordKey::App(app.clone())).is_none() && !records.iter().any(may_drop_apps)
}

/// Whether `record` may be a revocation with `--keep-nothing`, which leaves no trace of an operator's apps.
fn may_drop_apps(record: &Record) -> bool {
    let RecordBody::Revocation(revocation) = &record.body else { return false };
    match record.key {
        // An admin's hardening is retained in any case.
        RecordKey::Revocation(Revoked::Admin(_)) => true,
        RecordKey::Revocation(Revoked::Operator(_)) => revocation.retained.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::OperatorKey;
    use wattle_contracts::key::SigningKey;
    use wattle_contracts::record::{Hlc, Revocation};

    use super::*;

    #[test]
    fn only_a_revocation_that_may_have_kept_nothing_can_hide_an_app() {
        let signer = SigningKey::from_seed([1; 32]).unwrap();
        let revocation = |revoked, retained: &[&Record]| {
            let retained = retained.iter().map(|record| record.fingerprint().unwrap()).collect();
            let body = RecordBody::Revocation(Revocation { reason: String::new(), retained });
            Record::sign(&signer, RecordKey::Revocation(revoked), Hlc::default(), body).unwrap()
        };
        let key = OperatorKey::from_bytes([2; 32]);
        let of_node = revocation(Revoked::Node(NodeId::from_bytes([3; 32])), &[]);

        assert!(!may_drop_apps(&of_node));
        assert!(may_drop_apps(&revocation(Revoked::Operator(key), &[])));
        assert!(!may_drop_apps(&revocation(Revoked::Operator(key), &[&of_node])));
        assert!(may_drop_apps(&revocation(Revoked::Admin(key), &[&of_node])));
    }
}
