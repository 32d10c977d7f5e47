//! Builds a new copy from the steps of a section. Runs on a blocking thread.

use anyhow::{Context as _, Result, bail, ensure};
use tokio::runtime::Handle;
use wattle_contracts::id::CellName;
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::stores::StoreHold;
use wattle_node_base::state::NodeState;
use wattle_node_stores::data_access::DataOrigin;
use wattle_node_stores::office_copies::{About, OfficeCopies};

use super::{Preface, Step};
use crate::bundles::cargo::{Frames, Taken};
use crate::bundles::store_frames::receive;

const NO_BASE: &str = "it has only the changes since a copy that this node no longer has: carry this side's answer back, \
     and the next bundle has the whole store";

/// A copy of another history may lack data of the previous copy, which is then saved. So may one that builds on none of this
/// node's, unless the bundle `is_one_way`.
pub(super) fn take(
    state: &NodeState,
    copies: &OfficeCopies,
    (instance, cell, contract): (StoreInstance, CellName, String),
    is_one_way: bool,
    mut frames: Frames,
) -> Result<Taken> {
    let mut next = || {
        Handle::current().block_on(receive::<Step>(&mut frames))?.context("the copy is incomplete")
    };
    let (Step::Begin { taken_ms, base }, preface) = next()? else {
        bail!("the copy has no beginning")
    };
    ensure!(state.hold(&instance) != Some(StoreHold::Deleted), "{}", StoreHold::Deleted);
    let Preface { origin, reports } = serde_json::from_slice(&preface).unwrap_or_default();
    if origin.as_ref().is_some_and(|it| it.incarnation < state.data_incarnation(&instance)) {
        let warning = format!(
            "the copy of {instance} was not kept: it is of a deleted store, whose data the site sets aside with the next bundle"
        );
        return Ok(Taken { warnings: vec![warning], ..Taken::default() });
    }

    let name = OfficeCopies::name_of(&instance, &cell)?;
    let kept = copies.kept(&name);
    if kept.iter().any(|copy| copy.about.taken_ms == taken_ms) {
        return Ok(Taken::default());
    }
    let base =
        base.map(|id| kept.iter().find(|copy| copy.about.id == id).context(NO_BASE)).transpose()?;
    let mut draft = copies.draft(&name)?;
    loop {
        match next()? {
            (Step::Keep { start, length }, _) => {
                let mut range = base.context(NO_BASE)?.records.range(start, length)?;
                while let Some(bytes) = range.next_part()? {
                    draft.write(&bytes)?;
                }
            }
            (Step::Add, bytes) => draft.write(&bytes)?,
            (Step::End { id, entries }, _) => {
                let mut warnings = Vec::new();
                let previous_origin = kept.first().and_then(|copy| copy.about.origin.as_ref());
                let is_unrelated = (base.is_none() && !is_one_way)
                    || is_other_history(previous_origin, origin.as_ref());
                if let Some(previous) =
                    kept.first().filter(|copy| is_unrelated && copy.about.id != id)
                {
                    let file = previous.save_as_backup().context("can't save the previous copy")?;
                    warnings.push(format!(
                        "the copy of {instance} does not build on the previous one, as after a restore, or a change of \
                         the node that serves it; the previous one is saved for `wattle store restore` as {}",
                        file.display()
                    ));
                }
                let about =
                    About { instance, cell, contract, taken_ms, entries, id, origin, reports };
                let is_intact = draft.commit(&about, base)?;
                // A damaged base is set aside, so that the next inventory no longer names it.
                base.filter(|_| !is_intact).map(|base| base.verify()).transpose()?;
                ensure!(is_intact, "the copy differs from its checksum, and was not kept");
                return Ok(Taken { items: 1, warnings, ..Taken::default() });
            }
            (Step::Begin { .. }, _) => bail!("the copy has two beginnings"),
        }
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
