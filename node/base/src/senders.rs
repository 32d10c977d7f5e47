//! Collects the facts by which this node decides whether another one may hold or change a store.

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, Labels, NodeId};
use wattle_contracts::record::{Denial, RecordKey, ReplicationMode, StoreInstance};
use wattle_mesh_core::authorization::senders::{SenderFacts, StoreSenders};
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::stores::{
    DeclaredPlace, Writers, declaration, earlier_declarations, may_serve,
};

use crate::question::Question;
use crate::state::NodeState;

impl NodeState {
    /// Checks that `node` is among the `senders` of a request about `instance`.
    pub fn check_sender(
        &self,
        senders: StoreSenders,
        node: NodeId,
        instance: &StoreInstance,
    ) -> Result<(), CallError> {
        if matches!(senders, StoreSenders::Members | StoreSenders::Named) || node == self.id() {
            return Ok(());
        }

        let mesh = self.mesh_started()?;
        let rights = mesh.rights();
        let desired = self.published();
        let earlier = || {
            let records = mesh.records();
            earlier_declarations(instance, |key| records.get(key))
        };
        let is_in_place = || {
            let writers = Writers::of(&desired, &instance.store);
            let spec = declaration(&desired, instance).filter(|_| !writers.are_named());
            mesh.view().nodes.values().any(|one| {
                one.runs.components.contains_key(&instance.store)
                    && !one.runs.failing.contains_key(&instance.store)
                    && instance.is_used_by(&one.about.labels)
                    && writers.include(&one.about.labels)
                    && spec.is_none_or(|spec| may_serve(instance, spec, &one.about.labels))
            })
        };

        let checked = self.with_labels_of(node, |labels| {
            let facts = SenderFacts {
                rights: &rights,
                desired: &desired,
                instance,
                node,
                labels,
                earlier: &earlier,
                is_in_place: &is_in_place,
                is_handed_over: &|| self.is_handed_over(instance),
            };
            facts.check(senders)
        });
        checked.map_err(|denial| CallError::new(ErrorKind::NotAllowed, denial.to_string()))
    }

    /// The same for a request about this node's own instance of `provider`.
    pub fn check_sender_here(
        &self,
        senders: StoreSenders,
        node: NodeId,
        provider: &ComponentId,
    ) -> Result<(), CallError> {
        let desired = self.published();
        let per = desired.target(provider).ok().and_then(|target| target.per());
        let instance = self
            .own_instance(provider)
            .or_else(|| StoreInstance::of(provider.clone(), per, desired.labels()))
            .unwrap_or_else(|| StoreInstance { store: provider.clone(), site: None });
        self.check_sender(senders, node, &instance)
    }

    /// Whether `node` is believed if it announces that it has `instance`.
    pub fn may_hold(&self, node: NodeId, instance: &StoreInstance) -> bool {
        self.check_sender(StoreSenders::Holders, node, instance).is_ok()
    }

    /// Checks that `node`, which may be this one, is among the writers of `store`.
    pub fn check_writer(
        &self,
        desired: &DesiredState,
        store: &ComponentId,
        node: NodeId,
    ) -> Result<(), Denial> {
        let writers = Writers::of(desired, store);
        if !writers.are_named() {
            return Ok(());
        }
        self.with_labels_of(node, |labels| writers.check(labels))
    }

    /// Checks that this node may execute a write to `store` for the node `origin`, or for an operator if that is `None`.
    pub fn check_write(
        &self,
        desired: &DesiredState,
        store: &ComponentId,
        origin: Option<NodeId>,
    ) -> Result<(), Denial> {
        origin.map_or(Ok(()), |node| self.check_writer(desired, store, node))?;

        // No writer would merge it. A former leader, in contrast, hands its writes over.
        match desired.target(store) {
            Ok(Target::Provider(spec))
                if spec.replication_mode() == Some(ReplicationMode::EachSide) =>
            {
                self.check_writer(desired, store, self.id())
            }
            _ => Ok(()),
        }
    }

    /// The same for a `question` that writes. Without an operator's key, it counts as that of the node where it was asked.
    pub fn check_writing_question(&self, question: &Question) -> Result<(), CallError> {
        let store = &question.target;
        let origin = question.operator.is_none().then(|| question.from.unwrap_or(self.id()));
        self.check_write(&self.published(), store, origin).map_err(|denial| {
            CallError::new(
                ErrorKind::NotAllowed,
                format!("`{store}` was not changed; run the command on a writer: {denial}"),
            )
        })
    }

    /// Calls `read` with the labels that count for `node`.
    pub fn with_labels_of<T>(&self, node: NodeId, read: impl FnOnce(&Labels) -> T) -> T {
        if node == self.id() {
            return self.with_labels(read);
        }

        let Some(mesh) = self.mesh() else { return read(&Labels::new()) };
        match mesh.view().node(node) {
            Some(known) => read(&known.about.labels),
            None => read(mesh.rights().bound_labels(node).labels()),
        }
    }

    fn is_handed_over(&self, instance: &StoreInstance) -> bool {
        let Some(mesh) = self.mesh() else { return false };
        let records = mesh.records();
        let app = records.get(&RecordKey::App(instance.store.app.clone()));
        let Some(place) = app.and_then(|app| DeclaredPlace::of(instance, app)) else {
            return false;
        };

        let epochs = self.epochs();
        let histories = epochs.of(instance, self.published().deletions());
        let labels = |node| mesh.rights().bound_labels(node).labels().clone();
        place.is_reached(histories, labels, |key| records.get(key))
    }
}
