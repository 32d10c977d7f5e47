//! Finds the components and providers that could not run without a publisher.
//!
//! The record of a component names its publisher. A provider's file runs under any of its signers, so it has to be read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::id::{ComponentId, Digest, LocalName, PublisherKey};
use wattle_contracts::manifest::Process;
use wattle_contracts::record::{App, Backend, ProviderKind, Record, RecordKey};
use wattle_mesh_core::desired_state::{DesiredState, artifacts_of};
use wattle_mesh_net::Mesh;
use wattle_node_api::{DependentApp, PublisherUses};

use super::ArtifactLoader;
use super::programs::file_named_by;

impl ArtifactLoader {
    /// The uses of `publisher` in all kept versions of the declared apps. Blocks.
    pub(crate) fn uses_of(&self, mesh: &Mesh, publisher: PublisherKey) -> PublisherUses {
        let records = mesh.records();
        let mut search = DependentSearch {
            loader: self,
            desired: self.state.desired(),
            publisher,
            signers: BTreeMap::new(),
        };
        let mut uses =
            PublisherUses { hardened: mesh.rights().is_hardened(), ..PublisherUses::default() };

        let declared = records.iter().filter(|record| matches!(record.key, RecordKey::App(_)));
        for app in declared.filter_map(Record::app) {
            let previous = app.update.as_ref().map(|update| search.parts(&update.previous));
            let mut found = DependentApp {
                app: app.name.clone(),
                declared: search.parts(app),
                previous: previous.unwrap_or_default(),
                earlier: BTreeSet::new(),
                independent: BTreeSet::new(),
            };

            let unread = artifacts_of(app).any(|file| search.signers.get(&file) == Some(&None));
            uses.unchecked.extend(unread.then(|| app.name.clone()));

            let versions = records.versions(&app.name);
            if found.declared.is_empty() {
                found.independent.insert(versions.number());
                uses.programs.extend(search.programs(app));
            }
            for version in &versions.earlier {
                let Some(earlier) = version.record.as_deref().and_then(Record::app) else {
                    continue;
                };
                if search.parts(earlier).is_empty() {
                    found.independent.insert(version.number);
                } else {
                    found.earlier.insert(version.number);
                }
            }

            if !(found.declared.is_empty() && found.previous.is_empty() && found.earlier.is_empty())
            {
                uses.apps.push(found);
            }
        }
        uses
    }
}

struct DependentSearch<'a> {
    loader: &'a ArtifactLoader,
    desired: Arc<DesiredState>,
    publisher: PublisherKey,
    /// The trusted signers of the files read so far; `None` if this node can't read the file.
    signers: BTreeMap<Digest, Option<Vec<PublisherKey>>>,
}

impl DependentSearch<'_> {
    /// The components and providers of `app` that need the publisher.
    fn parts(&mut self, app: &App) -> BTreeSet<LocalName> {
        let mut parts = BTreeSet::new();
        for (name, spec) in &app.components {
            if spec.artifacts().any(|(_, signer)| signer == self.publisher) {
                parts.insert(name.clone());
            }
        }

        for (name, spec) in &app.providers {
            let ProviderKind::Backend(backend) = &spec.kind else { continue };
            let id = ComponentId::new(app.name.clone(), name.clone());
            let migrations = spec.migrations.as_ref().map(|migrations| migrations.digest);
            let mut files = file_named_by(backend).into_iter().chain(migrations);
            if files.any(|file| self.is_only_signer(&id, backend, file) == Some(true)) {
                parts.insert(name.clone());
            }
        }
        parts
    }

    /// The providers of `app` whose programs the publisher has signed.
    fn programs(&mut self, app: &App) -> Vec<ComponentId> {
        let mut providers = Vec::new();
        for (name, spec) in &app.providers {
            if let ProviderKind::Backend(backend) = &spec.kind
                && backend.name == Process::BACKEND
                && let Some(file) = file_named_by(backend)
                && self.signers_of(file).is_some_and(|all| all.contains(&self.publisher))
            {
                providers.push(ComponentId::new(app.name.clone(), name.clone()));
            }
        }
        providers
    }

    fn is_only_signer(
        &mut self,
        id: &ComponentId,
        backend: &Backend,
        file: Digest,
    ) -> Option<bool> {
        let signers = self.signers_of(file)?;
        let can_replace = |other: &PublisherKey| {
            *other != self.publisher
                && self.loader.policy.may_sign(&self.desired, id, backend, file, *other).is_ok()
        };
        Some(signers.contains(&self.publisher) && !signers.iter().any(can_replace))
    }

    fn signers_of(&mut self, file: Digest) -> Option<Vec<PublisherKey>> {
        let read = || {
            // Other nodes may trust the publisher although this one does not.
            let mut trusted = self.loader.policy.publishers();
            trusted.push(self.publisher);
            let (_, signers) = self.loader.artifacts.load(file, &trusted).ok()??;
            Some(signers)
        };
        self.signers.entry(file).or_insert_with(read).clone()
    }
}
