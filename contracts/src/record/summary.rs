//! The summary that a cell shares with other cells: its nodes, their addresses, and what each serves.
//!
//! One node writes it for the whole cell. It is a timestamped report, not an operator's declaration: it is valid
//! while recent, the next one replaces it, and superseded ones are not kept.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::BoundsError;
use super::Hlc;
use crate::id::{ComponentId, Labels, NodeId};
use crate::wire;

/// The nodes of a cell, as one of them knows them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Summary {
    /// The live nodes.
    pub members: Vec<CellMember>,
}

/// A node of another cell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CellMember {
    /// The node.
    pub node: NodeId,
    /// Its addresses, as multiaddresses in text.
    pub addresses: Vec<String>,
    /// The labels that it carries.
    pub labels: Labels,
    /// The components and providers that it serves, each with the declaration that it runs.
    pub serves: BTreeMap<ComponentId, Declaration>,
}

/// One of the declarations that a component or provider has had.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Declaration {
    /// The version of its app's record.
    pub app: Hlc,
    /// A hash over the versions of the configuration overrides; 0 if there are none.
    pub config: u64,
}

impl Summary {
    /// The maximum number of members.
    pub const MAX_MEMBERS: usize = 256;

    /// The maximum encoded size, in bytes.
    pub const MAX_BYTES: usize = 256 * 1024;

    /// The maximum number of addresses per member.
    pub const MAX_ADDRESSES: usize = 4;

    /// Checks that the summary includes `writer`, lists each node once, and stays within the limits.
    pub fn check(&self, writer: NodeId) -> Result<(), BoundsError> {
        if self.members.len() > Self::MAX_MEMBERS {
            return Err(BoundsError::TooManyMembers);
        }
        let nodes: BTreeSet<NodeId> = self.members.iter().map(|member| member.node).collect();
        if nodes.len() < self.members.len() {
            return Err(BoundsError::DuplicateMember);
        }
        if !nodes.contains(&writer) {
            return Err(BoundsError::ForeignWriter);
        }
        if self.members.iter().any(|member| member.addresses.len() > Self::MAX_ADDRESSES) {
            return Err(BoundsError::TooManyAddresses);
        }
        let bytes = wire::encode(self)?.len();
        if bytes > Self::MAX_BYTES {
            return Err(BoundsError::SummaryTooLarge(bytes));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(byte: u8) -> CellMember {
        CellMember {
            node: NodeId::from_bytes([byte; 32]),
            addresses: vec![format!("/ip4/10.0.0.{byte}/udp/4747/quic-v1")],
            labels: [("role".to_string(), "store".to_string())].into(),
            serves: [("shop/basket".parse().unwrap(), Declaration::default())].into(),
        }
    }

    #[test]
    fn a_node_summarises_only_its_own_cell_and_within_bounds() {
        let writer = NodeId::from_bytes([1; 32]);
        let of = |members: Vec<CellMember>| Summary { members }.check(writer);
        of(vec![member(1), member(2)]).unwrap();
        assert!(of(vec![member(2)]).unwrap_err().to_string().contains("not a member of that cell"));
        assert!(
            of(vec![member(1), member(2), member(2)]).unwrap_err().to_string().contains("twice")
        );
        assert!(of(vec![member(1); 300]).is_err());
        let many = CellMember { addresses: vec!["x".into(); 5], ..member(1) };
        assert!(of(vec![many]).is_err());
        let long = ("note".to_string(), "x".repeat(Summary::MAX_BYTES));
        let large = CellMember { labels: [long].into(), ..member(1) };
        assert!(of(vec![large]).unwrap_err().to_string().contains("bytes"));
    }

    #[test]
    fn a_member_of_a_cell_takes_about_a_hundred_bytes() {
        let members: Vec<CellMember> = (1..=100).map(member).collect();
        let bytes = wire::encode(&Summary { members }).unwrap().len();
        println!("100 members, each with a label and a component: {bytes} bytes");
        assert!(bytes <= 12_000, "{bytes} bytes");
    }
}
