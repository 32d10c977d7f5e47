//! The shared parts that sites with another version of an app still call, or call already.

use wattle_contracts::id::{LabelCondition as _, LabelSelector, Labels, LocalName};
use wattle_contracts::record::{App, ComponentSpec};

/// Adds to `app`, which is in force on a node with `labels`, the shared components and providers that a site with
/// the version `other` calls. Returns `other` with the links and routes to shared parts that `app` lacks, if any.
///
/// The added components get no route, subscription or timer. Of an earlier version, only the links of per-site
/// components count: a link that a shared component has lost must not outlast the update because a site is offline.
pub(super) fn serve(app: &mut App, other: &App, is_newest: bool, labels: &Labels) -> Option<App> {
    let is_per_site =
        |name: &LocalName| other.components.get(name).is_some_and(|spec| spec.per.is_some());
    let mut links = other.links.clone();
    links.retain(|link| {
        shared_on(other, &link.to).is_some() && (is_newest || is_per_site(&link.from))
    });
    let mut http = other.http.clone();
    http.retain(|route| {
        shared_on(other, &route.component).is_some()
            && (route.on.is_empty() || !route.on.matches(labels))
    });
    let mut names = other.components.keys().chain(other.providers.keys());
    if !names.any(|name| shared_on(other, name).is_some_and(|on| on.matches(labels))) {
        return None;
    }
    let targets = links.iter().map(|link| &link.to);
    let mut called: Vec<&LocalName> =
        targets.chain(http.iter().map(|one| &one.component)).collect();
    while let Some(name) = called.pop() {
        if has(app, name) {
            continue;
        }
        if let Some(spec) = other.providers.get(name).filter(|spec| spec.per.is_none()) {
            app.providers.insert(name.clone(), spec.clone());
        } else if let Some(spec) = other.components.get(name).filter(|spec| spec.per.is_none()) {
            app.components.insert(name.clone(), spec.clone());
            for link in other.links.iter().filter(|link| link.from == *name) {
                called.push(&link.to);
                app.links.push(link.clone());
            }
        }
    }
    // A caller must be declared, but it does not run here.
    for name in links.iter().map(|link| &link.from) {
        if let Some(spec) = other.components.get(name).filter(|_| !has(app, name)) {
            let caller = ComponentSpec { replicas: 0, range: None, ..spec.clone() };
            app.components.insert(name.clone(), caller);
        }
    }
    links.retain(|link| !app.links.contains(link));
    http.retain(|route| !app.http.contains(route));
    (!links.is_empty() || !http.is_empty()).then(|| App { links, http, ..other.alone() })
}

fn has(app: &App, name: &LocalName) -> bool {
    app.components.contains_key(name) || app.providers.contains_key(name)
}

/// The labels of the nodes of a shared part that is called across nodes. Each caller's own node serves a provider
/// without state or labels.
fn shared_on<'a>(app: &'a App, name: &LocalName) -> Option<&'a LabelSelector> {
    if let Some(spec) = app.components.get(name) {
        return spec.per.is_none().then_some(&spec.on);
    }
    let spec = app.providers.get(name)?;
    (spec.per.is_none() && (spec.kind.is_stateful() || !spec.on.is_empty())).then_some(&spec.on)
}
