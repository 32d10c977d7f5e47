//! The nodes whose reports and restore points count for a store. No site has a say in the restore of another.

use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::record::{
    App, ProviderSpec, Record, RecordKey, RestoreReports, StoreInstance,
};

use super::Restores;
use crate::stores::may_serve;

/// The member behind a key.
#[derive(Debug, Clone)]
pub struct Signer {
    /// Its present id.
    pub node: NodeId,
    /// Its labels on the roster, where those of its invitation override its own.
    pub labels: Labels,
}

impl Restores {
    /// Reads the reports in `record` that its writer may make. `signer` looks up a member, and `get` any other record.
    pub fn add_reports<'a>(
        &mut self,
        record: &Record,
        signer: impl Fn(NodeId) -> Option<Signer>,
        get: impl Fn(&RecordKey) -> Option<&'a Record>,
    ) {
        let Some(reports) = RestoreReports::of(record) else { return };
        let Some(writer) = signer(record.version.writer) else { return };
        for report in reports.stores {
            let instance = &report.instance;
            let may_hold =
                |spec: &ProviderSpec| match spec.node.filter(|_| spec.replication.is_none()) {
                    Some(home) => signer(home).is_some_and(|home| home.node == writer.node),
                    None => may_serve(instance, spec, &writer.labels),
                };
            // `on` does not count at a site, which may run a version that the records no longer have.
            let counts = if instance.site.is_some() {
                instance.is_used_by(&writer.labels)
            } else {
                let app = get(&RecordKey::App(instance.store.app.clone())).and_then(Record::app);
                let mut specs = app
                    .into_iter()
                    .flat_map(App::with_previous)
                    .filter_map(|app| app.providers.get(&instance.store.name));
                specs.any(may_hold)
            };

            if counts {
                let known = self.reports.entry(instance.clone()).or_default();
                known.insert(record.version.writer, (record.version.at, report));
            }
        }
    }
}

/// Whether `sender` may be a former home of `instance` under the declaration `spec`, and so may offer its restore points to
/// a node with the labels `own`.
pub fn may_have_served(
    instance: &StoreInstance,
    spec: &ProviderSpec,
    sender: &Signer,
    own: &Labels,
) -> bool {
    // A shared store without `on` may be anywhere, which must not open it to every site.
    let is_confined = instance.site.is_some() || !spec.on.is_empty();
    may_serve(instance, spec, &sender.labels)
        && (is_confined
            || spec.node == Some(sender.node)
            || CellName::of(&sender.labels) == CellName::of(own))
}
