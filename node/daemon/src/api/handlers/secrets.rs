//! Secrets: `/v1/secrets`. Values arrive sealed, and are never returned.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, put};
use axum::{Extension, Json, Router};
use wattle_contracts::id::{ComponentId, IdError};
use wattle_contracts::record::{ConfigKey, ProviderKind, Record, RecordBody, RecordKey};
use wattle_node_api::{ChangeReply, SecretInfo, SecretNodes, SecretRequest, SecretsReply};
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::state::NodeState;

use super::links::change_failure;
use super::{Shared, failure};
use crate::deploy::{Deployer, Signer};
use crate::secrets::SecretService;

pub(super) fn routes() -> Router<Shared> {
    Router::new()
        .route("/v1/secrets", get(list))
        .route("/v1/secrets/{app}/{component}", get(nodes))
        .route("/v1/secrets/{app}/{component}/{*name}", put(change))
}

async fn list(
    State(state): State<Arc<NodeState>>,
    State(refresher): State<Arc<StateRefresher>>,
    State(secrets): State<Arc<SecretService>>,
) -> Json<SecretsReply> {
    let records = state.mesh().map(|mesh| mesh.records()).unwrap_or_default();
    let desired = refresher.fresh_desired_state();
    let info = |record: &Record| {
        let (RecordKey::Secret(about), RecordBody::Secret(secret)) = (&record.key, &record.body)
        else {
            return None;
        };
        let may = secrets.may_have(&desired, &about.component).unwrap_or_default();
        Some(SecretInfo {
            component: about.component.clone(),
            name: about.name.to_string(),
            writer: record.version.writer,
            at: record.version.at.written().0,
            sealed_to: secret.keys.iter().map(|key| key.node).collect(),
            not_sealed_to: may.into_iter().filter(|node| !secret.is_for(*node)).collect(),
            from_node: None,
        })
    };
    let mut all: Vec<SecretInfo> = records.iter().filter_map(info).collect();
    let of_nodes = of_nodes(&state).into_iter();
    all.extend(
        of_nodes.filter(|info| secrets.secret_version(&info.component, &info.name).is_none()),
    );
    Json(SecretsReply { secrets: all })
}

/// The secrets that apps declare as node values.
fn of_nodes(state: &NodeState) -> Vec<SecretInfo> {
    let desired = state.desired();
    let mut all = Vec::new();
    for app in desired.apps() {
        let Some(version) = desired.version(&app.name) else { continue };
        let components = app.components.iter().map(|(name, spec)| (name, &spec.from_node.secrets));
        let providers = app.providers.iter().filter_map(|(name, spec)| match &spec.kind {
            ProviderKind::Backend(backend) => Some((name, &backend.secrets)),
            _ => None,
        });
        for (local, secrets) in components.chain(providers) {
            all.extend(secrets.iter().map(|(name, of)| SecretInfo {
                component: ComponentId::new(app.name.clone(), local.clone()),
                name: name.to_string(),
                writer: version.writer,
                at: version.at.written().0,
                sealed_to: Vec::new(),
                not_sealed_to: Vec::new(),
                from_node: Some(of.clone()),
            }));
        }
    }
    all
}

/// The nodes to which a secret of this component must be sealed.
async fn nodes(
    State(deployer): State<Arc<Deployer>>,
    Path((app, component)): Path<(String, String)>,
) -> Response {
    let component: Result<ComponentId, IdError> = format!("{app}/{component}").parse();
    match component {
        Ok(component) => match deployer.secret_nodes(&component) {
            Ok(nodes) => Json(SecretNodes { nodes }).into_response(),
            Err(error) => change_failure(&error),
        },
        Err(error) => failure(StatusCode::BAD_REQUEST, error),
    }
}

async fn change(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    Path((app, component, name)): Path<(String, String, String)>,
    request: Result<Json<SecretRequest>, JsonRejection>,
) -> Response {
    let request = match request {
        Ok(Json(request)) => request,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    let about: ConfigKey = match format!("{app}/{component}/{name}").parse() {
        Ok(about) => about,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    let changed = vec![about.to_string()];
    match deployer.put_secret(&signer, about, request.secret).await {
        Ok(notes) => Json(ChangeReply { changed, notes }).into_response(),
        Err(error) => change_failure(&error),
    }
}
