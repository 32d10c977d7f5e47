//! Applies a store's `writers` to one replica, and reports the writes that they keep from merging.

use wattle_contracts::audit::AuditEvent;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::Denial;
use wattle_mesh_core::merge::{Unmerged, Vector};
use wattle_mesh_core::stores::Writers;
use wattle_node_base::lock;
use wattle_node_storage::audit::Audit;

use super::replica::LocalReplica;

/// The problem of a replica whose writes no writer takes.
pub(super) const UNMERGED: &str = "it has writes that the store's `writers` lack, and only its site sees them: to merge \
    them, add this node to `writers` for a moment; to drop them, see the manual: reference/writers";

/// The problem of a writer without data.
pub(super) const ONLY_READERS: &str = "only nodes outside of `writers` are known to have the data: start a writer that has \
    it, or add a node that you trust to `writers` for a moment; see the manual: reference/writers";

impl LocalReplica {
    /// Checks that the store's `writers` let this replica take data from `node`.
    pub(super) fn check_supplier(&self, node: NodeId) -> Result<(), Denial> {
        let desired = self.state.published();
        let writers = Writers::of(&desired, &self.instance.store);
        self.state.with_labels_of(node, |labels| {
            if writers.let_pass(labels, desired.labels()) { Ok(()) } else { writers.check(labels) }
        })
    }

    /// Watches the writes `theirs` of `node`, which this replica does not take.
    pub(super) fn note_refused(&self, node: NodeId, theirs: &Vector) {
        if let Ok(own) = self.summary()
            && own.checksum.is_some()
        {
            lock(&self.refused_writes).note(self.state.now(), node, theirs, &own.vector);
        }
    }

    /// Reports the watched nodes that still have more than the writes `own`.
    pub(super) fn audit_refused(&self, own: &Vector, audit: &Audit) {
        let overdue = lock(&self.refused_writes).take_overdue(self.state.now(), own);
        for node in overdue {
            let Err(denial) = self.check_supplier(node) else { continue };
            let why = format!("it offers writes that no writer has passed on, and {denial}");
            self.log_refusal(node, &why);

            let store = self.instance.store.to_string();
            audit.note(AuditEvent::CallDenied {
                caller: store.clone(),
                from: Some(node),
                target: store,
                why,
            });
        }
    }

    /// Whether this node is no writer, and its linked writers have lacked one of its writes `own` for a while.
    pub(super) fn keeps_unmerged(&self, own: &Vector, watch: &mut Unmerged) -> bool {
        let plan = self.plan();
        if plan.is_writer || plan.layout.is_none() {
            *watch = Unmerged::default();
            return false;
        }

        let writers = Writers(plan.writers.as_ref());
        let mut merged = None::<Vector>;
        for (node, theirs) in lock(&self.peers).links() {
            if let Some(theirs) = theirs
                && self.state.with_labels_of(node, |it| writers.include(it))
            {
                merged.get_or_insert_default().join(&theirs.vector);
            }
        }

        let now = self.state.now();
        watch.note(now, self.state.id(), own, merged.as_ref().unwrap_or(own));
        watch.is_overdue(now, self.state.id())
    }
}
