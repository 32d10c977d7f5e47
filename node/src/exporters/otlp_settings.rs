//! Where telemetry goes by OTLP, as an operator says it.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use anyhow::{Context as _, Result};
use http::uri::{PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use percent_encoding::percent_decode_str;

use crate::telemetry::Sampling;

/// How a node exports.
#[derive(Debug, Clone)]
pub(crate) struct OtlpSettings {
    pub(crate) url: OtlpUrl,
    pub(crate) headers: OtlpHeaders,
    /// What the node is called there.
    pub(crate) service: String,
    pub(crate) sampling: Sampling,
}

/// The address of a collector, to which `/v1/traces` and the like are added.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OtlpUrl(Uri);

impl OtlpUrl {
    /// Where one kind of telemetry goes: `traces`, `metrics` or `logs`.
    pub(super) fn of(&self, signal: &str) -> Result<Uri> {
        let path = self.0.path().trim_end_matches('/');
        let mut parts = self.0.clone().into_parts();
        parts.path_and_query = Some(PathAndQuery::try_from(format!("{path}/v1/{signal}"))?);
        Ok(Uri::from_parts(parts)?)
    }
}

impl FromStr for OtlpUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = "expected the address of a collector that takes OTLP by HTTP, such as http://localhost:4318";
        let url: Uri = text.parse().map_err(|_| expected.to_owned())?;
        let is_http = [Some(&Scheme::HTTP), Some(&Scheme::HTTPS)].contains(&url.scheme());
        let authority = url.authority().map(|authority| authority.as_str()).unwrap_or_default();
        if !is_http || url.host().is_none_or(str::is_empty) || url.query().is_some() {
            return Err(expected.into());
        }
        if authority.contains('@') {
            return Err(
                "passwords don't stand in addresses: put a header into a file, and name it with \
                        --otlp-headers"
                    .into(),
            );
        }
        Ok(Self(url))
    }
}

impl fmt::Display for OtlpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// What a collector wants to be shown.
#[derive(Clone, Default)]
pub(crate) struct OtlpHeaders {
    /// A file with a line NAME=VALUE for each, read again for each request.
    pub(crate) file: Option<PathBuf>,
    /// The same as OpenTelemetry has it in the environment: `name=value,name=value`, with escapes as in an URL.
    pub(crate) listed: Option<String>,
}

impl OtlpHeaders {
    /// The headers as they are now.
    pub(super) fn read(&self) -> Result<HeaderMap> {
        if let Some(file) = &self.file {
            let text = crate::input::credential_file(file)
                .with_context(|| format!("can't read --otlp-headers {}", file.display()))?;
            let lines = text.lines().map(str::trim);
            let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
            return headers(lines.map(str::to_owned))
                .with_context(|| format!("--otlp-headers {}", file.display()));
        }
        let listed = self.listed.iter().flat_map(|listed| listed.split(',')).map(str::trim);
        let listed = listed.filter(|pair| !pair.is_empty());
        let decoded = listed.map(|pair| percent_decode_str(pair).decode_utf8_lossy().into_owned());
        headers(decoded).context("OTEL_EXPORTER_OTLP_HEADERS")
    }
}

/// Nothing of what may be a password is in an error.
fn headers(pairs: impl Iterator<Item = String>) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (place, pair) in pairs.enumerate() {
        let number = place + 1;
        let (name, value) = pair
            .split_once('=')
            .with_context(|| format!("header {number} is not written as NAME=VALUE"))?;
        let name = HeaderName::try_from(name.trim())
            .with_context(|| format!("the name of header {number} can't be one"))?;
        let mut value = HeaderValue::try_from(value.trim())
            .with_context(|| format!("the value of `{name}` can't be one"))?;
        value.set_sensitive(true);
        headers.insert(name, value);
    }
    Ok(headers)
}

impl fmt::Debug for OtlpHeaders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OtlpHeaders").field("file", &self.file).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_telemetry_has_its_path_below_the_collectors() {
        for (url, traces) in [
            ("http://localhost:4318", "http://localhost:4318/v1/traces"),
            ("https://otlp.example/", "https://otlp.example/v1/traces"),
            ("https://otlp.example/otlp/", "https://otlp.example/otlp/v1/traces"),
        ] {
            let url: OtlpUrl = url.parse().unwrap();
            assert_eq!(url.of("traces").unwrap().to_string(), traces);
        }
        for bad in
            ["", "localhost:4318", "grpc://a:4317", "http://", "http://a/?key=b", "/v1/traces"]
        {
            assert!(bad.parse::<OtlpUrl>().unwrap_err().contains("4318"), "{bad}");
        }
        let error = "https://me:secret@a.example".parse::<OtlpUrl>().unwrap_err();
        assert!(error.contains("--otlp-headers") && !error.contains("secret"));
    }

    #[test]
    fn headers_are_in_a_file_or_in_the_environment_and_never_in_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("headers");
        std::fs::write(&file, "# for the collector\nAuthorization=Bearer a=b\n\nx-team = shop\n")
            .unwrap();
        let of_file = OtlpHeaders { file: Some(file.clone()), listed: Some("x=y".into()) };
        let read = of_file.read().unwrap();
        assert_eq!(
            (read.len(), &read["authorization"], &read["x-team"]),
            (2, &"Bearer a=b".parse().unwrap(), &"shop".parse().unwrap())
        );
        assert!(read["authorization"].is_sensitive());
        let listed = Some("authorization=Basic%20YTpi,x-team=shop".into());
        let read = OtlpHeaders { file: None, listed }.read().unwrap();
        assert_eq!(read["authorization"], "Basic YTpi");
        std::fs::write(&file, "Bearer secret").unwrap();
        let error = format!("{:#}", of_file.read().unwrap_err());
        assert!(error.contains("header 1") && !error.contains("secret"), "{error}");
        assert!(
            !format!("{:?}", OtlpHeaders { file: None, listed: Some("a=secret".into()) })
                .contains("secret")
        );
    }
}
