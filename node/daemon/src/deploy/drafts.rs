//! Drafts: the node computes the records for an operator's request, and returns them for the operator to sign. The
//! operator's key never reaches the node.

use std::cell::RefCell;

use wattle_mesh_core::declare::Preconditions;
use wattle_node_api::Draft;

/// The drafts for one client.
struct Drafts {
    all: RefCell<Vec<Draft>>,
    preconditions: RefCell<Option<Preconditions>>,
    with_versions: bool,
    with_pinned: bool,
}

tokio::task_local! {
    static DRAFTS: Drafts;
}

/// Runs `work`, drafting its declarations instead of writing them. Returns its result, the drafts and their
/// preconditions. The drafts include earlier versions of apps if the client signs those too.
pub(crate) async fn drafting<T>(
    with_versions: bool,
    with_pinned: bool,
    work: impl Future<Output = T>,
) -> (T, Vec<Draft>, Option<Preconditions>) {
    let drafts = Drafts {
        all: RefCell::default(),
        preconditions: RefCell::default(),
        with_versions,
        with_pinned,
    };
    DRAFTS
        .scope(drafts, async {
            let done = work.await;
            DRAFTS.with(|drafts| (done, drafts.all.take(), drafts.preconditions.take()))
        })
        .await
}

/// Whether declarations are to be drafted.
pub(crate) fn is_drafting() -> bool {
    DRAFTS.try_with(|_| ()).is_ok()
}

/// Whether the signer signs earlier versions of apps: this node does, and clients since version 0.2.
pub(super) fn takes_versions() -> bool {
    DRAFTS.try_with(|drafts| drafts.with_versions).unwrap_or(true)
}

/// Whether the signer signs pinned versions: this node does, and clients since version 0.3.
pub(super) fn takes_pinned() -> bool {
    DRAFTS.try_with(|drafts| drafts.with_pinned).unwrap_or(true)
}

/// Records the preconditions that the client submits with the signed drafts.
pub(super) fn require(preconditions: Preconditions) {
    let _ = DRAFTS.try_with(|drafts| drafts.preconditions.replace(Some(preconditions)));
}

/// Records a draft.
pub(super) fn note(draft: Draft) {
    let _ = DRAFTS.try_with(|drafts| drafts.all.borrow_mut().push(draft));
}
