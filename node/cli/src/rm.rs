//! `wattle app rm`.

use anyhow::Result;
use clap::Args;
use http::Method;
use wattle_contracts::id::AppName;
use wattle_contracts::record::{ConfigKey, RecordBody, RecordKey};
use wattle_node_api::signing::Asked;
use wattle_node_api::{ApplyReply, AppsReply, Client, SecretInfo, SecretsReply};

use super::output::{notes, print, print_json};
use super::{NodeArgs, secret};

#[derive(Args)]
pub(super) struct Rm {
    /// The app. The data of its stores stays on disk, in case the app is declared again.
    app: AppName,
    /// Also delete its secrets, even if the app is already removed. Otherwise the next app of this name gets them.
    #[arg(long)]
    secrets: bool,
    #[command(flatten)]
    node: NodeArgs,
}

impl Rm {
    pub(super) async fn run(self) -> Result<()> {
        let (client, app) = (self.node.client()?, &self.app);
        let known: SecretsReply = client.get("/v1/secrets").await?;
        let secrets = secrets_of(&known, app)?;
        let deletes_secrets = self.secrets && !secrets.is_empty();
        let mut reply = if deletes_secrets && !is_declared(&client, app).await? {
            ApplyReply { app: app.clone(), notes: Vec::new() }
        } else {
            let asked = Asked::record(RecordKey::App(app.clone()), RecordBody::Tombstone);
            client.declare(Method::DELETE, &format!("/v1/apps/{app}"), &(), &asked).await?
        };
        let names = listed(&secrets);
        if deletes_secrets {
            for about in &secrets {
                secret::change(&self.node, about, None).await?;
            }
            reply.notes.push(format!("its secrets were deleted: {names}"));
        } else if !secrets.is_empty() {
            reply.notes.push(format!(
                "its secrets stay, and the next app of this name gets them: {names}; to delete them: wattle app rm {app} --secrets"
            ));
        }
        if self.secrets && known.partial {
            reply.notes.push(format!(
                "this node lacks the secrets of other sites; to delete those, run at the office: wattle app rm {app} --secrets"
            ));
        }
        if self.node.json {
            return print_json(&reply);
        }
        print(&format!("removed {app}\n{}", notes(&reply.notes)))
    }
}

/// The secrets that were put for components of `app`.
fn secrets_of(known: &SecretsReply, app: &AppName) -> Result<Vec<ConfigKey>> {
    let all = known.secrets.iter();
    let own = all.filter(|info| info.component.app == *app && info.from_node.is_none());
    let key = |info: &SecretInfo| {
        let shared = ConfigKey { name: info.name.parse()?, component: info.component.clone() };
        secret::at_site(shared, info.site.as_ref())
    };
    own.map(key).collect()
}

/// The names of the shared secrets, and the number of those that belong to a site.
fn listed(secrets: &[ConfigKey]) -> String {
    let shared = secrets.iter().filter(|about| about.site().is_none());
    let mut names: Vec<String> = shared.map(ToString::to_string).collect();
    if secrets.len() > names.len() {
        names.push(format!("{} of single sites", secrets.len() - names.len()));
    }
    names.join(", ")
}

async fn is_declared(client: &Client, app: &AppName) -> Result<bool> {
    let reply: AppsReply = client.get("/v1/apps").await?;
    Ok(reply.apps.iter().any(|info| info.name == *app))
}
