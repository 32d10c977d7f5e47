//! Tells an operator that their request has ended the possibility of a downgrade.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method};
use axum::middleware::Next;
use axum::response::Response;
use wattle_contracts::wire;
use wattle_node_api::NOTICE;

use crate::deploy::Deployer;

const NO_DOWNGRADE_0_1: &str =
    "from this change on, a downgrade to Wattle 0.1 is no longer possible";
const NO_DOWNGRADE_0_2: &str = "from this change on, nodes of Wattle 0.2 or earlier can't join, and no node can be downgraded to 0.2";
const NO_DOWNGRADE_0_3: &str = "from this change on, nodes of Wattle 0.3 or earlier can't join, and no node can be downgraded to 0.3";

/// Adds the notice to the response of the request that wrote the first record which an earlier release can't read.
pub(super) async fn downgrade(
    State(deployer): State<Arc<Deployer>>,
    request: Request,
    next: Next,
) -> Response {
    let before = deployer.oldest_reader().filter(|_| request.method() != Method::GET);
    let mut response = next.run(request).await;
    if let Some((before, after)) = before.zip(deployer.oldest_reader())
        && before < after
    {
        let notice = match after {
            wire::RELEASE_0_4.. => NO_DOWNGRADE_0_3,
            wire::RELEASE_0_3 => NO_DOWNGRADE_0_2,
            _ => NO_DOWNGRADE_0_1,
        };
        response.headers_mut().insert(NOTICE, HeaderValue::from_static(notice));
    }
    response
}
