//! The load of a rehearsed mesh: a call for each link, a request for each HTTP route, and a message for each
//! subscription.

use http::Uri;
use wattle_contracts::id::{ComponentId, SubjectPattern};
use wattle_contracts::manifest::{Manifest, quoted};
use wattle_contracts::record::{App, HttpRoute, ImportSpec, LinkSpec};

use super::topology::Topology;

/// The load of one app.
pub(super) fn text(app: &App, manifest: &Manifest, topology: &Topology) -> String {
    let id = |name| ComponentId::new(app.name.clone(), name);
    let mut text = String::new();
    for link in &manifest.links {
        let (contract, function) = called(app, link);
        text += &format!(
            "\n[[call]]\nfrom = {}\ncontract = {}\nfunction = {}\nevery = \"5s\"\n",
            quoted(&id(link.from.clone()).to_string()),
            quoted(&contract),
            quoted(&function),
        );
    }
    for route in &manifest.http {
        text += &request(app, route, topology);
    }
    for subscription in &manifest.subscriptions {
        let on = topology.site_of(app, &subscription.component);
        let on = on.map(|group| format!("on = {}\n", quoted(&group.name))).unwrap_or_default();
        for pattern in &subscription.subjects {
            let subject = quoted(&subject(pattern));
            text += &format!("\n[[publish]]\n{on}subject = {subject}\nevery = \"10s\"\n");
        }
    }
    if text.is_empty() {
        for name in manifest.components.keys() {
            let to = quoted(&id(name.clone()).to_string());
            text += &format!("\n[[call]]\nto = {to}\nfunction = \"call\"\nevery = \"5s\"\n");
        }
    }
    text
}

/// A request for a route, at the nodes that have a gateway.
fn request(app: &App, route: &HttpRoute, topology: &Topology) -> String {
    let host = route.host.as_deref();
    let asked = Uri::builder().scheme("http").authority(host.unwrap_or("localhost"));
    let asked = asked.path_and_query(route.path.as_str()).build();
    if !asked.is_ok_and(|uri| uri.path() == route.path) {
        return format!("\n# No request can match the route {}.\n", route.path.escape_debug());
    }
    let mut text = format!("\n[[request]]\npath = {}\n", quoted(&route.path));
    text += &host.map(|host| format!("host = {}\n", quoted(host))).unwrap_or_default();
    let on = topology.gateway_of(app, route).map(|group| format!("on = {}\n", quoted(&group.name)));
    text += &on.unwrap_or_default();
    text + "every = \"5s\"\n"
}

/// The contract and the function to call along a link, from the component's known imports.
fn called(app: &App, link: &LinkSpec) -> (String, String) {
    let imports = app.components.get(&link.from).map(|spec| spec.imports.as_slice());
    let mut imports = imports.unwrap_or_default().iter();
    let import: Option<&ImportSpec> = imports.find(|import| link.contract.covers(&import.contract));
    let contract = import.map_or(&link.contract, |import| &import.contract).to_string();
    let functions = import.map(|import| import.functions.as_slice()).unwrap_or_default();
    let is_granted = |name: &&String| link.options.grant.allows_function(name).is_ok();
    let functions: Vec<&String> = functions.iter().filter(is_granted).collect();
    // Methods of resources, such as `[method]bucket.get`, need an instance first.
    let plain = functions.iter().find(|name| !name.starts_with('['));
    let function = plain.or(functions.first()).copied().or(link.options.grant.functions.first());
    (contract, function.cloned().unwrap_or_else(|| "call".into()))
}

/// A subject that matches `pattern`.
fn subject(pattern: &SubjectPattern) -> String {
    let token = |token: &str| if matches!(token, "*" | ">") { "any" } else { token }.to_string();
    let tokens: Vec<String> = pattern.as_str().split('.').map(token).collect();
    tokens.join(".")
}

/// The rest of the scenario: manual edits, expectations, and an example fault.
pub(super) fn rest(topology: &Topology, no_apps: bool) -> String {
    let group = topology.groups.first().map_or("all", |group| group.name.as_str());
    // The choice of partitions is left to the operator.
    let place = if no_apps { "" } else { "place = \"60s\"     # until everything runs again\n" };
    format!(
        "\n\
         # An operator sets or removes a configuration value.\n\
         [[edit]]\n\
         every = \"15s\"\n\
         keys = 10\n\
         deletes = \"10%\"\n\n\
         # An example fault: uncomment it to partition {group} for two minutes.\n\
         # [[fault]]\n\
         # at = \"3min\"\n\
         # for = \"2min\"\n\
         # cut = {}\n\n\
         # Deadlines, counted from the last fault.\n\
         [expect]\n\
         converge = \"30s\"  # until all have the same records\n\
         deliver = \"60s\"   # until every message is handled\n\
         {place}",
        quoted(group)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_fits_its_pattern() {
        for text in [">", "orders.>", "a.*.c", "a.b"] {
            let pattern: SubjectPattern = text.parse().unwrap();
            assert!(pattern.matches(&subject(&pattern).parse().unwrap()), "{text}");
        }
    }
}
