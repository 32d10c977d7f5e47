//! The SSRF guard for host names: a provider connects to the node's own machine only if its `hosts` name it
//! ([`hosts_allow`](wattle_contracts::record::hosts_allow)).
//!
//! The owner of a domain can point it to that machine, even after it was checked (server-side request forgery,
//! CWE-918). So the resolved address is checked when connecting, and no name but `localhost` may resolve to a local
//! one.

use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Poll};

use futures::future::{BoxFuture, FutureExt as _};
use hyper_util::client::legacy::connect::dns::{GaiResolver, Name};
use tower_service::Service;
use wattle_contracts::record::{is_local_address, is_loopback_target};

/// A host name that unexpectedly resolves to the node's own machine.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{name}` resolves to {address}, on the node's own machine: if that is intended, add the \
     address to the provider's `hosts`, and use it in the request"
)]
pub(crate) struct ResolvesToLocalHost {
    name: String,
    address: IpAddr,
}

/// The system's resolver, with local addresses filtered out.
#[derive(Debug, Clone)]
pub(crate) struct Resolver(GaiResolver);

impl Resolver {
    pub(super) fn new() -> Self {
        Self(GaiResolver::new())
    }
}

impl Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let found = self.0.call(name.clone());
        async move { Ok(allowed_addresses(name.as_str(), found.await?.collect())?.into_iter()) }
            .boxed()
    }
}

/// Keeps the addresses to which `name` may resolve.
fn allowed_addresses(
    name: &str,
    found: Vec<SocketAddr>,
) -> Result<Vec<SocketAddr>, ResolvesToLocalHost> {
    if is_loopback_target(name) {
        return Ok(found);
    }
    let (inside, outside): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|at| is_local_address(at.ip()));
    match inside.first() {
        Some(at) if outside.is_empty() => {
            let name = name.chars().take(80).collect();
            Err(ResolvesToLocalHost { name, address: at.ip() })
        }
        _ => Ok(outside),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_never_resolves_to_an_internal_address_whatever_its_other_addresses() {
        let at = |text: &str| SocketAddr::new(text.parse().unwrap(), 0);
        let found = vec![at("127.0.0.1"), at("192.0.2.1"), at("::1")];
        assert_eq!(allowed_addresses("a.example", found), Ok(vec![at("192.0.2.1")]));
        let error =
            allowed_addresses("a.example", vec![at("::ffff:127.0.0.1")]).unwrap_err().to_string();
        assert!(error.contains("`a.example` resolves to") && error.contains("`hosts`"), "{error}");
        assert_eq!(allowed_addresses("localhost", vec![at("::1")]), Ok(vec![at("::1")]));
        assert_eq!(allowed_addresses("a.example", Vec::new()), Ok(Vec::new()));
    }
}
