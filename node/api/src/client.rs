//! The API's client, for the command line.
//!
//! Generic and `async` functions are compiled in the crate that calls them. The generic methods here only convert JSON, and
//! leave the rest to functions that return boxed futures.

pub(crate) mod credentials;
mod too_old;
mod transport;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, BodyStream, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use wattle_contracts::id::AppName;
use wattle_contracts::record::Record;
use wattle_contracts::trust::{KeyProof, Token};
use wattle_node_local::data_dir;

use self::transport::RequestBody;
pub use self::transport::{ApiTransport, NetworkAddress, NetworkAddressError};
use crate::json_lines::data_lines;
use crate::signing::{Asked, sign_draft};
use crate::{
    ApiError, Base64Wire, BatchRequest, DRAFT, DRAFT_PINNED, DataLine, Draft, DraftsReply, NOTICE,
    QuestionRequest, RecordRequest, RollbackTargets, WITH_VERSIONS, json_lines,
};

/// The `User-Agent` header of requests to nodes and registries.
pub const USER_AGENT: &str = concat!("wattle/", env!("CARGO_PKG_VERSION"));

/// Size in bytes at which a batch of records is full: half of a node's limit for a request over the network.
const BATCH_SIZE: usize = 4 << 20;

/// A client of one node's API.
pub struct Client {
    transport: ApiTransport,
    /// The operator's private key. Declarations are signed in this process, not on the node.
    operator_key: Option<PathBuf>,
    /// The invitation of somebody who is not an operator yet.
    invitation: Option<Box<Token>>,
    /// The `Authorization` header on a socket: the offer of the key, and after a challenge its proof.
    socket_authorization: Mutex<Option<String>>,
}

/// A failed request to a node.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No node is listening on the socket.
    #[error(
        "no node answers at {}: {why}. Is it running (wattle up)? For another data folder, use \
         --data", .socket.display()
    )]
    NoNode {
        /// The path of the API's socket.
        socket: PathBuf,
        /// The cause.
        why: std::io::Error,
    },
    /// The user has no permission to open the socket of the system service.
    #[error(
        "this machine's node is only accessible to root and the group `wattle`: run sudo adduser \
         $USER wattle, and log in again ({} can't be opened)", .socket.display()
    )]
    NotInGroup {
        /// The path of the API's socket.
        socket: PathBuf,
    },
    /// The remote node is unreachable, or a different node responded.
    #[error("can't connect to the node at {at}: {why}")]
    NotReached {
        /// The node's address.
        at: String,
        /// The cause.
        why: String,
        /// Whether anything is listening at the address.
        is_there: bool,
    },
    /// The node refused.
    #[error("{}", .0.error)]
    Refused(ApiError),
    /// The node runs an earlier release, which does not know the request.
    #[error(
        "the node runs Wattle {version}, which is too old for this command: upgrade it to {} (install the newer \
         package on its machine, or replace the binary and restart the node)", env!("CARGO_PKG_VERSION")
    )]
    TooOld {
        /// The node's version.
        version: String,
    },
    /// The requested change can't be signed.
    #[error("this was not signed, so nothing was changed: {0}")]
    Unsigned(String),
    /// The connection failed, or the response is invalid.
    #[error("can't read the node's response: {0}")]
    Broken(String),
}

impl ClientError {
    /// Whether no node is listening.
    pub fn is_nobody(&self) -> bool {
        matches!(self, Self::NoNode { .. } | Self::NotReached { is_there: false, .. })
    }

    fn broken(error: impl std::fmt::Display) -> Self {
        Self::Broken(error.to_string())
    }
}

impl Client {
    /// Creates a client for the API at `socket`. `operator_key` is the path of the operator's private key.
    pub fn new(socket: &Path, operator_key: Option<PathBuf>) -> Self {
        Self::through(ApiTransport::Socket(socket.to_path_buf()), operator_key)
    }

    /// A client of the node at the end of `transport`.
    pub fn through(transport: ApiTransport, operator_key: Option<PathBuf>) -> Self {
        let offer = operator_key.as_ref().map(|_| format!("{} offer", KeyProof::SCHEME));
        Self { transport, operator_key, invitation: None, socket_authorization: Mutex::new(offer) }
    }

    /// Sends a `GET` request, and parses the JSON response.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.json(Method::GET, path, Bytes::new()).await
    }

    /// Sends a `DELETE` request, and parses the JSON response.
    pub async fn delete<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.json(Method::DELETE, path, Bytes::new()).await
    }

    /// Uploads `bytes` with a `PUT` request, and parses the JSON response.
    pub async fn put<T: DeserializeOwned>(
        &self,
        path: &str,
        bytes: Bytes,
    ) -> Result<T, ClientError> {
        self.json(Method::PUT, path, bytes).await
    }

    /// Sends `message` as JSON in a `POST` request, and parses the JSON response.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        message: &impl Serialize,
    ) -> Result<T, ClientError> {
        let bytes = serde_json::to_vec(message).map_err(ClientError::broken)?;
        self.json(Method::POST, path, bytes.into()).await
    }

    /// Sends a `GET` request, and streams the JSON lines of the response.
    pub async fn lines<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<impl Stream<Item = Result<T, ClientError>> + use<T>, ClientError> {
        self.lines_of(Method::GET, path, Bytes::new()).await
    }

    /// Sends `message` in a `POST` request, and streams the JSON lines of the response.
    pub async fn post_lines<T: DeserializeOwned, M: Serialize>(
        &self,
        path: &str,
        message: &M,
    ) -> Result<impl Stream<Item = Result<T, ClientError>> + use<T, M>, ClientError> {
        let bytes = serde_json::to_vec(message).map_err(ClientError::broken)?;
        self.lines_of(Method::POST, path, bytes.into()).await
    }

    /// Asks a question about a store's data, and streams the lines of the response.
    pub async fn ask_for_data(
        &self,
        question: &QuestionRequest,
    ) -> Result<BoxStream<'static, Result<DataLine, ClientError>>, ClientError> {
        let parts = self.post_for_stream("/v1/questions", question).await?;
        Ok(data_lines(parts, ClientError::Broken).boxed())
    }

    /// Sends `message` in a `POST` request, and streams the bytes of the response.
    pub async fn post_for_stream(
        &self,
        path: &str,
        message: &impl Serialize,
    ) -> Result<BoxStream<'static, Result<Bytes, ClientError>>, ClientError> {
        let bytes = serde_json::to_vec(message).map_err(ClientError::broken)?;
        self.stream(Method::POST, path, bytes.into()).await
    }

    /// Streams `body` in a `POST` request, and parses the JSON response.
    pub async fn post_stream<T: DeserializeOwned>(
        &self,
        path: &str,
        body: BoxStream<'static, std::io::Result<Bytes>>,
    ) -> Result<T, ClientError> {
        let body = StreamBody::new(body.map(|part| part.map(Frame::data))).boxed_unsync();
        let response = self.send_body(Method::POST, path, self.authorization(false)?, body).await?;
        let response = self.successful(response).await?;
        let whole = response.into_body().collect().await.map_err(ClientError::broken)?;
        serde_json::from_slice(&whole.to_bytes()).map_err(ClientError::broken)
    }

    async fn lines_of<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<impl Stream<Item = Result<T, ClientError>> + use<T>, ClientError> {
        Ok(json_lines(self.stream(method, path, body).await?, ClientError::Broken))
    }

    /// Sends a request, and returns the body of the response as it arrives.
    fn stream<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<BoxStream<'static, Result<Bytes, ClientError>>, ClientError>> {
        Box::pin(async move {
            let response = self.request(method, path, body).await?;
            let parts = BodyStream::new(response.into_body()).map(|frame| match frame {
                Ok(frame) => Ok(frame.into_data().unwrap_or_default()),
                Err(error) => Err(ClientError::broken(error)),
            });
            Ok(parts.boxed())
        })
    }

    /// Requests a declaration. If the node returns drafts instead of signing them itself, only those that match
    /// `asked` are signed here.
    pub async fn declare<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        message: &impl Serialize,
        asked: &Asked,
    ) -> Result<T, ClientError> {
        let body = serde_json::to_vec(message).map_err(ClientError::broken)?;
        let (status, bytes) = self.exchange(method, path, body.into()).await?;
        match status {
            StatusCode::ACCEPTED => {
                serde_json::from_value(self.sign(&bytes, asked).await?).map_err(ClientError::broken)
            }
            _ => serde_json::from_slice(&bytes).map_err(ClientError::broken),
        }
    }

    /// The versions of an app that the operator signs as the target of a rollback; `None` if the current one can't be proven.
    pub async fn rollback_targets(
        &self,
        app: &AppName,
    ) -> Result<Option<RollbackTargets>, ClientError> {
        let nothing_to_prove = Ok(Some(RollbackTargets::default()));
        let Some(path) = self.operator_key.as_deref() else { return nothing_to_prove };
        let unsigned = |error: anyhow::Error| ClientError::Unsigned(format!("{error:#}"));
        let key = data_dir::read_key(path).map_err(unsigned)?;
        match self.get(&format!("/v1/apps/{app}/record")).await {
            Ok(reply) => Ok(RollbackTargets::of(app, &reply, &key)),
            // The app was never declared, or the node runs version 0.1.
            Err(ClientError::Refused(_) | ClientError::TooOld { .. }) => nothing_to_prove,
            Err(error) => Err(error),
        }
    }

    /// The node's drafts, for a caller that signs and submits them. Empty if the node
    /// signs.
    pub async fn draft<T: DeserializeOwned>(
        &self,
        path: &str,
        message: &impl Serialize,
    ) -> Result<(T, Vec<Draft>), ClientError> {
        let body = serde_json::to_vec(message).map_err(ClientError::broken)?;
        let (status, bytes) = self.exchange(Method::POST, path, body.into()).await?;
        if status != StatusCode::ACCEPTED {
            return Ok((serde_json::from_slice(&bytes).map_err(ClientError::broken)?, Vec::new()));
        }
        let DraftsReply { drafts, reply, .. } =
            serde_json::from_slice(&bytes).map_err(ClientError::broken)?;
        let drafts: Result<Vec<Draft>, _> = drafts.iter().map(Base64Wire::read).collect();
        let reply = serde_json::from_value(reply).map_err(ClientError::broken)?;
        Ok((reply, drafts.map_err(ClientError::broken)?))
    }

    async fn json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<T, ClientError> {
        let (status, bytes) = self.exchange(method, path, body).await?;
        if status == StatusCode::ACCEPTED {
            let why = "the node requested a signature although nothing was to be declared; do not \
                 trust it";
            return Err(ClientError::Unsigned(why.into()));
        }
        serde_json::from_slice(&bytes).map_err(ClientError::broken)
    }

    fn exchange<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<(StatusCode, Bytes), ClientError>> {
        Box::pin(async move {
            let response = self.request(method, path, body).await?;
            let status = response.status();
            let whole = response.into_body().collect().await.map_err(ClientError::broken)?;
            Ok((status, whole.to_bytes()))
        })
    }

    /// Signs what the node has drafted, submits it, and returns the reply that came with the drafts.
    fn sign<'a>(
        &'a self,
        bytes: &'a [u8],
        asked: &'a Asked,
    ) -> BoxFuture<'a, Result<Value, ClientError>> {
        Box::pin(async move {
            let unsigned = |error: String| ClientError::Unsigned(error);
            let path =
                self.operator_key.as_deref().ok_or_else(|| unsigned("no key was given".into()))?;
            let key = data_dir::read_key(path).map_err(|error| unsigned(format!("{error:#}")))?;
            let DraftsReply { drafts, reply, takes_batches, replaced, preconditions } =
                serde_json::from_slice(bytes).map_err(ClientError::broken)?;
            let replaced: Vec<Record> = replaced.iter().filter_map(|one| one.read().ok()).collect();
            let is_single = drafts.len() == 1;
            let mut is_batch = takes_batches;
            let mut records = Vec::new();
            for draft in drafts {
                let draft: Draft = draft.read().map_err(ClientError::broken)?;
                let follows = draft.causal_context.previous.as_ref().map(|(version, _)| *version);
                let record = sign_draft(draft, &key, asked, &replaced)
                    .map_err(|error| unsigned(error.to_string()))?;
                // Only a batch states the versions that it replaces, which the values of a site need.
                let gains = !is_single || record.key.addressee().is_some();
                is_batch &= gains && BatchRequest::accepts(&record.key);
                records.push((Base64Wire::of(&record).map_err(ClientError::broken)?, follows));
            }
            if is_batch {
                for batch in in_batches(records, |(record, _)| record.size()) {
                    let (records, replaces) = batch.into_iter().unzip();
                    self.submit("/v1/records/batch", &BatchRequest { records, replaces }).await?;
                }
            } else {
                for (record, _) in records {
                    let request = RecordRequest { record, preconditions: preconditions.clone() };
                    self.submit("/v1/records", &request).await?;
                }
            }
            Ok(reply)
        })
    }

    async fn submit(
        &self,
        path: &str,
        signed: &(impl Serialize + Sync),
    ) -> Result<(), ClientError> {
        let body = serde_json::to_vec(signed).map_err(ClientError::broken)?;
        let taken = self.request(Method::POST, path, body.into()).await?;
        taken.into_body().collect().await.map(drop).map_err(ClientError::broken)
    }

    async fn request(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>, ClientError> {
        self.successful(self.send(method, path, body).await?).await
    }

    /// Turns a response with an error status into the error.
    async fn successful(
        &self,
        response: Response<Incoming>,
    ) -> Result<Response<Incoming>, ClientError> {
        let status = response.status();
        if matches!(status, StatusCode::OK | StatusCode::ACCEPTED) {
            return Ok(response);
        }
        let bytes = response.into_body().collect().await.map_err(ClientError::broken)?.to_bytes();
        let text = String::from_utf8_lossy(&bytes);
        if too_old::is_unknown_request(status, &text)
            && let Some(version) = self.older_version().await
        {
            return Err(ClientError::TooOld { version });
        }
        Err(match serde_json::from_slice(&bytes) {
            Ok(error) => ClientError::Refused(error),
            Err(_) => ClientError::Broken(text.into_owned()),
        })
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>, ClientError> {
        let first = whole_body(body.clone());
        let response =
            self.send_body(method.clone(), path, self.authorization(true)?, first).await?;
        if !self.meet_challenge(&response) {
            return Ok(response);
        }
        self.send_body(method, path, self.authorization(true)?, whole_body(body)).await
    }

    async fn send_body(
        &self,
        method: Method,
        path: &str,
        authorization: Option<String>,
        body: RequestBody,
    ) -> Result<Response<Incoming>, ClientError> {
        let mut sender = self.transport.open().await?;
        let mut head = self.request_head(method, path);
        if let Some(authorization) = authorization {
            head = head.header(header::AUTHORIZATION, authorization);
        }

        let request = head.body(body).map_err(ClientError::broken)?;
        let response = sender.send_request(request).await.map_err(ClientError::broken)?;
        if let Some(notice) = response.headers().get(NOTICE).and_then(|text| text.to_str().ok()) {
            Self::notices().insert(notice.to_owned());
        }
        Ok(response)
    }

    fn request_head(&self, method: Method, path: &str) -> http::request::Builder {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, self.transport.host())
            .header(header::USER_AGENT, USER_AGENT)
            .header(header::CONTENT_TYPE, "application/json");
        match (&self.operator_key, path.starts_with("/v1/records")) {
            (Some(_), false) => request.header(DRAFT, WITH_VERSIONS).header(DRAFT_PINNED, "1"),
            _ => request,
        }
    }

    /// The notices that nodes have sent to this process. A command prints them after its result, which scripts expect first.
    pub fn notices() -> MutexGuard<'static, BTreeSet<String>> {
        static NOTICES: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
        NOTICES.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn whole_body(bytes: Bytes) -> RequestBody {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

/// Splits `all` into batches, in order. A batch ends with the item that brings it to [`BATCH_SIZE`].
fn in_batches<T>(all: Vec<T>, size_of: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut all, mut batches) = (all.into_iter().peekable(), Vec::new());
    while all.peek().is_some() {
        let (mut batch, mut size) = (Vec::new(), 0);
        while let Some(one) = all.next_if(|_| size < BATCH_SIZE) {
            size += size_of(&one);
            batch.push(one);
        }
        batches.push(batch);
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_sent_in_as_few_batches_as_their_size_allows() {
        let half = BATCH_SIZE / 2;
        let batches = in_batches(vec![half, half, 1, 2 * BATCH_SIZE, 2], |size| *size);
        assert_eq!(batches, [vec![half, half], vec![1, 2 * BATCH_SIZE], vec![2]]);
        assert!(in_batches(Vec::new(), |size| *size).is_empty());
    }

    #[test]
    fn a_request_names_the_version_of_the_client() {
        let client = Client::new(Path::new("unused.sock"), None);
        let request = client.request_head(Method::GET, "/v1/nodes").body(()).unwrap();
        let agent = request.headers().get(header::USER_AGENT).unwrap().to_str().unwrap();
        assert_eq!(agent.strip_prefix("wattle/"), Some(env!("CARGO_PKG_VERSION")));
    }
}
