//! Removes secrets from errors and log lines.
//!
//! Errors are written not to contain secrets. This is the safety net for one that was given in the wrong place,
//! such as a key instead of the name of its file, and that an error then repeats.

use std::borrow::Cow;
use std::ops::Range;

use crate::credential::{Credential, is_base58};

/// The replacement of a secret.
pub const REDACTED: &str = "[redacted]";

/// The shortest word that is taken for the next line of a wrapped credential.
const MIN_WRAPPED_LINE: usize = 16;

/// Parts of names whose values are secret.
const SECRET_NAMES: [&str; 9] = [
    "password",
    "passwd",
    "secret",
    "token",
    "api_key",
    "api-key",
    "apikey",
    "credential",
    "signature",
];

/// Finds the secret at the start of the text that follows a marker.
type Finder = fn(&str) -> Option<Range<usize>>;

const RULES: [(&str, Finder); 9] = [
    (Credential::PrivateKey.prefix(), credential),
    (Credential::Invitation.prefix(), credential),
    (Credential::Token.prefix(), credential),
    ("PRIVATE KEY-----", pem_body),
    ("://", url_password),
    ("?", query_value),
    ("&", query_value),
    ("Bearer ", header_value),
    ("=Basic ", header_value),
];

/// Replaces private keys, invitations, tokens and the passwords in URLs with [`REDACTED`]. JSON stays valid.
pub fn redact(text: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(text);
    for (marker, find) in RULES {
        if let Some(redacted) = apply(&text, marker, find) {
            text = Cow::Owned(redacted);
        }
    }
    text
}

/// The offset in `text` of the first name that suggests a secret value, such as `password`.
pub(crate) fn find_secret_name(text: &str) -> Option<usize> {
    let text = text.to_ascii_lowercase();
    SECRET_NAMES.iter().filter_map(|name| text.find(name)).min()
}

/// `text` without the secrets that one rule finds; `None` if it finds none.
fn apply(text: &str, marker: &str, find: Finder) -> Option<String> {
    let (mut out, mut copied, mut searched) = (String::new(), 0, 0);
    while let Some(at) = text.get(searched..)?.find(marker) {
        searched += at + marker.len();
        if let Some(secret) = find(text.get(searched..)?).filter(|secret| !secret.is_empty()) {
            out.extend([text.get(copied..searched + secret.start)?, REDACTED]);
            searched += secret.end;
            copied = searched;
        }
    }
    (copied > 0).then(|| out + text.get(copied..).unwrap_or_default())
}

/// The longest start of `text` whose characters all match.
fn leading(text: &str, matches: impl Fn(char) -> bool) -> &str {
    text.split(|c| !matches(c)).next().unwrap_or_default()
}

fn is_in_url(c: char) -> bool {
    !c.is_whitespace() && !matches!(c, '"' | '`' | '\\')
}

fn credential(text: &str) -> Option<Range<usize>> {
    // Not only Base58: the rest of a mistyped one is as secret.
    let mut end = leading(text, |c| c.is_ascii_alphanumeric()).len();
    loop {
        let mut rest = text.get(end..)?;
        // Logs escape line ends.
        while let Some(after) =
            ["\\n", "\\r", "\n", "\r", " ", "\t", ">"].iter().find_map(|gap| rest.strip_prefix(gap))
        {
            rest = after;
        }
        let line = leading(rest, is_base58).len();
        if line < MIN_WRAPPED_LINE {
            return Some(0..end);
        }
        end = text.len() - rest.len() + line;
    }
}

fn pem_body(text: &str) -> Option<Range<usize>> {
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '=');
    let body = leading(text, |c| is_base64(c) || c.is_whitespace() || c == '\\');
    let has_data = body.split(|c| !is_base64(c)).any(|word| word.len() >= MIN_WRAPPED_LINE);
    has_data.then(|| 0..body.trim_end_matches(|c| !is_base64(c)).len())
}

fn url_password(text: &str) -> Option<Range<usize>> {
    let url = leading(text, is_in_url);
    // In a list of URLs, the next one starts there.
    let url = url.split_once("://").map_or(url, |(first, _)| first);
    let (login, _) = url.rsplit_once('@')?;
    let (user, password) = login.split_once(':')?;
    let is_port = password.split_once('/').is_some_and(|(port, _)| port.parse::<u16>().is_ok());
    (!is_port && !user.contains(['/', '['])).then(|| user.len() + 1..login.len())
}

fn query_value(text: &str) -> Option<Range<usize>> {
    let name = leading(text, |c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
    let value = leading(text.get(name.len()..)?.strip_prefix('=')?, |c| is_in_url(c) && c != '&');
    let is_secret = name == "key" || find_secret_name(name).is_some();
    is_secret.then(|| name.len() + 1..name.len() + 1 + value.len())
}

fn header_value(text: &str) -> Option<Range<usize>> {
    let value = leading(text, |c| c.is_ascii_alphanumeric() || "-._~+/=".contains(c));
    // Wattle's own tokens keep their prefix.
    (value != Credential::Token.prefix().trim_end_matches(':')).then_some(0..value.len())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LINE: &str = "3vQB7B6MrGQZaxCuFg4oh3vQB7B6MrGQZ";

    #[test]
    fn secrets_are_replaced_and_the_rest_stays() {
        for (text, expected) in [
            ("can't read wattle-private-key:LINE: gone", "can't read wattle-private-key:#: gone"),
            ("'wattle-invite:LINE\r\n  LINE\\nLINE' is no file", "'wattle-invite:#' is no file"),
            ("Bearer wattle-token:LINE", "Bearer wattle-token:#"),
            (
                "-----BEGIN EC PRIVATE KEY----- LINE+/\nLINE== -----END EC PRIVATE KEY-----: gone",
                "-----BEGIN EC PRIVATE KEY-----# -----END EC PRIVATE KEY-----: gone",
            ),
            ("`postgres://shop:p@s/s@db:5432/shop`", "`postgres://shop:#@db:5432/shop`"),
            ("nats://a:b@one,nats://:c@two", "nats://a:#@one,nats://:#@two"),
            ("http://a/?x=1&api_key=abc&y=2 failed", "http://a/?x=1&api_key=#&y=2 failed"),
            ("/srv/Authorization=Basic YTpi: gone", "/srv/Authorization=Basic #: gone"),
        ] {
            assert_eq!(redact(&text.replace("LINE", LINE)), expected.replace('#', REDACTED));
        }
    }

    #[test]
    fn text_without_secrets_is_not_copied() {
        for text in [
            "expected text that starts with `wattle-invite:`, such as wattle-invite:…",
            "it must be PEM (-----BEGIN PRIVATE KEY-----) without a password",
            "postgres://shop@db.example:5432/shop or https://[::1]:443/@me",
            "https://node.example:4748/users/@ann?page=2",
            "wattle-paper:3vQB7B6MrGQZaxCuFg4oh",
        ] {
            assert!(matches!(redact(text), Cow::Borrowed(_)), "{text}");
        }
    }

    proptest! {
        #[test]
        fn json_stays_valid(
            text in "(wattle-token:|PRIVATE KEY-----|://|Bearer |\\?token=|[1-9]{16}|[a:@é\"\\\\\n ]){0,12}",
        ) {
            let line = serde_json::json!({ "message": text, "next": "a@b" }).to_string();
            let read: serde_json::Value = serde_json::from_str(&redact(&line)).unwrap();
            prop_assert_eq!(&read["next"], "a@b");
        }
    }
}
