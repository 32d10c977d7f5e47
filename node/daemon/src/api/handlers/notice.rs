//! Tells an operator that their request has ended the possibility of a downgrade.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method};
use axum::middleware::Next;
use axum::response::Response;
use wattle_node_api::NOTICE;

use crate::deploy::Deployer;

const NO_DOWNGRADE: &str = "from this change on, a downgrade to Wattle 0.1 is no longer possible";

/// Adds the notice to the response of the request that wrote the first record which Wattle 0.1 can't read.
pub(super) async fn downgrade(
    State(deployer): State<Arc<Deployer>>,
    request: Request,
    next: Next,
) -> Response {
    let was_possible = request.method() != Method::GET && deployer.allows_downgrade();
    let mut response = next.run(request).await;
    if was_possible && !deployer.allows_downgrade() {
        response.headers_mut().insert(NOTICE, HeaderValue::from_static(NO_DOWNGRADE));
    }
    response
}
