//! The facts from which the problems of machines are derived. The command line derives them too, for an older node.

use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::problems::{
    CertificateState, Condition, Conditions, MeshFacts, NodeFacts, Standing, Survey,
};

use crate::reach::Reached;
use crate::{MemberStatus, NodeInfo, NodesReply, ProblemInfo, UpgradeReply};

impl NodesReply {
    /// The facts about its nodes.
    pub fn facts(&self) -> MeshFacts {
        let own = self.nodes.iter().find(|node| node.is_self);
        // A leaf may have met the nodes of another leaf, but gets no news of them.
        let is_in_sight = |node: &&NodeInfo| {
            let is_far = own.is_none_or(|own| own.cell != node.cell);
            let is_other_leaf = self.partial && is_far && self.leaves.contains(&node.cell);
            !is_other_leaf && !self.closed_sites.contains(&node.cell)
        };
        let reached = Reached::of(&self.nodes);
        let nodes = self.nodes.iter().filter(is_in_sight);

        let cuts = reached.cuts(&self.nodes).into_iter().map(|cut| [cut.from, cut.to]);
        let deaf = self.nodes.iter().filter(|node| node.one_way);
        let one_way = deaf.filter_map(|node| Some([own?.id, node.id]));
        MeshFacts {
            nodes: nodes.map(|node| (node.id, self.facts_of(node, own, &reached))).collect(),
            titles: self.site_titles(),
            cuts: cuts.chain(one_way).chain(self.split_cells.values().copied()).collect(),
            ..MeshFacts::default()
        }
    }

    /// The problems of its machines and sites, without those of apps.
    pub fn problems_of_machines(&self, upgrade: Option<&UpgradeReply>) -> Vec<ProblemInfo> {
        let mut facts = self.facts();
        if let Some(upgrade) = upgrade {
            upgrade.add_to(&mut facts);
        }
        Survey::of_nodes(&facts).problems().into_iter().map(ProblemInfo::from).collect()
    }

    fn facts_of(
        &self,
        node: &NodeInfo,
        own: Option<&NodeInfo>,
        reached: &Reached<'_>,
    ) -> NodeFacts {
        let mut conditions = Conditions::named(node.conditions.iter().map(String::as_str));
        if node.is_self && self.clock_off.is_some() {
            conditions.insert(Condition::WrongClock);
        }
        let is_across_gap = own.is_some_and(|own| {
            let is_offline = |node: &NodeInfo| self.offline_sites.contains_key(&node.cell);
            own.cell != node.cell && (is_offline(own) || is_offline(node))
        });
        let name = node.name.clone().unwrap_or_else(|| node.id.short());

        NodeFacts {
            standing: match node.status {
                _ if node.is_self => Standing::Up,
                MemberStatus::Alive => Standing::Up,
                MemberStatus::Offline => Standing::Offline,
                // A machine across an air gap may also be listed as stopped.
                _ if is_across_gap => Standing::Offline,
                MemberStatus::Left => Standing::Stopped,
                _ if reached.contains(node.id) => Standing::Vouched,
                _ => Standing::Down,
            },
            is_metered: node.metered || node.metered_link,
            last_contact: node.last_contact.map(UnixMillis),
            conditions,
            certificate: match &node.certificate {
                Some(certificate) if certificate.expired => CertificateState::Expired,
                Some(certificate) if certificate.late => CertificateState::Late,
                _ => CertificateState::Valid,
            },
            is_ending_renewer: self.ending_renewers.contains_key(&node.id),
            has_damage: !node.damaged.is_empty(),
            has_duplicate_key: node.duplicate_key,
            is_refused: node.is_self
                && (self.revoked || self.refused_by.iter().any(|refusal| !refusal.other_mesh)),
            ..NodeFacts::new(node.id, name, node.cell.clone())
        }
    }
}

impl UpgradeReply {
    /// Adds the state of each node that the declared upgrade is for.
    pub fn add_to(&self, facts: &mut MeshFacts) {
        let Some(declared) = &self.upgrade else { return };
        for node in self.nodes.iter().filter(|node| declared.release.covers(&node.cell)) {
            if let Some(known) = facts.nodes.get_mut(&node.node) {
                known.upgrade = node.state;
            }
        }
    }
}
