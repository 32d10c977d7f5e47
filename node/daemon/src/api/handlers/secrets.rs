//! Secrets: `/v1/secrets`. Values arrive sealed, and are never returned.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use wattle_contracts::id::{ComponentId, IdError, NodeId};
use wattle_contracts::record::{ConfigKey, ProviderKind, Record, RecordBody, RecordKey};
use wattle_node_api::{ChangeReply, SecretInfo, SecretNodes, SecretRequest, SecretsReply};
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::state::NodeState;

use super::links::change_failure;
use super::{Shared, failure};
use crate::deploy::{Deployer, Signer};
use crate::secrets::{SecretService, bound_site, secret_in};

pub(super) fn routes() -> Router<Shared> {
    Router::new()
        .route("/v1/secrets", get(list))
        .route("/v1/secrets/{app}/{component}", get(nodes))
        .route("/v1/secrets/{app}/{component}/{*name}", get(nodes_of_one).put(change))
}

async fn list(
    State(state): State<Arc<NodeState>>,
    State(refresher): State<Arc<StateRefresher>>,
    State(secrets): State<Arc<SecretService>>,
) -> Json<SecretsReply> {
    let records = state.mesh().map(|mesh| mesh.records()).unwrap_or_default();
    let desired = refresher.fresh_desired_state();
    let roster = state.mesh().map(|mesh| mesh.roster()).unwrap_or_default();
    // A component may have a secret for each of a thousand sites.
    let mut eligible: BTreeMap<ComponentId, Vec<_>> = BTreeMap::new();
    let info = |record: &Record| {
        let (RecordKey::Secret(about), RecordBody::Secret(secret)) = (&record.key, &record.body)
        else {
            return None;
        };
        let site = about.site();
        let may = eligible.entry(about.component.clone()).or_insert_with(|| {
            let nodes = secrets.may_have(&desired, &about.component).unwrap_or_default();
            nodes.into_iter().map(|node| (node, bound_site(&roster, node))).collect()
        });
        let may = may.iter().filter(|(_, bound)| site.is_none() || *bound == site);
        let not_sealed_to: Vec<NodeId> =
            may.map(|(node, _)| *node).filter(|node| !secret.is_for(*node)).collect();
        Some(SecretInfo {
            component: about.component.clone(),
            name: about.read_as().to_string(),
            site,
            writer: record.version.writer,
            at: record.version.at.written().0,
            sealed_to: secret.keys.iter().map(|key| key.node).collect(),
            not_sealed_to,
            from_node: None,
        })
    };
    let mut all: Vec<SecretInfo> = records.iter().filter_map(info).collect();
    let is_overridden = |info: &SecretInfo| {
        let about =
            info.name.parse().map(|name| ConfigKey { component: info.component.clone(), name });
        about.is_ok_and(|about| secret_in(&records, &about).is_some())
    };
    all.extend(of_nodes(&state).into_iter().filter(|info| !is_overridden(info)));
    Json(SecretsReply { secrets: all, partial: !state.holds_all_sites() })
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
                site: None,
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

/// The nodes to which one secret must be sealed. They depend on its name if that names a site.
async fn nodes_of_one(
    State(deployer): State<Arc<Deployer>>,
    Path((app, component, name)): Path<(String, String, String)>,
) -> Response {
    let about: ConfigKey = match format!("{app}/{component}/{name}").parse() {
        Ok(about) => about,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    match deployer.nodes_of_secret(&about) {
        Ok(nodes) => Json(SecretNodes { nodes }).into_response(),
        Err(error) => change_failure(&error),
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
