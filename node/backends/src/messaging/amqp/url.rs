//! The URLs of a broker, whose path may name the virtual host.

use percent_encoding::percent_decode_str;
use wattle_node_providers::error::InvalidValue;

use super::{SCHEME, Server, short};

/// The contents of the setting `url`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Urls {
    pub(super) servers: Vec<Server>,
    /// `None` if no URL names one.
    pub(super) vhost: Option<String>,
}

impl Urls {
    /// Parses a comma-separated list of URLs.
    pub(super) fn parse(urls: &str) -> Result<Self, InvalidValue> {
        let mut parsed = Self { servers: Vec::new(), vhost: None };
        for url in urls.split(',') {
            let (server, path) = split_path(url.trim());
            parsed.servers.extend(SCHEME.servers(server)?);
            if path.is_empty() {
                continue;
            }

            let vhost = percent_decode_str(path).decode_utf8();
            let vhost = vhost.map_err(|_| InvalidValue::expected("a virtual host in UTF-8"))?;
            short(&vhost)?;
            if *parsed.vhost.get_or_insert_with(|| vhost.to_string()) != vhost {
                return Err(InvalidValue::expected("the same virtual host in all URLs"));
            }
        }
        Ok(parsed)
    }
}

/// Whether the setting `url` names a virtual host.
pub(crate) fn names_vhost(urls: &str) -> bool {
    Urls::parse(urls).is_ok_and(|urls| urls.vhost.is_some())
}

/// Splits a URL into its server and a path of one segment. Any other URL stays whole, and is refused as a server's.
fn split_path(url: &str) -> (&str, &str) {
    let is_path =
        |(server, path): &(&str, &str)| server.contains("://") && !path.contains(['@', '?', '#']);
    url.rsplit_once('/').filter(is_path).unwrap_or((url, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_of_a_url_is_its_virtual_host() {
        for (urls, vhost) in [
            ("amqp://a", None),
            ("amqp://a/", None),
            ("amqp://a:1/%2f", Some("/")),
            ("amqp://a/north%20shop, amqps://[::1]", Some("north shop")),
        ] {
            let parsed = Urls::parse(urls).unwrap();
            assert_eq!((&*parsed.servers[0].host, parsed.vhost.as_deref()), ("a", vhost));
        }
        for (urls, part) in [
            ("amqp://a/x,amqp://b/y", "the same virtual host"),
            ("amqp://a/x/y", "expected a URL"),
            ("amqp://a/x?heartbeat=1", "expected a URL"),
            ("amqp://ann:secret@a/x", "set `username`"),
            ("amqp://ann:se/cret@a", "expected a URL"),
        ] {
            let why = Urls::parse(urls).unwrap_err().to_string();
            assert!(why.contains(part) && !why.contains("cret@"), "{urls}: {why}");
        }
    }
}
