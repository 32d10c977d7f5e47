//! The address of a remote component.

use std::str::FromStr;

use anyhow::{Context as _, Result, ensure};
use oci_client::Reference;
use reqwest::Url;
use wattle_contracts::id::Digest;

const EXPECTED: &str = "expected oci://HOST/REPOSITORY:TAG, oci://HOST/REPOSITORY@sha256:DIGEST or \
                        https://HOST/PATH#sha256:DIGEST";

pub(super) enum RemoteAddress {
    /// An artifact in a registry, with the digest of its OCI manifest if it is pinned.
    Oci { reference: Reference, digest: Option<Digest> },
    /// A file on a web server, with the digest of its content.
    Https { url: Url, digest: Digest },
}

impl FromStr for RemoteAddress {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        if let Some(name) = text.strip_prefix("oci://") {
            let reference: Reference = name.parse().context(EXPECTED)?;
            // The library would take any other name for a user of Docker Hub.
            let host = name.split_once('/').map_or("", |(host, _)| host);
            ensure!(
                host.contains(['.', ':']) || host == "localhost",
                "it names no registry: expected a host with a dot or a port, as in oci://ghcr.io/{name}"
            );
            let digest = reference.digest().map(str::parse).transpose()?;
            return Ok(Self::Oci { reference, digest });
        }
        let url = Url::parse(text).ok().filter(|url| url.scheme() == "https").context(EXPECTED)?;
        let digest = url.fragment().context(
            "the URL has no digest: append #sha256:DIGEST, with the file's digest from sha256sum",
        )?;
        Ok(Self::Https { digest: digest.parse()?, url })
    }
}
