//! API callers, and the role that each request needs.

use http::Method;
use wattle_contracts::id::{AppName, OperatorKey};
use wattle_mesh_core::rights::Role;
use wattle_node_local::data_dir::SERVICE_DATA;

/// The caller of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Caller {
    /// The node's owner, who can open its socket. On the group socket, also root.
    Owner,
    /// A member of the socket's group.
    Member,
    /// An operator, over the network.
    Operator {
        /// Their key.
        key: OperatorKey,
        /// Their role.
        role: Role,
    },
}

impl Caller {
    /// Classifies the user `peer` on the group socket of a node that runs as the user `own`.
    pub(super) fn on_this_machine(peer: Option<u32>, own: u32) -> Self {
        match peer {
            Some(user) if user == 0 || user == own => Self::Owner,
            _ => Self::Member,
        }
    }

    /// Whether they may see and call what belongs to `app`.
    pub(super) fn covers(&self, app: &AppName) -> bool {
        match self {
            Caller::Owner | Caller::Member => true,
            Caller::Operator { role, .. } => role.covers(app),
        }
    }

    /// Whether they may see and call all apps.
    pub(super) fn covers_all(&self) -> bool {
        !matches!(self, Caller::Operator { role, .. } if !role.covers_all())
    }

    /// Their key, if they are an operator.
    pub(super) fn key(&self) -> Option<OperatorKey> {
        if let Caller::Operator { key, .. } = self { Some(*key) } else { None }
    }

    /// Whether they may only read.
    pub(super) fn is_viewer(&self) -> bool {
        matches!(self, Caller::Operator { role: Role::Viewer, .. })
    }

    /// Whether they sign their own records, instead of the node signing for them.
    pub(super) fn signs(&self) -> bool {
        matches!(self, Caller::Operator { .. })
    }
}

/// The role that a caller over the network needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Needs<'a> {
    /// Any operator.
    Viewer,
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
    #[error("this request needs {wanted}, but the token's role is {role}")]
    Role { wanted: String, role: Role },
}

impl<'a> Needs<'a> {
    /// The role that a request needs. Unlisted requests are not available over the network.
    pub(super) fn of(method: &Method, path: &'a str) -> Self {
        // Prometheus's default path, an alias of `/v1/metrics`.
        let path = if path == "/metrics" { "/v1/metrics" } else { path };
        let path = path.strip_prefix("/v1/").unwrap_or_default();
        let (what, rest) = path.split_once('/').unwrap_or((path, ""));
        // For paths that name an app.
        let of = |rest: &'a str| Self::DeployerOf(rest.split('/').next().unwrap_or_default());
        if *method == Method::GET || *method == Method::HEAD {
            return match what {
                "nodes" | "apps" | "history" | "links" | "config" | "publishers" | "metrics"
                | "secrets" | "operators" | "outbox" | "stores" | "survive" | "upgrade"
                | "bundles" | "traffic" | "transfers" | "sites" => Self::Viewer,
                "logs" | "stamps" | "prints" => Self::Deployer,
                "calls" => of(rest),
                _ => Self::Owner,
            };
        }
        match what {
            // Drafted by the node, and signed by the caller.
            "apps" | "links" | "config" | "publishers" | "secrets" | "records" => Self::Deployer,
            "artifacts" => Self::Deployer,
            // The app is named in the body, so the handler checks it.
            "calls" | "commands" | "questions" => Self::Deployer,
            "stores" => of(rest),
            "outbox" => match rest.split_once('/') {
                Some(("parked" | "waiting", rest)) => of(rest),
                _ => Self::Owner,
            },
            "sites" | "offline-sites" => Self::Admin,
            // It makes the node dial its peers, which costs money on a metered line.
            "diagnosis" => Self::Admin,
            // A bundle may hold the data of all apps.
            "bundles" => Self::Admin,
            // A subject belongs to no app.
            "messages" | "leave" => Self::Admin,
            _ => Self::Owner,
        }
    }

    /// Checks that a member of the socket's group may make the request. Members have the rights of a remote admin; the
    /// node's key and certificates are reserved for its owner.
    pub(super) fn check_member(self) -> Result<(), Forbidden> {
        match self {
            Self::Owner => Err(Forbidden::NotRoot),
            _ => Ok(()),
        }
    }

    /// Checks that a caller with `role` may make the request.
    pub(super) fn check(self, role: &Role) -> Result<(), Forbidden> {
        let named = |app: &str| app.parse::<AppName>().is_ok_and(|app| role.covers(&app));
        let (enough, wanted) = match self {
            Self::Viewer => (true, "a viewer".into()),
            Self::Deployer => (*role != Role::Viewer, "a deployer".into()),
            Self::DeployerOf(app) => (named(app), format!("a deployer of `{app}`")),
            Self::Admin => (role.covers_all(), "an admin".into()),
            Self::Owner => return Err(Forbidden::LocalOnly),
        };
        if enough { Ok(()) } else { Err(Forbidden::Role { wanted, role: role.clone() }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn may(role: &Role, method: &str, path: &str) -> bool {
        Needs::of(&method.parse().unwrap(), path).check(role).is_ok()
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
        let may =
            |method: &str, path| Needs::of(&method.parse().unwrap(), path).check_member().is_ok();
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
}
