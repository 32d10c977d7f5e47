//! The site of a backup that Wattle 0.3 has written, which names only its store.
//!
//! A hardened inbox records the messages that wait in such a backup under the site that has sent them. With a wrong guess, the
//! restored store would have them booked again. So the operator states the site.

use anyhow::Result;
use futures::TryStreamExt as _;
use tokio::task::spawn_blocking;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::StoreInstance;
use wattle_node_providers::sql::has_unnamed_messages;

use super::Uploads;
use super::format::{Record, Section};
use super::load::extract;

/// The refusal of a backup because of its site.
#[derive(Debug, thiserror::Error)]
enum SourceError {
    #[error(
        "messages wait in this backup of `{0}`, and it does not name its site, so nothing was restored: they could be \
         booked twice. Run `wattle store restore` with --from-site and the site whose store it was. If the store had no `per` \
         then, write --from-site none"
    )]
    Unknown(ComponentId),
    #[error("the backup is of {0}, so nothing was restored: leave out --from-site")]
    Contradicted(StoreInstance),
}

/// Checks that the `stated` site of `backup` is the one that it names, if any. If the mesh `is_hardened`, one of the two must
/// be known for its waiting messages.
pub(super) async fn check_site(
    mut backup: Section,
    stated: Option<&str>,
    is_hardened: bool,
    uploads: &Uploads,
) -> Result<()> {
    let head = backup.head()?;
    match (head.instance, stated) {
        (Some(named), Some(stated)) if site_value(&named) != stated => {
            Err(SourceError::Contradicted(named).into())
        }
        (None, None) if is_hardened && has_messages(backup, &head.store, uploads).await? => {
            Err(SourceError::Unknown(head.store).into())
        }
        _ => Ok(()),
    }
}

/// The value of the label in the `per` of `instance`, or the empty text.
pub(super) fn site_value(instance: &StoreInstance) -> &str {
    instance.site.as_ref().map_or("", |site| site.value.as_str())
}

/// Whether messages wait in a database among `records` that does not name its store either.
async fn has_messages(records: Section, store: &ComponentId, uploads: &Uploads) -> Result<bool> {
    let mut records = records.records();
    while let Some((Record::Database(_), bytes)) = records.try_next().await? {
        let (_folder, path) = extract(uploads, Some(bytes)).await?;
        let store = store.clone();
        if spawn_blocking(move || has_unnamed_messages(&path, &store)).await?? {
            return Ok(true);
        }
    }
    Ok(false)
}
