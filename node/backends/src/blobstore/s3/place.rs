//! Maps a provider's containers to S3 buckets and prefixes, according to its settings.

use rusty_s3::{Bucket, Credentials, UrlStyle};
use url::Url;
use wattle_contracts::id::ComponentId;
use wattle_node_providers::error::{BackendError, InvalidValue, SettingsError};

use super::{Setting, Settings};
use crate::tls::{SET_AUTHORITY, SET_CERTIFICATE, SET_KEY};

const ENDPOINT: &str = "endpoint";
const REGION: &str = "region";
const BUCKET: &str = "bucket";
const STYLE: &str = "style";
const ACCESS_KEY: &str = "access_key";
const SECRET_KEY: &str = "secret_key";
const SESSION_TOKEN: &str = "session_token";

const DEFAULT_REGION: &str = "us-east-1";

/// The values of `style`, and their meanings.
const STYLES: [(&str, UrlStyle); 2] =
    [("path", UrlStyle::Path), ("virtual-hosted", UrlStyle::VirtualHost)];

pub(super) const SETTINGS: &[Setting] = &[
    Setting { name: ENDPOINT, check: |text| endpoint(text).map(drop) },
    Setting { name: REGION, check: check_region },
    Setting { name: BUCKET, check: |_| Ok(()) },
    Setting { name: STYLE, check: |text| style(text).map(drop) },
    Setting { name: ACCESS_KEY, check: |_| Ok(()) },
    Setting {
        name: SECRET_KEY,
        check: |_| Err(InvalidValue::NotPublic { noun: "it", name: SECRET_KEY }),
    },
    Setting {
        name: SESSION_TOKEN,
        check: |_| Err(InvalidValue::NotPublic { noun: "it", name: SESSION_TOKEN }),
    },
    SET_AUTHORITY,
    SET_CERTIFICATE,
    SET_KEY,
];

/// The location of a provider's containers.
pub(super) struct Places {
    endpoint: Url,
    region: String,
    style: UrlStyle,
    /// The bucket that holds all containers, each under its name as a prefix. Without it, each container is a bucket.
    shared: Option<String>,
}

/// The location of one container.
#[derive(Clone)]
pub(super) struct ContainerLocation {
    pub(super) bucket: Bucket,
    /// The prefix of its objects' keys.
    pub(super) prefix: String,
}

impl ContainerLocation {
    pub(super) fn key(&self, object: &str) -> String {
        format!("{}{object}", self.prefix)
    }
}

fn endpoint(text: &str) -> Result<Url, InvalidValue> {
    let form = "the URL of a server, such as \"https://s3.example:9000\", without a password";
    let url: Url = text.parse().map_err(|_| InvalidValue::expected(form))?;
    let is_plain = url.username().is_empty() && url.password().is_none();
    if matches!(url.scheme(), "http" | "https") && url.has_host() && is_plain {
        Ok(url)
    } else {
        Err(InvalidValue::expected(form))
    }
}

/// Validates a region, which may become part of the server's host name.
fn check_region(text: &str) -> Result<(), InvalidValue> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if !text.is_empty() && text.bytes().all(fits) {
        Ok(())
    } else {
        Err(InvalidValue::expected("the name of a region, such as `eu-west-1`"))
    }
}

fn style(text: &str) -> Result<UrlStyle, InvalidValue> {
    let known = STYLES.into_iter().find(|(name, _)| *name == text);
    known
        .map(|(_, style)| style)
        .ok_or_else(|| InvalidValue::expected("`path` or `virtual-hosted`"))
}

/// The keys that requests are signed with.
pub(super) fn credentials(
    provider: &ComponentId,
    settings: &Settings,
) -> Result<Credentials, SettingsError> {
    let get = |name: &str| settings.get(name).map(|value| value.trim()).filter(|it| !it.is_empty());
    let required = |name: &str| {
        get(name).ok_or_else(|| {
            SettingsError::Incomplete(format!(
                "`{provider}` has no `{name}` for S3: run wattle secret put {provider} {name}"
            ))
        })
    };
    let (id, secret) = (required(ACCESS_KEY)?, required(SECRET_KEY)?);
    Ok(match get(SESSION_TOKEN) {
        Some(token) => Credentials::new_with_token(id, secret, token),
        None => Credentials::new(id, secret),
    })
}

impl Places {
    pub(super) fn new(provider: &ComponentId, settings: &Settings) -> Result<Self, SettingsError> {
        let wrong = |name: &str, why| SettingsError::invalid_of(name, provider, why);
        let region = settings.get(REGION).map_or(DEFAULT_REGION, String::as_str).to_owned();
        check_region(&region).map_err(|why| wrong(REGION, why))?;
        let url = match settings.get(ENDPOINT) {
            Some(endpoint) => endpoint.clone(),
            None => format!("https://s3.{region}.amazonaws.com"),
        };
        let style = settings.get(STYLE).map_or(Ok(UrlStyle::Path), |text| style(text));
        let places = Self {
            endpoint: endpoint(&url).map_err(|why| wrong(ENDPOINT, why))?,
            region,
            style: style.map_err(|why| wrong(STYLE, why))?,
            shared: settings.get(BUCKET).cloned(),
        };
        if let Some(shared) = &places.shared {
            places.bucket(shared).map_err(|why| wrong(BUCKET, why))?;
        }
        Ok(places)
    }

    pub(super) fn scheme(&self) -> &str {
        self.endpoint.scheme()
    }

    /// The server, for errors.
    pub(super) fn server(&self) -> String {
        let host = self.endpoint.host_str().unwrap_or_default();
        match self.endpoint.port() {
            Some(port) => format!("{host}:{port}"),
            None => host.to_owned(),
        }
    }

    /// Whether containers are prefixes in an existing shared bucket.
    pub(super) fn are_shared(&self) -> bool {
        self.shared.is_some()
    }

    pub(super) fn of(&self, container: &str) -> Result<ContainerLocation, BackendError> {
        let bucket =
            |name: &str| self.bucket(name).map_err(|why| BackendError::Rejected(why.into()));
        match &self.shared {
            Some(shared) => {
                Ok(ContainerLocation { bucket: bucket(shared)?, prefix: format!("{container}/") })
            }
            None => Ok(ContainerLocation { bucket: bucket(container)?, prefix: String::new() }),
        }
    }

    fn bucket(&self, name: &str) -> Result<Bucket, InvalidValue> {
        let name = name.to_owned();
        Bucket::new(self.endpoint.clone(), self.style, name.clone(), self.region.clone()).map_err(
            |error| {
                InvalidValue::malformed(format!("`{name}` is not a valid bucket name: {error}"))
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(settings: &[(&str, &str)]) -> Result<Places, SettingsError> {
        let settings =
            settings.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        Places::new(&"shop/photos".parse().unwrap(), &settings)
    }

    fn url(settings: &[(&str, &str)]) -> String {
        let place = places(settings).unwrap().of("eu").unwrap();
        place.bucket.object_url(&place.key("a b/c?d")).into()
    }

    #[test]
    fn a_container_is_a_bucket_or_a_part_of_one() {
        assert_eq!(url(&[]), "https://s3.us-east-1.amazonaws.com/eu/a%20b/c%3Fd");
        let own = [(ENDPOINT, "http://minio.example:9000"), (STYLE, "virtual-hosted")];
        assert_eq!(url(&own), "http://eu.minio.example:9000/a%20b/c%3Fd");
        let shared = [(REGION, "eu-west-1"), (BUCKET, "shop")];
        assert_eq!(url(&shared), "https://s3.eu-west-1.amazonaws.com/shop/eu/a%20b/c%3Fd");
        assert_eq!(places(&own).unwrap().server(), "minio.example:9000");
        for (name, value) in [
            (ENDPOINT, "minio"),
            (ENDPOINT, "https://a:b@minio.example"),
            (REGION, "x.example/#"),
            (STYLE, "host"),
        ] {
            let why = places(&[(name, value)]).err().unwrap().to_string();
            assert!(why.contains(&format!("`{name}` of `shop/photos`: expected")), "{why}");
        }
    }

    #[test]
    fn missing_keys_are_reported_as_secrets_to_set() {
        for (set, missing) in [
            (&[(ACCESS_KEY, "id")][..], SECRET_KEY),
            (&[(ACCESS_KEY, "id"), (SECRET_KEY, ""), (SESSION_TOKEN, "token")], SECRET_KEY),
            (&[(SECRET_KEY, "secret")], ACCESS_KEY),
        ] {
            let settings = set.iter().map(|(name, value)| ((*name).into(), (*value).into()));
            let why = credentials(&"shop/photos".parse().unwrap(), &settings.collect())
                .unwrap_err()
                .to_string();
            assert!(why.contains(&format!("wattle secret put shop/photos {missing}")), "{why}");
        }
    }
}
