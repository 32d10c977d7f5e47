//! Converts Spin's allowed outbound hosts.

/// Converts an entry of `allowed_outbound_hosts` or `allowed_http_hosts` to a provider's host
/// pattern, or returns the reason that it has no equivalent.
pub(super) fn outbound_host(text: &str) -> Result<String, &'static str> {
    if text == "insecure:allow-all" {
        return Ok("*".into());
    }
    if text.contains("{{") {
        return Err("it contains a variable: write the host name instead");
    }
    let (scheme, authority) = text.split_once("://").unwrap_or(("https", text));
    let usual = match scheme {
        "http" => "80",
        "https" => "443",
        "*" => "",
        "postgres" | "postgresql" => {
            return Err("link a provider of `wattle:sql` with the backend `postgres`");
        }
        _ => return Err("components reach other hosts over HTTP only"),
    };
    let authority = authority.trim_end_matches('/');
    // An IPv6 address has colons inside its brackets.
    let port_at =
        authority.rfind(':').filter(|at| !authority.get(*at..).unwrap_or("").contains(']'));
    let (host, port) = match port_at.and_then(|at| authority.split_at_checked(at)) {
        Some((host, port)) => (host, port.trim_start_matches(':')),
        None => (authority, ""),
    };
    match (host, port) {
        ("self" | "self.alt", _) => Err("components call each other by links"),
        (host, _) if host.ends_with(".spin.internal") => Err("components call each other by links"),
        (host, _) if host.contains('/') => {
            Err("components have no sockets: list each host that receives HTTP requests")
        }
        ("*", "" | "*") => Ok("*".into()),
        (host, "") => Ok(host.into()),
        (host, port) if port == usual => Ok(host.into()),
        (_, port) if port.parse::<u16>().is_err() => {
            Err("a host takes a single port: list each port separately")
        }
        (host, port) => Ok(format!("{host}:{port}")),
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
        ] {
            assert_eq!(outbound_host(theirs).as_deref(), Ok(ours), "{theirs}");
        }
        for none in [
            "redis://cache:6379",
            "postgres://db.example:5432",
            "mqtt://broker.example",
            "http://self",
            "*://127.0.0.0/24:5001",
            "https://{{ host }}",
            "http://back.spin.internal",
            "https://api.example.com:*",
            "*://api.example.com:80..90",
        ] {
            assert!(outbound_host(none).is_err(), "{none}");
        }
    }
}
