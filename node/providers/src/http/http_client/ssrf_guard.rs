//! The SSRF guard for host names: a provider connects to the node's own machine only if its `hosts` name it
//! ([`hosts_allow`](wattle_contracts::record::hosts_allow)).
//!
//! The owner of a domain can point it to that machine, even after it was checked (server-side request forgery,
//! CWE-918). So the resolved address is checked when connecting, and no name but `localhost` may resolve to a local
//! one.

use std::error::Error;
use std::net::SocketAddr;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, FutureExt as _};
use hyper_util::client::legacy::connect::dns::{GaiResolver, Name};
use tower_service::Service;
use wattle_contracts::record::allowed_addresses;

/// The system's resolver, with local addresses filtered out.
#[derive(Debug, Clone)]
pub struct Resolver(GaiResolver);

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
