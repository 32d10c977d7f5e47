//! Compares the records of nodes, of which those in leaves hold only a part.

use wattle_contracts::record::RecordKey;
use wattle_mesh_core::records::{RecordScope, is_scoped};

use super::SimulatedMesh;

impl SimulatedMesh {
    /// The records that a node is to hold; `None` if it is down or its disk has failed.
    pub fn scope_of(&self, number: usize) -> Option<RecordScope> {
        Some(self.records(number)?.scope_of(&self.nodes.get(number)?.cell))
    }

    /// Whether a node is to hold the record of `key` that the node `writer` wrote.
    pub fn is_meant_for(&self, number: usize, writer: usize, key: &RecordKey) -> bool {
        let (Some(RecordScope::Leaf(own)), Some(theirs)) =
            (self.scope_of(number), self.cell_of(writer))
        else {
            return true;
        };
        if let Some(site) = key.addressee() {
            return site == own;
        }
        let is_hub = || self.records(number).is_some_and(|set| set.is_hub(&theirs));
        !is_scoped(key) || own == theirs || is_hub()
    }

    /// The nodes among `numbers` whose records differ from those of a reference node, each with that node. The
    /// reference is the first hub, or else the first node.
    pub fn disagreements(&mut self, numbers: Vec<usize>) -> Vec<(usize, usize)> {
        let scopes =
            numbers.into_iter().filter_map(|number| Some((number, self.scope_of(number)?)));
        let scopes: Vec<(usize, RecordScope)> = scopes.collect();
        let hub = scopes.iter().find(|(_, scope)| *scope == RecordScope::All);
        let Some((first, widest)) = hub.or(scopes.first()) else { return Vec::new() };
        let differ = scopes.iter().filter(|(number, scope)| {
            let is_within = *widest == RecordScope::All || widest == scope;
            let scope = if is_within { scope } else { &RecordScope::Common };
            self.root_within(*number, scope) != self.root_within(*first, scope)
        });
        differ.map(|(number, _)| (*number, *first)).collect()
    }

    fn root_within(&mut self, number: usize, scope: &RecordScope) -> Option<[u8; 32]> {
        self.nodes.get_mut(number)?.machine.as_mut()?.records_root_within(scope)
    }
}
