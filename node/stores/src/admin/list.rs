//! Lists the stores on this node.

use std::collections::BTreeMap;

use anyhow::Result;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{HomeRole, OfflineSite, StoreInstance, StoreSite};
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_node_api::{OfficeCopy, StoreInfo, StoreState};
use wattle_node_local::store_report::StoreSize;
use wattle_node_providers::backends::{count_entries, count_undelivered};
use wattle_node_storage::state::{Handoff, StoreReadError, note_damage};

use super::StoreAdmin;
use super::requests::{is_embedded, is_replicated};
use crate::office_copies::OfficeCopies;
use crate::replicas::ReplicaData;

/// The part of a store's name that marks data that was set aside. Wattle 0.3 left no other note of that.
const FENCED: &str = "-fenced-";

impl StoreAdmin {
    /// The `wanted` stores that have data on this node.
    pub(super) async fn stores_here(
        &self,
        wanted: impl Fn(&ComponentId) -> bool,
    ) -> Result<Vec<StoreInfo>> {
        let (tables, desired) = (&self.keyvalue, self.refresher.fresh_desired_state());
        let (mut stores, known_damage) = (Vec::new(), self.known_damage.stores());
        for name in tables.stores().await? {
            let Ok(store) = name.parse::<ComponentId>() else { continue };
            if !wanted(&store) {
                continue;
            }
            let (size, damaged) = match tables.size(&name).await {
                Err(StoreReadError::Damaged(_)) => (StoreSize::default(), true),
                size => (size?, known_damage.contains_key(&store)),
            };
            let handoff = tables.handoff(&name)?;
            let home = self.home_of(&desired, &store);
            let state = match (&handoff, home) {
                (Some(Handoff::Moved { record: None, .. }), Some(home))
                    if home == self.state.id() =>
                {
                    StoreState::Disputed
                }
                // Only the record of its move is left, or it was deleted after the names were read.
                (Some(Handoff::Moved { .. }) | None, _)
                    if size == StoreSize::default() && !damaged =>
                {
                    continue;
                }
                (Some(Handoff::Receiving { .. } | Handoff::Discarding { .. }), _) => {
                    StoreState::Arriving
                }
                (Some(Handoff::Switched { .. }), Some(home)) if home == self.state.id() => {
                    StoreState::Switched
                }
                _ => self.state_of(&desired, &store),
            };
            let switched_to = match handoff {
                Some(Handoff::Switched { to }) if state == StoreState::Switched => Some(to),
                _ => None,
            };
            let site = self.site_of_data(&desired, &store);
            stores.push(StoreInfo {
                store,
                site,
                state,
                kept_as: None,
                switched_to,
                damaged,
                only_copy: false,
                other_replicas: Vec::new(),
                office_copy: None,
                kept: None,
                undelivered: None,
                size,
            });
        }
        let files = &self.provider_files;
        let missing = self.state.holds().missing();
        let mut with_files = missing.clone();
        with_files.extend(files.providers()?);
        // A store may be deleted while an earlier one is counted.
        let remains = |store: &ComponentId| {
            missing.contains(store) || files.of(store).try_exists().unwrap_or(true)
        };
        for store in with_files.into_iter().filter(&wanted).filter(remains) {
            let state = self.state_of(&desired, &store);
            let site = self.site_of_data(&desired, &store);
            // The state of its move, or the names of its each-side objects, were listed above.
            let has_names = self.providers.each_side().has_data(&store).unwrap_or(false);
            let earlier = stores.iter().position(|listed: &StoreInfo| {
                listed.store == store && (has_names || listed.size.bytes == 0)
            });
            let earlier = earlier.map(|at| stores.remove(at).state);
            let state = earlier.unwrap_or(state);
            let (mut size, folder) = (files.size(&store)?, files.of(&store));
            let damaged = known_damage.contains_key(&store);
            let entries = tokio::task::spawn_blocking(move || count_entries(&folder)).await?;
            // One store that can't be read must not hide the others.
            size.entries = entries.unwrap_or_else(|error| {
                tracing::warn!(%store, error = format!("{error:#}"), "can't count the entries of a store");
                note_damage();
                0
            });
            stores.push(StoreInfo {
                store,
                site,
                state,
                kept_as: None,
                switched_to: None,
                damaged,
                only_copy: false,
                other_replicas: Vec::new(),
                office_copy: None,
                kept: None,
                undelivered: None,
                size,
            });
        }
        // An elected home stays the home without data, until the store is deleted.
        let held = desired.homes().holders().filter(|(_, node)| *node == self.state.id());
        for (StoreInstance { store, site }, _) in held {
            if wanted(store) && stores.iter().all(|listed| listed.store != *store) {
                let (state, size) = (self.state_of(&desired, store), StoreSize::default());
                let (store, site) = (store.clone(), site.clone());
                stores.push(StoreInfo {
                    store,
                    site,
                    state,
                    kept_as: None,
                    switched_to: None,
                    damaged: false,
                    only_copy: false,
                    other_replicas: Vec::new(),
                    office_copy: None,
                    kept: None,
                    undelivered: None,
                    size,
                });
            }
        }
        self.mark_replicas(&desired, &mut stores, &wanted);
        self.mark_closed_sites(&desired, &mut stores);
        self.mark_kept_copies(&mut stores);
        self.mark_groups_of_one(&desired, &mut stores);
        self.add_other_replicas(&mut stores)?;
        self.add_undelivered(&mut stores).await?;
        // Only a move or a switch hands over the data of an elected store, and both leave a record.
        for info in stores.iter_mut().filter(|info| info.state == StoreState::Copy) {
            let is_elected = desired.elected_store(&info.store).is_some()
                || desired.target(&info.store).is_ok_and(|target| target.per().is_some());
            info.only_copy = match self.providers.each_side().has_unmerged_writes(&info.store) {
                Some(has_unmerged) => has_unmerged,
                None => is_elected && tables.handoff(&info.store.to_string())?.is_none(),
            };
        }
        let copies = OfficeCopies::of(&self.data_dir);
        let copies = copies.all().map(|(name, current)| current.describe(name));
        stores.extend(copies.filter(|copy| wanted(&copy.instance.store)).map(|copy| StoreInfo {
            store: copy.instance.store.clone(),
            site: copy.instance.site.clone(),
            state: match self.state_of_copy(&desired, &copy) {
                StoreState::Undeclared if copy.instance.store.name.as_str().contains(FENCED) => {
                    StoreState::Fenced
                }
                state => state,
            },
            kept_as: Some(copy.name.clone()),
            switched_to: None,
            damaged: false,
            only_copy: false,
            other_replicas: Vec::new(),
            size: copy.size,
            office_copy: Some(copy),
            kept: None,
            undelivered: None,
        }));
        Ok(stores)
    }

    /// Counts the messages in the stores that no app declares. No log reads those, so nothing else tells of them.
    async fn add_undelivered(&self, stores: &mut [StoreInfo]) -> Result<()> {
        for info in stores.iter_mut().filter(|info| info.state == StoreState::Undeclared) {
            let folder = self.provider_files.of(info.kept_as.as_ref().unwrap_or(&info.store));
            // A store that can't be read was logged when its entries were counted.
            let counted = tokio::task::spawn_blocking(move || count_undelivered(&folder)).await?;
            info.undelivered = counted.ok().filter(|count| *count > 0);
        }
        Ok(())
    }

    /// The role of the copy of an offline site's store. It is an old one once bundles no longer replace it.
    pub(super) fn state_of_copy(&self, desired: &DesiredState, copy: &OfficeCopy) -> StoreState {
        let Ok(Target::Provider(spec)) = desired.target(&copy.instance.store) else {
            return StoreState::Undeclared;
        };
        let records = self.state.mesh().map(|mesh| mesh.records());
        let is_offline = records.is_some_and(|all| {
            all.get(&OfflineSite::key(&copy.cell)).and_then(OfflineSite::of).is_some()
        });
        let is_wanted =
            (spec.office_copy && is_offline) || desired.closed_sites().contains(&copy.cell);
        if is_wanted { StoreState::OfficeCopy } else { StoreState::Copy }
    }

    /// Lists the replicas of closed sites' stores as the office's copies, since they will never serve again.
    fn mark_closed_sites(&self, desired: &DesiredState, stores: &mut [StoreInfo]) {
        let copies = self.providers.replicas().copies().into_iter();
        let copies = copies
            .filter_map(|(data, copy)| matches!(data, ReplicaData::Current(_)).then_some(copy));
        for copy in copies.filter(|copy| desired.closed_sites().owns(&copy.instance)) {
            let is_it = |info: &&mut StoreInfo| {
                info.state == StoreState::Replica
                    && info.store == copy.instance.store
                    && info.site == copy.instance.site
            };
            if let Some(info) = stores.iter_mut().find(is_it) {
                info.state = StoreState::OfficeCopy;
                info.office_copy = Some(OfficeCopy { size: info.size, ..copy });
            }
        }
    }

    /// Lists the data of replicas under their stores. The home of a replicated store has no role of its own.
    fn mark_replicas(
        &self,
        desired: &DesiredState,
        stores: &mut Vec<StoreInfo>,
        wanted: impl Fn(&ComponentId) -> bool,
    ) {
        let majority =
            self.providers.replicas().statuses().into_iter().map(|one| (one.instance, one.storage));
        let each_side = self.providers.each_side().statuses().into_iter();
        let each_side = each_side.map(|(instance, _)| (instance.clone(), instance.store));
        for (StoreInstance { store, site }, storage) in majority.chain(each_side) {
            if !wanted(&store) {
                continue;
            }
            let data =
                stores.iter().position(|info| info.store == storage && info.kept_as.is_none());
            let data = data.map(|at| stores.swap_remove(at));
            stores.push(StoreInfo {
                state: if is_embedded(desired, &store) {
                    StoreState::Replica
                } else {
                    StoreState::Undeclared
                },
                kept_as: (storage != store).then_some(storage),
                store,
                site,
                switched_to: None,
                damaged: data.as_ref().is_some_and(|data| data.damaged),
                only_copy: false,
                other_replicas: Vec::new(),
                office_copy: None,
                kept: None,
                undelivered: None,
                size: data.map(|data| data.size).unwrap_or_default(),
            });
        }
        stores.retain_mut(|info| match info.state {
            StoreState::Home if is_replicated(desired, &info.store) => {
                info.state = StoreState::Copy;
                info.size != StoreSize::default()
            }
            _ => true,
        });
    }

    /// Adds its origin to the data that was set aside, unless an app declares it.
    fn mark_kept_copies(&self, stores: &mut [StoreInfo]) {
        let copies = self.providers.replicas().kept_copies(|_| true).into_iter();
        let copies: BTreeMap<_, _> = copies.map(|copy| (copy.name.clone(), copy)).collect();
        for info in stores.iter_mut().filter(|info| info.state == StoreState::Undeclared) {
            info.kept = copies.get(&info.store).cloned();
            if let Some(copy) = &info.kept {
                info.site.clone_from(&copy.of.site);
            }
            if info.kept.is_some() || info.store.name.as_str().contains(FENCED) {
                info.state = StoreState::Fenced;
            }
        }
    }

    /// Lists the only replica of a store whose manifest has no `replicas` as its home.
    fn mark_groups_of_one(&self, desired: &DesiredState, stores: &mut [StoreInfo]) {
        let replicas = self.providers.replicas().statuses();
        for info in stores.iter_mut().filter(|info| info.state == StoreState::Replica) {
            let Ok(Target::Provider(spec)) = desired.target(&info.store) else { continue };
            let storage = info.kept_as.as_ref().unwrap_or(&info.store);
            let is_alone = replicas.iter().any(|one| {
                one.storage == *storage
                    && one.status.leader.is_some()
                    && one.status.members.len() == 1
            });
            info.switched_to = self.providers.switched_to(storage);
            if info.switched_to.is_some() {
                info.state = StoreState::Switched;
            } else if is_alone && spec.stated_replication().is_none() {
                info.state = StoreState::Home;
            }
        }
    }

    /// Names the nodes that would bring undeclared data back, if it were deleted only here and declared again.
    fn add_other_replicas(&self, stores: &mut [StoreInfo]) -> Result<()> {
        let (mesh, statuses) = (self.state.mesh_started()?, self.providers.replicas().statuses());
        let (view, statuses) =
            (mesh.view(), statuses.iter().map(|one| (&one.storage, &one.status)));
        let statuses: BTreeMap<_, _> = statuses.collect();
        for info in stores.iter_mut().filter(|info| info.state == StoreState::Undeclared) {
            if let Some(status) = statuses.get(info.kept_as.as_ref().unwrap_or(&info.store)) {
                info.other_replicas
                    .extend(status.members.iter().map(|one| mesh.present(one.member.node)));
            } else if self.providers.each_side().has_data(&info.store)? {
                let announcers = view.others().filter(|node| {
                    node.runs.components.contains_key(&info.store)
                        && info.site.as_ref().is_none_or(|site| site.contains(&node.about.labels))
                });
                info.other_replicas.extend(announcers.map(|node| node.id));
            }
            info.other_replicas
                .retain(|node| *node != self.state.id() && !self.state.is_gone(*node));
        }
        Ok(())
    }

    /// The role of this node's data of `store`, unless that takes part in a move or a switch.
    fn state_of(&self, desired: &DesiredState, store: &ComponentId) -> StoreState {
        if self.home_of(desired, store) == Some(self.state.id()) {
            StoreState::Home
        } else if is_embedded(desired, store) {
            StoreState::Copy
        } else {
            StoreState::Undeclared
        }
    }

    /// Like [`Self::site_of`], also for the data of an each-side store, which has no home.
    fn site_of_data(&self, desired: &DesiredState, store: &ComponentId) -> Option<StoreSite> {
        let merged = self.providers.each_side().instance_of_data(store).ok().flatten();
        merged.and_then(|instance| instance.site).or_else(|| self.site_of(desired, store))
    }

    /// The site for which this node has the data of `store`, as its home or as one that has resigned.
    pub(super) fn site_of(&self, desired: &DesiredState, store: &ComponentId) -> Option<StoreSite> {
        let claims = desired.homes().claims(self.state.id())?;
        let resigned = claims.roles.iter().find(|(one, role)| {
            one.store == *store && matches!(role, HomeRole::Gave { attempt: None, .. })
        });
        let resigned = resigned.map(|(one, _)| one).filter(|one| one.is_used_by(&claims.labels));
        claims.held(store).or(resigned)?.site.clone()
    }
}
