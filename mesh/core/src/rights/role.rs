//! The roles of keys that don't belong to nodes.

use std::collections::BTreeSet;
use std::fmt;

use wattle_contracts::id::{AppName, NodeId, OperatorKey};
use wattle_contracts::record::Revoked;

use super::Rights;

/// The role of an operator in a mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// The mesh's authority.
    Authority,
    /// May declare every app.
    Admin,
    /// May declare these apps.
    Deployer(BTreeSet<AppName>),
    /// Has read-only access.
    Viewer,
}

impl Role {
    /// Whether this may call what belongs to `app`, and declare it.
    pub fn covers(&self, app: &AppName) -> bool {
        match self {
            Role::Authority | Role::Admin => true,
            Role::Deployer(apps) => apps.contains(app),
            Role::Viewer => false,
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
            Role::Viewer => "viewer",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        if let Role::Deployer(apps) = self {
            let apps: Vec<&str> = apps.iter().map(AppName::as_str).collect();
            write!(f, " of {}", apps.join(", "))?;
        }
        Ok(())
    }
}

impl Rights {
    /// The role of `key` in this mesh; `None` for an unknown key or a revoked operator.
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
        let granted = self.operators.get(key)?;
        if self.revoked(&Revoked::Operator(*key)) {
            return None;
        }
        if granted.apps.is_empty() {
            Some(Role::Viewer)
        } else {
            Some(Role::Deployer(granted.apps.clone()))
        }
    }

    /// Whether any record has told of the operator or node that `revoked` names. Invitations and publishers have none.
    pub fn knows(&self, revoked: &Revoked) -> bool {
        match revoked {
            Revoked::Operator(key) | Revoked::Admin(key) => {
                self.admins.contains(key)
                    || self.operators.contains_key(key)
                    || self.is_of_authority(NodeId::from_bytes(*key.as_bytes()))
            }
            Revoked::Node(node) | Revoked::Renewer(node) => self.is_recorded(*node),
            Revoked::Invitation(_) | Revoked::Publisher(_) => true,
        }
    }
}
