//! Overrides: a change of one link or configuration value, without declaring its app again.
//!
//! A reference to something unknown is nearly always a typo, so it is refused with a list of the alternatives. But the
//! app may have been declared on the other side of a partition, so a request with `ahead` is accepted with a note
//! about what is missing.

use wattle_contracts::id::{AppName, ComponentId, ConfigName, ContractId, SubjectPattern};
use wattle_contracts::record::{
    App, ConfigKey, ConfigRecord, ImportSpec, Link, LinkKey, LinkOptions, ProviderKind, RecordBody,
    RecordKey,
};
use wattle_mesh_core::authorization::sockets::SOCKETS;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::links::Origin;
use wattle_node_api::{ConfigRequest, LinkRequest};
use wattle_node_base::change_error::{ChangeError, Notes};

use super::apply::{ApplyError, offers};
use super::{Deployer, Signer};
use crate::apps::{is_built_in, link_check};

impl Deployer {
    /// Creates or replaces the link override `key`.
    pub(crate) async fn put_link(
        &self,
        signer: &Signer,
        key: LinkKey,
        request: LinkRequest,
    ) -> Result<Notes, ChangeError> {
        let LinkRequest { to, options, ahead } = request;
        options.check().map_err(|why| ChangeError::Invalid(why.to_string()))?;
        if options.grant.subjects.iter().any(SubjectPattern::is_site_bound) {
            let why = "an override can't have `{site}`: put it into the `subjects` of the provider";
            return Err(ChangeError::Invalid(why.into()));
        }
        let contract = &key.contract;
        if SOCKETS.covers(contract) {
            self.check_socket_link(&key)?;
        } else if is_built_in(contract) {
            let why = format!(
                "`{contract}` is provided to every component by its node: it can't be linked"
            );
            return Err(ChangeError::Invalid(why));
        }
        let desired = self.refresher.fresh_desired_state();
        let mut problems = Vec::new();
        let in_place = ProviderKind::in_whose_place(contract, !options.grant.subjects.is_empty());
        let kind = match desired.target(&to) {
            Ok(Target::Provider(spec)) => Some(Some(&spec.kind)),
            Ok(Target::Component(_)) => Some(in_place.as_ref()),
            Err(_) => None,
        };
        if let Some(Err(why)) = kind.map(|kind| options.grant.check_for(kind)) {
            return Err(ChangeError::Invalid(why.to_string()));
        }
        problems.extend(check_component(&desired, &key.from).err());
        match check_target(&desired, &to, contract) {
            Ok(()) => problems.extend(fits(&desired, &key, &to, &options)),
            Err(problem) => problems.push(problem),
        }
        let mut notes = expected(problems, ahead)?;
        let others: Vec<String> = desired
            .links()
            .more_exact(&key.from, contract)
            .map(|other| format!("`{other}`"))
            .collect();
        if !others.is_empty() {
            notes.push(format!(
                "`{}` has more specific links, which keep their calls: {}",
                key.from,
                others.join(", ")
            ));
        }
        let body = RecordBody::Link(Box::new(Link { to, options }));
        self.change(signer, RecordKey::Link(Box::new(key)), body).await?;
        Ok(notes)
    }

    /// Refuses a link of `wasi:sockets` that would have no effect, or that would stop its component.
    fn check_socket_link(&self, key: &LinkKey) -> Result<(), ChangeError> {
        if key.contract.interface().is_some() {
            let why =
                "link all of `wasi:sockets`; to grant one protocol, add --function tcp or udp";
            return Err(ChangeError::Invalid(why.into()));
        }
        let desired = self.refresher.fresh_desired_state();
        let Ok(Target::Component(spec)) = desired.target(&key.from) else { return Ok(()) };
        self.policy
            .may_use_sockets(&desired, &key.from, spec)
            .map_err(|why| ChangeError::Invalid(why.to_string()))
    }

    /// Removes the link override `key`.
    pub(crate) async fn remove_link(
        &self,
        signer: &Signer,
        key: LinkKey,
    ) -> Result<Notes, ChangeError> {
        let desired = self.refresher.fresh_desired_state();
        let LinkKey { from, contract, name } = &key;
        let found = desired.links().iter().find(|(other, written, target)| {
            (*other, *written, &target.name) == (from, contract, name)
        });
        let notes = match found.map(|(_, _, target)| target) {
            Some(target) if target.origin == Origin::Record => match &target.instead_of {
                Some(to) => vec![format!("the app's own link applies again: to `{to}`")],
                None => Vec::new(),
            },
            Some(_) => {
                return Err(ChangeError::NotThere(format!(
                    "the link `{name}` of `{contract}` from `{from}` is the app's own: change its \
                     manifest and apply it, or override the link (wattle app link put)"
                )));
            }
            None => {
                let all = desired
                    .links()
                    .iter()
                    .filter(|(other, _, target)| *other == from && target.origin == Origin::Record);
                let all =
                    all.map(|(_, contract, target)| format!("`{contract}` ({})", target.name));
                return Err(ChangeError::NotThere(format!(
                    "`{from}` has no link override `{name}` of `{contract}`; it has {}",
                    or_none(all)
                )));
            }
        };
        self.change(signer, RecordKey::Link(Box::new(key)), RecordBody::Tombstone).await?;
        Ok(notes)
    }

    /// Sets or removes configuration overrides of `component`. All are validated before the first is written; each is
    /// a separate record.
    pub(crate) async fn put_config(
        &self,
        signer: &Signer,
        component: ComponentId,
        request: ConfigRequest,
    ) -> Result<Notes, ChangeError> {
        let desired = self.refresher.fresh_desired_state();
        let sets = request.values.values().any(Option::is_some);
        let problem = check_component(&desired, &component).err().filter(|_| sets);
        let notes = expected(problem.into_iter().collect(), request.ahead)?;
        let mut changes = Vec::new();
        for (name, value) in request.values {
            let invalid = |why: String| ChangeError::Invalid(format!("`{component}`: {why}"));
            let parsed: ConfigName = name.parse().map_err(|why| invalid(format!("{why}")))?;
            let body = match value {
                Some(value) => {
                    ConfigRecord::check(&value)
                        .map_err(|why| invalid(format!("{parsed}: {why}")))?;
                    RecordBody::Config(ConfigRecord { value })
                }
                None => {
                    if desired.settings().get(&component, &name).is_none() {
                        return Err(no_such_value(&desired, &component, &parsed));
                    }
                    RecordBody::Tombstone
                }
            };
            let key = ConfigKey { component: component.clone(), name: parsed };
            changes.push((RecordKey::Config(key), body));
        }
        self.put_all(signer, changes)
            .await
            .map_err(|error| ChangeError::Node(error.to_string()))?;
        Ok(notes)
    }

    /// The overrides that take precedence over the manifest of `app`, for the operator who applies
    /// it.
    pub(crate) fn overrides_of(&self, app: &App) -> Notes {
        let desired = self.state.desired();
        let links = desired
            .links()
            .iter()
            .filter(|(from, _, target)| from.app == app.name && target.origin == Origin::Record);
        let settings = desired.settings().iter().filter(|(id, _, _)| id.app == app.name);
        let count = |count: usize, what: &str, verb: &str| match count {
            0 => None,
            1 => Some(format!("1 {what} override takes precedence over the manifest; see: {verb}")),
            _ => Some(format!(
                "{count} {what} overrides take precedence over the manifest; see: {verb}"
            )),
        };
        let links = count(links.count(), "link", "wattle app link ls");
        let settings = count(settings.count(), "configuration value", "wattle app config ls");
        links.into_iter().chain(settings).collect()
    }

    /// A note about the overrides that outlive the app `name`, if there are any.
    pub(super) fn overrides_left_by(&self, name: &AppName) -> Option<String> {
        let overrides = self.overrides_of(&App::new(name.clone()));
        (!overrides.is_empty()).then(|| {
            format!(
                "the overrides of `{name}` stay, and apply to the next app of that name; see: wattle app link ls, wattle app config ls"
            )
        })
    }

    pub(super) async fn change(
        &self,
        signer: &Signer,
        key: RecordKey,
        body: RecordBody,
    ) -> Result<(), ChangeError> {
        self.put(signer, key, body)
            .await
            .map_err(|error: ApplyError| ChangeError::Node(error.to_string()))
    }
}

/// Turns `problems` into an error, or into notes if unknown references are allowed.
fn expected(problems: Vec<String>, ahead: bool) -> Result<Notes, ChangeError> {
    if problems.is_empty() {
        return Ok(Vec::new());
    }
    let problems = problems.join("; ");
    if ahead {
        Ok(vec![format!("accepted despite unknown references: {problems}")])
    } else {
        Err(ChangeError::Unknown(format!(
            "{problems} (if that is declared later, or on the other side of a partition, pass \
             --allow-unknown)"
        )))
    }
}

/// Whether `id` is a component that is declared.
fn check_component(desired: &DesiredState, id: &ComponentId) -> Result<(), String> {
    let app = app_of(desired, id)?;
    if app.components.contains_key(&id.name) {
        return Ok(());
    }
    let components = or_none(app.components.keys().map(|name| format!("`{}/{name}`", app.name)));
    if app.providers.contains_key(&id.name) {
        Err(format!("`{id}` is a provider, which imports nothing; the app has {components}"))
    } else {
        Err(format!("app `{}` has no component `{}`; it has {components}", id.app, id.name))
    }
}

/// Whether `id` is declared and serves `contract`.
fn check_target(
    desired: &DesiredState,
    id: &ComponentId,
    contract: &ContractId,
) -> Result<(), String> {
    let app = app_of(desired, id)?;
    let serves = match desired.target(id) {
        Ok(Target::Component(spec)) => spec.exports.iter().any(|export| {
            contract.covers(export) || (contract.is_http_handler() && export.is_http_handler())
        }),
        Ok(Target::Provider(spec)) => {
            let provided = spec.kind.contract().parse::<ContractId>();
            provided.is_ok_and(|provided| provided.covers(contract))
        }
        Err(error) => return Err(format!("{}; it declares {}", error.message, offers(app))),
    };
    if serves {
        Ok(())
    } else {
        Err(format!("`{id}` does not serve `{contract}`; its app declares {}", offers(app)))
    }
}

/// Validates the link `key` against its components, as far as they are known.
fn fits(
    desired: &DesiredState,
    key: &LinkKey,
    to: &ComponentId,
    options: &LinkOptions,
) -> Vec<String> {
    let LinkKey { from, contract, .. } = key;
    let Ok(Target::Component(source)) = desired.target(from) else { return Vec::new() };
    // Records don't list imports of sockets.
    if SOCKETS.covers(contract) {
        return Vec::new();
    }
    if let Err(problem) = link_check::check_source(from, &source.imports, contract) {
        return vec![problem.to_string()];
    }
    let covered = link_check::covered(&source.imports, contract);
    let mut problems = Vec::new();
    if let Ok(Target::Component(target)) = desired.target(to) {
        // Imports that a more specific link covers don't use this one.
        let exact: Vec<&ContractId> = desired.links().more_exact(from, contract).collect();
        let taken = |import: &ImportSpec| exact.iter().any(|link| link.covers(&import.contract));
        let own: Vec<_> = covered.iter().copied().filter(|import| !taken(import)).collect();
        problems.extend(link_check::check_target(from, &own, to, target).err());
    }
    problems.extend(link_check::check_functions(from, contract, &covered, options).err());
    problems.iter().map(ToString::to_string).collect()
}

fn app_of<'t>(desired: &'t DesiredState, id: &ComponentId) -> Result<&'t App, String> {
    desired.app(&id.app).ok_or_else(|| {
        let apps = or_none(desired.apps().map(|app| format!("`{}`", app.name)));
        format!(
            "no app `{}` is declared in this mesh, as far as this node knows; known apps: {apps}",
            id.app
        )
    })
}

fn no_such_value(
    desired: &DesiredState,
    component: &ComponentId,
    name: &ConfigName,
) -> ChangeError {
    let of_app = match desired.target(component) {
        Ok(Target::Component(spec)) => spec.config.contains_key(name.as_str()),
        _ => false,
    };
    if of_app {
        return ChangeError::NotThere(format!(
            "`{name}` of `{component}` is the app's own: change its manifest and apply it, or \
             override the value (wattle app config put)"
        ));
    }
    let all = desired.settings().iter().filter(|(id, _, _)| *id == component);
    let all = or_none(all.map(|(_, name, _)| format!("`{name}`")));
    ChangeError::NotThere(format!("`{component}` has no override of `{name}`; it has {all}"))
}

fn or_none(all: impl Iterator<Item = String>) -> String {
    let all: Vec<String> = all.collect();
    if all.is_empty() { "none".into() } else { all.join(", ") }
}
