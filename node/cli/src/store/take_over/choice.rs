//! Selects the data for a take-over, and describes the consequences.

use anyhow::{Context as _, Result, ensure};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_node_api::{
    ContinueWith, KeptCopyInfo, Names, ReplicaInfo, ReplicaRole, ReplicaSet, last_write_text,
};

use crate::output::shown;

/// The data with which a store is to continue.
#[derive(Debug)]
pub(super) struct Choice {
    pub(super) node: NodeId,
    /// `None` for the node's replica.
    pub(super) with: Option<ContinueWith>,
    log: Option<(u64, u64, u64)>,
    /// The description of the data, before and after the node's name.
    data: String,
    caveat: &'static str,
}

impl Choice {
    /// The replica with the greatest log or, if none has data, such a copy. Only the node `wanted` counts, if there is one.
    pub(super) fn newest(
        set: &ReplicaSet,
        wanted: Option<NodeId>,
        own: Option<NodeId>,
    ) -> Result<Self> {
        let is_wanted = |node| wanted.is_none_or(|wanted| node == wanted);
        let found = if set.has_whole_replica() {
            let able = set.members.iter().filter(|one| one.log.is_some() && is_wanted(one.node));
            able.max_by_key(|one| {
                (one.log, one.role != ReplicaRole::Tiebreaker, Some(one.node) == own)
            })
            .map(Self::replica)
        } else {
            let able = set.kept.iter().filter(|copy| is_wanted(copy.node));
            let best = able.max_by_key(|copy| (copy.log, Some(copy.node) == own));
            best.map(|copy| Self::copy(copy, ContinueWith::LastCopy(copy.name.clone())))
        };

        found.context(match wanted {
            Some(_) => "that node can't be reached, or has no complete replica; see: wattle store ls",
            None if set.is_lost() => {
                "no reachable node has a complete replica: start one, or restore its backup (wattle node restore); to give up \
                 all their data, name the node on which the store starts again with --to"
            }
            None => "no reachable node has a complete replica: start one, or restore its backup (wattle node restore)",
        })
    }

    /// The newest of the `copies` that have the `name`. Each node numbers its own, so they may be different histories.
    pub(super) fn named(
        name: &ComponentId,
        copies: &[KeptCopyInfo],
        names: &Names,
    ) -> Result<Self> {
        ensure!(
            !copies.is_empty(),
            "found no copy `{name}` of this store, so nothing was changed; see: wattle store ls {}",
            name.app
        );
        let best = copies.iter().filter(|copy| copy.usable).max_by_key(|copy| copy.log);
        let best = best.with_context(|| {
            format!("`{name}` is incomplete or has another contract, or its node lacks the store's labels")
        })?;

        let epoch = |copy: &KeptCopyInfo| copy.log.map(|(epoch, ..)| epoch);
        let is_one_history = best.log.is_some() && copies.iter().all(|it| epoch(it) == epoch(best));
        let nodes: Vec<NodeId> = copies.iter().map(|copy| copy.node).collect();
        ensure!(
            copies.len() == 1 || is_one_history,
            "`{name}` has different histories on {}: choose one with --to; see: wattle help two-histories",
            shown(&names.all(&nodes))
        );
        Ok(Self::copy(best, ContinueWith::ChosenCopy(name.clone())))
    }

    /// A new start on `node`, which may have unreplicated data under the store's name.
    pub(super) fn anew(node: NodeId, has_data: bool) -> Self {
        Self {
            node,
            with: Some(ContinueWith::Anew),
            log: None,
            data: if has_data { "the old, unreplicated data" } else { "an EMPTY store" }.into(),
            caveat: ": it will have NONE of the writes that its replicas received",
        }
    }

    /// The consequences of continuing with this data alone.
    pub(super) fn effect(
        &self,
        instance: &StoreInstance,
        set: &ReplicaSet,
        names: &Names,
    ) -> String {
        let named = |is_one: &dyn Fn(&ReplicaInfo) -> bool| {
            let nodes: Vec<NodeId> =
                set.members.iter().filter(|one| is_one(one)).map(|one| one.node).collect();
            (!nodes.is_empty()).then(|| names.all(&nodes))
        };
        let Self { node, data, caveat, .. } = self;
        let mut text =
            format!("this continues {instance} with {data} on node {}{caveat}", names.short(*node));

        if self.with.is_some() {
            text.extend(named(&|one| one.log.is_some()).map(|present| {
                let last_write = last_write_text(set.last_write);
                format!(
                    "; the present data on {present} ({last_write}) is set aside, and is not merged"
                )
            }));
        } else {
            text.extend(named(&|one| one.log > self.log).map(|newer| {
                format!("; the newer writes on {newer} leave the store, and are set aside")
            }));
        }
        text.extend(named(&|one| !one.reachable).map(|away| {
            format!(
                "; writes that only {away} received are lost, including any that they accept from now on. If they return, \
                 they are fenced, and their data is set aside"
            )
        }));
        text
    }

    fn replica(replica: &ReplicaInfo) -> Self {
        let caveat = match replica.role {
            ReplicaRole::Detached => ", which is from a backup: later writes are lost",
            ReplicaRole::Fenced => {
                ", which was fenced: it lacks the writes of the history that replaced it"
            }
            _ => "",
        };
        Self { node: replica.node, with: None, log: replica.log, data: "the data".into(), caveat }
    }

    fn copy(copy: &KeptCopyInfo, with: ContinueWith) -> Self {
        Self {
            node: copy.node,
            with: Some(with),
            log: copy.log,
            data: format!("the copy `{}` ({})", copy.name, last_write_text(copy.last_write)),
            caveat: if copy.of_deleted { ", which is from a deleted store" } else { "" },
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    fn copy(number: u8, epoch: u64, index: u64) -> KeptCopyInfo {
        KeptCopyInfo {
            node: node(number),
            name: "shop/data-fenced-1".parse().unwrap(),
            of: StoreInstance { store: "shop/data".parse().unwrap(), site: None },
            of_deleted: false,
            log: Some((epoch, 1, index)),
            last_write: None,
            usable: true,
            temporary: false,
        }
    }

    #[test]
    fn a_fenced_replica_comes_before_the_newest_copy_and_no_data_is_never_the_default() {
        let set = json!({
            "mode": "majority", "declared": 3, "quorum": false, "settled": false, "complete": false, "generation": 0,
            "members": [{ "node": node(1), "role": "fenced", "voter": true, "reachable": true, "log": [0, 1, 5] }],
            "kept": [copy(2, 0, 4), copy(3, 0, 3)],
        });
        let mut set: ReplicaSet = serde_json::from_value(set).unwrap();
        let chosen =
            |set: &ReplicaSet| Choice::newest(set, None, Some(node(3))).ok().map(|it| it.node);
        assert_eq!(chosen(&set), Some(node(1)));

        set.members[0].log = None;
        assert_eq!(chosen(&set), Some(node(2)));

        set.kept.clear();
        assert!(!set.is_lost());
        set.members[0].role = ReplicaRole::Learner;
        assert!(set.is_lost());
        assert_eq!(chosen(&set), None);
    }

    #[test]
    fn a_name_that_stands_for_two_histories_needs_a_node() {
        let named =
            |copies: &[KeptCopyInfo]| Choice::named(&copies[0].name, copies, &Names::default());
        assert_eq!(named(&[copy(1, 7, 9), copy(2, 7, 8)]).unwrap().node, node(1));
        assert!(named(&[copy(1, 7, 9), copy(2, 8, 8)]).unwrap_err().to_string().contains("--to"));
    }
}
