//! The protocols between the services of two nodes, and the routes by which their calls are recognised.

use std::sync::{Arc, LazyLock};

use wattle_contracts::call::{CallError, CallRoute, Encoding, ErrorKind, Source};
use wattle_contracts::id::{ComponentId, ContractId};
use wattle_mesh_core::authorization::senders::StoreSenders;

/// The namespace of every protocol's contract.
const NAMESPACE: &str = "wattle";

/// The package of every contract except that of secrets.
const PACKAGE: &str = "node";

/// A protocol between the services of two nodes. Its calls follow no link, so the serving end decides who may make them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// The ledgers of webhooks, between the nodes of a site.
    Alerts,
    /// The parts of a bundle that other nodes on the same side of an air gap pack and take.
    Bundles,
    /// Merges between the replicas of an `each-side` store.
    EachSide,
    /// The changes of a store, for its history and its read-only copies.
    Followers,
    /// The slices of a bulk transfer.
    Parcels,
    /// Operators' queries about a node and its data.
    Questions,
    /// Consensus between the replicas of `majority` stores.
    Replicas,
    /// Copies of a store's restore points for its other replicas, or its next home.
    RestorePoints,
    /// Requests to re-seal a secret.
    Secrets,
    /// Checks before a restore that the next version of an app can start.
    StartChecks,
    /// Moving a store, copying into one, and finding its home.
    Stores,
    /// The progress of a node's transfers.
    Transfers,
}

impl Protocol {
    /// The protocol of a call that has arrived; `None` for a call along a link.
    pub fn of(route: &CallRoute) -> Option<Self> {
        let CallRoute { source, target, contract, .. } = route;
        if *source == Source::Secrets {
            return Some(Self::Secrets);
        }
        if contract.package() != PACKAGE || contract.namespace() != NAMESPACE {
            return None;
        }

        let is_from_itself = matches!(source, Source::Component(source) if source == target);
        let named = [
            Self::Alerts,
            Self::Bundles,
            Self::EachSide,
            Self::Followers,
            Self::Parcels,
            Self::Replicas,
            Self::Transfers,
        ]
        .into_iter()
        .chain(is_from_itself.then_some(Self::Stores))
        .chain(is_from_itself.then_some(Self::RestorePoints))
        .chain(is_from_itself.then_some(Self::StartChecks))
        .find(|protocol| contract.interface() == Some(protocol.interface()))
        .filter(|_| contract.version().is_none());
        named.or((*source == Source::Operator).then_some(Self::Questions))
    }

    /// The nodes that may call it about the store in the route; `None` if its service has a rule for each request.
    pub fn senders(self) -> Option<StoreSenders> {
        match self {
            Self::Transfers => Some(StoreSenders::Members),
            Self::RestorePoints | Self::StartChecks => Some(StoreSenders::Holders),
            // Each node has its own parcels.
            Self::Parcels => Some(StoreSenders::Named),
            Self::Alerts
            | Self::Bundles
            | Self::EachSide
            | Self::Followers
            | Self::Questions
            | Self::Replicas
            | Self::Secrets
            | Self::Stores => None,
        }
    }

    /// The route of a call about `subject`. Released nodes read it, so it never changes.
    pub fn route(self, subject: &ComponentId) -> CallRoute {
        let source = match self {
            // An operator's call opens no connection where a relay exists.
            Self::Bundles | Self::Questions | Self::Transfers => Source::Operator,
            // Relays pass on a call from a store to itself without knowing the protocol.
            Self::Alerts
            | Self::EachSide
            | Self::Followers
            | Self::Parcels
            | Self::Replicas
            | Self::RestorePoints
            | Self::StartChecks
            | Self::Stores => Source::Component(subject.clone()),
            Self::Secrets => Source::Secrets,
        };
        let package = if self == Self::Secrets { "secrets" } else { PACKAGE };
        CallRoute {
            source,
            target: subject.clone(),
            contract: ContractId::fixed(NAMESPACE, package, self.interface()),
            function: self.function().into(),
            encoding: Encoding::Message,
        }
    }

    /// The route of a call to the service as a whole.
    pub fn service_route(self) -> Result<Arc<CallRoute>, CallError> {
        /// Built once, because consensus sends thousands of calls each second.
        static REPLICAS: LazyLock<Result<Arc<CallRoute>, CallError>> =
            LazyLock::new(|| build(Protocol::Replicas));

        fn build(protocol: Protocol) -> Result<Arc<CallRoute>, CallError> {
            Ok(Arc::new(protocol.route(&protocol.service_id()?)))
        }

        if self == Self::Replicas { REPLICAS.clone() } else { build(self) }
    }

    /// The id that stands for the service itself, in calls that are not about one store or component.
    pub fn service_id(self) -> Result<ComponentId, CallError> {
        format!("{NAMESPACE}/{}", self.interface())
            .parse()
            .map_err(|error| CallError::new(ErrorKind::Internal, format!("{error}")))
    }

    fn interface(self) -> &'static str {
        match self {
            Self::Alerts => "alerts",
            Self::Bundles => "bundles",
            Self::EachSide => "each-side",
            Self::Followers => "followers",
            Self::Parcels => "parcels",
            Self::Questions => "questions",
            Self::Replicas => "replicas",
            Self::RestorePoints => "restore-points",
            Self::Secrets => "handover",
            Self::StartChecks => "start-checks",
            Self::Stores => "stores",
            Self::Transfers => "transfers",
        }
    }

    fn function(self) -> &'static str {
        match self {
            Self::Alerts => "exchange",
            Self::Bundles => "bundle",
            Self::EachSide => "merge",
            Self::Followers => "follow",
            Self::Parcels => "slice",
            // The sender replaces it with the name of its question.
            Self::Questions => "",
            Self::Replicas => "send",
            Self::RestorePoints => "offer",
            Self::Secrets => "seal",
            Self::StartChecks => "check",
            Self::Stores => "move",
            Self::Transfers => "list",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(source: Source, contract: &str, function: &str) -> CallRoute {
        CallRoute {
            source,
            target: store(),
            contract: contract.parse().unwrap(),
            function: function.into(),
            encoding: Encoding::Message,
        }
    }

    fn store() -> ComponentId {
        "shop/stock".parse().unwrap()
    }

    #[test]
    fn each_protocol_has_its_released_route_and_is_recognised_by_it() {
        let itself = || Source::Component(store());
        for (protocol, released) in [
            (Protocol::Bundles, route(Source::Operator, "wattle:node/bundles", "bundle")),
            (Protocol::EachSide, route(itself(), "wattle:node/each-side", "merge")),
            (Protocol::Followers, route(itself(), "wattle:node/followers", "follow")),
            (Protocol::Parcels, route(itself(), "wattle:node/parcels", "slice")),
            (Protocol::Questions, route(Source::Operator, wattle_node_api::QUESTIONS, "")),
            (Protocol::Replicas, route(itself(), "wattle:node/replicas", "send")),
            (Protocol::Secrets, route(Source::Secrets, "wattle:secrets/handover", "seal")),
            (Protocol::Stores, route(itself(), "wattle:node/stores", "move")),
            (Protocol::Transfers, route(Source::Operator, "wattle:node/transfers", "list")),
        ] {
            assert_eq!(protocol.route(&store()), released);
            assert_eq!(Protocol::of(&released), Some(protocol));
        }
    }

    #[test]
    fn services_have_their_released_ids() {
        let ids = [Protocol::Bundles, Protocol::Replicas, Protocol::Transfers]
            .map(|protocol| protocol.service_route().unwrap().target.to_string());
        assert_eq!(ids, ["wattle/bundles", "wattle/replicas", "wattle/transfers"]);
    }

    #[test]
    fn a_call_that_only_resembles_a_protocol_needs_a_link() {
        let other = || Source::Component("shop/till".parse().unwrap());
        for call in [
            route(other(), "wattle:node/stores", "move"),
            route(other(), "wattle:node/questions", "logs"),
            route(other(), "wattle:secrets/handover", "seal"),
            route(other(), "wattle:node/replicas@0.1.0", "send"),
            route(Source::Operator, "shop:node/replicas", "send"),
        ] {
            assert_eq!(Protocol::of(&call), None, "{call:?}");
        }
    }
}
