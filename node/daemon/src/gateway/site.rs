//! This gateway's part in its site's URLs: its state, its readiness, and the addresses that it offers to hold.

mod certificate;
mod listeners;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use libp2p::multiaddr::Protocol;
use tokio::time::Instant;
use wattle_contracts::id::{AppName, ComponentId, LabelCondition as _};
use wattle_contracts::record::HttpsRoot;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::gateways::{Endpoint, is_issuer};
use wattle_mesh_core::sites::AwaitsSite;
use wattle_mesh_net::NodeStatus;
use wattle_node_api::{EndpointInfo, FloatingAddresses, GatewayInfo, KeeperReport};
use wattle_node_base::state::NodeState;

pub(super) use self::listeners::{Listeners, OwnListener};
use super::issuer::is_at_leaf;
use crate::calls::CallRouter;
use crate::secrets::Secrets;

/// The silence after which `wattle node keep-address` counts as absent. It reports at least every five seconds.
const KEEPER_SILENCE: Duration = Duration::from_secs(12);

/// The age from which the listeners' last check shows that the gateway's threads are stuck.
const MAX_CHECK_AGE: Duration = Duration::from_secs(3);

/// The bounds of a keeper's report: the number of its problems, and the characters of each.
const MAX_KEEPER_PROBLEMS: usize = 8;
const MAX_PROBLEM_CHARS: usize = 400;

/// The state of the endpoints that apps declare for this node.
pub(crate) struct SiteGateway {
    pub(super) state: Arc<NodeState>,
    router: Arc<CallRouter>,
    pub(super) keys: Secrets,
    served: Mutex<Served>,
    keeper: Mutex<Option<(Instant, KeeperReport)>>,
}

/// The result of the listeners' last check.
#[derive(Default)]
struct Served {
    checked: Option<Instant>,
    endpoints: Vec<ServedEndpoint>,
    certified_until: Option<UnixMillis>,
    address_problems: Vec<String>,
    certificate_problems: Vec<String>,
}

/// An endpoint that has a listener.
struct ServedEndpoint {
    endpoint: Endpoint,
    lacks_certificate: bool,
}

/// The reason why a gateway can't serve every request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotReady {
    #[error("the node is stopping")]
    Stopping,
    #[error("the site is closed")]
    Closed,
    #[error("the node was revoked")]
    Revoked,
    #[error(transparent)]
    LacksApps(#[from] AwaitsSite),
    #[error("{0}")]
    Unserved(String),
    #[error("the gateway is overloaded")]
    Overloaded,
    #[error("it has no valid certificate")]
    NoCertificate,
    #[error("`{0}` runs on no node that this one reaches")]
    Unreachable(ComponentId),
}

impl SiteGateway {
    pub(crate) fn new(state: Arc<NodeState>, router: Arc<CallRouter>, keys: Secrets) -> Self {
        Self { state, router, keys, served: Mutex::default(), keeper: Mutex::default() }
    }

    /// Checks that this node can serve every request at its site's URLs. Other apps don't count: one of them that fails
    /// would take all gateways out of a load balancer.
    pub(crate) fn check_ready(&self) -> Result<(), NotReady> {
        self.check_node()?;
        let served = self.served();
        if let Some(problem) = served.address_problems.first() {
            return Err(NotReady::Unserved(problem.clone()));
        }
        served.endpoints.iter().try_for_each(|one| self.check_endpoint(&served, one))
    }

    /// Takes the report of the address keeper, and returns the addresses that it is to keep.
    pub(crate) fn answer_keeper(&self, mut report: KeeperReport) -> FloatingAddresses {
        report.problems.truncate(MAX_KEEPER_PROBLEMS);
        for problem in &mut report.problems {
            *problem = problem.chars().take(MAX_PROBLEM_CHARS).collect();
        }
        *self.keeper.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((Instant::now(), report));

        let served = self.served();
        let mut addresses = BTreeMap::new();
        for one in &served.endpoints {
            if let Some(address) = one.endpoint.address {
                *addresses.entry(address).or_insert(true) &=
                    self.check_endpoint(&served, one).is_ok();
            }
        }
        FloatingAddresses { addresses }
    }

    /// The endpoints and their problems.
    pub(crate) fn describe(&self) -> GatewayInfo {
        let endpoints = self.endpoints();
        let served = self.served();
        let mut info = GatewayInfo {
            certified_until: served.certified_until.map(|until| until.0),
            address_problems: served.address_problems.clone(),
            certificate_problems: served.certificate_problems.clone(),
            endpoints,
        };
        drop(served);

        if info.endpoints.iter().any(|endpoint| endpoint.address.is_some()) {
            info.address_problems.extend(self.keeper_problems());
        }
        info.certificate_problems.extend(self.issuer_problem());
        info
    }

    /// The mesh's HTTPS root, if it has one.
    pub(crate) fn root(&self) -> Option<HttpsRoot> {
        self.state.mesh()?.records().get(&HttpsRoot::key()).and_then(HttpsRoot::of)
    }

    fn endpoints(&self) -> Vec<EndpointInfo> {
        let served = self.served();
        let describe = |one: &ServedEndpoint| EndpointInfo {
            urls: one.endpoint.urls(),
            address: one.endpoint.address,
            is_held: one.endpoint.address.is_some_and(|it| UdpSocket::bind((it, 0)).is_ok()),
            not_ready: self.check_endpoint(&served, one).err().map(|why| why.to_string()),
        };
        served.endpoints.iter().map(describe).collect()
    }

    fn check_node(&self) -> Result<(), NotReady> {
        if self.state.stopping().is_cancelled() {
            return Err(NotReady::Stopping);
        }
        if self.state.desired().is_in_closed_site() {
            return Err(NotReady::Closed);
        }
        if self.state.is_shut_out() {
            return Err(NotReady::Revoked);
        }
        Ok(self.state.check_has_all_apps()?)
    }

    fn check_endpoint(&self, served: &Served, one: &ServedEndpoint) -> Result<(), NotReady> {
        self.check_node()?;
        if served.checked.is_none_or(|checked| checked.elapsed() > MAX_CHECK_AGE) {
            return Err(NotReady::Overloaded);
        }
        if one.lacks_certificate {
            return Err(NotReady::NoCertificate);
        }
        match one.endpoint.apps.iter().find_map(|app| self.unreachable_target(app)) {
            Some(target) => Err(NotReady::Unreachable(target)),
            None => Ok(()),
        }
    }

    /// A component of `app` to which this gateway has a route, and that it can't call.
    fn unreachable_target(&self, app: &AppName) -> Option<ComponentId> {
        let desired = self.state.desired();
        let app = desired.app(app)?;
        let routes = app.http.iter().filter(|route| route.on.matches(desired.labels()));
        let routes = routes.filter(|route| {
            app.components.get(&route.component).is_some_and(|spec| {
                // A request starts the first, and this site has no route to the second.
                let may_sleep = spec.range.as_ref().is_some_and(|range| range.min == 0);
                let view = self.state.view().unwrap_or_default();
                let has_node = view.nodes.values().any(|node| spec.on.matches(&node.about.labels));
                !may_sleep && (has_node || spec.per.is_none())
            })
        });
        let mut targets = routes.map(|it| ComponentId::new(app.name.clone(), it.component.clone()));
        targets.find(|target| !self.router.can_serve(&desired, target))
    }

    /// The name of the node of this site that has `address` as its own. One that is off counts, since it will return.
    fn owner_of(&self, address: Ipv4Addr) -> Option<String> {
        let (view, site) = (self.state.view().ok()?, self.state.cell());
        let mut neighbours =
            view.nodes.values().filter(|node| node.cell == site && node.status != NodeStatus::Left);
        let owner = neighbours.find(|node| {
            node.addresses.iter().any(|own| own.iter().next() == Some(Protocol::Ip4(address)))
        })?;
        Some(self.state.node_name(owner.id))
    }

    fn keeper_problems(&self) -> Vec<String> {
        match &*self.keeper.lock().unwrap_or_else(PoisonError::into_inner) {
            Some((at, report)) if at.elapsed() < KEEPER_SILENCE => report.problems.clone(),
            _ => vec![
                "nothing keeps the floating address on this machine: for the system service, run sudo systemctl start \
                 wattle-address; for any other node, sudo wattle node keep-address --data FOLDER with its folder"
                    .into(),
            ],
        }
    }

    /// The lack of any issuer. Only the central nodes report it, because it is the same for all sites.
    fn issuer_problem(&self) -> Option<String> {
        let (root, mesh) = (self.root()?, self.state.mesh()?);
        let (rights, view) = (mesh.rights(), mesh.view());
        let can_issue = |node| {
            is_issuer(&root, &rights, node)
                && view.node(node).is_none_or(|it| !is_at_leaf(&view, it))
        };
        let mut holders = root.key.keys.iter().map(|key| rights.present(key.node));
        let is_lacking = !holders.any(can_issue) && self.state.holds_all_sites();
        is_lacking.then(|| {
            "no central machine has the key of the HTTPS root, so no site's certificate is renewed: at the office, run \
             wattle mesh https --key FILE with the root's file"
                .into()
        })
    }

    fn served(&self) -> MutexGuard<'_, Served> {
        self.served.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
