//! The nodes that may change a store. See `docs/internals/decisions/0085`.

use wattle_contracts::id::{
    CellName, ComponentId, LabelCondition as _, LabelSelector, Labels, LocalName,
};
use wattle_contracts::record::{App, Denial, Hardening, ProviderSpec, Rule};

use crate::desired_state::DesiredState;

/// The `writers` of a store. Without the setting, every node is one.
#[derive(Debug, Clone, Copy, Default)]
pub struct Writers<'a>(pub Option<&'a LabelSelector>);

impl<'a> Writers<'a> {
    /// Those in the newest declaration of `store`, whichever version runs here. Otherwise a site that is held back would
    /// acknowledge writes that nobody merges, and a reported failure could lift the restriction.
    pub fn of(desired: &'a DesiredState, store: &ComponentId) -> Self {
        let declared_in = |app: &'a App| app.providers.get(&store.name);
        let newest = desired.update(&store.app).and_then(|update| declared_in(&update.declared));
        let spec = newest.or_else(|| declared_in(desired.app(&store.app)?));
        Self(spec.and_then(|spec| spec.writers.as_ref()))
    }

    /// Whether the store has the setting.
    pub fn are_named(self) -> bool {
        self.0.is_some()
    }

    /// Whether a node with `labels` is one.
    pub fn include(self, labels: &Labels) -> bool {
        self.0.is_none_or(|writers| writers.matches(labels))
    }

    /// Whether they are all at central sites.
    pub(crate) fn are_central(self, hardening: &Hardening) -> bool {
        self.0.is_some_and(|writers| selects_only_central(writers, hardening))
    }

    /// Checks that a node with `labels` may change the store.
    pub fn check(self, labels: &Labels) -> Result<(), Denial> {
        match self.0.filter(|writers| !writers.matches(labels)) {
            None => Ok(()),
            Some(writers) => Err(Denial::new(
                Rule::Writers,
                format!("only nodes with {writers} may change this store"),
            )),
        }
    }

    /// Narrows the `replicas` at one end of a bundle to those that may take its changes for all: the writers, if there are any.
    /// A writer gets nothing from its other neighbours.
    pub fn keep_recipients<T>(replicas: &mut Vec<T>, is_writer: impl Fn(&T) -> bool) {
        if replicas.iter().any(&is_writer) {
            replicas.retain(is_writer);
        }
    }

    /// Whether a node with the labels `to` may merge or read the replica on one with the labels `from`.
    ///
    /// A merge takes a write that is left out for a deleted one, so whoever passes data on can change it.
    pub fn let_pass(self, from: &Labels, to: &Labels) -> bool {
        self.include(from)
            || (!self.include(to) && from.get(CellName::LABEL) == to.get(CellName::LABEL))
    }

    /// Whether a replica that ends on a node with the labels `from` may leave its writes to one with the labels `to`. A
    /// writer's must reach another writer, which would not take them from anybody else.
    pub fn let_hand_over(self, from: &Labels, to: &Labels) -> bool {
        self.include(to) || (!self.include(from) && self.let_pass(from, to))
    }
}

/// Whether `spec` is a store that several sites share, and that has no `writers`.
pub fn lacks_writers(spec: &ProviderSpec) -> bool {
    spec.kind.is_stateful()
        && spec.writers.is_none()
        && spec.per.as_deref() != Some(CellName::LABEL)
}

/// Whether the provider `name` of `app` [lacks writers](lacks_writers), and a site that is not central can hold it, or change
/// it through a link.
pub fn is_open_to_sites(app: &App, name: &LocalName, hardening: &Hardening) -> bool {
    let Some(spec) = app.providers.get(name).filter(|spec| lacks_writers(spec)) else {
        return false;
    };

    let tiebreaker = spec.replication.as_ref().and_then(|it| it.tiebreaker.as_ref());
    let links = app.links.iter().filter(|link| link.to == *name);
    let callers = links.filter_map(|link| Some(&app.components.get(&link.from)?.on));
    let mut selectors = callers.chain([&spec.on]).chain(tiebreaker);
    selectors.any(|on| !selects_only_central(on, hardening))
}

fn selects_only_central(selector: &LabelSelector, hardening: &Hardening) -> bool {
    let is_central = |site: &String| hardening.central.iter().any(|one| one.as_str() == site);
    selector.values(CellName::LABEL).is_some_and(|sites| sites.iter().all(is_central))
}
