//! Members and operators.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use http_body_util::BodyExt as _;
use wattle_contracts::id::{AppName, Fingerprint, NodeId};
use wattle_contracts::record::{Record, RecordBody, RecordKey, Revoked, Site, SiteRecord as _};
use wattle_contracts::trust::NodeCertificate;
use wattle_contracts::wire::RELEASE_0_4;
use wattle_mesh_core::rights::Rights;
use wattle_mesh_net::{Mesh, RecordSnapshot, WallClock};
use wattle_node_api::{
    AppRecordReply, Base64Wire, BatchRequest, CausalContextReply, CertificateRequest,
    CertificatesReply, DRAFT, DRAFT_PINNED, DraftsReply, FingerprintsReply, RecordReply,
    RecordRequest, WITH_VERSIONS,
};
use wattle_node_base::state::NodeState;

use super::links::change_failure;
use super::{Shared, apply_failure, failure};
use crate::api::caller::Caller;
use crate::deploy::{ApplyError, Deployer, Drafts, Signer};
use crate::updates::NodeNamer;

/// The time that a new node gets to fetch the records which must stay valid.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The routes for members and operators.
pub(super) fn routes() -> Router<Shared> {
    Router::new()
        .route("/v1/records", post(take))
        .route("/v1/records/batch", post(take_batch))
        .route("/v1/stamps/{*key}", get(causal_context))
        .route("/v1/prints/{*of}", get(prints))
        .route("/v1/papers", get(certificates).post(certificate))
        .route("/v1/papers/{node}", get(certificate_of))
}

/// Returns drafts, instead of applying the change, to a client that signs its own records. Network callers always get
/// drafts: the node signs nothing for them.
pub(super) async fn draft(
    State(state): State<Arc<NodeState>>,
    mut request: Request,
    next: Next,
) -> Response {
    let signs = request.extensions().get().is_some_and(Caller::signs);
    if !signs && !request.headers().contains_key(DRAFT) {
        request.extensions_mut().insert(Signer::Node);
        return next.run(request).await;
    }

    let with_versions = request
        .headers()
        .get(DRAFT)
        .is_some_and(|value| value.as_bytes() == WITH_VERSIONS.as_bytes());
    let with_pinned = request.headers().contains_key(DRAFT_PINNED);
    let signer = Signer::Operator { with_versions, with_pinned, drafts: Arc::default() };
    request.extensions_mut().insert(signer.clone());

    let response = next.run(request).await;
    let Drafts { records: drafts, preconditions } = signer.take_drafts();
    if response.status() != StatusCode::OK || drafts.is_empty() {
        return response;
    }
    let internal = |error: String| failure(StatusCode::INTERNAL_SERVER_ERROR, error);
    let body = match response.into_body().collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => return internal(error.to_string()),
    };
    let reply = match serde_json::from_slice(&body) {
        Ok(reply) => reply,
        Err(error) => return internal(error.to_string()),
    };
    let records = state.mesh().map(Mesh::records).unwrap_or_default();
    let now = WallClock::default().now();
    let replaced = drafts.iter().filter_map(|draft| records.get(&draft.key));
    let replaced = replaced.filter(|record| record.version.at.millis > now.0);
    let replaced = replaced.filter_map(|record| Base64Wire::of(record).ok()).collect();
    match drafts.iter().map(Base64Wire::of).collect() {
        Ok(drafts) => (
            StatusCode::ACCEPTED,
            Json(DraftsReply { drafts, reply, takes_batches: true, replaced, preconditions }),
        )
            .into_response(),
        Err(error) => internal(error.to_string()),
    }
}

/// Accepts a record that an operator has signed outside the node.
async fn take(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    request: Result<Json<RecordRequest>, JsonRejection>,
) -> Response {
    let request = match request {
        Ok(Json(request)) => request,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    let record: Record = match request.record.read() {
        Ok(record) => record,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    let key = record.key.to_string();
    match deployer.take(&signer, record, request.preconditions).await {
        Ok(()) => Json(RecordReply { key }).into_response(),
        Err(error) => apply_failure(&error),
    }
}

/// Accepts a batch of records that an operator has signed.
async fn take_batch(
    State(deployer): State<Arc<Deployer>>,
    request: Result<Json<BatchRequest>, JsonRejection>,
) -> Response {
    let request = match request {
        Ok(Json(request)) => request,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    let read: Result<Vec<Record>, _> = request.records.iter().map(Base64Wire::read).collect();
    let records = match read {
        Ok(records) => records,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    // Apps can't be batched: they are declared under a lock, and their previous version is kept.
    if let Some(other) = records.iter().find(|record| !BatchRequest::accepts(&record.key)) {
        let why = format!("{} is not a configuration value: send it to /v1/records", other.key);
        return failure(StatusCode::BAD_REQUEST, why);
    }
    let taken: Vec<_> =
        records.iter().map(|record| RecordReply { key: record.key.to_string() }).collect();
    match deployer.take_batch(records, &request.replaces).await {
        Ok(()) => Json(taken).into_response(),
        Err(error) => change_failure(&error),
    }
}

/// The record of an app as it was signed, for an operator who signs the next one.
pub(super) async fn record_of_app(
    State(state): State<Arc<NodeState>>,
    Path(name): Path<String>,
) -> Response {
    let name: AppName = match name.parse() {
        Ok(name) => name,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    let Some(mesh) = state.mesh() else { return starting() };
    let records = mesh.records();
    let Some(record) = records.get(&RecordKey::App(name.clone())) else {
        return failure(StatusCode::NOT_FOUND, ApplyError::NoSuchApp(name));
    };
    let rights = records.iter().filter(|record| Rights::affects_rights(&record.key));
    let reply = rights.map(Base64Wire::of).collect::<Result<_, _>>().and_then(|rights| {
        Ok(AppRecordReply { record: Base64Wire::of(record)?, mesh: Some(mesh.mesh_id()), rights })
    });
    match reply {
        Ok(reply) => Json(reply).into_response(),
        Err(error) => failure(StatusCode::INTERNAL_SERVER_ERROR, error),
    }
}

async fn causal_context(State(state): State<Arc<NodeState>>, Path(key): Path<String>) -> Response {
    let key: RecordKey = match key.parse() {
        Ok(key) => key,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    let Some(mesh) = state.mesh() else { return starting() };
    let causal_context = match mesh.causal_context(key).await {
        Ok(causal_context) => Base64Wire::of(&causal_context),
        Err(error) => return failure(StatusCode::INTERNAL_SERVER_ERROR, error),
    };
    match causal_context {
        Ok(causal_context) => {
            Json(CausalContextReply { mesh: mesh.mesh_id(), causal_context }).into_response()
        }
        Err(error) => failure(StatusCode::INTERNAL_SERVER_ERROR, error),
    }
}

/// The fingerprints of the records to retain, as far as this node knows: those that nodes declared before operators
/// were introduced, or those signed by a revoked key and the members that it admitted.
async fn prints(State(state): State<Arc<NodeState>>, Path(of): Path<String>) -> Response {
    let Some(mesh) = state.mesh() else { return starting() };
    let revoked = of.parse::<Revoked>();
    if let Err(why) = check_has_records(mesh, revoked.as_ref().ok()).await {
        return failure(StatusCode::CONFLICT, why);
    }

    let records = mesh.records();
    let mut former = Vec::new();
    let mut open_invitation = None;
    let mut invited_elsewhere = false;
    let prints = match (of.as_str(), revoked) {
        (_, revoked) if lacks_addressed(&state, mesh, revoked.as_ref().ok()) => {
            let why = "this node lacks the values and secrets of other sites, which this change \
                       would invalidate: run this command at a central site, such as the office. If that \
                       has no machine left, see: wattle help dead-machine";
            return failure(StatusCode::CONFLICT, why);
        }
        ("charter", _) => of_declarations(mesh, &records),
        ("authority", _) => of_authority(mesh, &records),
        (_, Ok(Revoked::Node(node))) if is_in_other_leaf(mesh, node) => {
            let why = format!(
                "this node sees only its own site and the central ones, and so not the reports of \
                 {node} that must stay valid: run this command at a central site, such as the \
                 office, or at that node's site"
            );
            return failure(StatusCode::CONFLICT, why);
        }
        (_, Ok(Revoked::Node(node))) => {
            let mut all = of_writer(&records, node);
            all.extend(of_renewer(&records, node));
            // If a node's old key is revoked, its successor stays.
            let successor = mesh.rights().successor(node);
            all.extend(successor.map(|node| Fingerprint::of_member(node.as_bytes())));
            former = mesh.rights().before(node).map(|(node, _)| node).collect();
            invited_elsewhere = mesh.rights().was_invited_elsewhere(node);
            open_invitation = mesh.rights().open_invitation_of(node, WallClock::default().now());
            all
        }
        (_, Ok(Revoked::Renewer(node))) => of_renewer(&records, node),
        (_, Ok(Revoked::Operator(key) | Revoked::Admin(key))) => {
            of_writer(&records, NodeId::from_bytes(*key.as_bytes()))
        }
        (_, Ok(invitation @ Revoked::Invitation(_))) => {
            match records.get(&RecordKey::Revocation(invitation)).map(|record| &record.body) {
                // A repeat must not admit those that the first revocation has shut out.
                Some(RecordBody::Revocation(earlier)) => earlier.retained.clone(),
                _ => members(&records, &of),
            }
        }
        (_, Ok(Revoked::Publisher(_))) => BTreeSet::new(),
        (_, Err(error)) => return failure(StatusCode::BAD_REQUEST, error),
    };
    match Base64Wire::of(&prints) {
        Ok(prints) => {
            Json(FingerprintsReply { prints, former, open_invitation, invited_elsewhere })
                .into_response()
        }
        Err(error) => failure(StatusCode::INTERNAL_SERVER_ERROR, error),
    }
}

/// The reason why a node that is new at its site can't tell which records stay valid after a change.
#[derive(Debug, thiserror::Error)]
enum LacksRecords {
    #[error(
        "this node is new at its site, and is still receiving records from {peer}, which this change \
         would invalidate: repeat this command in a moment, or run it at another node"
    )]
    StillFetching { peer: String },
    #[error(
        "this node is new at its site, and has not had the records of that key or node, which \
         this change would invalidate: connect it to an older member, or run this command at one"
    )]
    UnknownSigner,
}

/// Waits while this node is new at its site and its peers have more records. The change may be the end of `revoked`.
async fn check_has_records(mesh: &Mesh, revoked: Option<&Revoked>) -> Result<(), LacksRecords> {
    if let Some(peer) = mesh.fetch_records(FETCH_TIMEOUT).await.first() {
        let peer = NodeNamer::new(&mesh.view()).in_text(&peer.short());
        return Err(LacksRecords::StillFetching { peer });
    }

    let is_joining = mesh.records().site_wait().is_some_and(|wait| !wait.may_be_founder);
    if is_joining && revoked.is_some_and(|revoked| !mesh.rights().knows(revoked)) {
        return Err(LacksRecords::UnknownSigner);
    }
    Ok(())
}

/// Whether this node may lack records that are addressed to other sites, and whose signer is about to lose its rights.
/// Without `revoked`, those are all nodes or the authority.
fn lacks_addressed(state: &NodeState, mesh: &Mesh, revoked: Option<&Revoked>) -> bool {
    let may_have_signed = match revoked {
        Some(Revoked::Node(node)) => {
            let view = mesh.view();
            let node = view.node(mesh.present(*node));
            node.is_some_and(|node| node.cell != state.cell())
        }
        Some(Revoked::Operator(_) | Revoked::Admin(_)) | None => true,
        Some(Revoked::Renewer(_) | Revoked::Invitation(_) | Revoked::Publisher(_)) => false,
    };
    // A leaf can't see whether such records exist, only that the mesh uses the features that come with them.
    let may_exist = || {
        mesh.needs() >= RELEASE_0_4
            || mesh.records().iter().any(|record| Site::site_of(&record.key).is_some())
    };
    may_have_signed && !state.holds_all_sites() && may_exist()
}

/// Whether this node is in a leaf, and does not see the member `node`.
fn is_in_other_leaf(mesh: &Mesh, node: NodeId) -> bool {
    let (view, rights) = (mesh.view(), mesh.rights());
    let node = rights.present(node);
    let is_member = rights.is_recorded(node) && !rights.is_revoked(node);
    view.is_partial && is_member && view.node(node).is_none()
}

/// The records signed by the authority's current key, and by those it invited.
fn of_authority(mesh: &Mesh, records: &RecordSnapshot) -> BTreeSet<Fingerprint> {
    let (id, authority) = (mesh.mesh_id(), mesh.rights().authority());
    let mut all = of_writer(records, NodeId::from_bytes(*authority.as_bytes()));
    let is_invited = |record: &&Record| match &record.body {
        RecordBody::Operator(operator) => {
            let by = operator.invitation().map(|by| by.key_rotations.leads_to(id));
            by == Some(authority)
        }
        _ => false,
    };
    let invited = records.iter().filter(is_invited);
    all.extend(invited.filter_map(|record| record.fingerprint().ok()));
    all
}

fn of_declarations(mesh: &Mesh, records: &RecordSnapshot) -> BTreeSet<Fingerprint> {
    let rights = mesh.rights();
    let is_declared = |record: &&Record| {
        let key = &record.key;
        !rights.is_of_authority(record.version.writer)
            && !key.is_for_good()
            && !matches!(key, RecordKey::Cell(_))
    };
    records.iter().filter(is_declared).filter_map(|record| record.fingerprint().ok()).collect()
}

fn of_writer(records: &RecordSnapshot, writer: NodeId) -> BTreeSet<Fingerprint> {
    let lost = records.iter().flat_map(|record| records.lost(&record.key));
    Rights::to_retain(writer, records.iter().chain(lost))
}

/// The certificates that a node has renewed.
fn of_renewer(records: &RecordSnapshot, renewer: NodeId) -> BTreeSet<Fingerprint> {
    let renewed = |record: &Record| match &record.body {
        RecordBody::Renewed(certificate) => {
            let is_its = certificate.renewal.as_ref()?.renewer() == renewer;
            certificate.renewal_fingerprint().ok().flatten().filter(|_| is_its)
        }
        _ => None,
    };
    records.iter().filter_map(renewed).collect()
}

fn members(records: &RecordSnapshot, invitation: &str) -> BTreeSet<Fingerprint> {
    let member = |record: &Record| match (&record.key, &record.body) {
        (RecordKey::Membership(node), RecordBody::Membership(admitted)) => {
            let by = admitted.first_certificate.invitation.as_ref()?.body.key;
            (by.to_string() == invitation).then(|| Fingerprint::of_member(node.as_bytes()))
        }
        (RecordKey::Operator(key), RecordBody::Operator(operator)) => {
            let by = operator.invitation()?.body.key;
            (by.to_string() == invitation).then(|| Fingerprint::of_member(key.as_bytes()))
        }
        _ => None,
    };
    records.iter().filter_map(member).collect()
}

/// The effective certificates of all members.
async fn certificates(State(state): State<Arc<NodeState>>) -> Response {
    let Some(mesh) = state.mesh() else { return starting() };
    in_text(&mesh.certificates(WallClock::default().now()))
}

/// The effective certificate of one node, valid or not; none if this node knows none.
async fn certificate_of(State(state): State<Arc<NodeState>>, Path(node): Path<String>) -> Response {
    let node: NodeId = match node.parse() {
        Ok(node) => node,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    let Some(mesh) = state.mesh() else { return starting() };
    in_text(mesh.certificate(node).as_slice())
}

fn in_text(certificates: &[NodeCertificate]) -> Response {
    match certificates.iter().map(NodeCertificate::to_text).collect() {
        Ok(certificates) => Json(CertificatesReply { certificates }).into_response(),
        Err(error) => failure(StatusCode::INTERNAL_SERVER_ERROR, error),
    }
}

/// Delivers a new certificate to the node that it is for.
async fn certificate(
    State(state): State<Arc<NodeState>>,
    request: Result<Json<CertificateRequest>, JsonRejection>,
) -> Response {
    let request = match request {
        Ok(Json(request)) => request,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    let certificate = match NodeCertificate::from_text(&request.certificate) {
        Ok(certificate) => certificate,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    let Some(mesh) = state.mesh() else { return starting() };
    let key = RecordKey::Renewed(certificate.node());
    let known = mesh.records().get(&key).map(|record| record.body.clone());
    if known == Some(RecordBody::Renewed(Box::new(certificate.clone()))) {
        return Json(RecordReply { key: key.to_string() }).into_response();
    }
    match mesh.put_record(key.clone(), RecordBody::Renewed(Box::new(certificate))).await {
        Ok(_) => Json(RecordReply { key: key.to_string() }).into_response(),
        Err(error) => failure(StatusCode::FORBIDDEN, error),
    }
}

pub(super) fn starting() -> Response {
    failure(StatusCode::SERVICE_UNAVAILABLE, "this node is still starting")
}
