//! Determines which components of an arbitrary scenario can run for real.

use std::collections::BTreeMap;

use wattle_contracts::id::{ComponentId, LocalName};
use wattle_contracts::record::{App, LinkSpec, ProviderKind, ReplicationMode};
use wattle_runtime::LoadError;

use super::StoreFactory;
use super::code::{Code, CodeError};
use super::compiler::{Compiler, components_of};
use super::store::client::SQL;
use crate::scenario::Scenario;

/// Maximum size of a file to compile, in bytes. One with a JavaScript or Python engine would take minutes.
const MAX_SIZE: u64 = 8 << 20;

/// The components that must be stubs, each with the reason.
pub type Impossible = BTreeMap<ComponentId, String>;

impl Code {
    /// Loads the components that can be run and compiled quickly, and reports the others. Those must be stubs
    /// in every version of their app, and so must their callers, because a real component can't decode a
    /// stub's response.
    pub fn load_possible(
        scenario: &Scenario,
        stores: StoreFactory,
    ) -> Result<(Self, Impossible), CodeError> {
        let (mut compiler, mut components) = (Compiler::new()?, BTreeMap::new());
        let mut impossible = Impossible::new();
        add_callers(scenario, stores, &mut impossible);
        for (declared, id, spec) in components_of(scenario) {
            if impossible.contains_key(&id) {
                continue;
            }
            let file = declared.files.get(&id.name).and_then(|file| file.metadata().ok());
            if file.is_some_and(|file| file.len() > MAX_SIZE) {
                impossible.insert(id, "its file would take minutes to compile".into());
                continue;
            }
            match compiler.compile(declared, &id, spec) {
                Ok(component) if sends_requests(&component) => {
                    _ = impossible.insert(id, "it uses request and reply".into())
                }
                Ok(component) => _ = components.insert((id, spec.digest), component),
                Err(error) => _ = impossible.insert(id, why_impossible(error)?),
            }
        }
        add_callers(scenario, stores, &mut impossible);
        components.retain(|(id, _), _| !impossible.contains_key(id));
        Ok((Self::checked(scenario, components)?.with_stores(scenario, stores)?, impossible))
    }
}

/// The reason why a component that a node could run can't be simulated. Returns any other error unchanged.
fn why_impossible(error: CodeError) -> Result<String, CodeError> {
    match error {
        CodeError::Read { .. } => Ok("its file is not here".into()),
        CodeError::Load {
            error: LoadError::Wasi3 { .. } | LoadError::Rehearsal | LoadError::Engine(_),
            ..
        } => Ok("it has asynchronous functions".into()),
        error => Err(error),
    }
}

fn sends_requests(component: &wattle_runtime::Component) -> bool {
    component
        .imports()
        .iter()
        .any(|import| import.contract.unversioned() == *"wattle:requests/requester")
}

/// Adds all direct and indirect callers of stubs.
fn add_callers(scenario: &Scenario, stores: StoreFactory, impossible: &mut Impossible) {
    while let Some((caller, why)) = next_caller(scenario, stores, impossible) {
        impossible.insert(caller, why);
    }
}

/// Finds a component that is linked to a stub and is not yet one itself.
fn next_caller(
    scenario: &Scenario,
    stores: StoreFactory,
    impossible: &Impossible,
) -> Option<(ComponentId, String)> {
    scenario.apps.iter().find_map(|declared| {
        let app = &declared.app;
        let id = |name: &LocalName| ComponentId::new(app.name.clone(), name.clone());
        let is_made_up =
            |id: &ComponentId| impossible.contains_key(id) || scenario.made_up.contains(id);
        app.links.iter().find_map(|link| {
            let caller = id(&link.from);
            let why = if is_made_up(&id(&link.to)) {
                format!("it calls `{}`", link.to)
            } else {
                unsimulated_store(app, link, stores).or_else(|| stub_reason(scenario, app, link))?
            };
            (!is_made_up(&caller)).then_some((caller, why))
        })
    })
}

/// The reason why a link's provider is a stub, if it is one.
fn stub_reason(scenario: &Scenario, app: &App, link: &LinkSpec) -> Option<String> {
    let kind = &app.providers.get(&link.to)?.kind;
    let is_rehearsed = match kind {
        ProviderKind::KeyValue | ProviderKind::Messaging { .. } => true,
        ProviderKind::HttpClient { .. } => !scenario.outside.is_empty(),
        _ => kind.is_sql() || kind.is_blob_store(),
    };
    (!is_rehearsed).then(|| format!("it uses `{}`, which provides {}", link.to, kind.contract()))
}

/// The reason why `link` can't be simulated, if it leads to such an SQL database or blob store.
pub(super) fn unsimulated_store(
    app: &App,
    link: &LinkSpec,
    stores: StoreFactory,
) -> Option<String> {
    let to = &link.to;
    let Some(kind) = app.providers.get(to).map(|provider| &provider.kind) else {
        let package = (link.contract.namespace(), link.contract.package());
        return (package == (SQL.namespace(), SQL.package())).then(|| {
            format!(
                "it uses `{to}`, and a component that acts as an SQL database can't be simulated"
            )
        });
    };
    if kind.is_blob_store()
        && app.providers.get(to)?.replication_mode() == Some(ReplicationMode::EachSide)
    {
        return Some(format!(
            "it uses `{to}`, and a blob store in each-side mode can't be simulated"
        ));
    }
    let ProviderKind::Backend(backend) = kind else { return None };
    if !(kind.is_sql() || kind.is_blob_store()) || stores(kind).is_some() {
        return None;
    }
    Some(if backend.is_embedded() {
        format!("it uses `{to}`, and this build has no embedded backend for {}", backend.contract)
    } else {
        format!("it uses `{to}`, whose backend `{}` can't be simulated", backend.name)
    })
}
