//! The roles of keys that don't belong to nodes.

use std::collections::BTreeSet;
use std::fmt;

use wattle_contracts::id::{AppName, CellName, NodeId, OperatorKey};
use wattle_contracts::record::{RecordKey, Revoked, SiteOperator, Version};

use super::{OperatorGrant, Rights};

/// The role of an operator in a mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// The mesh's authority.
    Authority,
    /// May declare every app.
    Admin,
    /// May declare these apps.
    Deployer(BTreeSet<AppName>),
    /// May read and change the data of one site, and declares nothing.
    SiteOperator {
        /// The site's id.
        site: CellName,
        /// The apps; all if it is empty.
        apps: BTreeSet<AppName>,
    },
    /// Has read-only access.
    Viewer,
}

/// The reason why a key has no role at a site.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoRole {
    /// The key is unknown or revoked, or its site is closed.
    #[error("{0} is not an operator of this mesh (any more)")]
    Unknown(OperatorKey),
    /// Its right is for another site.
    #[error(
        "{0} has rights only at the site {1}: for that site's own data, use one of its nodes; for shared data or \
         anything else, ask a deployer or an admin"
    )]
    OtherSite(OperatorKey, CellName),
}

impl Role {
    /// Whether this may call what belongs to `app`, and declare it.
    pub fn covers(&self, app: &AppName) -> bool {
        match self {
            Role::Authority | Role::Admin => true,
            Role::Deployer(apps) => apps.contains(app),
            Role::SiteOperator { .. } | Role::Viewer => false,
        }
    }

    /// Whether this may use data of `app`, at one site at least.
    pub fn operates(&self, app: &AppName) -> bool {
        match self {
            Role::SiteOperator { apps, .. } => apps.is_empty() || apps.contains(app),
            _ => self.covers(app),
        }
    }

    /// Whether this covers every app.
    pub fn covers_all(&self) -> bool {
        matches!(self, Role::Authority | Role::Admin)
    }

    /// The name, as users see it.
    pub fn name(&self) -> &'static str {
        match self {
            Role::Authority => "authority",
            Role::Admin => "admin",
            Role::Deployer(_) => "deployer",
            Role::SiteOperator { .. } => "site operator",
            Role::Viewer => "viewer",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        if let Role::Deployer(apps) | Role::SiteOperator { apps, .. } = self
            && !apps.is_empty()
        {
            let apps: Vec<&str> = apps.iter().map(AppName::as_str).collect();
            write!(f, " of {}", apps.join(", "))?;
        }
        if let Role::SiteOperator { site, .. } = self {
            write!(f, " at {site}")?;
        }
        Ok(())
    }
}

impl Rights {
    /// The role of `key` in this mesh; `None` for an unknown key, a revoked operator, or that of a closed site.
    pub fn role(&self, key: &OperatorKey) -> Option<Role> {
        if key.as_bytes() == self.authority().as_bytes() {
            return Some(Role::Authority);
        }
        // A former key of the authority has no role, even if it had been given one.
        if self.is_of_authority(NodeId::from_bytes(*key.as_bytes())) {
            return None;
        }
        if self.admins.contains(key) {
            return (!self.revoked(&Revoked::Admin(*key))).then_some(Role::Admin);
        }
        let granted = self.grant(key)?;
        if self.revoked(&Revoked::Operator(*key)) {
            return None;
        }

        let apps = granted.apps.clone();
        match &granted.site {
            Some(site) if self.closed_sites.contains(site) => None,
            Some(site) => Some(Role::SiteOperator { site: site.clone(), apps }),
            None if apps.is_empty() => Some(Role::Viewer),
            None => Some(Role::Deployer(apps)),
        }
    }

    /// The role of `key` on a node of the site `here`.
    pub fn role_at(&self, key: OperatorKey, here: &CellName) -> Result<Role, NoRole> {
        match self.role(&key).ok_or(NoRole::Unknown(key))? {
            Role::SiteOperator { site, .. } if site != *here => Err(NoRole::OtherSite(key, site)),
            role => Ok(role),
        }
    }

    /// The version of the record that states the present right of `key`, other than an admin's.
    pub fn granted_in(&self, key: &OperatorKey) -> Option<Version> {
        self.grant(key).map(|grant| grant.version)
    }

    /// Whether a record with `key` may change the role of `operator`. A key rotation makes a key that of the authority.
    pub fn affects_role(key: &RecordKey, operator: OperatorKey) -> bool {
        match key {
            RecordKey::KeyRotation(_) => true,
            RecordKey::Admin(named)
            | RecordKey::Operator(named)
            | RecordKey::Revocation(Revoked::Admin(named) | Revoked::Operator(named)) => {
                *named == operator
            }
            _ => SiteOperator::operator_of(key) == Some(operator),
        }
    }

    pub(super) fn grant(&self, key: &OperatorKey) -> Option<&OperatorGrant> {
        let grants = self.operators.get(key).into_iter().chain(self.site_operators.get(key));
        grants.max_by_key(|grant| grant.version)
    }

    /// Whether any record has told of the operator or node that `revoked` names. Invitations and publishers have none.
    pub fn knows(&self, revoked: &Revoked) -> bool {
        match revoked {
            Revoked::Operator(key) | Revoked::Admin(key) => {
                self.admins.contains(key)
                    || self.grant(key).is_some()
                    || self.is_of_authority(NodeId::from_bytes(*key.as_bytes()))
            }
            Revoked::Node(node) | Revoked::Renewer(node) => self.is_recorded(*node),
            Revoked::Invitation(_) | Revoked::Publisher(_) => true,
        }
    }
}
