//! Sites: a component or provider with `per = "LABEL"` has one independent instance for each value of that label.
//!
//! A node belongs to at most one site for each label, so it needs only its own instance. Its desired state therefore
//! holds the app as it applies there ([`localize`]), under the same names at every site.

use wattle_contracts::id::{LabelSelector, Labels};
use wattle_contracts::record::App;

/// Confines the per-site components and providers of `app` to the site of a node with `labels`. A node without the
/// label has no instance of them.
pub fn localize(app: &mut App, labels: &Labels) {
    let components = app.components.values_mut().map(|spec| (&spec.per, &mut spec.on));
    let providers = app.providers.values_mut().map(|spec| (&spec.per, &mut spec.on));
    for (per, on) in components.chain(providers) {
        confine(on, per.as_deref(), labels);
    }
}

/// Narrows `on` to the site of a node with `labels`, if there is a label `per` that defines sites.
pub fn confine(on: &mut LabelSelector, per: Option<&str>, labels: &Labels) {
    if let Some(label) = per {
        on.narrow(label, labels.get(label));
    }
}
