//! The effect of a declaration on stores: choosing their homes, refusing to strand their data, and reporting the rest.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use wattle_contracts::id::{AppName, ComponentId, LabelSelector, LocalName, NodeId};
use wattle_contracts::manifest::{Manifest, ManifestProvider};
use wattle_contracts::record::ReplicationMode::EachSide;
use wattle_contracts::record::{App, ProviderKind, ProviderSpec, StoreDeletion};
use wattle_mesh_core::app_versions::is_same_version;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::links::{Links, Origin};
use wattle_mesh_core::routing::carries;
use wattle_node_api::ApplyRequest;
use wattle_node_base::change_error::Notes;
use wattle_node_stores::admin::find_switched;
use wattle_node_stores::asides::Purpose;

use super::elected_stores::HomeSource;
use super::groups::GroupPlan;
use super::release_gate::ReleaseError;
use super::{ApplyError, Deployer};

/// The reason why a declaration or removal would cut an app off from its data.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StoreChangeError {
    /// A declaration has come between the draft of a deletion and its signature.
    #[error("`{store}` was declared again meanwhile")]
    DeclaredAgain { store: ComponentId },
    /// A node that ignores deletions would keep its replica of an each-side store.
    #[error(
        "can't delete `{store}`: these nodes can't be reached and are not known to run Wattle 0.4, so they could bring its \
         data back: {nodes}. Start or upgrade each of them, or revoke it if it is gone for good (wattle access revoke NODE)"
    )]
    MayMergeBack { store: ComponentId, nodes: String },
    /// The store of a removed app is on an unreachable node.
    #[error(
        "the data of store `{store}` is on node {home}, which is unreachable \
         (see: wattle help dead-machine): start that node, or continue with an empty store: \
         {command} --new-stores"
    )]
    HomeUnreachable { store: ComponentId, home: String, command: String },
    /// The home of a store is gone for good.
    #[error(
        "the data of store `{store}` was on node {home}, which is revoked, so nothing was changed \
         (see: wattle help store-without-home); to continue with an empty store: {command} \
         --new-stores"
    )]
    HomeRevoked { store: ComponentId, home: String, command: String },
    /// In a hardened mesh, only a node without a say in a removed store knows of its data.
    #[error(
        "node {name} reports data of store `{store}` on node {holder}, but its labels give it no say in that store, so \
         nothing was changed. While the node with the data runs, either declare the store as it was, with an `on` that \
         selects that node, or delete the data (wattle store rm {store}). Otherwise, give the new store another name. If the \
         report is false (see: wattle help stolen-key): wattle access revoke {reporter}"
    )]
    UnverifiedData { store: ComponentId, reporter: NodeId, name: String, holder: String },
    /// A second home would split a store whose first home may come back.
    #[error(
        "--new-stores does not replace store `{store}`: its home is unreachable and may come back \
         with the data. If that node is gone for good (see: wattle help dead-machine), restore its \
         backup (wattle node restore), or else give up its data: wattle access revoke {home}"
    )]
    HomeMayReturn { store: ComponentId, home: NodeId },
    /// Another `per` makes other stores of the same name.
    #[error(
        "changing `per` of store `{store}` would leave its data behind, for example on node {home}, so nothing was \
         changed; to continue with empty stores: {command} --new-stores. The data stays on its nodes, where `wattle store \
         assign` puts it to use if `on` selects them; add --at-once if a probe needs that first. A site that has had its own \
         instance before continues with that"
    )]
    SitesChanged { store: ComponentId, home: String, command: String },
    /// The replicas of a store can't be converted.
    #[error(
        "{setting} of the replicated store `{store}` can't change, so nothing was changed: keep or declare it as it \
         was, add a store with another name, and move the data with `wattle store backup` and `wattle store restore`. To \
         reuse the name, remove the store from the app, and delete its data: wattle store rm {store}"
    )]
    Replicated { store: ComponentId, setting: &'static str },
    /// A removed store would start empty beside its replicas.
    #[error(
        "`per` of the replicated store `{store}` can't change, so nothing was changed: it last had {}. To keep the data, \
         declare it like that beside a store with another name, and export and import it. To reuse the name, delete the \
         data: wattle store rm {store}. If this is the way back to the `per` of earlier data, add --new-stores",
        per_text(per.as_deref())
    )]
    RemovedPer { store: ComponentId, per: Option<String> },
    /// The same in a hardened mesh, by the word of a node that is not central.
    #[error(
        "node {name} reports a replica of the removed store `{store}` with {}, so nothing was changed. To keep the data, \
         declare it like that beside a store with another name, and export and import it. To reuse the name, delete the \
         data: wattle store rm {store}. If the report is false (see: wattle help stolen-key): wattle access revoke {reporter}",
        per_text(per.as_deref())
    )]
    ReportedPer { store: ComponentId, per: Option<String>, reporter: NodeId, name: String },
    /// No node has a replica of a removed store any more.
    #[error(
        "all replicas of store `{store}` are lost, so nothing was changed: restore a node that had one, or continue with an \
         empty store: {command} --new-stores"
    )]
    ReplicasLost { store: ComponentId, command: String },
    /// The store has no incarnation left.
    #[error("store `{store}` was deleted too often to start anew: give it another name")]
    NameUsedUp { store: ComponentId },
    /// The manifest of a replicated store must keep `replicas`.
    #[error(
        "store `{store}` can't do without `replicas`, so nothing was changed: {why}; for a single copy, declare \
         replicas = 1"
    )]
    KeepsReplicas { store: ComponentId, why: String },
    /// No node that has the data of an each-side store would be allowed to pass it on.
    #[error(
        "`on` of store `{store}` would select none of the nodes that have its data{site}, so nothing was changed: first \
         select both those and the new nodes, with enough `replicas`, and wait until a new one has a replica"
    )]
    LeavesData { store: ComponentId, site: String },
    /// The replicas would have outdated data.
    #[error(
        "store `{store}` was switched to `{to}`, which has its current data, so it can't get replicas, and nothing was \
         changed"
    )]
    ReplicatesSwitched { store: ComponentId, to: ComponentId },
    /// A link override would lead nowhere.
    #[error(
        "this would remove store `{store}`, which `{from}` uses through a link override, so nothing was changed: keep the \
         store declared, or remove the override first: wattle app link rm {from} {link}"
    )]
    Linked { store: ComponentId, from: ComponentId, link: String },
    /// A switched store would forward its calls to nothing.
    #[error(
        "store `{store}` was switched to `{to}`, which has the only current copy of its data and would not be declared, so \
         nothing was changed: declare `{to}` as well"
    )]
    Switched { store: ComponentId, to: ComponentId },
    /// The app would use another store, without the data of the present one.
    #[error(
        "this would replace store `{store}` with `{by}` and leave its data behind, so nothing was changed: declare both \
         and copy the data (wattle store copy; for keys, with --switch). Once the new store has all that it needs: {command} \
         --new-stores"
    )]
    Replaced { store: ComponentId, by: ComponentId, command: String },
}

fn per_text(per: Option<&str>) -> String {
    per.map_or_else(|| "no `per`".into(), |label| format!("per = \"{label}\""))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HomeStatus {
    Alive,
    Unreachable,
    Revoked,
}

/// The facts about an app's stores that its manifest does not state.
#[derive(Default)]
pub(super) struct StorePlan {
    pub(super) homes: BTreeMap<LocalName, NodeId>,
    /// The stores that continue with their replicas.
    pub(super) groups: BTreeSet<LocalName>,
    /// The lost stores that make way for empty ones.
    pub(super) deletions: Vec<StoreDeletion>,
}

impl Deployer {
    /// Chooses the home of each embedded store of a manifest that is not elected. A store keeps the home that it has, or had last.
    /// Unless the signer `signs_0_4` records, a group without `replicas` is pinned to its home.
    pub(super) async fn plan_stores(
        &self,
        manifest: &Manifest,
        request: &ApplyRequest,
        signs_0_4: bool,
        notes: &mut Notes,
    ) -> Result<StorePlan, ApplyError> {
        let desired = self.state.desired();
        let mut plan = StorePlan::default();
        let before = desired.app(&manifest.app);
        for (name, wanted) in manifest.providers.iter().filter(|(_, one)| one.kind.is_stateful()) {
            let store = ComponentId::new(manifest.app.clone(), name.clone());
            let declared = before.and_then(|app| app.providers.get(name));
            let declared = declared.filter(|spec| spec.node.is_some() || spec.kind.is_stateful());
            if declared.is_none() {
                self.check_per_of_removed(&store, wanted, request, notes).await?;
            }
            notes.extend(self.check_replication(&store, (declared, wanted)).await?);

            let must_pin = !signs_0_4 && wanted.replication.is_none();
            let group =
                self.plan_group(&store, (declared, wanted), request, must_pin, notes).await?;
            let has_replicas = match &group {
                GroupPlan::Continue(_) => {
                    plan.groups.insert(name.clone());
                    true
                }
                GroupPlan::StartAnew(deletions) if !signs_0_4 && !deletions.is_empty() => {
                    return Err(ReleaseError::SignsNoDeletion(store).into());
                }
                GroupPlan::StartAnew(deletions) => {
                    if !deletions.is_empty() {
                        notes.push(format!("store `{store}` has lost all replicas, and is empty"));
                    }
                    plan.deletions.extend_from_slice(deletions);
                    false
                }
                GroupPlan::Absent => {
                    declared.is_some_and(|spec| spec.replication.is_some())
                        && (!request.new_stores || self.is_announced(&store))
                }
            };

            let merges = wanted.replication.as_ref().is_some_and(|one| one.mode == EachSide);
            // The home of a replicated store has only founded it. Another one would found a second, empty store.
            let keep = |home: &NodeId| !merges || !self.state.is_gone(*home);
            if let Some(spec) = declared.filter(|spec| has_replicas && spec.per == wanted.per) {
                let is_recorded = spec.per.is_none() && desired.elected_store(&store).is_none();
                let home = match group {
                    GroupPlan::Continue(holder) if must_pin => holder,
                    _ => spec.node,
                };
                let home = home.filter(|_| is_recorded).filter(keep);
                plan.homes.extend(home.map(|home| (name.clone(), home)));
                continue;
            }
            if wanted.per.is_some() {
                plan.deletions.extend(
                    self.deletion_of_lost(&store, declared, &group, None, request, signs_0_4)
                        .await?,
                );
            }
            if merges && declared.is_none() && wanted.per.is_some() {
                continue;
            }
            let source =
                self.home_source((&desired, &store), (declared, wanted), &group, request, notes);
            let HomeSource::Record(elected) = source.await? else { continue };
            let last = match declared {
                Some(spec) => spec.node.filter(|_| spec.per.is_none()),
                None => match self.last_home(&store, Some(&wanted.on), notes).await {
                    Err(_) if matches!(group, GroupPlan::Continue(Some(_))) => None,
                    last => last?,
                },
            };
            let last = last.or(elected);
            let last = last.map(|home| self.state.mesh().map_or(home, |mesh| mesh.present(home)));
            if let GroupPlan::Continue(holder) = group {
                // The first home may have forgotten the group. A node with a replica founds no other.
                plan.homes.extend(holder.or(last).map(|home| (name.clone(), home)));
                continue;
            }
            if let Some(home) = last.filter(|_| declared.is_none())
                && matches!(group, GroupPlan::Absent)
                && self.has_left_replicas(&store, wanted, home).await
            {
                notes.push(format!("store `{store}` continues with the data of its replicas"));
                plan.homes.extend(Some(home).filter(keep).map(|home| (name.clone(), home)));
                continue;
            }
            let last = match last {
                Some(home)
                    if declared.is_none() && self.is_unfit_founder(&store, home, wanted).await =>
                {
                    None
                }
                last => last,
            };
            let given_up = match last {
                Some(home) if !self.keeps_home(&store, home, declared.is_some(), request)? => last,
                _ => None,
            };
            plan.deletions.extend(
                self.deletion_of_lost(&store, declared, &group, given_up, request, signs_0_4)
                    .await?,
            );
            let is_deleted = plan.deletions.iter().any(|deletion| deletion.store == store);
            if given_up.is_some() {
                notes.extend(self.note_on_earlier_data(&store, is_deleted, merges).await);
            }

            let home = match last {
                Some(home) if given_up.is_none() => {
                    if declared.is_none()
                        && matches!(group, GroupPlan::Absent)
                        && self.stores.may_have_data(home, &store).await
                    {
                        let node = self.name_of(home);
                        notes.push(format!(
                            "store `{store}` continues with the data that it has on node {node}"
                        ));
                    }
                    notes.extend(self.check_kept_home(&store, home, wanted));
                    home
                }
                _ if merges => continue,
                _ => {
                    let Some((home, is_empty)) = self.stores.new_home(&store, &wanted.on).await
                    else {
                        notes.push(format!(
                            "store `{store}` waits for a node with the labels {:#}, and calls to it fail until one has \
                             joined",
                            wanted.on
                        ));
                        continue;
                    };
                    if let Some(last) = last {
                        let is_empty = is_empty || (is_deleted && self.state.reads_0_4(home));
                        let start = if !is_empty && self.stores.may_have_data(home, &store).await {
                            "found no empty node, and continues with the older data"
                        } else {
                            "starts anew"
                        };
                        notes.push(format!(
                            "store `{store}` {start} on node {}, without the data on {}",
                            self.name_of(home),
                            self.name_of(last)
                        ));
                    }
                    home
                }
            };
            plan.homes.insert(name.clone(), home);
        }
        Ok(plan)
    }

    /// The last home of the undeclared `store`, as a node remembers it or else as a kept version names it. `on` is its next one.
    pub(super) async fn last_home(
        &self,
        store: &ComponentId,
        on: Option<&LabelSelector>,
        notes: &mut Notes,
    ) -> Result<Option<NodeId>, StoreChangeError> {
        let found = self.stores.find_home(store, on).await;
        let found =
            found.or_else(|report| self.check_report(store, report, notes).map(|()| None))?;
        Ok(found.or_else(|| self.last_declaration(store).filter(|spec| spec.per.is_none())?.node))
    }

    /// Whether the last `home` of a deleted store lacks the labels of a new group, whose other nodes would refuse it.
    async fn is_unfit_founder(
        &self,
        store: &ComponentId,
        home: NodeId,
        wanted: &ManifestProvider,
    ) -> bool {
        let view = self.state.view().unwrap_or_default();
        wanted.replication.is_some()
            && view.node(home).is_some_and(|node| !carries(&node.about.labels, &wanted.on))
            && !self.stores.may_have_data(home, store).await
    }

    /// Whether `store` stays on its last home, instead of starting empty elsewhere.
    fn keeps_home(
        &self,
        store: &ComponentId,
        home: NodeId,
        is_declared: bool,
        request: &ApplyRequest,
    ) -> Result<bool, StoreChangeError> {
        let (store, command) = (store.clone(), request.command());
        match (self.home_status(home), request.new_stores) {
            (HomeStatus::Alive, _) => Ok(true),
            (HomeStatus::Unreachable, false) if is_declared => Ok(true),
            (HomeStatus::Unreachable, true) if is_declared => {
                Err(StoreChangeError::HomeMayReturn { store, home })
            }
            (_, true) => Ok(false),
            (HomeStatus::Unreachable, false) => {
                Err(StoreChangeError::HomeUnreachable { store, home: self.name_of(home), command })
            }
            (HomeStatus::Revoked, false) => {
                Err(StoreChangeError::HomeRevoked { store, home: self.name_of(home), command })
            }
        }
    }

    /// Notes about the home on which a store stays.
    fn check_kept_home(
        &self,
        store: &ComponentId,
        home: NodeId,
        wanted: &ManifestProvider,
    ) -> Notes {
        let (name, mut notes) = (self.name_of(home), Notes::new());
        if self.home_status(home) == HomeStatus::Unreachable {
            notes.push(format!(
                "store `{store}` is on node {name}, which is unreachable: calls to it fail until \
                 that node is back; see: wattle help dead-machine"
            ));
        }
        let view = self.state.view().unwrap_or_default();
        let is_eligible =
            view.node(home).is_none_or(|node| carries(&node.about.labels, &wanted.on));
        if is_eligible || wanted.replication.is_some() {
            return notes;
        }
        // A move is only accepted to a node with the declared labels, so they have to change first.
        notes.push(format!(
            "store `{store}` stays on node {name}, which lacks the labels of its `on`; to move it: wattle store mv {store} \
             --to NODE"
        ));
        if Purpose::of(store).is_some() {
            notes.push(format!(
                "to read another node's copy of that name, take `{store}` out of the app, and declare it again while that \
                 node is reachable"
            ));
        }
        notes
    }

    /// Checks that declaring `app` strands no data, and returns notes about the stores that it drops.
    pub(super) async fn check_stores_for_apply(
        &self,
        app: &App,
        request: &ApplyRequest,
    ) -> Result<Notes, StoreChangeError> {
        let (desired, links) = (self.refresher.fresh_desired_state(), self.links_with(app));
        let (empty, before) = (App::new(app.name.clone()), desired.app(&app.name));
        let before = before.unwrap_or(&empty);
        let change = Change { before, after: app, links_before: desired.links(), links: &links };
        change.check_overrides(|from| desired.target(from).is_ok())?;
        self.check_switches(&desired, &change).await?;
        // Continuing or aborting an update decides nothing new.
        let update = desired.update(&app.name);
        let update = update
            .filter(|one| one.outcome.is_mixed() || !is_same_version(one.tried(), &one.declared));
        let is_known = update.is_some_and(|update| {
            is_same_version(&update.declared, app)
                || update.update().is_some_and(|update| is_same_version(&update.previous, app))
        });
        if let Some((store, by)) = change.replaced().filter(|_| !request.new_stores && !is_known) {
            return Err(StoreChangeError::Replaced { store, by, command: request.command() });
        }
        Ok(self.left_behind(&change))
    }

    /// Checks that no other app uses a store of the app `name`, and returns notes about the data that its removal leaves.
    pub(super) fn check_stores_for_removal(
        &self,
        name: &AppName,
    ) -> Result<Notes, StoreChangeError> {
        let (desired, empty) = (self.refresher.fresh_desired_state(), App::new(name.clone()));
        let (before, links) = (desired.app(name).unwrap_or(&empty), desired.links());
        let change = Change { before, after: &empty, links_before: links, links };
        change.check_overrides(|from| desired.target(from).is_ok())?;
        Ok(self.left_behind(&change))
    }

    /// Checks that each switched store of the app still has the store to which it forwards its calls.
    async fn check_switches(
        &self,
        desired: &DesiredState,
        change: &Change<'_>,
    ) -> Result<(), StoreChangeError> {
        let (app, drops_any) = (change.after, change.dropped().next().is_some());
        let mut asked = Vec::new();
        for (name, spec) in app.providers.iter().filter(|(_, spec)| spec.kind.is_key_value()) {
            let is_affected = drops_any || !change.before.providers.contains_key(name);
            let Some(home) = spec.node.filter(|_| is_affected) else { continue };
            let store = change.id(name);
            asked.push(async move {
                (find_switched(&self.state, &*self.providers, home, &store).await, store)
            });
        }
        for (to, store) in join_all(asked).await {
            let Some(to) = to else { continue };
            let is_declared = if to.app == app.name {
                app.providers.contains_key(&to.name)
            } else {
                desired.target(&to).is_ok()
            };
            if !is_declared {
                return Err(StoreChangeError::Switched { store, to });
            }
        }
        Ok(())
    }

    /// Notes about the embedded stores whose data stays on disk without being used.
    fn left_behind(&self, change: &Change<'_>) -> Notes {
        let is_kept = |name, spec: &ProviderSpec| {
            change.after.providers.get(name).is_some_and(|next| next.kind == spec.kind)
        };
        let left = change.before.providers.iter().filter(|(name, spec)| !is_kept(*name, spec));
        let desired = self.state.desired();
        let left = left.filter_map(|(name, spec)| {
            let store = change.id(name);
            if spec.replication.is_some() {
                return Some((store, "on its replicas".to_owned()));
            }
            if spec.per.is_some() {
                let has_data = desired.homes().possible_holders(&store).next().is_some();
                return has_data.then(|| (store, "at its sites".to_owned()));
            }
            let home = spec.node.filter(|home| !self.state.is_gone(*home))?;
            Some((store, format!("on node {}", self.name_of(home))))
        });
        left.map(|(store, place)| {
            format!(
                "the data of store `{store}` stays unused {place}, until the store is declared again as it was; to delete \
                 it: wattle store rm {store}"
            )
        })
        .collect()
    }

    pub(super) fn home_status(&self, home: NodeId) -> HomeStatus {
        if self.state.is_gone(home) {
            HomeStatus::Revoked
        } else if self.state.view().is_ok_and(|view| view.alive().any(|node| node.id == home)) {
            HomeStatus::Alive
        } else {
            HomeStatus::Unreachable
        }
    }

    /// The short id of a node, after its name if it has one.
    pub(super) fn name_of(&self, node: NodeId) -> String {
        let name = self.state.view().ok().and_then(|view| view.node(node)?.name.clone());
        name.map_or_else(|| node.short(), |name| format!("{name} {}", node.short()))
    }
}

/// An app before and after a declaration, with the links in effect at both times.
struct Change<'a> {
    before: &'a App,
    after: &'a App,
    links_before: &'a Links,
    links: &'a Links,
}

impl Change<'_> {
    fn id(&self, name: &LocalName) -> ComponentId {
        ComponentId::new(self.after.name.clone(), name.clone())
    }

    /// The stores, embedded or not, whose name no longer stands for a provider of their contract.
    fn dropped(&self) -> impl Iterator<Item = (ComponentId, &ProviderKind)> {
        let dropped = self.before.providers.iter().filter(|(name, spec)| {
            let next = self.after.providers.get(*name);
            let is_store =
                spec.kind.is_key_value() || spec.kind.is_sql() || spec.kind.is_blob_store();
            is_store && next.is_none_or(|next| next.kind.contract() != spec.kind.contract())
        });
        dropped.map(|(name, spec)| (self.id(name), &spec.kind))
    }

    /// Checks that no link override of a remaining component leads to a dropped store. `is_declared` answers for the
    /// components of other apps.
    fn check_overrides(
        &self,
        is_declared: impl Fn(&ComponentId) -> bool,
    ) -> Result<(), StoreChangeError> {
        let remains = |from: &ComponentId| {
            if from.app == self.after.name {
                self.after.components.contains_key(&from.name)
            } else {
                is_declared(from)
            }
        };
        for (store, _) in self.dropped() {
            let user = self.links.iter().find(|(from, _, link)| {
                link.to == store && link.origin == Origin::Record && remains(from)
            });
            if let Some((from, contract, link)) = user {
                let link = format!("{contract} --name {}", link.name);
                return Err(StoreChangeError::Linked { store, from: from.clone(), link });
            }
        }
        Ok(())
    }

    /// A dropped store that is in use, and the provider that takes over: the new target of one of its links, or a store of
    /// the same contract that comes into use.
    fn replaced(&self) -> Option<(ComponentId, ComponentId)> {
        let is_used =
            |links: &Links, store: &ComponentId| links.iter().any(|(_, _, link)| link.to == *store);
        self.dropped().filter(|(store, _)| is_used(self.links_before, store)).find_map(
            |(store, kind)| {
                let mut users = self.links_before.iter().filter(|(_, _, link)| link.to == store);
                let relinked = users.find_map(|(from, contract, link)| {
                    let next = self.links.get(from, contract)?.named(link.name.as_str())?;
                    (next.to != store).then(|| next.to.clone())
                });
                let alike = self.after.providers.iter();
                let alike = alike.filter(|(_, spec)| spec.kind.contract() == kind.contract());
                let newly_used = alike
                    .map(|(name, _)| self.id(name))
                    .find(|other| is_used(self.links, other) && !is_used(self.links_before, other));
                Some((store, relinked.or(newly_used)?))
            },
        )
    }
}

#[cfg(test)]
mod tests;
