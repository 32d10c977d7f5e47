//! Parses a provider of `wasi:sockets`.

use super::position::{ManifestError, Text};
use super::raw::RawProvider;
use crate::record::{ProviderKind, check_socket_pattern};

pub(super) fn provider(at: Text<'_>, raw: &RawProvider) -> Result<ProviderKind, ManifestError> {
    if raw.per.is_some() || !raw.on.is_empty() {
        let why =
            "a socket is opened on the node of its component: put `on` and `per` on the component";
        return Err(at.error(raw.contract.span(), why));
    }
    let Some(hosts) = &raw.hosts else {
        let why = "expected `hosts`, the hosts and ports that sockets may reach: hosts = [\"db.example.com:5432\"]";
        return Err(at.error(raw.contract.span(), why));
    };
    let hosts = super::site::literals(at, hosts)?;
    for host in &hosts {
        check_socket_pattern(host.get_ref()).map_err(|why| at.error(host.span(), why))?;
    }
    let hosts = hosts.iter().map(|host| host.get_ref().clone()).collect();
    Ok(ProviderKind::Sockets { hosts })
}

#[cfg(test)]
mod tests {
    use crate::manifest::{Manifest, ManifestError};

    const HOSTS: &str = "hosts = [\"db.example:5432\", \"[fd00::5]:*\"]";
    const LINK: &str = "contract = \"wasi:sockets\"";

    fn parse(provider: &str, link: &str) -> Result<Manifest, ManifestError> {
        let text = format!(
            "app = \"a\"\n[component.c]\nwasm = \"c.wasm\"\n[provider.net]\n{LINK}\n{provider}\n\
             [[link]]\nfrom = \"c\"\nto = \"net\"\n{link}\n"
        );
        Manifest::parse("app.toml", &text)
    }

    #[test]
    fn a_socket_provider_is_written_as_it_was_read() {
        let link = format!("{LINK}\nhosts = [\"*:5432\"]\nfunctions = [\"tcp\"]");
        let written = parse(HOSTS, &link).unwrap().to_string();
        assert!(written.contains(HOSTS) && written.contains("*:5432"), "{written}");
    }

    #[test]
    fn a_socket_setting_that_would_have_no_effect_is_refused() {
        let link = |more: &str| format!("{LINK}\n{more}");
        for (provider, link, part) in [
            ("", link(""), "expected `hosts`"),
            ("hosts = [\"db.example\"]", link(""), "app.toml:6:10: hosts: `db.example` is not"),
            ("hosts = []\non = { zone = \"a\" }", link(""), "on the component"),
            (HOSTS, "contract = \"wasi:sockets/tcp\"".into(), "link all of"),
            (HOSTS, link("hosts = [\"db.example\"]"), "with a port"),
            (HOSTS, link("functions = [\"listen\"]"), "it has `tcp`, `udp`"),
            (HOSTS, link("bytes_per_call = \"1KiB\""), "has no `bytes_per_call`"),
            (HOSTS, link("bytes_per_second = \"1KiB\""), "has no `bytes_per_second`"),
        ] {
            let error = parse(provider, &link).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
