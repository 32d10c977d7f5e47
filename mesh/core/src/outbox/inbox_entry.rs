//! The entry that a subscriber's inbox records for a message.

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::message::{Group, InboxEntry, Stamp};

use super::Epoch;
use super::transactional::sql_links;
use crate::desired_state::DesiredState;
use crate::links::Import;

/// The entry that `component` must record for a message of `group`; `None` if the group has no inbox.
pub fn inbox_entry(
    desired: &DesiredState,
    component: &ComponentId,
    group: &Group,
    Stamp { id, floor }: Stamp,
) -> Result<Option<InboxEntry>, CallError> {
    let subscriptions = desired.app(&component.app).into_iter().flat_map(|app| &app.subscriptions);
    let mut of_group = subscriptions.filter(|subscription| subscription.group == group.name);
    let Some(inbox) = of_group.find_map(|subscription| subscription.inbox.as_ref()) else {
        return Ok(None);
    };
    let store = ComponentId::new(component.app.clone(), inbox.clone());
    let mut links = sql_links(desired, component).into_iter().flat_map(Import::targets);
    let link = links.find(|link| link.to == store).ok_or_else(|| {
        let message = format!(
            "`{component}` has no link to its inbox `{store}`: see `wattle app link ls`, and restore \
             the link or remove `inbox`"
        );
        CallError::new(ErrorKind::NotLinked, message)
    })?;
    // A floor counts only within its epoch.
    let first = *Epoch::of(id.sequence).sequences().start();
    let number = |sequence: u64| i64::try_from(sequence - first).unwrap_or(i64::MAX);
    let floor = if (first..=id.sequence).contains(&floor) { floor } else { first };
    Ok(Some(InboxEntry {
        database: link.name.to_string(),
        stream: format!("{group} {} {first}", id.publisher),
        sequence: number(id.sequence),
        floor: number(floor),
    }))
}
