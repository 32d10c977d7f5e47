//! The display name of a record's signer.

use wattle_contracts::id::{NodeId, OperatorKey};
use wattle_contracts::record::{RecordBody, RecordKey};
use wattle_mesh_core::rights::Rights;
use wattle_mesh_net::RecordSnapshot;

/// The authority, an operator by name, or else the node with this id.
pub(crate) fn signer(writer: NodeId, records: &RecordSnapshot, rights: Option<&Rights>) -> String {
    let key = OperatorKey::from_bytes(*writer.as_bytes());
    if rights.is_some_and(|rights| rights.is_of_authority(writer)) {
        return "the authority".into();
    }
    let body = |about| records.get(&about).map(|record| &record.body);
    match (body(RecordKey::Admin(key)), body(RecordKey::Operator(key))) {
        (Some(RecordBody::Admin(admin)), _) => format!("{} ({key})", admin.name),
        (_, Some(RecordBody::Operator(operator))) => format!("{} ({key})", operator.name),
        _ => writer.to_string(),
    }
}
