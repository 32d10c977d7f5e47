//! `wattle access operator accept`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;
use wattle_contracts::id::{AppName, CellName, OperatorKey};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{Accepted, CausalContext, Hlc, Operator, RecordBody, RecordKey};
use wattle_contracts::trust::{Invited, Token};
use wattle_node_api::{
    Base64Wire, Client, ClientError, OperatorInfo, OperatorsReply, RecordReply, RecordRequest,
    signing,
};
use wattle_node_local::{data_dir, timestamp};

use super::causal_context;
use crate::NodeArgs;
use crate::invite::read_token;
use crate::output::print_outcome;
use crate::user_keys::UserKeys;

#[derive(Args)]
pub(crate) struct Accept {
    /// The invitation, or a file with it; `-` reads it from standard input.
    token: String,
    /// Your name.
    #[arg(long)]
    name: String,
    /// The file of your private key, created if it is missing. Default: in the data folder, or with --node in
    /// `~/.config/wattle`.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    node: NodeArgs,
}

/// The new operator, and the right that the invitation gives.
struct Invitee {
    token: Token,
    key: SigningKey,
    name: String,
    apps: BTreeSet<AppName>,
    site: Option<CellName>,
}

/// The outcome of a request that was sent, and not refused.
enum Outcome {
    Accepted,
    /// The record may have been stored, and only the response lost.
    Unknown(ClientError),
}

impl Accept {
    pub(super) async fn run(self) -> Result<()> {
        let token = read_token(&self.token)?;
        let Invited::Operator(apps) = token.invitation.body.invited.clone() else {
            bail!("this invitation is for a node, not for an operator: wattle up --invite TOKEN");
        };
        let site = token.invitation.body.operator_site();
        if site.is_some() && self.out.is_none() && self.node.data_folder().is_some() {
            bail!(
                "anybody at this machine could use a key in its data folder: keep yours elsewhere, such as \
                 on a stick (--out FILE), and pass it to commands with --operator-key"
            );
        }

        // Save the key before the invitation is used, because it can't be used twice.
        let (out, is_new) = self.key_file()?;
        let key = data_dir::key_or_new(&out)?;
        let invitee = Invitee { token, key, name: self.name.clone(), apps, site };

        let outcome = if self.node.is_remote_without_token() {
            invitee.accept_as_stranger(&self.node).await
        } else {
            invitee.accept(&self.node).await
        };
        if outcome.is_err() && is_new {
            let _ = std::fs::remove_file(&out);
        }
        let out = out.display().to_string();
        if let Outcome::Unknown(error) = outcome? {
            return Err(anyhow::Error::from(error).context(format!(
                "it is unknown whether you are an operator now: keep the private key in {out}, and \
                 check when the node responds: wattle access operator ls"
            )));
        }
        self.report(&invitee, &out)
    }

    /// The file in which later commands look for the key, and whether it is new.
    fn key_file(&self) -> Result<(PathBuf, bool)> {
        let path = match &self.out {
            Some(out) => Some(out.clone()),
            None if self.node.is_remote_without_token() => self.node.operator_key(),
            None => self.node.data.exists().then(|| self.node.data.join(data_dir::OPERATOR_KEY)),
        };
        if let Some(path) = path {
            let is_new = !path.exists();
            return Ok((path, is_new));
        }

        let keys = UserKeys::open()?;
        let is_new = !keys.operator_key_path().exists();
        keys.operator_key_or_new()?;
        Ok((keys.operator_key_path(), is_new))
    }

    fn report(&self, invitee: &Invitee, out: &str) -> Result<()> {
        let id = invitee.id();
        let apps: Vec<&str> = invitee.apps.iter().map(AppName::as_str).collect();
        let (role, what) = match (&invitee.site, apps.join(", ").as_str()) {
            (None, "") => ("viewer", "a viewer".to_owned()),
            (None, apps) => ("operator", format!("an operator of {apps}")),
            (Some(site), "") => ("operator", format!("an operator of the site {site}")),
            (Some(site), apps) => ("operator", format!("an operator of {apps} at the site {site}")),
        };

        let outcome = json!({ "key": id.to_string(), "role": role, "apps": apps, "site": invitee.site, "key_file": out });
        let text = format!("you are {id}, {what}; your private key is in {out}\n");
        print_outcome(self.node.json, &outcome, &text)?;

        if self.node.is_remote_without_token()
            && invitee.site.is_none()
            && let Some(url) = self.node.flags().last()
        {
            eprintln!("to use this node for all commands: export WATTLE_NODE='{url}'");
        }
        Ok(())
    }
}

impl Invitee {
    fn id(&self) -> OperatorKey {
        OperatorKey::from_bytes(self.key.public())
    }

    /// Accepts on a node's socket, or with another operator's token.
    async fn accept(&self, node: &NodeArgs) -> Result<Outcome> {
        let client = node.client()?;
        let context = causal_context(&client, &RecordKey::Operator(self.id())).await?;
        let request = self.request(&context)?;
        let Err(error) = client.post::<RecordReply>("/v1/records", &request).await else {
            return Ok(Outcome::Accepted);
        };

        match client.get::<OperatorsReply>("/v1/operators").await {
            Ok(known) if known.operators.iter().any(|one| self.is(one)) => Ok(Outcome::Accepted),
            Ok(_) => Err(error.into()),
            Err(_) => Ok(Outcome::Unknown(error)),
        }
    }

    /// Accepts over the network, with nothing but the invitation.
    async fn accept_as_stranger(&self, node: &NodeArgs) -> Result<Outcome> {
        let client = Client::invited(node.way()?, self.token.clone());
        let at = Hlc { millis: timestamp::now().0, counter: 0 };
        let request = self.request(&CausalContext { at, previous: None })?;

        match client.post::<RecordReply>("/v1/operators", &request).await {
            Ok(_) => Ok(Outcome::Accepted),
            Err(error @ ClientError::Broken(_)) => Ok(Outcome::Unknown(error)),
            Err(error) => Err(error.into()),
        }
    }

    fn request(&self, context: &CausalContext) -> Result<RecordRequest> {
        let accepted = Accepted::sign(self.token.invitation.clone(), &self.key, context.at)?;
        let body = RecordBody::Operator(Operator {
            apps: self.apps.clone(),
            name: self.name.clone(),
            accepted: Some(Box::new(accepted)),
        });

        let record =
            signing::sign(context, &self.token.key()?, RecordKey::Operator(self.id()), body)?;
        Ok(RecordRequest { record: Base64Wire::of(&record)?, preconditions: None })
    }

    /// Whether `listed` is this key, with exactly the right that the invitation gives.
    fn is(&self, listed: &OperatorInfo) -> bool {
        listed.key == self.id().to_string()
            && listed.role != "admin"
            && listed.apps.iter().map(String::as_str).eq(self.apps.iter().map(AppName::as_str))
            && listed.site == self.site
            && !listed.revoked
    }
}
