//! Sites: a component or provider with `per = "LABEL"` has one independent instance for each value of that label.
//!
//! A node belongs to at most one site for each label, so it needs only its own instance. Its desired state therefore
//! holds the app as it applies there ([`localize`]), under the same names at every site.
//!
//! The values of a site are filled in before that ([`fill_values`]), by the rollout, which knows the ones that are proven.

pub mod cost;
mod supply;
mod values;
mod zone;

use std::collections::BTreeMap;
use std::fmt;

use wattle_contracts::id::{AppName, CellName, ConfigName, LabelCondition, LabelSelector, Labels};
use wattle_contracts::record::{App, ComponentSpec};
use wattle_contracts::wire::reasons::Reason;

pub use supply::SiteSupply;
pub use values::{
    ValueProblem, check_values, declared_values, fill_values, lacking_values, reads_values,
    unfit_values,
};
pub use zone::site_zone;

/// The site of a node's own instance of a component or provider. A shared one has all nodes in it.
#[derive(Debug, Clone, Copy, Default)]
pub struct OwnSite<'a>(Option<(&'a str, Option<&'a str>)>);

impl<'a> OwnSite<'a> {
    /// The site of a [localized](localize) declaration with these settings.
    pub fn of(per: Option<&'a str>, on: &'a LabelSelector) -> Self {
        let value = |label| Some(on.values(label)?.first()?.as_str());
        Self(per.map(|label| (label, value(label))))
    }

    /// The site of a localized component.
    pub fn of_component(spec: &'a ComponentSpec) -> Self {
        Self::of(spec.per.as_deref(), &spec.on)
    }

    /// The label that defines the sites; `None` for a shared declaration.
    pub fn label(self) -> Option<&'a str> {
        self.0.map(|(label, _)| label)
    }

    /// The label and its value; `None` also if the node lacks the label, or `on` excludes its value.
    pub fn name(self) -> Option<(&'a str, &'a str)> {
        self.0.and_then(|(label, value)| Some((label, value?)))
    }
}

/// The node belongs to the site.
impl LabelCondition for OwnSite<'_> {
    fn matches(&self, labels: &Labels) -> bool {
        self.0.is_none_or(|(label, own)| {
            own.is_some() && labels.get(label).map(String::as_str) == own
        })
    }
}

/// Whether `app` differs between nodes with different labels.
pub fn depends_on_labels(app: &App) -> bool {
    app.components.values().any(|spec| spec.per.is_some() || !spec.from_node.labels.is_empty())
        || app.providers.values().any(|spec| spec.per.is_some())
}

/// Whether a node needs the records of its site in order to run `app`: its values, or the version that the site runs
/// until its maintenance window.
pub fn needs_site_records(app: &App) -> bool {
    !app.site.uses.is_empty()
        || app.update.as_ref().is_some_and(|update| {
            update.policy.window.is_some() || !update.previous.site.uses.is_empty()
        })
}

/// An app that a node withholds, since it is new at its site.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` waits on this node for the records of its site, at which the node is new: it needs \
     contact with a neighbour or the office, or a bundle"
)]
pub struct AwaitsSite(pub AppName);

/// Confines the per-site components and providers of `app` to the site of a node with `labels`, and fills in the
/// configuration that comes from labels. A node without the label has no instance of them, and neither has a site
/// that lacks a setting of a provider.
pub fn localize(app: &mut App, labels: &Labels) {
    let components = app.components.values_mut().map(|spec| (&spec.per, &mut spec.on));
    let providers = app.providers.values_mut().map(|spec| (&spec.per, &mut spec.on));
    for (per, on) in components.chain(providers) {
        confine(on, per.as_deref(), labels);
    }
    for name in &app.site.unserved {
        if let Some(spec) = app.providers.get_mut(name) {
            spec.on.narrow(CellName::LABEL, None);
        }
    }
    for ComponentSpec { config, from_node, .. } in app.components.values_mut() {
        from_node.labels.retain(|name, label| {
            config.extend(labels.get(label).map(|value| (name.to_string(), value.clone())));
            !labels.contains_key(label)
        });
    }
}

/// Narrows `on` to the site of a node with `labels`, if there is a label `per` that defines sites.
pub fn confine(on: &mut LabelSelector, per: Option<&str>, labels: &Labels) {
    if let Some(label) = per {
        on.narrow(label, labels.get(label));
    }
}

/// Groups the `nodes` that `on` selects by their value of the label `per`. Those without the label are left out.
pub fn nodes_by_site<'a, N>(
    per: &str,
    on: &LabelSelector,
    nodes: impl IntoIterator<Item = (N, &'a Labels)>,
) -> BTreeMap<&'a str, Vec<N>> {
    let mut sites = BTreeMap::<_, Vec<N>>::new();
    for (node, labels) in nodes.into_iter().filter(|(_, labels)| on.matches(labels)) {
        if let Some(value) = labels.get(per) {
            sites.entry(value.as_str()).or_default().push(node);
        }
    }
    sites
}

/// A value that a component needs, and can't get on this node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MissingValue {
    /// It comes from a label which the node lacks.
    #[error(
        "its configuration value `{name}` comes from the label `{label}`, which this node does not have: start the \
         node with --label {label}=VALUE, or exclude it with `on`"
    )]
    Label {
        /// The name of the configuration value.
        name: ConfigName,
        /// The label.
        label: String,
    },
    /// The node's site has not set it, or it is invalid.
    #[error("{reason}`{0}`: wattle site set SITE {0}=VALUE", reason = Reason::LacksValue)]
    OfSite(ConfigName),
}

/// Checks that the node had all labels and site values for a [localized](localize) component.
pub fn check_config(spec: &ComponentSpec) -> Result<(), MissingValue> {
    if let Some(name) = spec.from_node.lacking.first() {
        return Err(MissingValue::OfSite(name.clone()));
    }
    match spec.from_node.labels.first_key_value() {
        Some((name, label)) => {
            Err(MissingValue::Label { name: name.clone(), label: label.clone() })
        }
        None => Ok(()),
    }
}

/// The reason why a node's site has no instance of a declaration with `per = label`. It follows the name of that.
#[derive(Debug, Clone, Copy)]
pub struct NoInstance<'a> {
    /// The label that defines the sites.
    pub label: &'a str,
    /// The labels of the node.
    pub labels: &'a Labels,
}

impl fmt::Display for NoInstance<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { label, labels } = self;
        write!(f, "has an instance for each value of the label `{label}`, and ")?;
        match labels.get(*label) {
            Some(value) => write!(f, "none for {label}={value}: `on` selects no node there"),
            None => write!(f, "this node does not have that label"),
        }
    }
}

#[cfg(test)]
mod tests;
