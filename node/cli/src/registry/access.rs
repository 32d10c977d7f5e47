//! The credentials and certificate authorities of a host, where Docker and Podman keep them.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use docker_credential::{CredentialRetrievalError, DockerCredential};
use oci_client::client::ClientProtocol;
use oci_client::secrets::RegistryAuth;
use wattle_node_local::input::{pem, read_file, variable};

/// Names a PEM file with further certificate authorities.
pub(super) const CA_VARIABLE: &str = "WATTLE_REGISTRY_CA";

/// Lists the registries that use plain HTTP.
pub(super) const INSECURE_VARIABLE: &str = "WATTLE_INSECURE_REGISTRIES";

/// Maximum size of a file with certificates, in bytes.
const MAX_CA_FILE: usize = 4 << 20;

/// The name under which `docker login` stores the credentials for Docker Hub.
const DOCKER_HUB_LOGIN: &str = "https://index.docker.io/v1/";

/// The user name with which Azure's registry takes an identity token as a password.
const IDENTITY_TOKEN_USER: &str = "00000000-0000-0000-0000-000000000000";

/// The login for a registry. This blocks while a credential helper runs.
pub(super) fn credentials(host: &str) -> RegistryAuth {
    let docker = docker_credential::get_credential(match host {
        "docker.io" => DOCKER_HUB_LOGIN,
        other => other,
    });
    match docker.or_else(|why| docker_credential::get_podman_credential(host).map_err(|_| why)) {
        Ok(DockerCredential::UsernamePassword(user, password)) => {
            RegistryAuth::Basic(user, password)
        }
        Ok(DockerCredential::IdentityToken(token)) => {
            RegistryAuth::Basic(IDENTITY_TOKEN_USER.into(), token)
        }
        Err(why) => {
            // A public repository works without a login.
            if let Some(why) = problem(&why) {
                eprintln!("wattle: note: Docker's credentials for {host} can't be read: {why}");
            }
            RegistryAuth::Anonymous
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

/// The certificate authorities for `HOST[:PORT]` in addition to the system's, in DER.
pub(super) fn authorities(host: &str) -> Result<Vec<Vec<u8>>> {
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
        let certificates = pem::certificates(&text).with_context(failed)?;
        authorities.extend(certificates.iter().map(|certificate| certificate.to_vec()));
    }
    Ok(authorities)
}

/// HTTPS, except for the registries that the user has listed.
pub(super) fn protocol() -> ClientProtocol {
    let hosts = variable(INSECURE_VARIABLE).unwrap_or_default();
    let hosts = hosts.to_string_lossy().split(',').map(|host| host.trim().into()).collect();
    ClientProtocol::HttpsExcept(hosts)
}

fn docker_folder() -> Option<PathBuf> {
    let usual = || Some(std::env::home_dir()?.join(".docker"));
    variable("DOCKER_CONFIG").map(PathBuf::from).or_else(usual)
}
