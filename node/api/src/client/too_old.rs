//! Recognises a request that failed because the node runs an earlier release.

use bytes::Bytes;
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use serde::Deserialize;
use wattle_contracts::wire::reasons::Reason;
use wattle_node_local::data_dir::{RELEASE, release};

use super::Client;

/// The part of `/v1/nodes` that every release has.
#[derive(Deserialize)]
struct Nodes {
    nodes: Vec<NodeVersion>,
}

#[derive(Deserialize)]
struct NodeVersion {
    #[serde(rename = "self")]
    is_self: bool,
    version: String,
}

/// Whether a response rejects the path, the method or a field of a request, or a key of its manifest, as unknown.
pub(super) fn is_unknown_request(status: StatusCode, body: &str) -> bool {
    match status {
        StatusCode::NOT_FOUND => Reason::NoSuchPath.matches(body),
        StatusCode::METHOD_NOT_ALLOWED => true,
        _ => Reason::UnreadableRequest.matches(body) || Reason::UnknownKey.matches(body),
    }
}

impl Client {
    /// The node's version, if it is of an earlier release than this program.
    pub(super) async fn older_version(&self) -> Option<String> {
        let response = self.send(Method::GET, "/v1/nodes", Bytes::new()).await.ok()?;
        let body = response.into_body().collect().await.ok()?.to_bytes();
        let Nodes { nodes } = serde_json::from_slice(&body).ok()?;
        let version = nodes.into_iter().find(|node| node.is_self)?.version;
        (release(&version)? < RELEASE).then_some(version)
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::{get, post};
    use axum::{Json, Router};
    use serde_json::{Value, json};

    use super::*;

    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct NoFields {}

    /// The errors of a node of `version` for an unknown path, method and field, and for an unknown app.
    async fn errors_of(version: &'static str) -> Vec<String> {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("api.sock");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let not_found = |error| (StatusCode::NOT_FOUND, Json(json!({ "error": error })));
        let nodes = json!({ "nodes": [{ "self": true, "version": version }] });
        let router = Router::new()
            .route("/v1/nodes", get(move || std::future::ready(Json(nodes.clone()))))
            .route("/v1/strict", post(async |_: Json<NoFields>| ()))
            .route("/v1/apps", post(move || std::future::ready(not_found("no such app"))))
            .fallback(move || std::future::ready(not_found("the API has no such path")));
        tokio::spawn(async { axum::serve(listener, router).await });
        let (client, mut errors) = (Client::new(&socket, None), Vec::new());
        for path in ["/v1/backup", "/v1/nodes", "/v1/strict", "/v1/apps"] {
            let response = client.post::<Value>(path, &json!({ "new": 1 })).await;
            errors.push(response.unwrap_err().to_string());
        }
        errors
    }

    #[tokio::test]
    async fn an_older_node_that_does_not_know_a_request_is_named_too_old() {
        let mut errors = errors_of("0.1.0").await;
        assert_eq!(errors.pop().unwrap(), "no such app");
        for error in errors {
            assert!(error.contains("Wattle 0.1.0, which is too old"), "{error}");
            assert!(error.contains("upgrade it"), "{error}");
        }
        let errors = errors_of(env!("CARGO_PKG_VERSION")).await;
        assert!(errors.iter().all(|error| !error.contains("too old")), "{errors:?}");
    }
}
