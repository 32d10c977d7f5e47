//! `wattle app history`.

use anyhow::{Context as _, Result};
use clap::Args;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use wattle_contracts::id::AppName;
use wattle_contracts::record::{RecordKey, VersionHealth};
use wattle_node_api::{AppsReply, Change, Client, HistoryReply, UpdateInfo, VersionInfo};

use super::output::{print, print_json, rfc3339, shown, table};
use super::{NodeArgs, versions};

#[derive(Args)]
pub(super) struct History {
    /// An app, to list its versions; or the full key of any other record: link/… or config/….
    #[arg(value_name = "APP|KEY", value_parser = about)]
    key: RecordKey,
    #[command(flatten)]
    node: NodeArgs,
}

/// Parses an app's name, or any other record key.
fn about(text: &str) -> Result<RecordKey, String> {
    if text.contains('/') {
        text.parse().map_err(|error| format!("{error}"))
    } else {
        text.parse::<AppName>().map(RecordKey::App).map_err(|error| format!("{error}"))
    }
}

impl History {
    pub(super) async fn run(self) -> Result<()> {
        let path = format!("/v1/history/{}", in_path(&self.key));
        let client = self.node.client()?;
        let reply: HistoryReply = client.get(&path).await?;
        if self.node.json {
            return print_json(&with_changes(&reply)?);
        }
        if reply.current.is_none() && reply.lost.is_empty() && reply.held_back.is_empty() {
            return print(&format!("nothing is known of {}\n", self.key));
        }
        let row = |change: &Change, state: &str| {
            let what = if change.is_delete { "deleted" } else { "declared" };
            [rfc3339(change.at_millis), change.by.clone(), what.to_string(), state.to_string()]
        };
        let held = reply.held_back.iter().map(|c| row(c, "from the future: held back until then"));
        let current = reply.current.iter().map(|change| row(change, "current"));
        let lost = reply.lost.iter().rev().map(|c| row(c, "lost to one made at the same time"));
        let rows: Vec<_> = held.chain(current).chain(lost).collect();
        let changes = table(["WHEN", "WRITTEN BY", "WHAT", "STATE"], &rows);
        let went_back = !reply.versions.is_empty() && went_back(&client, &self.key).await?;
        let listed = listed(&reply.versions, went_back)?;
        // For an app, the versions are enough, unless a change was superseded or held back.
        match (listed.is_empty(), rows.len() > 1 || reply.version == Some(0)) {
            (true, _) => print(&changes),
            (false, true) => print(&format!("{changes}\n{listed}")),
            (false, false) => print(&listed),
        }
    }
}

/// Whether the last version of an app has failed and was rolled back.
async fn went_back(client: &Client, key: &RecordKey) -> Result<bool> {
    let reply: AppsReply = client.get("/v1/apps").await?;
    let mut apps = reply.apps.iter().filter(|app| RecordKey::App(app.name.clone()) == *key);
    Ok(apps.any(|app| app.update.as_ref().is_some_and(UpdateInfo::went_back)))
}

/// The versions of an app, each with its changes.
fn listed(versions: &[VersionInfo], went_back: bool) -> Result<String> {
    let mut text = String::new();
    for (version, changes) in versions.iter().zip(versions::changes(versions)?) {
        let VersionInfo { number, is_current, health, at_millis, by, .. } = version;
        let current = match (is_current, health) {
            (true, _) if went_back => ", which failed and was rolled back",
            (true, Some(VersionHealth::Failed)) => ", current, failed",
            (true, Some(VersionHealth::MostSites)) => ", current, failed at some sites",
            (true, Some(VersionHealth::SomeSites)) => ", current at some sites only",
            (true, _) => ", current",
            (false, Some(VersionHealth::MostSites)) => ", failed at some sites",
            (false, Some(VersionHealth::SomeSites)) => ", healthy at some sites only",
            (false, Some(VersionHealth::Failed)) => ", failed",
            (false, Some(VersionHealth::Unproven)) => ", never healthy",
            (false, _) => "",
        };
        let (at, by) = (rfc3339(*at_millis), shown(by));
        text.push_str(&format!("version {number}{current}: {at}, by {by}\n"));
        text.push_str(&match changes {
            Some(plan) if plan.changes.is_empty() => "  (the same manifest)\n".to_owned(),
            Some(plan) => shown_lines(&plan.to_string()),
            None if version.body.is_none() => "  (too large to be kept)\n".to_owned(),
            None => "  (its changes are no longer known)\n".to_owned(),
        });
    }
    Ok(text)
}

/// Escapes the text of a manifest, which is untrusted.
fn shown_lines(text: &str) -> String {
    text.lines().map(|line| shown(line) + "\n").collect()
}

/// The node's response, with the changes of each version added.
fn with_changes(reply: &HistoryReply) -> Result<Value> {
    let mut value = serde_json::to_value(reply)?;
    let changes = versions::changes(&reply.versions)?;
    let listed = value.get_mut("versions").and_then(Value::as_array_mut);
    for (version, plan) in listed.into_iter().flatten().zip(changes) {
        let version = version.as_object_mut().context("a version is not a JSON object")?;
        version.insert("changes".into(), serde_json::to_value(plan.map(|plan| plan.changes))?);
    }
    Ok(value)
}

/// Percent-encodes the key for a path: the name of a configuration value may contain anything.
fn in_path(key: &RecordKey) -> String {
    const PLAIN: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(&key.to_string(), PLAIN).to_string()
}

#[cfg(test)]
mod tests {
    use super::about;

    #[test]
    fn any_key_is_escaped_as_one_path_segment() {
        let key = "config/shop/basket/tax rate?#é".parse().unwrap();
        assert_eq!(super::in_path(&key), "config/shop/basket/tax%20rate%3F%23%C3%A9");
    }

    #[test]
    fn an_app_is_identified_by_its_name_or_its_key() {
        assert_eq!(about("shop").unwrap(), about("app/shop").unwrap());
        assert_eq!(about("config/shop/web/a").unwrap().to_string(), "config/shop/web/a");
        assert!(about("Shop!").is_err() && about("shop/web").is_err());
    }
}
