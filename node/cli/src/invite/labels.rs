//! The labels that an invitation binds. They are checked at the office, because nobody at a site can correct them.

use anyhow::{Context as _, Result, bail};
use tokio::time::timeout;
use wattle_contracts::id::{CellName, Labels, MeshId, SiteName};
use wattle_mesh_core::rights::RESERVED_LABEL_PREFIX;
use wattle_node_api::{Client, SitesReply};

use super::LOCAL_NODE_TIMEOUT;
use crate::site::{fetch_roster, quoted, record_name};

/// A label that no node could use.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LabelError {
    #[error("expected KEY=VALUE, such as role=store")]
    Form,
    #[error("it contains a control character")]
    Control,
    #[error("keys that start with `{RESERVED_LABEL_PREFIX}` are reserved")]
    Reserved,
}

/// Parses a label for an invitation. Spaces around its key and value are dropped.
pub(crate) fn bound_label(text: &str) -> Result<(String, String), LabelError> {
    let (key, value) = text.split_once('=').ok_or(LabelError::Form)?;
    let key = key.trim();
    let value = value.trim();
    if key.is_empty() || value.is_empty() {
        Err(LabelError::Form)
    } else if key.chars().chain(value.chars()).any(char::is_control) {
        Err(LabelError::Control)
    } else if key.starts_with(RESERVED_LABEL_PREFIX) {
        Err(LabelError::Reserved)
    } else {
        Ok((key.into(), value.into()))
    }
}

/// A site whose id differs from the value that was typed for the label `cell`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InvitedSite {
    name: SiteName,
    id: CellName,
    /// Whether the roster has the site; `None` if no node could be asked.
    is_known: Option<bool>,
}

impl InvitedSite {
    /// Replaces a site's name in `labels` with its id. The node of `client` is asked if it is running in `mesh`.
    pub(super) async fn of(
        client: &Client,
        mesh: MeshId,
        labels: &mut Labels,
    ) -> Result<Option<Self>> {
        let Some(typed) = labels.get_mut(CellName::LABEL) else { return Ok(None) };
        let name: SiteName = typed.parse()?;
        let roster = timeout(LOCAL_NODE_TIMEOUT, fetch_roster(client)).await;
        let roster = roster.ok().and_then(Result::ok);
        let site = Self::find(name, roster.filter(|roster| roster.mesh == mesh.to_string()))?;

        *typed = site.id.to_string();
        Ok(Some(site).filter(|site| site.name.as_str() != site.id.as_str()))
    }

    fn find(name: SiteName, roster: Option<SitesReply>) -> Result<Self> {
        let Some(roster) = roster else {
            return Ok(Self { id: name.preferred_id(), name, is_known: None });
        };
        let mut names = roster.names();
        if names.find(&name).is_ok_and(|id| names.is_closed(id)) {
            bail!(
                "the site `{name}` is closed, so its machines would be refused; to open a new site \
                 with its name: wattle site add {}",
                quoted(&name)
            );
        }
        let (id, is_new) = names.find_or_add(&name)?;
        Ok(Self { name, id, is_known: Some(!is_new) })
    }

    /// Records the name of a new site, and reports its id.
    pub(super) async fn record(&self, client: &Client) -> Result<()> {
        let Self { name, id, is_known } = self;
        if *is_known == Some(false) {
            let recorded = record_name(client, id, name, true).await;
            recorded.with_context(|| format!("can't add the site `{name}`"))?;
        }

        eprintln!("the site `{name}` has the id {id}, so its machines get the label cell={id}");
        if is_known.is_none() {
            eprintln!(
                "no node could be asked whether another site has that id, or record the name; once \
                 a machine has joined: wattle site rename {id} {}",
                quoted(name)
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spaces_around_a_label_are_dropped_and_unusable_labels_are_refused() {
        assert_eq!(bound_label(" role = a b "), Ok(("role".into(), "a b".into())));
        for (text, error) in [
            ("role", LabelError::Form),
            (" =till", LabelError::Form),
            ("role= ", LabelError::Form),
            ("role=a\u{1b}b", LabelError::Control),
            ("wattle.reads=6", LabelError::Reserved),
        ] {
            assert_eq!(bound_label(text), Err(error), "{text:?}");
        }
    }
}
