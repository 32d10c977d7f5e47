//! The subjects and routes that private apps keep to themselves.
//!
//! A node refuses a declaration that conflicts with a private app, and a private one that conflicts with any. The records can
//! still have both, as after a partition. Every node then sides with the earlier declaration. Neither app can be declared again
//! with the conflict, so that order stays.

use std::collections::BTreeSet;

use wattle_contracts::id::{AppName, Subject, SubjectPattern};
use wattle_contracts::record::{App, BridgeDirection, HttpRoute, Record};

/// The reservations of all private apps.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reservations(Vec<Reservation>);

#[derive(Debug, PartialEq, Eq)]
struct Reservation {
    owner: AppName,
    subjects: Vec<SubjectPattern>,
    routes: Vec<HttpRoute>,
    /// The apps that conflict with it, and were declared before it. They lose nothing.
    earlier: BTreeSet<AppName>,
    /// The routes of those apps.
    earlier_routes: Vec<HttpRoute>,
}

/// The reason why an app can't be declared beside another.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PrivacyConflict {
    /// The other app is private.
    #[error(
        "{what} overlaps one that the app `{owner}` keeps to itself: choose another, or remove `private` from `{owner}`"
    )]
    Reserved {
        /// The subject or route of the new declaration.
        what: String,
        /// The private app.
        owner: AppName,
    },
    /// The new declaration is private.
    #[error(
        "the app can't be `private`, since the app `{user}` has {what}, which overlaps its own: change or remove `{user}` first"
    )]
    InUse {
        /// The subject or route of the other app.
        what: String,
        /// The other app.
        user: AppName,
    },
}

impl Reservations {
    /// The reservations of the apps among `records`.
    pub fn new<'a>(records: impl IntoIterator<Item = &'a Record>) -> Self {
        let apps: Vec<(&App, &Record)> =
            records.into_iter().filter_map(|record| Some((record.app()?, record))).collect();

        let reserve = |(owner, record): &(&App, &Record)| {
            let earlier = apps.iter().filter(|(other, theirs)| {
                intrusion(other, owner).is_some() && theirs.declared() < record.declared()
            });
            Reservation {
                owner: owner.name.clone(),
                subjects: published(owner).cloned().collect(),
                routes: owner.http.clone(),
                earlier: earlier.clone().map(|(other, _)| other.name.clone()).collect(),
                earlier_routes: earlier.flat_map(|(other, _)| other.http.clone()).collect(),
            }
        };
        Self(apps.iter().filter(|(app, _)| app.private).map(reserve).collect())
    }

    /// Checks that `app` can be declared beside the `others`.
    pub fn check<'a>(
        app: &App,
        others: impl IntoIterator<Item = &'a App>,
    ) -> Result<(), PrivacyConflict> {
        for other in others {
            if let Some(what) = intrusion(app, other) {
                return Err(PrivacyConflict::Reserved { what, owner: other.name.clone() });
            }
            if let Some(what) = intrusion(other, app) {
                return Err(PrivacyConflict::InUse { what, user: other.name.clone() });
            }
        }
        Ok(())
    }

    /// The private app that keeps `app` from publishing and receiving `subject`.
    pub fn withholder(&self, app: &AppName, subject: &Subject) -> Option<&AppName> {
        let mut binding = self.0.iter().filter(|one| one.binds(app));
        let found = binding.find(|one| one.subjects.iter().any(|it| it.matches(subject)));
        found.map(|one| &one.owner)
    }

    /// Whether gateways serve this `route` of `app`.
    pub fn allows_route(&self, app: &AppName, route: &HttpRoute) -> bool {
        let overlaps = |all: &[HttpRoute]| all.iter().any(|other| other.overlaps(route));
        !self.0.iter().any(|one| {
            (one.binds(app) && overlaps(&one.routes))
                || (one.owner == *app && overlaps(&one.earlier_routes))
        })
    }
}

impl Reservation {
    fn binds(&self, app: &AppName) -> bool {
        self.owner != *app && !self.earlier.contains(app)
    }
}

/// A subject or route of `app` that `owner` keeps to itself, for an error message.
fn intrusion(app: &App, owner: &App) -> Option<String> {
    if !owner.private || app.name == owner.name {
        return None;
    }

    let is_reserved =
        |used: &&SubjectPattern| published(owner).any(|own| own.intersection(used).is_some());
    if let Some(pattern) = published(app).chain(received(app)).find(is_reserved) {
        return Some(format!("the subject `{pattern}`"));
    }

    let route = app.http.iter().find(|route| owner.http.iter().any(|own| own.overlaps(route)))?;
    Some(format!("the route `{}{}`", route.host.as_deref().unwrap_or_default(), route.path))
}

/// The mesh's subjects to which `app` publishes.
fn published(app: &App) -> impl Iterator<Item = &SubjectPattern> {
    let provided = app.providers.values().flat_map(|spec| spec.kind.subjects());
    provided.chain(bridged(app, BridgeDirection::In))
}

/// The mesh's subjects that `app` receives.
fn received(app: &App) -> impl Iterator<Item = &SubjectPattern> {
    let in_mesh = app.subscriptions.iter().filter(|spec| spec.provider.is_none());
    in_mesh.flat_map(|spec| &spec.subjects).chain(bridged(app, BridgeDirection::Out))
}

fn bridged(app: &App, direction: BridgeDirection) -> impl Iterator<Item = &SubjectPattern> {
    let bridges = app.bridges.iter().filter(move |bridge| bridge.direction == direction);
    bridges.flat_map(|bridge| &bridge.subjects)
}
