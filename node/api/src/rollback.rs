//! The versions that an operator signs as the target of a rollback.
//!
//! A compromised node could draft an update whose previous version nobody declared, report that the new one has failed, and so
//! run its own code under the operator's name. The command line therefore checks the current record itself.

use wattle_contracts::id::{AppName, MeshId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{App, Record, RecordKey, Update};
use wattle_contracts::trust::KeyRotationChain;
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::rollout::before;

use crate::AppRecordReply;

/// The versions of an app that were provably declared.
#[derive(Debug, Default)]
pub struct RollbackTargets {
    versions: Vec<App>,
    /// The mesh whose operators prove them, if another key signed them. The node names it, so the signed update must name it too.
    mesh: Option<MeshId>,
}

impl RollbackTargets {
    /// The versions in the record of `app`; `None` unless `key` or a provable operator of the app signed it. An older record is
    /// the worst that a node could show.
    pub(crate) fn of(app: &AppName, reply: &AppRecordReply, key: &SigningKey) -> Option<Self> {
        let record: Record = reply.record.read().ok()?;
        if record.key != RecordKey::App(app.clone()) || record.verify().is_err() {
            return None;
        }
        let Some(declared) = record.app() else { return Some(Self::default()) };
        let is_own = record.version.writer.as_bytes() == &key.public();
        let mesh = if is_own { None } else { Some(proven_mesh(&record, reply)?) };
        let previous = declared.update.iter().map(|update| update.previous.alone());
        Some(Self { versions: previous.chain([declared.alone()]).collect(), mesh })
    }

    /// Whether `app` rolls back to one of these or to nothing, wherever its stores are now.
    pub(crate) fn cover(&self, app: &App) -> bool {
        let Some(update) = app.update.as_deref() else { return true };
        let is_it = |known: &App| {
            let known = Update { previous: Box::new(known.clone()), ..update.clone() };
            before(app, &known) == before(app, update)
        };
        let is_bound = self.mesh.is_none() || self.mesh == update.mesh;
        is_it(&App::new(app.name.clone())) || (is_bound && self.versions.iter().any(is_it))
    }
}

/// The mesh in which the signer of `record` may declare it, by the signed records in `reply`.
fn proven_mesh(record: &Record, reply: &AppRecordReply) -> Option<MeshId> {
    let mesh = reply.mesh?;
    let empty = Rights::new(mesh);
    let records = reply.rights.iter().filter_map(|record| record.read::<Record>().ok());
    let is_genuine = |record: &Record| record.verify().is_ok() && empty.prove(record).is_ok();
    let records: Vec<Record> = records.filter(is_genuine).collect();
    let rights = Rights::of(mesh, KeyRotationChain::default(), &records);
    // Without operators any key may declare, and a node could leave out the record that says otherwise.
    let is_proven = rights.has_operators() && rights.prove(record).is_ok();
    (is_proven && rights.check(record).is_ok()).then_some(mesh)
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::OperatorKey;
    use wattle_contracts::record::{
        Admin, Hlc, HttpRoute, OperatorsOnlyPolicy, RecordBody, UpdatePolicy,
    };
    use wattle_contracts::trust::UnixMillis;

    use super::*;
    use crate::Base64Wire;

    fn key(seed: u8) -> SigningKey {
        SigningKey::from_seed([seed; 32]).unwrap()
    }

    fn sign(by: u8, about: RecordKey, body: RecordBody) -> Record {
        Record::sign(&key(by), about, Hlc { millis: 1, counter: 0 }, body).unwrap()
    }

    fn shop(path: &str) -> App {
        let route = HttpRoute {
            host: None,
            path: path.into(),
            component: "web".parse().unwrap(),
            on: Default::default(),
            is_pattern: false,
            origins: Vec::new(),
        };
        App { http: vec![route], ..App::new("shop".parse().unwrap()) }
    }

    /// The reply of a node in the mesh of key `authority`, whose admin has key 2, when key `signer` declared the shop.
    fn reply(authority: u8, signer: u8) -> AppRecordReply {
        let only = OperatorsOnlyPolicy { retained: Default::default() };
        let admin = RecordKey::Admin(OperatorKey::from_bytes(key(2).public()));
        let rights = [
            sign(authority, RecordKey::OperatorsOnly, RecordBody::OperatorsOnly(only)),
            sign(authority, admin, RecordBody::Admin(Admin { name: "ann".into() })),
        ];
        let app = shop("/old");
        let record = sign(signer, RecordKey::App(app.name.clone()), RecordBody::of_app(app));
        AppRecordReply {
            record: Base64Wire::of(&record).unwrap(),
            mesh: Some(MeshId::from_bytes(key(authority).public())),
            rights: rights.iter().map(|record| Base64Wire::of(record).unwrap()).collect(),
        }
    }

    fn update(previous: App, mesh: Option<MeshId>) -> App {
        let (since, policy) = (Hlc::default(), UpdatePolicy::default());
        let update = Update::new("one".into(), previous, since, policy, UnixMillis(5));
        App { update: Some(Box::new(Update { mesh, ..update })), ..shop("/new") }
    }

    #[test]
    fn the_version_of_another_operator_is_a_target_only_with_the_proof_of_their_right() {
        let name = "shop".parse().unwrap();
        let targets = |reply: &AppRecordReply| RollbackTargets::of(&name, reply, &key(3));
        let genuine = reply(1, 2);
        let proven = targets(&genuine).unwrap();
        assert!(proven.cover(&update(shop("/old"), genuine.mesh)));
        assert!(proven.cover(&update(App::new(name.clone()), None)));
        assert!(!proven.cover(&update(shop("/other"), genuine.mesh)));

        assert!(targets(&reply(1, 9)).is_none(), "no operator signed it");
        assert!(targets(&AppRecordReply { rights: Vec::new(), ..reply(1, 9) }).is_none());
        let own = targets(&AppRecordReply { mesh: None, ..reply(1, 3) }).unwrap();
        assert!(own.cover(&update(shop("/old"), None)));

        // The proof of another mesh gets a signature that the nodes of this one refuse.
        let foreign = reply(7, 2);
        let proven = targets(&foreign).unwrap();
        assert!(!proven.cover(&update(shop("/old"), genuine.mesh)));
        assert!(!proven.cover(&update(shop("/old"), None)));
        let body = RecordBody::of_app(update(shop("/old"), foreign.mesh));
        let signed = sign(3, RecordKey::App(name.clone()), body);
        assert!(Rights::new(genuine.mesh.unwrap()).prove(&signed).is_err());
    }
}
