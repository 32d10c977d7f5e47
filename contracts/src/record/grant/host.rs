//! Host patterns in manifests and links.

/// Whether `pattern` (`*`, `name`, `name:port`, `*.name`) matches `host` at `port`. A name without
/// a port matches only `usual`, the scheme's default port, so that access to a website does not
/// include the machine's other services. `*` alone matches everything.
pub fn host_matches(pattern: &str, host: &str, port: u16, usual: u16) -> bool {
    if pattern == "*" {
        return true;
    }
    // An IPv6 address is in brackets, as in a URI, and contains colons.
    let split = pattern.rsplit_once(':').filter(|(_, digits)| !digits.ends_with(']'));
    let (name, wanted) = match split {
        Some((name, digits)) => match digits.parse::<u16>() {
            Ok(wanted) => (name, wanted),
            Err(_) => return false,
        },
        None => (pattern, usual),
    };
    let named = match name.strip_prefix("*.") {
        // An empty parent would match every name with a trailing dot.
        Some(parent) => host
            .len()
            .checked_sub(parent.len() + 1)
            .and_then(|at| host.split_at_checked(at))
            .is_some_and(|(below, rest)| {
                let rest = rest.strip_prefix('.');
                !below.is_empty()
                    && !parent.is_empty()
                    && rest.is_some_and(|rest| rest.eq_ignore_ascii_case(parent))
            }),
        None => name == "*" || name.eq_ignore_ascii_case(host),
    };
    named && wanted == port
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_pattern_matches_the_hosts_that_it_names() {
        for (pattern, host, port, means) in [
            ("api.example", "api.example", 80, true),
            ("API.example", "api.example", 80, true),
            ("api.example", "api.example", 8080, false),
            ("api.example:8080", "api.example", 8080, true),
            ("example", "api.example", 80, false),
            ("*.example", "api.example", 80, true),
            ("*.example", "example", 80, false),
            ("*.example", ".example", 80, false),
            ("*.example", "apiexample", 80, false),
            ("*", "any", 1234, true),
            ("*:80", "any", 1234, false),
            ("name:port", "name", 80, false),
            ("*.", "api.example.", 80, false),
            ("[fd00::5]", "[fd00::5]", 80, true),
            ("[fd00::5]", "[fd00::5]", 81, false),
            ("[fd00::5]:81", "[fd00::5]", 81, true),
            ("[fd00::5]", "[fd00::6]", 80, false),
        ] {
            assert_eq!(host_matches(pattern, host, port, 80), means, "{pattern} {host}:{port}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_text_does_not_panic(pattern in ".{0,40}", host in ".{0,40}", port: u16) {
            host_matches(&pattern, &host, port, 80);
        }
    }
}
