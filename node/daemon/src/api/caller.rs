//! API callers.

use wattle_contracts::id::{AppName, OperatorKey};
use wattle_mesh_core::authorization::operators::Requester;
use wattle_mesh_core::rights::Role;

/// The caller of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Caller {
    /// The node's owner, who can open its socket. On the group socket, also root.
    Owner,
    /// A member of the socket's group.
    Member,
    /// One of those two who has proven a key, in a hardened mesh.
    Named {
        /// Their key.
        key: OperatorKey,
        /// Their role on this node, if they have one.
        role: Option<Role>,
    },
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

    /// Whether they may see the whole status of `app`, with the text of its errors.
    pub(super) fn covers(&self, app: &AppName) -> bool {
        match self {
            Caller::Owner | Caller::Member | Caller::Named { .. } => true,
            Caller::Operator { role, .. } => role.covers(app),
        }
    }

    /// Whether their role passes `test`. A caller without a key does, since a hardened mesh has refused the request
    /// already if it needs one.
    pub(super) fn has_role(&self, test: impl FnOnce(&Role) -> bool) -> bool {
        match self {
            Caller::Owner | Caller::Member => true,
            Caller::Named { role, .. } => role.as_ref().is_some_and(test),
            Caller::Operator { role, .. } => test(role),
        }
    }

    /// The caller, for the check of a use of data.
    pub(super) fn requester(&self) -> Requester {
        Requester { operator: self.key(), on_socket: !self.signs() }
    }

    /// Whether they may see the whole status of all apps.
    pub(super) fn covers_all(&self) -> bool {
        !matches!(self, Caller::Operator { role, .. } if !role.covers_all())
    }

    /// Their key, if they have proven one.
    pub(super) fn key(&self) -> Option<OperatorKey> {
        if let Caller::Operator { key, .. } | Caller::Named { key, .. } = self {
            Some(*key)
        } else {
            None
        }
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
