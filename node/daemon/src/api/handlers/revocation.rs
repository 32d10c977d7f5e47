//! The things that depend on a key, for the preview of its revocation.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use wattle_contracts::id::{OperatorKey, PublisherKey};
use wattle_contracts::record::{AppVersion, Hardening, MemberBinding, RecordKey};
use wattle_node_api::{Base64Wire, SignedRecords};
use wattle_node_base::state::NodeState;

use super::failure;
use crate::artifacts::ArtifactLoader;

const STARTING: &str = "this node is still starting";

pub(super) async fn publisher_uses(
    State(state): State<Arc<NodeState>>,
    State(loader): State<Arc<ArtifactLoader>>,
    Path(key): Path<String>,
) -> Response {
    let key: PublisherKey = match key.parse() {
        Ok(key) => key,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };

    let search = move || state.mesh().map(|mesh| loader.uses_of(mesh, key));
    match tokio::task::spawn_blocking(search).await {
        Ok(Some(uses)) => Json(uses).into_response(),
        Ok(None) => failure(StatusCode::SERVICE_UNAVAILABLE, STARTING),
        Err(error) => failure(StatusCode::INTERNAL_SERVER_ERROR, error),
    }
}

pub(super) async fn signed_records(
    State(state): State<Arc<NodeState>>,
    Path(key): Path<String>,
) -> Response {
    let key: OperatorKey = match key.parse() {
        Ok(key) => key,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    let Some(mesh) = state.mesh() else {
        return failure(StatusCode::SERVICE_UNAVAILABLE, STARTING);
    };

    let records = mesh.records();
    let is_hardened = mesh.rights().is_hardened();
    let mut signed = SignedRecords::default();
    for record in records.iter().filter(|record| record.version.writer.as_bytes() == key.as_bytes())
    {
        let is_revocation = is_hardened && matches!(record.key, RecordKey::Revocation(_));
        if is_revocation || Hardening::is_key(&record.key) || MemberBinding::is_key(&record.key) {
            match Base64Wire::of(record) {
                Ok(encoded) if is_revocation => signed.revocations.push(encoded),
                Ok(encoded) => signed.safeguards.push(encoded),
                Err(error) => return failure(StatusCode::INTERNAL_SERVER_ERROR, error),
            }
        } else if !record.is_node_report()
            && !record.is_tombstone()
            && AppVersion::read(&record.key, &record.body).is_none()
        {
            signed.others.push(record.key.to_string());
        }
    }
    Json(signed).into_response()
}
