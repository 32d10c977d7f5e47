//! Renews the office's copy with the state that a section has brought.

use std::fmt::Display;
use std::io;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use wattle_contracts::id::{CellName, ComponentId};
use wattle_contracts::record::StoreInstance;
use wattle_contracts::store_identity::Epoch;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::following::Point;
use wattle_mesh_core::stores::StoreHold;
use wattle_node_stores::data_access::{DataAccess, DataOrigin};
use wattle_node_stores::followers::{MissingBase, Taker};
use wattle_node_stores::office_copies::{About, Generation, OfficeCopies, Records};

use super::take::{INCOMPLETE, Rest, Snapshot, take_segments};
use super::{Carrier, Preface, Reached};
use crate::bundles::cargo::{Frames, Taken, Turn};

/// Maximum wait for the copy of a deleted store to be set aside, and the interval of the checks.
const DELETION_TIMEOUT: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The renewal of one copy. Its methods block.
struct Renewal {
    data: DataAccess,
    name: ComponentId,
    instance: StoreInstance,
    cell: CellName,
    contract: String,
    is_one_way: bool,
}

/// The next generation of a copy.
struct Arrival {
    records: Records,
    entries: u64,
    taken_ms: u64,
    point: Option<Point>,
    preface: Preface,
    /// The generation from which the site's store has continued.
    base: Option<Generation>,
}

impl Carrier {
    /// The contract of `instance`, if the apps ask for a copy of it at the office.
    pub(super) fn copied_contract(&self, instance: &StoreInstance) -> Result<String> {
        let desired = self.data.refresher.fresh_desired_state();
        let spec = match desired.target(&instance.store) {
            Ok(Target::Provider(spec)) if spec.office_copy => spec,
            _ => bail!("no app declares `{}` with office_copy = true", instance.store),
        };
        let per = instance.site.as_ref().map(|site| &site.label);
        ensure!(spec.per.as_ref() == per, "its `per` has changed");
        Ok(spec.kind.contract().to_owned())
    }

    /// Whether this node has the copy of `instance` from `cell`.
    pub(super) async fn has_copy(&self, instance: &StoreInstance, cell: &CellName) -> Result<bool> {
        let name = OfficeCopies::name_of(instance, cell)?;
        let copies = self.data.copies.clone();
        Ok(spawn_blocking(move || copies.current(&name).is_some()).await?)
    }

    /// Takes a section that is only for the office's copy.
    pub(super) async fn take_for_copy(
        &self,
        turn: &Turn,
        instance: &StoreInstance,
        frames: Frames,
    ) -> Result<Taken> {
        let renewal = match self.renewal(turn, instance) {
            Ok(renewal) => renewal,
            Err(why) => return Ok(not_kept(instance, why)),
        };
        self.await_deletion(instance).await?;

        let _turn = self.taking.lock().await;
        let name = renewal.name.clone();
        let archive = self.data.copies.archive(&name);
        let mut taker =
            self.host.office_taker(instance.clone(), renewal.contract.clone(), archive.clone());

        let mut end = None;
        let outcome = async {
            let (_, rest) = take_segments(&mut taker, frames).await?;
            if let Rest::Reached(reached, _) = &rest {
                taker.finish().await?;
                end = Some(reached.point);
            }
            let taker = taker.clone();
            spawn_blocking(move || renewal.take(&taker, rest)).await?
        };
        let outcome = outcome.await;

        // An archive that does not end at the copy may be damaged, or have a deleted store. The site then starts anew.
        let copies = self.data.copies.clone();
        let current = spawn_blocking(move || copies.current(&name)).await?;
        let is_current = end.is_some() && current.is_some_and(|copy| copy.about.point == end);
        if !is_current {
            remove_archive(&archive).await?;
        } else if let Err(error) = taker.clean().await {
            tracing::warn!(store = %instance, "old segments can't be dropped: {error:#}");
        }
        outcome
    }

    /// Makes the state that the history of `taker` has `reached` the office's copy. Returns warnings.
    pub(super) async fn renew_copy_from_history(
        &self,
        turn: &Turn,
        instance: &StoreInstance,
        taker: &Taker,
        reached: Reached,
        preface: Preface,
    ) -> Result<Vec<String>> {
        let renewal = match self.renewal(turn, instance) {
            Ok(renewal) => renewal,
            Err(why) => return Ok(not_kept(instance, why).warnings),
        };
        self.await_deletion(instance).await?;
        remove_archive(&self.data.copies.archive(&renewal.name)).await?;

        let taker = taker.clone();
        let renew = move || renewal.take(&taker, Rest::Reached(reached, preface));
        Ok(spawn_blocking(renew).await?.context("the office's copy was not renewed")?.warnings)
    }

    /// Waits while the copy of a deleted `instance` is being set aside. One bundle may bring the deletion and the next store.
    async fn await_deletion(&self, instance: &StoreInstance) -> Result<()> {
        let until = Instant::now() + DELETION_TIMEOUT;
        while self.data.state.hold(instance) == Some(StoreHold::Deleted) {
            ensure!(Instant::now() < until, "{}", StoreHold::Deleted);
            sleep(CHECK_INTERVAL).await;
        }
        Ok(())
    }

    /// Fails if no copy is wanted, as when the site had an earlier version of the app.
    fn renewal(&self, turn: &Turn, instance: &StoreInstance) -> Result<Renewal> {
        ensure!(!turn.route.is_at_site, "only an office keeps copies of stores");
        Ok(Renewal {
            data: self.data.clone(),
            name: OfficeCopies::name_of(instance, &turn.route.site)?,
            instance: instance.clone(),
            cell: turn.route.site.clone(),
            contract: self.copied_contract(instance)?,
            is_one_way: turn.known.one_way.is_some(),
        })
    }
}

impl Renewal {
    /// Takes the `rest` of a section whose segments `taker` has.
    fn take(self, taker: &Taker, rest: Rest) -> Result<Taken> {
        let state = &self.data.state;
        ensure!(state.hold(&self.instance) != Some(StoreHold::Deleted), "{}", StoreHold::Deleted);
        let incarnation = state.data_incarnation(&self.instance);

        let arrival = match rest {
            Rest::Nothing => bail!(INCOMPLETE),
            Rest::Reached(_, preface) | Rest::Snapshot(_, preface)
                if preface.origin.as_ref().is_some_and(|it| it.incarnation < incarnation) =>
            {
                let why =
                    "it is of a deleted store, whose data the site sets aside with the next bundle";
                return Ok(not_kept(&self.instance, why));
            }
            Rest::Reached(reached, preface) => self.restore(taker, reached, preface)?,
            Rest::Snapshot(snapshot, preface) => self.build(snapshot, preface)?,
        };
        arrival.map_or_else(|| Ok(Taken::default()), |arrival| self.commit(arrival))
    }

    /// `None` if that state is the copy already.
    fn restore(
        &self,
        taker: &Taker,
        reached: Reached,
        mut preface: Preface,
    ) -> Result<Option<Arrival>> {
        let Reached { point, taken_ms, is_continuation } = reached;
        let current = self.data.copies.current(&self.name);
        let is_same =
            |about: &About| about.point == Some(point) && about.reports == preface.reports;
        if current.as_ref().is_some_and(|copy| is_same(&copy.about)) {
            return Ok(None);
        }

        if let Some(origin) = &mut preface.origin {
            origin.epoch = Epoch(point.stamp.epoch);
            origin.last = Some((point.stamp.term, point.index));
        }
        let draft = self.data.copies.draft(&self.name)?;
        let (records, entries) =
            Handle::current().block_on(taker.write_state(point, taken_ms, draft))?;
        let base = current.filter(|_| is_continuation);
        Ok(Some(Arrival { records, entries, taken_ms, point: Some(point), preface, base }))
    }

    /// `None` if that snapshot was taken before.
    fn build(&self, snapshot: Snapshot, preface: Preface) -> Result<Option<Arrival>> {
        let taken_ms = snapshot.taken_ms;
        let kept = self.data.copies.kept(&self.name);
        if kept.iter().any(|copy| copy.about.taken_ms == taken_ms) {
            return Ok(None);
        }

        let find = |id| kept.into_iter().find(|copy| copy.about.id == id).ok_or(MissingBase);
        let base = snapshot.base.map(find).transpose()?;
        let draft = self.data.copies.draft(&self.name)?;
        let built = snapshot.build(base.as_ref().map(|base| &base.records), draft);
        if let Some(base) = base.as_ref().filter(|_| built.is_err()) {
            // A damaged base is set aside, so that the next inventory no longer names it.
            base.verify()?;
        }

        let (records, entries) = built?;
        Ok(Some(Arrival { records, entries, taken_ms, point: None, preface, base }))
    }

    /// A copy of another history may lack data of the previous copy, which is then saved. So may one that builds on none of
    /// this node's, unless no answer can reach the site.
    fn commit(self, arrival: Arrival) -> Result<Taken> {
        let Self { data, name, instance, cell, contract, is_one_way } = self;
        let Arrival { records, entries, taken_ms, point, preface, base } = arrival;
        let Preface { origin, reports } = preface;
        let id = records.id;

        let previous = data.copies.current(&name).filter(|copy| copy.about.id != id);
        let mut warnings = Vec::new();
        if let Some(previous) = &previous
            && data.state.published().hardening().is_some()
            && let Err(error) = previous.save_daily()
        {
            warnings.push(format!("the previous copy of {instance} was not saved: {error:#}"));
        }
        if let Some(previous) = previous
            && ((base.is_none() && !is_one_way)
                || is_other_history(previous.about.origin.as_ref(), origin.as_ref()))
        {
            let file = previous.save_as_backup().context("can't save the previous copy")?;
            warnings.push(format!(
                "the copy of {instance} does not build on the previous one, as after a restore, or a change of its \
                 settings or of the node that serves it; the previous one is saved for `wattle store restore` as {}",
                file.display()
            ));
        }

        let about =
            About { instance, cell, contract, taken_ms, entries, id, origin, reports, point };
        records.commit(&about, base.as_ref())?;
        Ok(Taken { items: 1, warnings, ..Taken::default() })
    }
}

fn not_kept(instance: &StoreInstance, why: impl Display) -> Taken {
    Taken {
        warnings: vec![format!("the copy of {instance} was not kept: {why}")],
        ..Taken::default()
    }
}

async fn remove_archive(folder: &Path) -> Result<()> {
    match tokio::fs::remove_dir_all(folder).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        outcome => outcome.with_context(|| format!("can't delete {}", folder.display())),
    }
}

/// Whether two copies are known to be of different stores or epochs. A site that runs Wattle 0.3 sends no origin.
fn is_other_history(previous: Option<&DataOrigin>, next: Option<&DataOrigin>) -> bool {
    previous.zip(next).is_some_and(|(one, other)| one.id != other.id || one.epoch != other.epoch)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn origin(id: &str, epoch: u64) -> DataOrigin {
        from_value(json!({ "id": id, "incarnation": 0, "epoch": epoch })).unwrap()
    }

    #[test]
    fn a_copy_with_another_id_or_epoch_is_of_another_history() {
        let kept = origin("a", 1);
        let arrivals = [origin("a", 1), origin("a", 0), origin("a", 2), origin("b", 1)];
        let differs = arrivals.map(|next| is_other_history(Some(&kept), Some(&next)));
        assert_eq!(differs, [false, true, true, true]);

        assert!(!is_other_history(None, Some(&kept)));
    }
}
