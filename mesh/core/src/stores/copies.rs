//! Decides about the copies that the office has of a site's store: which is the newest, and whether one may be deleted.

use wattle_contracts::id::CellName;
use wattle_contracts::trust::UnixMillis;

/// The place of a copy in the history of its store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyAge {
    /// The epoch, term and index of the store's log that it includes; `None` for a store without a log.
    pub log: Option<(u64, u64, u64)>,
    /// The time up to which it has the store's writes.
    pub taken: UnixMillis,
    /// Whether it is a replica's data, with which a take-over can continue.
    pub is_replica: bool,
}

/// The newest of `copies`. Clocks may be wrong, so they decide only if some copy has no place in a log.
pub fn newest_copy<T>(copies: &[T], age: impl Fn(&T) -> CopyAge) -> Option<&T> {
    if copies.iter().all(|copy| age(copy).log.is_some()) {
        return copies.iter().max_by_key(|copy| {
            let CopyAge { log, taken, is_replica } = age(copy);
            (log, is_replica, taken)
        });
    }
    copies.iter().max_by_key(|copy| age(copy).taken)
}

/// The state of the site whose store the office has copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopiedSite {
    /// Whether an admin has closed it.
    pub is_closed: bool,
    /// Whether a machine that may have the store is still a member.
    pub has_store: bool,
    /// Whether the site still updates the copy: it is a replica, or bundles replace it.
    pub updates_copy: bool,
}

/// The reason why the office's copy of a declared store stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CopyNeeded {
    /// The site has lost the store.
    #[error("it is the last copy")]
    Last,
    /// The site is handing over its last writes.
    #[error("its site is still closing")]
    Closing,
    /// The app asks for the copy.
    #[error("an app declares it")]
    Declared,
    /// It is all that is left of a closed site, and only spare copies were meant.
    #[error("it is no spare copy, since its site is closed")]
    NotSpare,
}

impl CopyNeeded {
    /// The advice for an operator who wants to delete the copy from the site `id`.
    pub fn remedy(self, id: &CellName) -> String {
        let site = format!("{}={id}", CellName::LABEL);
        match self {
            Self::Last => format!(
                "continue with it (wattle site rebuild {site}), or close the site first (wattle site close {site})"
            ),
            Self::Closing => format!("finish that first (wattle site close {site})"),
            Self::Declared => "remove its `office_copy` or `tiebreaker`, and use --copies".into(),
            Self::NotSpare => "to delete it for good, leave out --copies".into(),
        }
    }
}

impl CopiedSite {
    /// Checks that the office may delete its copy.
    pub fn may_drop_copy(self) -> Result<(), CopyNeeded> {
        match (self.is_closed, self.has_store) {
            (true, false) => Ok(()),
            (true, true) => Err(CopyNeeded::Closing),
            (false, false) => Err(CopyNeeded::Last),
            (false, true) if self.updates_copy => Err(CopyNeeded::Declared),
            (false, true) => Ok(()),
        }
    }

    /// Checks that the office may delete its copy as a spare one, which loses no data.
    pub fn may_drop_spare_copy(self) -> Result<(), CopyNeeded> {
        self.may_drop_copy()?;
        if self.is_closed { Err(CopyNeeded::NotSpare) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(log: Option<(u64, u64, u64)>, taken: u64, is_replica: bool) -> CopyAge {
        CopyAge { log, taken: UnixMillis(taken), is_replica }
    }

    #[test]
    fn the_log_decides_which_copy_is_the_newest_whatever_the_clocks_say() {
        let newest = |copies: [CopyAge; 2]| *newest_copy(&copies, |copy| *copy).unwrap();
        let tiebreaker = copy(Some((1, 2, 50)), 900, true);

        let from_the_sea = copy(Some((1, 2, 70)), 100, false);
        assert_eq!(newest([from_the_sea, tiebreaker]), from_the_sea);
        let of_an_earlier_history = copy(Some((0, 9, 99)), 999, false);
        assert_eq!(newest([tiebreaker, of_an_earlier_history]), tiebreaker);
        let the_same = copy(tiebreaker.log, 999, false);
        assert_eq!(newest([tiebreaker, the_same]), tiebreaker);
        let without_log = copy(None, 999, false);
        assert_eq!(newest([without_log, tiebreaker]), without_log);
    }

    #[test]
    fn the_last_copy_can_go_only_after_its_site_has_closed() {
        for updates_copy in [false, true] {
            let site = |is_closed, has_store| CopiedSite { is_closed, has_store, updates_copy };
            assert_eq!(site(false, false).may_drop_copy(), Err(CopyNeeded::Last));
            assert_eq!(site(true, true).may_drop_copy(), Err(CopyNeeded::Closing));
            assert_eq!(site(true, false).may_drop_copy(), Ok(()));
            assert_eq!(site(false, true).may_drop_copy().is_ok(), !updates_copy);
        }
    }

    #[test]
    fn a_copy_is_spare_only_while_its_open_site_has_the_store() {
        let site = |is_closed, has_store| CopiedSite { is_closed, has_store, updates_copy: false };
        assert_eq!(site(false, true).may_drop_spare_copy(), Ok(()));

        assert_eq!(site(false, false).may_drop_spare_copy(), Err(CopyNeeded::Last));
        assert_eq!(site(true, true).may_drop_spare_copy(), Err(CopyNeeded::Closing));
        assert_eq!(site(true, false).may_drop_spare_copy(), Err(CopyNeeded::NotSpare));
    }
}
