//! The credentials and certificate authorities of a host, where Docker and Podman keep them.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use docker_credential::{CredentialRetrievalError, DockerCredential};
use reqwest::{Certificate, Client, ClientBuilder};
use wattle_node_api::USER_AGENT;
use wattle_node_local::input::{pem, read_file, variable};

use super::transfer::IDLE_TIMEOUT;

/// Names a PEM file with further certificate authorities.
pub(super) const CA_VARIABLE: &str = "WATTLE_REGISTRY_CA";

/// Lists the registries that use plain HTTP.
pub(super) const INSECURE_VARIABLE: &str = "WATTLE_INSECURE_REGISTRIES";

/// The error if a client can't be built.
pub(super) const NO_TLS: &str =
    "can't set up TLS; install the package ca-certificates, or name a CA's file in $SSL_CERT_FILE";

/// Maximum size of a file with certificates, in bytes.
const MAX_CA_FILE: usize = 4 << 20;

/// The name under which `docker login` stores the credentials for Docker Hub.
const DOCKER_HUB_LOGIN: &str = "https://index.docker.io/v1/";

/// The user name with which Azure's registry takes an identity token as a password.
const IDENTITY_TOKEN_USER: &str = "00000000-0000-0000-0000-000000000000";

/// A client that trusts the certificate authorities of `HOST[:PORT]`.
pub(super) fn client(host: &str) -> Result<ClientBuilder> {
    let client = Client::builder().tls_certs_merge(authorities(host)?);
    Ok(client.connect_timeout(IDLE_TIMEOUT).user_agent(USER_AGENT))
}

/// The login for a registry, as `USER:PASSWORD`. This blocks while a credential helper runs.
pub(super) fn credentials(host: &str) -> Option<String> {
    let docker = docker_credential::get_credential(match host {
        "docker.io" => DOCKER_HUB_LOGIN,
        other => other,
    });
    match docker.or_else(|why| docker_credential::get_podman_credential(host).map_err(|_| why)) {
        Ok(DockerCredential::UsernamePassword(user, password)) => {
            Some(format!("{user}:{password}"))
        }
        Ok(DockerCredential::IdentityToken(token)) => {
            Some(format!("{IDENTITY_TOKEN_USER}:{token}"))
        }
        Err(why) => {
            // A public repository works without a login.
            if let Some(why) = problem(&why) {
                eprintln!("wattle: note: Docker's credentials for {host} can't be read: {why}");
            }
            None
        }
    }
}

/// Describes a failure, unless there simply is no login. A helper's output may contain a secret, and is left out.
fn problem(error: &CredentialRetrievalError) -> Option<String> {
    use CredentialRetrievalError as Error;
    match error {
        Error::NoCredentialConfigured | Error::ConfigNotFound => None,
        Error::ConfigReadError => {
            let file = docker_folder()?.join("config.json");
            file.exists().then(|| format!("{} is unreadable or invalid", file.display()))
        }
        Error::HelperFailure { helper, stdout, .. } => {
            // The helpers' protocol defines this response.
            (!stdout.contains("credentials not found")).then(|| format!("{helper} failed"))
        }
        other => Some(other.to_string()),
    }
}

/// The certificate authorities for `HOST[:PORT]` in addition to the system's.
fn authorities(host: &str) -> Result<Vec<Certificate>> {
    let own = [docker_folder(), std::env::home_dir().map(|home| home.join(".config/containers"))];
    let folders = ["/etc/docker", "/etc/containers"].map(PathBuf::from);
    let files = folders
        .into_iter()
        .chain(own.into_iter().flatten())
        .filter_map(|folder| folder.join("certs.d").join(host).read_dir().ok())
        .flat_map(|entries| entries.flatten().map(|entry| entry.path()))
        .filter(|file| file.extension().is_some_and(|extension| extension == "crt"));
    let mut authorities = Vec::new();
    for file in files.chain(variable(CA_VARIABLE).map(PathBuf::from)) {
        let failed = || format!("can't read the certificates in {}", file.display());
        let text = read_file(&file, MAX_CA_FILE).with_context(failed)?;
        for certificate in pem::certificates(&text).with_context(failed)? {
            authorities.push(Certificate::from_der(&certificate).with_context(failed)?);
        }
    }
    Ok(authorities)
}

/// HTTPS, except for the registries that the user has listed.
pub(super) fn scheme(host: &str) -> &'static str {
    let listed = variable(INSECURE_VARIABLE).unwrap_or_default();
    if listed.to_string_lossy().split(',').any(|one| one.trim() == host) { "http" } else { "https" }
}

fn docker_folder() -> Option<PathBuf> {
    let usual = || Some(std::env::home_dir()?.join(".docker"));
    variable("DOCKER_CONFIG").map(PathBuf::from).or_else(usual)
}
