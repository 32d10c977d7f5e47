//! An entry of Spin's or wasmCloud's allowed outbound hosts.

/// Maximum size of a port range, which is converted to one entry for each port.
const MAX_PORTS: usize = 16;

/// A pattern of the form `SCHEME://HOST:PORT`. It is not a URL: each part may be `*`, and the port a range.
pub(super) struct AllowedHost<'a> {
    pub(super) scheme: &'a str,
    pub(super) host: &'a str,
    /// Empty for the scheme's default port.
    pub(super) port: &'a str,
}

/// An entry that has no equivalent.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum HostError {
    #[error("`hosts` takes neither networks nor paths: list each host")]
    Network,
    #[error("expected a port, or a range of at most {MAX_PORTS}: list each port in `hosts`")]
    Port,
}

impl<'a> AllowedHost<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let text = if text == "insecure:allow-all" { "*" } else { text.trim() };
        let (scheme, authority) = text.split_once("://").unwrap_or(("https", text));
        let authority = authority.trim_end_matches('/');
        let authority = authority.rsplit_once('@').map_or(authority, |(_, rest)| rest);
        // An IPv6 address has colons inside its brackets.
        let parts = authority.rsplit_once(':').filter(|(_, port)| !port.contains(']'));
        let (host, port) = parts.unwrap_or((authority, ""));
        Self { scheme, host, port }
    }

    /// The entries for a provider of outgoing HTTP. For the port `*`, only the default ports remain.
    pub(super) fn for_http(&self) -> Result<Vec<String>, HostError> {
        match (self.scheme, self.port) {
            _ if self.host.contains('/') => Err(HostError::Network),
            (_, "" | "*") | ("http", "80") | ("https", "443") => Ok(vec![self.host.into()]),
            _ => self.for_sockets(),
        }
    }

    /// The entries for a provider of sockets, each with a port.
    pub(super) fn for_sockets(&self) -> Result<Vec<String>, HostError> {
        let Self { host, port, .. } = *self;
        if host.contains('/') {
            return Err(HostError::Network);
        }
        if port == "*" || port.parse::<u16>().is_ok() {
            return Ok(vec![format!("{host}:{port}")]);
        }
        let range = port.split_once("..");
        let range = range.and_then(|(from, to)| Some(from.parse::<u16>().ok()?..to.parse().ok()?));
        let range = range.filter(|range| (1..=MAX_PORTS).contains(&range.len()));
        Ok(range.ok_or(HostError::Port)?.map(|port| format!("{host}:{port}")).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_named_without_its_scheme_and_usual_port() {
        for (theirs, ours) in [
            ("https://api.example.com", "api.example.com"),
            ("https://api.example.com:443/", "api.example.com"),
            ("http://*.example.com:8080", "*.example.com:8080"),
            ("http://localhost:443", "localhost:443"),
            ("http://[::1]", "[::1]"),
            ("http://[::1]:81", "[::1]:81"),
            ("api.example.com", "api.example.com"),
            ("*://*:*", "*"),
            ("https://*", "*"),
            ("insecure:allow-all", "*"),
            ("*://api:80..82", "api:80 api:81"),
        ] {
            assert_eq!(AllowedHost::new(theirs).for_http().unwrap().join(" "), ours, "{theirs}");
        }
        assert_eq!(AllowedHost::new("*://127.0.0.0/24:5001").for_http(), Err(HostError::Network));
        assert_eq!(AllowedHost::new("*://api:80..900").for_http(), Err(HostError::Port));
    }
}
