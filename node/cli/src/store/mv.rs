//! `wattle store mv`.

use anyhow::{Context as _, Result, bail};
use clap::Args;
use futures::StreamExt as _;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{Record, RecordKey, StoreInstance};
use wattle_node_api::signing::{Asked, sign_draft};
use wattle_node_api::{
    Base64Wire, Draft, IfKnown, MovePlan, MoveStatus, MoveStore, NodesReply, PlanMove, with_home,
};
use wattle_node_local::data_dir;

use super::find_node;
use super::progress::Progress;
use super::sites::{await_home, check_in_site};
use crate::NodeArgs;
use crate::output::{notes, print, print_json, shown};
use crate::questions::Asker;
use crate::site::SiteArgs;

#[derive(Args)]
pub(crate) struct Mv {
    /// The store.
    #[arg(value_name = "APP/STORE")]
    store: ComponentId,
    /// Its new home or leader: a node's name or id, or the first or last characters of the id.
    #[arg(long, value_name = "NODE")]
    to: String,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

impl Mv {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let (to, names) = (find_node(&nodes, &self.to)?, nodes.names());
        check_in_site(&self.site, to, &names)?;
        let to = to.id;
        let path = format!("/v1/stores/{}/{}/home", self.store.app, self.store.name);
        let (plan, drafts): (MovePlan, _) = client.draft(&path, &PlanMove { to }).await?;
        if !self.node.json {
            eprint!("{}", notes(&plan.notes));
        }
        // The record goes to the current home, which publishes it once the data has moved.
        let record =
            drafts.into_iter().next().map(|draft| self.sign(draft, &plan, to)).transpose()?;
        let request = MoveStore { to, record };
        let asker = Asker::new(&self.node, &nodes)?;
        let mut lines = Box::pin(
            asker
                .ask::<IfKnown<MoveStatus>, _>(plan.home, &self.store, "move-store", &request)
                .await?,
        );
        let mut progress = Progress::new();
        while let Some(Ok(IfKnown(line))) = lines.next().await {
            let Some(line) = line else { continue };
            match line {
                MoveStatus::Copying { sent, of } => progress.show(sent, Some(of)),
                MoveStatus::Failed { why } => {
                    progress.end();
                    bail!(why);
                }
                done @ MoveStatus::Moved { .. } => {
                    progress.end();
                    let instance =
                        StoreInstance { store: self.store.clone(), site: plan.site.clone() };
                    await_home(&client, &instance, to).await;
                    return if self.node.json {
                        print_json(&done)
                    } else {
                        let site = plan.site.as_ref().map(|site| format!(" of {site}"));
                        let site = shown(&site.unwrap_or_default());
                        print(&format!("moved {}{site} to {}\n", self.store, names.short(to)))
                    };
                }
            }
        }
        progress.end();
        bail!(
            "the node that serves `{}`, {}, stopped responding; to check the result of the move: \
             wattle store ls {}",
            self.store,
            names.short(plan.home),
            self.store.app
        )
    }
}

impl Mv {
    /// Signs the record of the app with nothing changed but the home of the store.
    fn sign(&self, mut draft: Draft, plan: &MovePlan, to: NodeId) -> Result<Base64Wire> {
        let key = self.node.operator_key().context("there is no operator's key to sign with")?;
        let record: Record = plan.app.read()?;
        record.verify()?;
        let body = with_home(&record, &self.store, to, plan.keeps_date);
        let body = body.context("the node returned the record of another app")?;
        // The node drafts the form that every release of the command line signs.
        draft.body = body.clone();
        let asked = Asked::record(RecordKey::App(self.store.app.clone()), body);
        Ok(Base64Wire::of(&sign_draft(draft, &data_dir::read_key(&key)?, &asked, &[record])?)?)
    }
}
