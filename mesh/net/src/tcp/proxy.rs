//! The address of an HTTP proxy, its login, and the hosts that it is not used for.

use std::fmt;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use url::{Host, Url};

use super::dialler::Target;

/// An HTTP proxy through which other nodes are dialled. Neither `Debug` nor `Display` shows its login.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    pub(super) address: Target,
    /// The user and password, encoded for basic authentication (RFC 7617).
    pub(super) login: Option<String>,
    /// The entries of `NO_PROXY`, in lower case.
    exceptions: Vec<String>,
}

/// An invalid proxy URL. It does not repeat the URL, which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    /// It can't be parsed.
    #[error(
        "the proxy's URL is not valid; expected http://HOST:PORT, with an optional USER:PASSWORD@ \
         before the host, in which special characters are percent-encoded (%40 for @, %2F for /, \
         %23 for #, %3F for ?)"
    )]
    Invalid,
    /// It is a SOCKS proxy, or is itself reached over TLS.
    #[error("only proxies whose URL starts with http:// are supported, not https:// or SOCKS")]
    Scheme,
}

impl Proxy {
    /// Parses `[http://][USER:PASSWORD@]HOST[:PORT]`. `no_proxy` lists the hosts that are only
    /// dialled directly, as in `NO_PROXY`: domains, addresses, networks or `*`, separated by commas.
    pub fn new(url: &str, no_proxy: &str) -> Result<Self, ProxyError> {
        let url = url.trim();
        let url = if url.contains("://") { url.parse() } else { format!("http://{url}").parse() };
        let url: Url = url.map_err(|_| ProxyError::Invalid)?;
        if url.scheme() != "http" {
            return Err(ProxyError::Scheme);
        }
        // After an unencoded `/`, `?` or `#` in a password, the login would be taken for the host.
        if url.path() != "/" || url.query().is_some() || url.fragment().is_some() {
            return Err(ProxyError::Invalid);
        }
        let (Some(host), Some(port @ 1..)) = (url.host(), url.port_or_known_default()) else {
            return Err(ProxyError::Invalid);
        };
        let login = (!url.username().is_empty() || url.password().is_some()).then(|| {
            let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
            STANDARD.encode(percent_decode_str(&login).collect::<Vec<u8>>())
        });
        let exceptions = no_proxy.split([',', ' ']).filter(|entry| !entry.is_empty());
        let exceptions = exceptions.map(str::to_ascii_lowercase).collect();
        Ok(Self { address: Target { host: host.to_owned(), port }, login, exceptions })
    }

    /// Whether the URL had a login.
    pub fn has_login(&self) -> bool {
        self.login.is_some()
    }

    /// Whether `target` is dialled through the proxy. This machine's own ports never are.
    pub(super) fn is_used_for(&self, target: &Target) -> bool {
        let own = ["localhost", "127.0.0.0/8", "::1"];
        let mut exceptions = own.into_iter().chain(self.exceptions.iter().map(String::as_str));
        !exceptions.any(|entry| matches(entry, target))
    }
}

fn matches(entry: &str, target: &Target) -> bool {
    let without_port = entry.strip_suffix(&format!(":{}", target.port));
    let ip = match &target.host {
        _ if entry == "*" => return true,
        Host::Ipv4(ip) => IpAddr::from(*ip),
        Host::Ipv6(ip) => ip.to_canonical(),
        Host::Domain(name) => {
            let domain = without_port.unwrap_or(entry).trim_start_matches(['*', '.']);
            let rest = name.trim_end_matches('.').strip_suffix(domain);
            return rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
        }
    };
    [entry].into_iter().chain(without_port).any(|entry| {
        let entry = entry.trim_matches(['[', ']']);
        entry.parse::<IpAddr>() == Ok(ip)
            || entry.parse::<IpNet>().is_ok_and(|network| network.contains(&ip))
    })
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proxy({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_decoded_and_never_shown() {
        let proxy = Proxy::new("http://corp%5Cann:s%40cret@Proxy.example:3128/", "").unwrap();
        assert_eq!(proxy.login, Some(STANDARD.encode("corp\\ann:s@cret")));
        assert_eq!(format!("{proxy} {proxy:?}"), "proxy.example:3128 Proxy(proxy.example:3128)");
        assert_eq!(Proxy::new("[fd00::1]:8080", "").unwrap().to_string(), "[fd00::1]:8080");
        for bad in ["", "http://ann:12/34@proxy:1", "http://ann:1#2@proxy:1", "proxy:0", "a:b"] {
            assert_eq!(Proxy::new(bad, ""), Err(ProxyError::Invalid), "{bad}");
        }
        for other in ["socks5://proxy:1080", "https://proxy"] {
            assert_eq!(Proxy::new(other, ""), Err(ProxyError::Scheme));
        }
    }

    #[test]
    fn no_proxy_and_this_machine_are_dialled_directly() {
        let is_used = |no_proxy: &str, host: &str| {
            let target = Target::of(&format!("{host}/tcp/443").parse().unwrap()).unwrap();
            Proxy::new("proxy:1", no_proxy).unwrap().is_used_for(&target)
        };
        let list = ".Corp.example, shop.example:443,hq.example:80,10.0.0.0/8,192.0.2.1,[fd00::1]";
        for direct in [
            "/dns/corp.example",
            "/dns/a.CORP.example",
            "/dns/shop.example",
            "/dns/localhost",
            "/ip4/10.1.2.3",
            "/ip4/192.0.2.1",
            "/ip4/127.0.0.2",
            "/ip6/fd00::1",
            "/ip6/::1",
        ] {
            assert!(!is_used(list, direct), "{direct}");
        }
        for other in ["/dns/mycorp.example", "/dns/hq.example", "/ip4/192.0.2.10", "/ip6/fd00::2"] {
            assert!(is_used(list, other) && is_used("", other) && !is_used("*", other), "{other}");
        }
    }
}
