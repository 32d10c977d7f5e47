//! The URL of a webhook. Whoever has it can post there, so no error repeats it, and the type can't be printed.

use std::str::FromStr;

use http::Uri;

/// Maximum length of a URL, in bytes.
const MAX_BYTES: usize = 4096;

/// The URL of a webhook.
pub struct WebhookUrl {
    uri: Uri,
    login: Option<String>,
}

/// A text that is not the URL of a webhook.
#[derive(Debug, thiserror::Error)]
#[error(
    "that is not the URL of a webhook: expected https://HOST/PATH or http://HOST/PATH, without spaces"
)]
pub struct InvalidWebhookUrl;

impl WebhookUrl {
    /// The URL without the login.
    pub fn uri(&self) -> &Uri {
        &self.uri
    }

    /// `USER:PASSWORD`, percent-encoded, if the URL has that.
    pub fn login(&self) -> Option<&str> {
        self.login.as_deref()
    }
}

impl FromStr for WebhookUrl {
    type Err = InvalidWebhookUrl;

    fn from_str(text: &str) -> Result<Self, InvalidWebhookUrl> {
        let mut parts = text.parse::<Uri>().map_err(|_| InvalidWebhookUrl)?.into_parts();
        let is_http =
            parts.scheme.as_ref().is_some_and(|it| matches!(it.as_str(), "http" | "https"));
        let authority = parts.authority.take().filter(|_| is_http && text.len() <= MAX_BYTES);
        let authority = authority.ok_or(InvalidWebhookUrl)?;
        let (login, address) = match authority.as_str().rsplit_once('@') {
            Some((login, address)) => (Some(login.to_owned()), address),
            None => (None, authority.as_str()),
        };
        parts.authority = Some(address.parse().map_err(|_| InvalidWebhookUrl)?);
        let uri = Uri::from_parts(parts).map_err(|_| InvalidWebhookUrl)?;

        // An invalid port would be taken for the default one.
        let host = uri.host().filter(|host| !host.is_empty()).ok_or(InvalidWebhookUrl)?;
        if host != address && uri.port_u16().is_none() {
            return Err(InvalidWebhookUrl);
        }
        Ok(Self { uri, login })
    }
}
