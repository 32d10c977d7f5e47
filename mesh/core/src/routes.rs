//! HTTP routing: a request goes to the component of the most exact declared route that matches.

mod internal;

use std::cmp::Reverse;

use wattle_contracts::id::{ComponentId, LabelCondition as _, LabelSelector, Labels};
use wattle_contracts::record::{App, HttpRoute, Version};

pub use self::internal::InternalRoute;
use crate::reservations::Reservations;

/// Every HTTP route with the component that answers it, the most exact first.
#[derive(Debug, Clone, Default)]
pub struct Routes(Vec<RouteEntry>);

#[derive(Debug, Clone)]
struct RouteEntry {
    route: HttpRoute,
    component: ComponentId,
    /// The nodes that may run the component, if it has an instance for each site.
    site_nodes: Option<LabelSelector>,
}

impl Routes {
    /// The routes of these apps, each with the version of its declaration.
    pub fn new<'a>(apps: impl Iterator<Item = (&'a App, Version)>) -> Self {
        let of = |(app, version): (&'a App, Version)| {
            app.http.iter().map(move |route| {
                let component = ComponentId::new(app.name.clone(), route.component.clone());
                let per_site =
                    app.components.get(&route.component).filter(|spec| spec.per.is_some());
                let site_nodes = per_site.map(|spec| spec.on.clone());
                (version, RouteEntry { route: route.clone(), component, site_nodes })
            })
        };
        let mut routes: Vec<_> = apps.flat_map(of).collect();
        // Of two apps with the same route, the one that was declared last has taken it over.
        routes.sort_by_cached_key(|(version, RouteEntry { route, .. })| {
            Reverse((route.exactness(), *version, !route.on.is_empty()))
        });
        Self(routes.into_iter().map(|(_, entry)| entry).collect())
    }

    /// Leaves out the routes that conflict with a private app.
    pub(crate) fn within(mut self, reservations: &Reservations) -> Self {
        self.0.retain(|entry| reservations.allows_route(&entry.component.app, &entry.route));
        self
    }

    /// The component that answers a request for `path` at `host`, on some gateway.
    pub fn find(&self, host: &str, path: &str) -> Option<&ComponentId> {
        let found = self.0.iter().find(|entry| entry.route.matches(host, path));
        found.map(|entry| &entry.component)
    }

    /// The route and the component that answer the request on a `gateway`, for whose labels the apps are localized.
    pub(crate) fn find_on(
        &self,
        gateway: &Labels,
        host: &str,
        path: &str,
        any_node: impl Fn(&LabelSelector) -> bool,
    ) -> Option<(&HttpRoute, &ComponentId)> {
        let is_served = |RouteEntry { route, site_nodes, .. }: &&RouteEntry| {
            route.matches(host, path)
                && route.on.matches(gateway)
                && site_nodes.as_ref().is_none_or(|on| on.matches(gateway) || any_node(on))
        };
        self.0.iter().find(is_served).map(|entry| (&entry.route, &entry.component))
    }

    /// Whether one of them leads to `target` from a gateway with these labels.
    pub fn lead_to(&self, target: &ComponentId, gateway: &Labels) -> bool {
        self.0.iter().any(|entry| entry.component == *target && entry.route.on.matches(gateway))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn app(name: &str, routes: &[(Option<&str>, &str, &str)]) -> App {
        let mut app = App::new(name.parse().unwrap());
        let route = |(host, path, component): &(Option<&str>, &str, &str)| HttpRoute {
            host: host.map(Into::into),
            path: (*path).into(),
            component: component.parse().unwrap(),
            on: Default::default(),
            is_pattern: false,
            origins: Vec::new(),
        };
        app.http = routes.iter().map(route).collect();
        app
    }

    #[test]
    fn the_most_specific_route_wins_and_the_last_declaration_breaks_ties() {
        let one = app("a", &[(None, "/", "any"), (None, "/long", "long")]);
        let other = app("b", &[(None, "/", "other"), (Some("h"), "/", "host")]);
        let routes = Routes::new([(&one, Version::GREATEST), (&other, Version::LEAST)].into_iter());
        let found = |host, path| routes.find(host, path).map(ToString::to_string);
        assert_eq!(found("x", "/y").as_deref(), Some("a/any"));
        assert_eq!(found("x", "/long/y").as_deref(), Some("a/long"));
        assert_eq!(found("h", "/long/y").as_deref(), Some("b/host"));
        assert!(routes.lead_to(&"b/other".parse().unwrap(), &Labels::new()));
        assert!(!routes.lead_to(&"a/other".parse().unwrap(), &Labels::new()));
        assert_eq!(Routes::default().find("x", "/"), None);
    }
}
