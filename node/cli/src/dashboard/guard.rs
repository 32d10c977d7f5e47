//! Access control: only the dashboard itself, in the browser of the user who started `wattle ui`.
//!
//! Every user and program on the machine can reach a loopback port, and another site can make a browser send requests
//! there. So each query carries a session token. Unlike a cookie, the browser sends it for no other site and to no
//! other port.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use http::{HeaderMap, HeaderName, StatusCode, header};
use rand::TryRng as _;
use rand::rngs::SysRng;
use tokio::sync::watch;
use wattle_contracts::id::Digest;

use super::source::SourceError;

/// The number of random bytes in a token.
const TOKEN_BYTES: usize = 32;

/// Checks the requests to a dashboard at one address.
pub(super) struct Guard {
    hosts: [String; 2],
    session: String,
    /// The single-use token that is exchanged for the session. It is replaced after each use.
    link: watch::Sender<String>,
}

impl Guard {
    pub(super) fn new(address: SocketAddr) -> Result<Self> {
        let hosts = [address.to_string(), format!("localhost:{}", address.port())];
        Ok(Self { hosts, session: token()?, link: watch::Sender::new(token()?) })
    }

    /// The token of the next link.
    pub(super) fn links(&self) -> watch::Receiver<String> {
        self.link.subscribe()
    }

    /// Checks that a request is addressed to the dashboard, and comes from it or from the user's address bar.
    pub(super) fn check_origin(&self, headers: &HeaderMap) -> Result<(), SourceError> {
        let refuse = |status, why: &str| Err(SourceError { status, why: why.into() });
        let host = only(headers, &header::HOST);
        if !host.is_some_and(|host| self.hosts.iter().any(|own| own == host)) {
            let why = "this is not the dashboard's address; the host name may have been made to point \
                 here";
            return refuse(StatusCode::MISDIRECTED_REQUEST, why);
        }
        let is_own = |origin: &str| origin.strip_prefix("http://") == host;
        let other_origin = headers.contains_key(header::ORIGIN)
            && !only(headers, &header::ORIGIN).is_some_and(is_own);
        if other_origin {
            refuse(StatusCode::FORBIDDEN, "another site may not use this dashboard")
        } else {
            Ok(())
        }
    }

    /// Checks that a request carries the session token.
    pub(super) fn check_session(&self, headers: &HeaderMap) -> Result<(), SourceError> {
        if bearer(headers).is_some_and(|token| is_same(token, &self.session)) {
            Ok(())
        } else {
            Err(SourceError {
                status: StatusCode::UNAUTHORIZED,
                why: "this dashboard was opened by another run of wattle ui, or without its link: \
                     open the link that wattle ui prints"
                    .into(),
            })
        }
    }

    /// Exchanges the link's token for the session token.
    pub(super) fn begin_session(&self, headers: &HeaderMap) -> Result<&str, SourceError> {
        let next = token().map_err(|error| SourceError {
            status: StatusCode::INTERNAL_SERVER_ERROR,
            why: format!("{error:#}"),
        })?;
        let is_known = self.link.send_if_modified(|link| {
            let is_known = bearer(headers).is_some_and(|token| is_same(token, link));
            if is_known {
                *link = next;
            }
            is_known
        });
        if !is_known {
            let why = "this link was used already: open the last one that wattle ui has printed";
            return Err(SourceError { status: StatusCode::FORBIDDEN, why: why.into() });
        }
        Ok(&self.session)
    }
}

/// Generates an unguessable token.
fn token() -> Result<String> {
    let mut bytes = [0; TOKEN_BYTES];
    SysRng.try_fill_bytes(&mut bytes).context("can't get random numbers from the system")?;
    Ok(Digest::of(&bytes).hex())
}

/// Compares digests, so that the timing reveals nothing about the token.
fn is_same(shown: &str, token: &str) -> bool {
    Digest::of(shown.as_bytes()) == Digest::of(token.as_bytes())
}

fn bearer(headers: &HeaderMap) -> Option<&str> {
    only(headers, &header::AUTHORIZATION)?.strip_prefix("Bearer ")
}

/// The value of a header that occurs exactly once.
fn only<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Option<&'h str> {
    let mut all = headers.get_all(name).iter();
    match (all.next(), all.next()) {
        (Some(only), None) => only.to_str().ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(HeaderName::from_static(name), HeaderValue::from_str(value).unwrap());
        }
        headers
    }

    #[test]
    fn foreign_hosts_and_origins_are_refused() {
        let guard = Guard::new("127.0.0.1:4750".parse().unwrap()).unwrap();
        let host = ("host", "127.0.0.1:4750");
        for (pairs, is_ours) in [
            (vec![host], true),
            (vec![("host", "localhost:4750")], true),
            (vec![host, ("origin", "http://127.0.0.1:4750")], true),
            (vec![], false),
            (vec![host, host], false),
            (vec![("host", "127.0.0.1")], false),
            (vec![("host", "evil.example:4750")], false),
            (vec![host, ("origin", "http://127.0.0.1:4751")], false),
            (vec![host, ("origin", "http://localhost:4750")], false),
            (vec![host, ("origin", "https://evil.example")], false),
            (vec![host, ("origin", "null")], false),
        ] {
            assert_eq!(guard.check_origin(&headers(&pairs)).is_ok(), is_ours, "{pairs:?}");
        }
    }

    #[test]
    fn a_link_gets_the_session_once() {
        let guard = Guard::new("127.0.0.1:4750".parse().unwrap()).unwrap();
        let shows = |token: &str| headers(&[("authorization", &format!("Bearer {token}"))]);
        let mut links = guard.links();
        let link = links.borrow_and_update().clone();
        assert!(guard.check_session(&shows(&link)).is_err());
        assert!(guard.begin_session(&HeaderMap::new()).is_err() && !links.has_changed().unwrap());
        let session = guard.begin_session(&shows(&link)).unwrap();
        assert!(guard.check_session(&shows(session)).is_ok());
        assert!(guard.begin_session(&shows(&link)).is_err());
        let next = links.borrow_and_update().clone();
        assert_eq!(guard.begin_session(&shows(&next)).unwrap(), session);
        assert!(guard.check_session(&headers(&[])).is_err());
    }
}
