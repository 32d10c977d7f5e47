//! Requests to one repository of an OCI registry. Any of them may be answered with a challenge to log in.

use anyhow::{Context as _, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use http::header::{AUTHORIZATION, LOCATION, WWW_AUTHENTICATE};
use http::{HeaderValue, Method, StatusCode};
use http_auth::{ChallengeParser, ChallengeRef};
use oci_client::Reference;
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Response, Url};
use serde::Deserialize;

use super::access;
use super::error::{RegistryError, quoted};
use super::transfer::IDLE_TIMEOUT;

/// Maximum size of an OCI manifest, a token or an error, in bytes.
pub(super) const MAX_DOCUMENT: usize = 4 << 20;

/// Maximum number of redirects of one request.
const MAX_REDIRECTS: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Pull,
    Push,
}

pub(super) struct Connection {
    client: Client,
    /// The registry's name, as `docker login` takes it.
    host: String,
    /// The URL of the repository, with a final slash.
    repository: Url,
    /// The rights that a token needs.
    scope: String,
    /// The saved login, as a header.
    login: Option<HeaderValue>,
    /// The answer to the latest challenge.
    authorization: Option<HeaderValue>,
}

/// The response of a token service, which may use either name or both.
#[derive(Deserialize)]
struct Grant {
    token: Option<String>,
    access_token: Option<String>,
}

impl Connection {
    /// Connects, and logs in if the registry asks everybody to.
    pub(super) async fn open(reference: &Reference, operation: Operation) -> Result<Self> {
        let (host, server) = (reference.registry().to_owned(), reference.resolve_registry());
        let mut client = access::client(&host)?.redirect(Policy::none());
        let mut actions = "pull,push";
        if operation == Operation::Pull {
            // This timeout would also run while a request's body is being sent.
            client = client.read_timeout(IDLE_TIMEOUT);
            actions = "pull";
        }
        let root: Url = format!("{}://{server}/v2/", access::scheme(server)).parse()?;
        let saved = host.clone();
        let login = tokio::task::spawn_blocking(move || access::credentials(&saved)).await?;
        let login = login.map(|login| header("Basic", &BASE64_STANDARD.encode(login)));
        let mut connection = Self {
            client: client.build().context(access::NO_TLS)?,
            host,
            repository: root.join(&format!("{}/", reference.repository()))?,
            scope: format!("repository:{}:{actions}", reference.repository()),
            login: login.transpose()?,
            authorization: None,
        };
        // Some registries challenge only here, and hide a private repository from others.
        let response = connection.follow(Method::GET, root, |request| request, None).await?;
        connection.answer(&response).await?;
        Ok(connection)
    }

    /// The URL of `path` in the repository.
    pub(super) fn url(&self, path: &str) -> Result<Url> {
        Ok(self.repository.join(path)?)
    }

    /// Sends the request that `build` completes, and repeats it once after a challenge. Any failure is an error.
    pub(super) async fn send(
        &mut self,
        method: Method,
        url: Url,
        build: impl Fn(RequestBuilder) -> RequestBuilder,
    ) -> Result<Response> {
        let attempt = async |own: &Self| {
            let authorization = own.authorization.as_ref().map(|it| (&own.repository, it));
            own.follow(method.clone(), url.clone(), &build, authorization).await
        };
        let mut response = attempt(self).await?;
        if response.status() == StatusCode::UNAUTHORIZED && self.answer(&response).await? {
            response = attempt(self).await?;
        }
        match response.status() {
            status if status.is_success() => Ok(response),
            StatusCode::NOT_FOUND => bail!(RegistryError::NotFound),
            _ => bail!(self.refusal("the registry", response).await),
        }
    }

    /// Sends a request, and follows its redirects. Only the origin of the URL in `authorization` gets that header: an upload
    /// or a download may continue on another server, and the library would send it there from its second redirect on.
    async fn follow(
        &self,
        method: Method,
        mut url: Url,
        build: impl Fn(RequestBuilder) -> RequestBuilder,
        authorization: Option<(&Url, &HeaderValue)>,
    ) -> Result<Response> {
        for _ in 0..=MAX_REDIRECTS {
            let mut request = build(self.client.request(method.clone(), url.clone()));
            if let Some((_, header)) = authorization.filter(|(of, _)| of.origin() == url.origin()) {
                request = request.header(AUTHORIZATION, header);
            }
            let response = request.send().await.map_err(failed)?;

            let is_repeated = match response.status() {
                StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT => true,
                status => status.is_redirection() && method.is_safe(),
            };
            let location = response.headers().get(LOCATION).and_then(|it| it.to_str().ok());
            match location.filter(|_| is_repeated).and_then(|next| url.join(next).ok()) {
                Some(next) => url = next,
                None => return Ok(response),
            }
        }
        bail!(
            "the registry has redirected a request more than {MAX_REDIRECTS} times; check the address"
        )
    }

    /// Answers the challenge in `response`. Returns false if there is none that can be answered.
    async fn answer(&mut self, response: &Response) -> Result<bool> {
        if !self.is_registry(response.url()) {
            return Ok(false);
        }
        let headers = response.headers().get_all(WWW_AUTHENTICATE);
        let texts = headers.iter().filter_map(|value| value.to_str().ok());
        let bearer = texts
            .flat_map(|text| ChallengeParser::new(text).map_while(Result::ok))
            .find(|challenge| challenge.scheme.eq_ignore_ascii_case("Bearer"));
        self.authorization = match bearer {
            Some(challenge) => Some(self.token(&challenge).await?),
            None if headers.iter().next().is_some() => self.login.clone(),
            None => return Ok(false),
        };
        Ok(self.authorization.is_some())
    }

    /// Gets a token from the service that a `Bearer` challenge names.
    async fn token(&self, challenge: &ChallengeRef<'_>) -> Result<HeaderValue> {
        let parameter = |name: &str| {
            let found = challenge.params.iter().find(|(own, _)| own.eq_ignore_ascii_case(name));
            found.map(|(_, value)| value.to_unescaped())
        };
        let url = parameter("realm").and_then(|realm| Url::parse(&realm).ok());
        let mut url =
            url.context("the registry asks for a token, but names no valid URL for it")?;
        url.query_pairs_mut()
            .append_pair("scope", &self.scope)
            .extend_pairs(parameter("service").map(|service| ("service", service)));
        let service =
            format!("the registry's token service at {}", url.origin().ascii_serialization());

        let is_downgrade = url.scheme() != "https"
            && self.repository.scheme() == "https"
            && access::scheme(url.authority()) == "https";
        ensure!(
            !is_downgrade,
            "{service} does not use HTTPS, so it would expose the login: correct the registry's configuration"
        );

        let login = self.login.as_ref().map(|login| (&url, login));
        let response = self.follow(Method::GET, url.clone(), |request| request, login).await;
        let response = response.with_context(|| format!("can't reach {service}"))?;
        if !response.status().is_success() {
            bail!(self.refusal(&service, response).await);
        }
        let grant = serde_json::from_slice::<Grant>(&document(response).await?).ok();
        let token = grant
            .and_then(|grant| grant.token.filter(|token| !token.is_empty()).or(grant.access_token));
        let token = token.and_then(|token| header("Bearer", &token).ok());
        token.with_context(|| format!("{service} sent no valid token; check the address"))
    }

    async fn refusal(&self, server: &str, response: Response) -> RegistryError {
        let (server, status) = (server.to_owned(), response.status());
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            return RegistryError::Denied(self.host.clone());
        }
        let body = document(response).await.unwrap_or_default();
        let said = quoted(&format!("{status} {}", String::from_utf8_lossy(&body)));
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            RegistryError::Unavailable { server, said }
        } else {
            RegistryError::Refused { server, said }
        }
    }

    fn is_registry(&self, url: &Url) -> bool {
        url.origin() == self.repository.origin()
    }
}

/// Reads a body that must be small.
pub(super) async fn document(mut response: Response) -> Result<Bytes> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        ensure!(body.len() + chunk.len() <= MAX_DOCUMENT, RegistryError::ResponseTooLarge);
        body.extend_from_slice(&chunk);
    }
    Ok(body.into())
}

pub(super) fn failed(error: reqwest::Error) -> RegistryError {
    RegistryError::of_transport(&error)
}

fn header(scheme: &str, secret: &str) -> Result<HeaderValue> {
    let mut header = HeaderValue::try_from(format!("{scheme} {secret}"))?;
    header.set_sensitive(true);
    Ok(header)
}
