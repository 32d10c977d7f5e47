//! The role that each request of the API needs.

use http::Method;
use wattle_contracts::id::AppName;
use wattle_mesh_core::rights::Role;
use wattle_node_local::data_dir::SERVICE_DATA;

/// The callers of one route.
#[derive(Debug, Clone, Copy)]
pub(super) struct RouteRule<'a> {
    /// The role that it needs over the network.
    pub(super) network: Needs<'a>,
    /// The role that it needs on a socket in a hardened mesh; `None` if it needs no key.
    pub(super) socket: Option<Needs<'a>>,
}

/// A required role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Needs<'a> {
    /// An invitation for an operator, or any role.
    Invitation,
    /// Any role, even with a token that other nodes may have seen.
    Monitor,
    /// Any role.
    Viewer,
    /// A deployer or a site operator. The handler checks the app and the site.
    Operator,
    /// The same, of this app. The handler checks the site.
    OperatorOf(&'a str),
    /// Any deployer. The records that they sign are authorized individually.
    Deployer,
    /// A deployer of this app.
    DeployerOf(&'a str),
    /// An admin.
    Admin,
    /// No role suffices: the request is restricted to the node's own socket.
    Owner,
}

/// The reason why a caller may not make a request.
#[derive(Debug, thiserror::Error)]
pub(super) enum Forbidden {
    #[error(
        "only root may send this request to this machine's service: sudo wattle … --data {}",
        SERVICE_DATA
    )]
    NotRoot,
    #[error("this request is not available over the network: use the node's own socket")]
    LocalOnly,
    #[error(
        "this request needs {wanted}, but your role is {role}: ask {wanted} to run the command"
    )]
    Role { wanted: String, role: Role },
}

impl<'a> RouteRule<'a> {
    /// The rule for a request. An unlisted one gets the strictest.
    pub(super) fn of(method: &Method, path: &'a str) -> Self {
        let method = if *method == Method::HEAD { "GET" } else { method.as_str() };
        Self::listed(method, path)
            .unwrap_or(Self { network: Needs::Owner, socket: Some(Needs::Admin) })
    }

    fn listed(method: &str, path: &'a str) -> Option<Self> {
        use Needs::{Admin, Deployer, DeployerOf, Operator, OperatorOf, Owner, Viewer};

        // Prometheus's default path.
        let path = if path == "/metrics" { "/v1/metrics" } else { path };
        let segments: Vec<&'a str> = path.strip_prefix("/v1/")?.split('/').collect();

        Some(match (method, segments.as_slice()) {
            // Status.
            ("GET", ["metrics"]) => Self::keyless(Needs::Monitor),
            ("GET", ["nodes" | "traffic" | "transfers" | "survive" | "upgrade" | "bundles"])
            | ("GET", ["apps" | "links" | "config" | "publishers" | "operators" | "stores"])
            | ("GET", ["apps", _, "record"] | ["history" | "secrets", ..])
            | ("GET", ["publishers", _, "uses"] | ["operators", _, "records"])
            | ("GET", ["sites"] | ["sites", "values" | "hardening"] | ["sites", _, "machines"])
            | ("GET", ["problems" | "https-root"] | ["outbox"] | ["outbox", "holders"]) => {
                Self::keyless(Viewer)
            }

            // Data and messages.
            ("GET", ["outbox", "parked"]) => Self::everywhere(Viewer),
            ("GET", ["logs"]) | ("POST", ["calls" | "commands"]) => Self::everywhere(Operator),
            ("GET", &["calls", app, _]) => Self::keyless(OperatorOf(app)),
            ("DELETE", &["outbox", "parked" | "waiting", app, _])
            | ("POST", &["outbox", "parked", app, _, "retry"]) => Self::everywhere(OperatorOf(app)),
            ("POST", &["stores", app, _, "home" | "copy" | "restore" | "deletion"]) => {
                Self::everywhere(DeployerOf(app))
            }
            // A subject belongs to no app.
            ("POST", ["messages"]) => Self::everywhere(Admin),
            ("POST", ["alerts", _, "test"]) => Self::everywhere(Admin),
            ("POST", ["backup"]) => Self { network: Owner, socket: Some(Operator) },
            // Each question has a rule of its own, which the answering node checks.
            ("POST", ["questions"] | ["questions", "all"]) => Self::keyless(Operator),

            // Drafts, for which the node may use an app's secrets.
            ("POST", ["apps"])
            | ("DELETE", ["apps", _])
            | ("PUT" | "DELETE", ["links", ..])
            | ("PATCH", ["config", _, _])
            | ("PUT", ["secrets", ..]) => Self::everywhere(Deployer),

            // Changes that take effect only by a signature, which may be that of the mesh's key.
            ("GET", ["stamps" | "prints", ..])
            | ("POST", ["records"] | ["records", "batch"])
            | ("PUT", ["artifacts", _])
            | ("PUT" | "DELETE", ["publishers", _]) => Self::keyless(Deployer),
            ("PATCH", ["sites"])
            | ("POST", ["sites", "check"] | ["sites", "hardening", "check"])
            | ("GET", ["alerts"])
            | ("PUT", ["https-root"])
            | ("PUT" | "DELETE", ["alerts", _] | ["silences", ..])
            | ("PUT" | "DELETE", ["offline-sites", _]) => Self::keyless(Admin),
            ("POST", ["operators"]) => Self::keyless(Needs::Invitation),
            ("GET" | "POST", ["papers"]) | ("GET", ["papers", _]) => Self::keyless(Owner),

            // The care of the machine. A diagnosis dials peers, which costs money on a metered line.
            (
                "POST",
                ["diagnosis" | "leave" | "floating-addresses"]
                | ["bundles", "pack" | "check" | "take"],
            ) => Self::keyless(Admin),
            _ => return None,
        })
    }

    fn keyless(network: Needs<'a>) -> Self {
        Self { network, socket: None }
    }

    fn everywhere(needs: Needs<'a>) -> Self {
        Self { network: needs, socket: Some(needs) }
    }
}

impl Needs<'_> {
    /// Checks that a member of the socket's group may make the request. The node's key and certificates are reserved for
    /// its owner.
    pub(super) fn check_member(self) -> Result<(), Forbidden> {
        match self {
            Self::Owner => Err(Forbidden::NotRoot),
            _ => Ok(()),
        }
    }

    /// Checks that a caller with `role` may make the request.
    pub(super) fn check(self, role: &Role) -> Result<(), Forbidden> {
        let is_enough = match self {
            Self::Invitation | Self::Monitor | Self::Viewer => true,
            Self::Operator => *role != Role::Viewer,
            Self::OperatorOf(app) => app.parse::<AppName>().is_ok_and(|app| role.operates(&app)),
            Self::Deployer => role.covers_all() || matches!(role, Role::Deployer(_)),
            Self::DeployerOf(app) => app.parse::<AppName>().is_ok_and(|app| role.covers(&app)),
            Self::Admin => role.covers_all(),
            Self::Owner => return Err(Forbidden::LocalOnly),
        };
        if is_enough {
            return Ok(());
        }

        let wanted = match self {
            Self::OperatorOf(app) | Self::DeployerOf(app) => format!("a deployer of `{app}`"),
            Self::Admin => "an admin".into(),
            _ => "a deployer".into(),
        };
        Err(Forbidden::Role { wanted, role: role.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::caller::Caller;

    fn may(role: &Role, method: &str, path: &str) -> bool {
        RouteRule::of(&method.parse().unwrap(), path).network.check(role).is_ok()
    }

    #[test]
    fn each_role_has_its_permissions_and_no_more() {
        let deployer = Role::Deployer(["shop".parse().unwrap()].into());
        let looking = [
            ("GET", "/v1/nodes"),
            ("GET", "/v1/apps"),
            ("GET", "/v1/history/app/shop"),
            ("GET", "/v1/secrets"),
            ("GET", "/v1/outbox/parked"),
            ("HEAD", "/v1/metrics"),
            ("GET", "/metrics"),
            ("GET", "/v1/survive"),
            ("GET", "/v1/problems"),
        ];
        let deploying = [
            ("GET", "/v1/logs"),
            ("GET", "/v1/stamps/app/shop"),
            ("GET", "/v1/calls/shop/basket"),
            ("POST", "/v1/apps"),
            ("DELETE", "/v1/apps/shop"),
            ("PUT", "/v1/links/shop/basket/default/a:b"),
            ("PATCH", "/v1/config/shop/basket"),
            ("PUT", "/v1/secrets/shop/basket/token"),
            ("PUT", "/v1/artifacts/sha256:00"),
            ("POST", "/v1/records"),
            ("POST", "/v1/calls"),
            ("POST", "/v1/commands"),
            ("POST", "/v1/questions"),
            ("POST", "/v1/stores/shop/carts/home"),
            ("POST", "/v1/stores/shop/carts/copy"),
            ("DELETE", "/v1/outbox/parked/shop/books"),
            ("DELETE", "/v1/outbox/waiting/shop/books"),
        ];
        let ruling = [
            ("POST", "/v1/leave"),
            ("POST", "/v1/messages"),
            ("PUT", "/v1/offline-sites/ship"),
            ("GET", "/v1/alerts"),
            ("PUT", "/v1/alerts/chat"),
            ("PUT", "/v1/https-root"),
            ("POST", "/v1/alerts/chat/test"),
            ("PUT", "/v1/silences/site-silent/north"),
            ("GET", "/v1/calls/bank/vault"),
            ("POST", "/v1/outbox/parked/bank/books/retry"),
            ("DELETE", "/v1/outbox/waiting/bank/books"),
            ("POST", "/v1/stores/bank/vault/home"),
        ];
        let nobody = [
            ("POST", "/v1/papers"),
            ("POST", "/v1/nodes"),
            ("GET", "/v1/anything"),
            ("GET", "/"),
            ("GET", ""),
            ("GET", "//v1/nodes"),
            ("TRACE", "/v1/outbox"),
        ];
        let all = [looking.as_slice(), &deploying, &ruling, &nobody];
        for (role, reach) in
            [(&Role::Viewer, 1), (&deployer, 2), (&Role::Admin, 3), (&Role::Authority, 3)]
        {
            for (level, requests) in all.iter().enumerate() {
                for (method, path) in *requests {
                    assert_eq!(may(role, method, path), level < reach, "{role}: {method} {path}");
                }
            }
        }
    }

    #[test]
    fn the_group_of_a_socket_deploys_and_gets_no_key() {
        let may = |method: &str, path| {
            RouteRule::of(&method.parse().unwrap(), path).network.check_member().is_ok()
        };
        for (method, path) in [
            ("GET", "/v1/nodes"),
            ("GET", "/v1/logs"),
            ("POST", "/v1/apps"),
            ("PUT", "/v1/artifacts/sha256:00"),
            ("PUT", "/v1/publishers/publisher:00"),
            ("POST", "/v1/leave"),
        ] {
            assert!(may(method, path), "{method} {path}");
        }
        for (method, path) in
            [("POST", "/v1/backup"), ("GET", "/v1/papers"), ("POST", "/v1/papers")]
        {
            assert!(!may(method, path), "{method} {path}");
        }
        assert_eq!(Caller::on_this_machine(Some(0), 999), Caller::Owner);
        assert_eq!(Caller::on_this_machine(Some(999), 999), Caller::Owner);
        assert_eq!(Caller::on_this_machine(Some(1000), 999), Caller::Member);
        assert_eq!(Caller::on_this_machine(None, 999), Caller::Member);
    }

    #[test]
    fn an_alternative_spelling_of_an_app_path_is_not_authorised() {
        let deployer = Role::Deployer(["shop".parse().unwrap()].into());
        for path in ["/v1/calls/", "/v1/calls/sh%6fp/x", "/v1/calls//shop/x", "/v1/calls/../shop"] {
            assert!(!may(&deployer, "GET", path), "{path}");
        }
    }

    #[test]
    fn every_route_has_a_rule() {
        let api = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/api");
        let files = std::fs::read_dir(api.join("handlers")).unwrap().map(|it| it.unwrap().path());
        let files = files.chain([api.join("handlers.rs")]).filter(|file| file.is_file());

        let mut checked = 0;
        for source in files.map(|file| std::fs::read_to_string(file).unwrap()) {
            for route in source.split(".route(").skip(1) {
                let route = route.split("\n}").next().unwrap();
                let path = route.split('"').nth(1).unwrap();
                for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
                    if route.contains(&format!("{}(", method.to_lowercase())) {
                        assert!(RouteRule::listed(method, path).is_some(), "{method} {path}");
                        checked += 1;
                    }
                }
            }
        }
        assert!(checked > 50, "{checked}");
    }
}
