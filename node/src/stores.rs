//! The stores of the mesh: which node has what, how one moves, and how one is copied.

mod check;
mod copy;
mod home_lookup;
mod list;
mod move_recovery;
mod move_steps;
mod move_task;
mod questions;
mod requests;
mod transfer_protocol;

pub(crate) use check::{CheckStatus, Findings, check_folder, check_stores};
pub(crate) use copy::{CopyPlan, CopyStatus, CopyStore, OpenStatus, OpenStore, PlanCopy};
pub(crate) use list::{StoreInfo, StoreState};
pub(crate) use move_recovery::look_after_stores;
pub(crate) use move_task::MoveStatus;
pub(crate) use requests::{DeleteStatus, DeleteStore, MovePlan, MoveStore, PlanMove, with_home};

/// What is asked about to learn of the stores of all apps.
pub(crate) const STORES_OF_ALL: &str = "wattle/stores";
