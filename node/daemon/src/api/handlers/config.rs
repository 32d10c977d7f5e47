//! Configuration: `/v1/config`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use wattle_contracts::id::{ComponentId, IdError};
use wattle_contracts::record::App;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_node_api::{ChangeReply, ConfigInfo, ConfigReply, ConfigRequest, SettingOrigin};
use wattle_node_base::state::NodeState;

use super::failure;
use super::links::change_failure;
use crate::deploy::{Deployer, Signer};

pub(super) async fn list(State(state): State<Arc<NodeState>>) -> Json<ConfigReply> {
    Json(all(&state))
}

pub(super) async fn change(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    Path((app, component)): Path<(String, String)>,
    request: Result<Json<ConfigRequest>, JsonRejection>,
) -> Response {
    let request = match request {
        Ok(Json(request)) => request,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    let component: Result<ComponentId, IdError> = format!("{app}/{component}").parse();
    let component = match component {
        Ok(component) => component,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    let changed = request.values.keys().map(|name| format!("{component}/{name}")).collect();
    match deployer.put_config(&signer, component, request).await {
        Ok(notes) => Json(ChangeReply { changed, notes }).into_response(),
        Err(error) => change_failure(&error),
    }
}

/// Every value that a component reads, and those of components that are not declared (yet).
fn all(state: &NodeState) -> ConfigReply {
    let desired = state.desired();
    let mut values: BTreeMap<(ComponentId, String), ConfigInfo> = BTreeMap::new();
    for info in of_apps(&desired) {
        values.insert((info.component.clone(), info.name.clone()), info);
    }
    // This node has filled in the values of its own site, which say nothing about the others.
    for app in desired.updates().map(|update| &update.declared) {
        for info in of_sites(&desired, app) {
            values.insert((info.component.clone(), info.name.clone()), info);
        }
    }
    for (component, name, setting) in desired.settings().iter() {
        let info = ConfigInfo {
            component: component.clone(),
            name: name.to_string(),
            value: setting.value.clone(),
            from_node: None,
            from_label: None,
            from_site: None,
            origin: SettingOrigin::Record,
            writer: setting.version.writer,
            at: setting.version.at.written().0,
            instead_of: setting.instead_of.clone(),
        };
        values.insert((component.clone(), name.to_string()), info);
    }
    ConfigReply { values: values.into_values().collect() }
}

fn of_sites(desired: &DesiredState, app: &App) -> Vec<ConfigInfo> {
    let Some(version) = desired.version(&app.name) else { return Vec::new() };
    let all = app.components.keys().flat_map(|local| {
        app.site.config_of(local).map(move |(name, of)| ConfigInfo {
            component: ComponentId::new(app.name.clone(), local.clone()),
            name: name.to_string(),
            value: String::new(),
            from_node: None,
            from_label: None,
            from_site: Some(of.to_string()),
            origin: SettingOrigin::Manifest,
            writer: version.writer,
            at: version.at.written().0,
            instead_of: None,
        })
    });
    all.collect()
}

fn of_apps(desired: &DesiredState) -> impl Iterator<Item = ConfigInfo> {
    desired.apps().filter_map(|app| desired.unlocalized(&app.name)).flat_map(move |app| {
        let version = desired.version(&app.name);
        app.components.iter().flat_map(move |(local, spec)| {
            let component = ComponentId::new(app.name.clone(), local.clone());
            let said =
                spec.config.iter().map(|(name, value)| (name.clone(), value.clone(), None, None));
            let of_node = spec.from_node.config.iter();
            let of_node =
                of_node.map(|(name, of)| (name.to_string(), String::new(), Some(of.clone()), None));
            let labels = spec.from_node.labels.iter();
            let labels =
                labels.map(|(name, of)| (name.to_string(), String::new(), None, Some(of.clone())));
            said.chain(of_node).chain(labels).filter_map(
                move |(name, value, from_node, from_label)| {
                    let version = version?;
                    Some(ConfigInfo {
                        component: component.clone(),
                        name,
                        value,
                        from_node,
                        from_label,
                        from_site: None,
                        origin: SettingOrigin::Manifest,
                        writer: version.writer,
                        at: version.at.written().0,
                        instead_of: None,
                    })
                },
            )
        })
    })
}
