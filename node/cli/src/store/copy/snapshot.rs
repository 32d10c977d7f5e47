//! Copies an SQL, blob or each-side store: a backup to a temporary file, and its restore.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use wattle_contracts::record::{ProviderSpec, ReplicationMode, StoreSite};
use wattle_node_api::Client;

use super::Copy;
use crate::data_access::{StoreArgs, spec_of};
use crate::output::print_outcome;
use crate::site::{SiteArgs, declared_app};
use crate::store::backup::{Backup, Restore, amount, unit_of};
use crate::store::scratch::Scratch;

/// A copy that replaces all data of its destination.
pub(super) struct SnapshotCopy<'a> {
    command: &'a Copy,
    source: StoreArgs,
    destination: StoreArgs,
    /// The name of one entry of the stores.
    unit: &'static str,
}

impl<'a> SnapshotCopy<'a> {
    /// Checks `command`, which is for the stores of `site`. `None` if the nodes copy these stores key by key.
    pub(super) async fn plan(
        command: &'a Copy,
        client: &Client,
        site: Option<&StoreSite>,
    ) -> Result<Option<Self>> {
        let Copy { from, to, .. } = command;
        let source_app = declared_app(client, from).await?;
        let destination_app = declared_app(client, to).await?;
        let source = source_app.as_ref().and_then(|app| app.providers.get(&from.name));
        let destination = destination_app.as_ref().and_then(|app| app.providers.get(&to.name));
        if !source.into_iter().chain(destination).any(needs_snapshot) {
            return Ok(None);
        }

        let source = spec_of(source_app.as_ref(), from)?;
        let destination = spec_of(destination_app.as_ref(), to)?;
        ensure!(from != to, "`{from}` can't be copied to itself: name another provider");
        ensure!(
            source.kind.contract() == destination.kind.contract(),
            "`{from}` provides {}, but `{to}` provides {}: name a store of the same kind",
            source.kind.contract(),
            destination.kind.contract()
        );
        for (store, spec) in [(from, source), (to, destination)] {
            ensure!(
                spec.kind.is_key_value() || spec.kind.is_stateful(),
                "`{store}` is neither a key-value store nor an embedded SQL or blob store: use the tools of its backend"
            );
        }
        ensure!(
            !command.switch,
            "--switch can't pause the writes to an SQL, blob or each-side store: stop the components that write, copy \
             without --switch, and then change the manifest"
        );

        let mut providers = destination_app.iter().flat_map(|app| app.providers.values());
        ensure!(
            providers.all(|spec| spec.outbox.as_ref() != Some(&to.name)),
            "`{to}` is an outbox: a copy would delete its waiting messages, and send those of `{from}` again; to copy the \
             data without messages, use `wattle store export` and `wattle store import`"
        );

        let args = |spec: &ProviderSpec| StoreArgs {
            site: site.filter(|_| spec.per.is_some()).map(SiteArgs::at).unwrap_or_default(),
            ..command.at.clone()
        };
        let unit = unit_of(&source.kind);
        Ok(Some(Self { command, source: args(source), destination: args(destination), unit }))
    }

    pub(super) async fn run(self) -> Result<()> {
        let Copy { from, to, delete, at, .. } = self.command;
        let scratch = Scratch::new_in(&std::env::temp_dir())?;
        let file = scratch.file("snapshot");

        let backup = Backup::new(from.clone(), file.clone(), self.source);
        let (taken, _) = backup.write().await.context("nothing was copied")?;
        ensure!(
            taken.get("office_copy").is_none(),
            "`{from}` can't be reached, so nothing was copied; for the older data of the office's copy, use `wattle store \
             backup` and `wattle store restore`"
        );

        let restore = Restore {
            file,
            store: to.clone(),
            replace: *delete,
            from_site: None,
            decryption: Default::default(),
            at: self.destination,
        };
        let (restored, _) = restore.fill_noting(false, |_| ()).await?;

        let count = |name| restored.get(name).and_then(Value::as_u64).unwrap_or_default();
        let entries = count("entries");
        let bytes = count("bytes");
        let outcome = json!({
            "from": from, "to": to, "state": "copied", "entries": entries, "bytes": bytes,
            "written": entries, "kept": 0, "switched": false, "links": [],
        });
        let text = format!("copied {from} to {to}: {}\n", amount(entries, self.unit, bytes));
        print_outcome(at.node.json, &outcome, &text)
    }
}

fn needs_snapshot(spec: &ProviderSpec) -> bool {
    spec.kind.is_sql()
        || spec.kind.is_blob_store()
        || spec.replication_mode() == Some(ReplicationMode::EachSide)
}
