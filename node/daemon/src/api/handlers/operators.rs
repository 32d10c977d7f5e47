//! The list of operators, and the acceptance of an invitation: `/v1/operators`.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use wattle_contracts::record::{Record, RecordBody, RecordKey, Revoked, SiteOperator};
use wattle_mesh_core::rights::Rights;
use wattle_node_api::{
    FormerAuthority, OperatorInfo, OperatorsReply, RecordReply, RecordRequest, RenewerInfo,
    RevokedInfo,
};
use wattle_node_base::state::NodeState;

use super::trust::starting;
use super::{apply_failure, failure};
use crate::deploy::{Deployer, Signer};

pub(super) async fn list(State(state): State<Arc<NodeState>>) -> Response {
    let Some(mesh) = state.mesh() else { return starting() };
    let records = mesh.records();
    let rights = mesh.rights();

    let operators = records.iter().filter_map(|record| operator_info(record, &rights));
    let renewers = records.iter().filter_map(|record| match (&record.key, &record.body) {
        (RecordKey::Renewer(node), RecordBody::Renewer(delegation)) => Some(RenewerInfo {
            node: *node,
            certificate_lifetime_secs: delegation.body.certificate_lifetime.as_secs(),
            until: delegation.body.expires.0,
            revoked: rights.renewer(*node).is_none(),
        }),
        _ => None,
    });
    let revoked = records.iter().filter_map(|record| match (&record.key, &record.body) {
        (RecordKey::Revocation(key), RecordBody::Revocation(revocation)) => {
            Some(RevokedInfo { key: key.to_string(), reason: revocation.reason.clone() })
        }
        _ => None,
    });
    let former = rights.former_authorities();
    Json(OperatorsReply {
        authority: rights.authority(),
        former_authorities: former
            .map(|(key, until)| FormerAuthority { key, until: until.0 })
            .collect(),
        only_operators: rights.has_operators(),
        operators: operators.collect(),
        renewers: renewers.collect(),
        revoked: revoked.collect(),
    })
    .into_response()
}

/// Takes the record by which somebody accepts an invitation, and no other record.
pub(super) async fn accept(
    State(state): State<Arc<NodeState>>,
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    Json(request): Json<RecordRequest>,
) -> Response {
    let Some(mesh) = state.mesh() else { return starting() };
    let record: Record = match request.record.read() {
        Ok(record) => record,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    let operator = match (&record.key, &record.body) {
        (RecordKey::Operator(key), RecordBody::Operator(body)) if body.accepted.is_some() => *key,
        _ => return failure(StatusCode::BAD_REQUEST, "the record accepts no invitation"),
    };

    let rights = mesh.rights();
    if rights.revoked(&Revoked::Operator(operator)) {
        let why = format!(
            "{operator} was revoked, which is permanent: create another key with --out FILE"
        );
        return failure(StatusCode::FORBIDDEN, why);
    }
    // The client could not look at the present right, which this one would replace.
    let records = mesh.records();
    let present =
        records.get(&record.key).filter(|it| Some(it.version) == rights.granted_in(&operator));
    let is_repeated = present.is_some_and(|it| it.version.writer == record.version.writer);
    if !is_repeated && let Some(role) = rights.role(&operator) {
        let why =
            format!("{operator} has the role {role} already: create another key with --out FILE");
        return failure(StatusCode::CONFLICT, why);
    }

    let key = record.key.to_string();
    match deployer.take(&signer, record, None).await {
        Ok(()) => Json(RecordReply { key }).into_response(),
        Err(error) => apply_failure(&error),
    }
}

/// The operator whose present right `record` states, if any.
fn operator_info(record: &Record, rights: &Rights) -> Option<OperatorInfo> {
    let (key, name, apps, site) = match (SiteOperator::of(record), &record.key, &record.body) {
        (Some((key, SiteOperator { name, site, apps })), ..) => (key, name, apps, Some(site)),
        (None, RecordKey::Operator(key), RecordBody::Operator(operator)) => {
            (*key, operator.name.clone(), operator.apps.clone(), None)
        }
        (None, RecordKey::Admin(key), RecordBody::Admin(admin)) => {
            return Some(OperatorInfo {
                key: key.to_string(),
                name: admin.name.clone(),
                role: "admin".into(),
                apps: Vec::new(),
                site: None,
                revoked: rights.revoked(&Revoked::Admin(*key)),
            });
        }
        _ => return None,
    };

    let is_replaced = rights.granted_in(&key) > Some(record.version);
    (!is_replaced).then(|| OperatorInfo {
        key: key.to_string(),
        name,
        role: if apps.is_empty() && site.is_none() { "viewer" } else { "operator" }.into(),
        apps: apps.iter().map(ToString::to_string).collect(),
        site,
        revoked: rights.revoked(&Revoked::Operator(key)),
    })
}
