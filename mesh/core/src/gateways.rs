//! The one URL of each site: what its gateways listen on, which of them holds the floating address, and who gets a
//! certificate.
//!
//! keepalived elects the holder, by the [`Fitness`] of each node. Any gateway can serve any request, so two holders
//! disturb connections, and can't damage data.

mod certificates;
mod fitness;
mod roots;
mod subnet;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use wattle_contracts::id::{AppName, CellName, LabelCondition as _, Labels};
use wattle_contracts::record::{App, GatewayHost, GatewaySpec};

pub use certificates::{
    CertificateOrder, EXPIRY_WARNING, IssuerCandidate, Validity, entitled, is_issuer,
    leaf_validity, next_issuer, orders,
};
pub use fitness::{Fitness, FitnessTracker};
pub use roots::{RootChange, RootHistory};
pub use subnet::{Route, UnfitAddress, interface_for};

/// One address and port at which a gateway serves its site.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The floating address; `None` if devices reach the gateway at its own.
    pub address: Option<Ipv4Addr>,
    /// The port.
    pub port: u16,
    /// Whether it serves HTTPS.
    pub https: bool,
    /// The names and the address that devices use.
    pub hosts: BTreeSet<GatewayHost>,
    /// The apps that declare it.
    pub apps: Vec<AppName>,
}

/// Two apps that declare one address and port, only one of them with HTTPS.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` and `{1}` have the same address and port in [gateway], and only one of them has https = true: give \
     both the same, or one another `port`"
)]
pub struct SchemeConflict(pub AppName, pub AppName);

impl Endpoint {
    /// The endpoints of a gateway with `labels`, for `apps` that have its site's values. Apps share an endpoint as they
    /// share every gateway, by their routes. HTTPS wins a conflict, so that no app can turn it off for another.
    pub fn all<'a>(
        apps: impl IntoIterator<Item = &'a App>,
        labels: &Labels,
    ) -> (Vec<Self>, Vec<SchemeConflict>) {
        let site = CellName::of(labels);
        let declared =
            apps.into_iter().filter_map(|app| Some((&app.name, app.gateway.as_deref()?)));
        let mut declared: Vec<_> = declared.filter(|(_, spec)| spec.on.matches(labels)).collect();
        declared.sort_by_key(|(name, spec)| (!spec.https, *name));

        let (mut endpoints, mut conflicts) = (Vec::<Self>::new(), Vec::new());
        for (name, spec) in declared {
            let (address, hosts) = (spec.floating_address(), spec.hosts(&site));
            if hosts.is_empty() {
                continue;
            }
            match endpoints.iter_mut().find(|it| (it.address, it.port) == (address, spec.port)) {
                Some(shared) if shared.https == spec.https => {
                    shared.hosts.extend(hosts);
                    shared.apps.push(name.clone());
                }
                Some(taken) => {
                    let first = taken.apps.first().cloned();
                    conflicts.extend(first.map(|first| SchemeConflict(first, name.clone())));
                }
                None => endpoints.push(Self {
                    address,
                    port: spec.port,
                    https: spec.https,
                    hosts: hosts.into_iter().collect(),
                    apps: vec![name.clone()],
                }),
            }
        }
        (endpoints, conflicts)
    }

    /// The URL of each of its hosts.
    pub fn urls(&self) -> Vec<String> {
        let scheme = if self.https { "https" } else { "http" };
        let is_default = self.port == GatewaySpec::default_port(self.https);
        let port = if is_default { String::new() } else { format!(":{}", self.port) };
        self.hosts.iter().map(|host| format!("{scheme}://{host}{port}/")).collect()
    }
}
