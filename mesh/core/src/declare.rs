//! The preconditions of an app's declaration: its expected version, and that its routes belong to no other app.
//!
//! Another declaration may arrive while a node loads the components, or while the operator signs. So the check that
//! counts is the one that the node makes when it commits the record.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::AppName;
use wattle_contracts::record::{App, HttpRoute};

use crate::desired_state::DesiredState;
use crate::rollout::Outcome;

/// The conditions under which a declaration is committed. They are part of the JSON API, and of no record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preconditions {
    /// The app that is declared.
    pub app: AppName,
    /// Its expected current version; 0 if it must not be declared.
    #[serde(default, rename = "if", skip_serializing_if = "Option::is_none")]
    pub if_version: Option<u64>,
    /// Whether it may take HTTP routes over from other apps.
    #[serde(default)]
    pub take_over: bool,
}

/// A precondition that does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UnmetPrecondition {
    /// A version is expected, but the mesh tracks none.
    NotCounted,
    /// The app is at another version.
    Changed {
        /// The version that was asked for.
        expected: u64,
    },
    /// Another app has one of the routes.
    RouteTaken {
        /// The host and path of the route.
        route: String,
        /// The app that has it.
        other: AppName,
    },
}

impl Preconditions {
    /// Checks a declaration with these `routes`. `version` is the app's current one: 0 if it is not declared, and
    /// `None` if it is unknown.
    pub fn check(
        &self,
        routes: &[HttpRoute],
        version: Option<u64>,
        desired: &DesiredState,
    ) -> Result<(), UnmetPrecondition> {
        if let Some(expected) = self.if_version
            && version.ok_or(UnmetPrecondition::NotCounted)? != expected
        {
            return Err(UnmetPrecondition::Changed { expected });
        }
        if self.take_over {
            return Ok(());
        }
        for route in routes {
            if let Some(other) = self.other_owner(route, desired) {
                let route = format!("{}{}", route.host.as_deref().unwrap_or(""), route.path);
                return Err(UnmetPrecondition::RouteTaken { route, other });
            }
        }
        Ok(())
    }

    /// Another app that has `route`, unless this one has already taken it over.
    fn other_owner(&self, route: &HttpRoute, desired: &DesiredState) -> Option<AppName> {
        let is_ours = desired.app(&self.app).is_some_and(|app| claims(app, route, desired));
        desired
            .apps()
            .filter(|app| app.name != self.app && claims(app, route, desired))
            .find(|app| !is_ours || desired.version(&app.name) > desired.version(&self.app))
            .map(|app| app.name.clone())
    }
}

/// Whether `app` has `route`, or gets it by an update that is under way.
fn claims(app: &App, route: &HttpRoute, desired: &DesiredState) -> bool {
    let has_route = |app: &App| app.http.iter().any(|other| other.is_same_as(route));
    has_route(app)
        || desired.update(&app.name).is_some_and(|update| {
            matches!(update.outcome, Outcome::UnderWay) && has_route(&update.declared)
        })
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::Labels;
    use wattle_contracts::key::SigningKey;
    use wattle_contracts::record::{Hlc, Record, RecordBody, RecordKey};

    use super::*;
    use crate::rollout::InForce;

    fn of(app: &str) -> Preconditions {
        Preconditions { app: app.parse().unwrap(), if_version: None, take_over: false }
    }

    fn route(path: &str) -> HttpRoute {
        let (path, component) = (path.to_owned(), "web".parse().unwrap());
        HttpRoute {
            host: None,
            path,
            component,
            on: Default::default(),
            is_pattern: false,
            origins: Vec::new(),
        }
    }

    fn app(name: &str, path: &str) -> App {
        App { http: vec![route(path)], ..App::new(name.parse().unwrap()) }
    }

    fn declared(app: App, millis: u64) -> Record {
        let signer = SigningKey::from_seed([1; 32]).unwrap();
        let key = RecordKey::App(app.name.clone());
        Record::sign(&signer, key, Hlc { millis, counter: 0 }, RecordBody::of_app(app)).unwrap()
    }

    fn taken(path: &str, by: &str) -> UnmetPrecondition {
        UnmetPrecondition::RouteTaken { route: path.into(), other: by.parse().unwrap() }
    }

    #[test]
    fn an_expected_version_must_be_the_current_one() {
        let check = |if_version: Option<u64>, version: Option<u64>| {
            let asked = Preconditions { if_version, take_over: true, ..of("shop") };
            asked.check(&[], version, &DesiredState::default())
        };
        assert_eq!(check(None, None), Ok(()));
        assert_eq!(check(None, Some(2)), Ok(()));
        for expected in [0, 1] {
            assert_eq!(check(Some(expected), Some(expected)), Ok(()));
            assert_eq!(
                check(Some(expected), Some(2)),
                Err(UnmetPrecondition::Changed { expected })
            );
            assert_eq!(check(Some(expected), None), Err(UnmetPrecondition::NotCounted));
        }
    }

    #[test]
    fn a_route_of_another_app_is_refused_unless_it_is_taken_over() {
        let desired = DesiredState::new(&[declared(app("shop", "/a"), 10)]);
        let routes = [route("/b"), route("/a")];
        assert_eq!(of("shop").check(&routes, None, &desired), Ok(()));
        assert_eq!(of("blog").check(&[route("/b")], None, &desired), Ok(()));
        assert_eq!(of("blog").check(&routes, None, &desired), Err(taken("/a", "shop")));
        let taking = Preconditions { take_over: true, ..of("blog") };
        assert_eq!(taking.check(&routes, None, &desired), Ok(()));
    }

    #[test]
    fn a_route_that_was_taken_over_belongs_to_the_later_app() {
        let records = [declared(app("shop", "/a"), 10), declared(app("blog", "/a"), 20)];
        let (desired, routes) = (DesiredState::new(&records), [route("/a")]);
        assert_eq!(of("blog").check(&routes, None, &desired), Ok(()));
        assert_eq!(of("shop").check(&routes, None, &desired), Err(taken("/a", "blog")));
    }

    #[test]
    fn an_update_that_is_under_way_holds_its_old_and_its_new_routes() {
        let in_force = InForce {
            app: app("shop", "/old"),
            outcome: Outcome::UnderWay,
            former: Default::default(),
            pending: Default::default(),
            fallbacks: Default::default(),
            pinned: Default::default(),
            checks: Default::default(),
            site: None,
        };
        let records = [declared(app("shop", "/new"), 10)];
        let desired =
            DesiredState::with_updates(&records, &Labels::new(), |_| Some(in_force.clone()));
        for path in ["/old", "/new"] {
            assert_eq!(of("blog").check(&[route(path)], None, &desired), Err(taken(path, "shop")));
        }
    }

    #[test]
    fn missing_and_unknown_json_fields_are_tolerated() {
        let read = |text: &str| serde_json::from_str::<Preconditions>(text).unwrap();
        assert_eq!(read(r#"{"app":"shop","newer":1}"#), of("shop"));
        assert_eq!(read(r#"{"app":"shop","if":3}"#).if_version, Some(3));
    }
}
