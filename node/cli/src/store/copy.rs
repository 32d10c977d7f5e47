//! `wattle store copy`.

mod snapshot;

use anyhow::{Result, anyhow, bail, ensure};
use clap::Args;
use futures::StreamExt as _;
use serde::Serialize;
use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::{ComponentId, LinkName, NodeId};
use wattle_contracts::record::{LinkKey, StoreSite};
use wattle_mesh_core::desired_state::Target;
use wattle_node_api::{
    ApiError, Client, ClientError, CopyPlan, CopyStatus, CopyStore, IfKnown, LinkInfo, LinkRequest,
    LinksReply, Names, NodesReply, OpenStatus, OpenStore, PlanCopy, SettingOrigin,
};

use self::snapshot::SnapshotCopy;
use super::bytes;
use super::progress::Progress;
use super::sites::named;
use crate::data_access::StoreArgs;
use crate::links;
use crate::output::{notes, print, print_json};
use crate::questions::Asker;
use crate::site::declared_app;

#[derive(Args)]
pub(crate) struct Copy {
    /// The source store, named by its provider: app/name.
    from: ComponentId,
    /// The destination provider, which an app must declare.
    to: ComponentId,
    /// Delete keys that exist in TO but not in FROM. By default they are kept, and an SQL, blob or each-side store with
    /// data is refused.
    #[arg(long, visible_alias = "replace")]
    delete: bool,
    /// Switch apps to TO afterwards, without losing a write or failing a request. The links to FROM are changed as by
    /// `wattle app link put`.
    #[arg(long)]
    switch: bool,
    #[command(flatten)]
    at: StoreArgs,
}

/// The output in JSON.
#[derive(Serialize)]
struct Done<'a> {
    from: &'a ComponentId,
    to: &'a ComponentId,
    #[serde(flatten)]
    status: &'a CopyStatus,
    /// The links that now lead to the destination.
    links: &'a [String],
}

impl Copy {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.at.node.client()?;
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let site = self.site(&client, &nodes).await?;
        if let Some(copy) = SnapshotCopy::plan(&self, &client, site.as_ref()).await? {
            return copy.run().await;
        }

        let asker = Asker::new(&self.at.node, &nodes)?;
        let names = nodes.names();
        let path = format!("/v1/stores/{}/{}/copy", self.from.app, self.from.name);
        let plan = PlanCopy { to: self.to.clone(), switch: self.switch, site };
        let plan: CopyPlan = client.post(&path, &plan).await?;
        let done = self.copy(&asker, &plan, &names).await?;
        let CopyStatus::Copied { switched, .. } = &done else { bail!("nothing was copied") };
        let moved = if *switched { self.change_links(&client).await? } else { Vec::new() };
        if self.at.node.json {
            let links: Vec<String> = moved.iter().map(|link| key(link).to_string()).collect();
            let (from, to) = (&self.from, &self.to);
            return print_json(&Done { from, to, status: &done, links: &links });
        }
        print(&self.result_text(&done, &moved))
    }

    /// The site whose stores are meant, if one of the two has `per`.
    async fn site(&self, client: &Client, nodes: &NodesReply) -> Result<Option<StoreSite>> {
        for id in [&self.from, &self.to] {
            let app = declared_app(client, id).await?;
            let declared = app.as_ref().and_then(|app| Target::of(app, &id.name));
            if let Some(declared) = declared.filter(|declared| declared.per().is_some()) {
                let site =
                    self.at.site.instance(id, &declared, nodes)?.map(|instance| instance.site);
                return Ok(site.map(|site| StoreSite { label: site.label, value: site.value }));
            }
        }
        ensure!(
            named(&self.at.site).is_none(),
            "neither store has `per`: leave out --cell and --site"
        );
        Ok(None)
    }

    /// Starts the copy on the nodes, and shows its progress.
    async fn copy(&self, asker: &Asker, plan: &CopyPlan, names: &Names) -> Result<CopyStatus> {
        let stopped = |node| {
            anyhow!(
                "node {} stopped responding; run the same command again to resume",
                names.short(node)
            )
        };
        // The destination stays open for as long as this response is read.
        let by = OpenStore { by: plan.from };
        let open = asker.ask::<OpenStatus, _>(plan.to, &self.to, "open-store", &by);
        let mut open = Box::pin(open.await.map_err(|error| refused(error, plan.to, names))?);
        let session = match open.next().await {
            Some(Ok(OpenStatus::Open { session })) => session,
            Some(Ok(OpenStatus::Failed { why })) => bail!(why),
            Some(Err(error)) => return Err(error.into()),
            None => return Err(stopped(plan.to)),
        };
        let (delete, switch) = (self.delete, self.switch);
        let request = CopyStore { to: self.to.clone(), node: plan.to, session, delete, switch };
        let lines =
            asker.ask::<IfKnown<CopyStatus>, _>(plan.from, &self.from, "copy-store", &request);
        let mut lines = Box::pin(lines.await.map_err(|error| refused(error, plan.from, names))?);
        let mut progress = Progress::new();
        while let Some(Ok(IfKnown(line))) = lines.next().await {
            let Some(line) = line else { continue };
            match line {
                CopyStatus::Comparing { entries } => {
                    progress.tell(|| format!("{entries} entries of {} compared", self.to));
                }
                CopyStatus::Copying { done, of } => progress.show(done, of),
                CopyStatus::Failed { why } => {
                    progress.end();
                    bail!(why);
                }
                done @ CopyStatus::Copied { .. } => {
                    progress.end();
                    return Ok(done);
                }
            }
        }
        progress.end();
        Err(stopped(plan.from))
    }

    /// Redirects the source's links to the destination. Until then, the source's node forwards their calls.
    async fn change_links(&self, client: &Client) -> Result<Vec<LinkInfo>> {
        let links: LinksReply = client.get("/v1/links").await?;
        let (mut moved, mut failed) = (Vec::new(), Vec::new());
        for link in links.links.into_iter().filter(|link| link.to == self.from) {
            let options = link.options.clone();
            let request = LinkRequest { to: self.to.clone(), options, ahead: false };
            match links::put(client, key(&link), request).await {
                Ok(_) => moved.push(link),
                Err(error) => failed.push(format!("{}: {error}", key(&link))),
            }
        }
        ensure!(
            failed.is_empty(),
            "`{0}` has the data of `{1}` and serves its calls, but not all links could be \
             changed, so calls still go through the node of `{1}`. Run the same command to \
             retry. {2}",
            self.to,
            self.from,
            failed.join("; ")
        );
        Ok(moved)
    }

    /// The result as text.
    fn result_text(&self, done: &CopyStatus, moved: &[LinkInfo]) -> String {
        let (from, to) = (&self.from, &self.to);
        let CopyStatus::Copied { count, not_compared, switched } = done else {
            return String::new();
        };
        let mut text = format!(
            "copied {from} to {to}: {} entries ({}), {} of them written, {} deleted\n",
            count.read.entries,
            bytes(count.read.bytes),
            count.written,
            count.deleted
        );
        let mut remarks = Vec::new();
        if count.kept > 0 {
            remarks.push(format!(
                "{to} has {} entries that {from} does not; to delete them, use --delete",
                count.kept
            ));
        }
        remarks.extend(not_compared.iter().map(|why| {
            format!("did not check for entries that only {to} has and {from} does not: {why}")
        }));
        if *switched {
            text.push_str(&format!("{to} now serves the calls to {from}\n"));
            text.extend(moved.iter().map(|link| format!("put link {}\n", key(link))));
            remarks.extend(moved.iter().filter_map(|link| self.remark(link)));
        }
        text + &notes(&remarks)
    }

    /// Advice on how to make the app's manifest match the redirected link.
    fn remark(&self, link: &LinkInfo) -> Option<String> {
        let is_in_manifest = link.origin == SettingOrigin::Manifest || link.instead_of.is_some();
        // A manifest only has links within its own app.
        let may_be_there = is_in_manifest && link.from.app == self.to.app;
        let LinkInfo { from, contract, name, .. } = link;
        let is_named = *name != LinkName::default();
        let name = if is_named { format!(" --name {name}") } else { String::new() };
        may_be_there.then(|| {
            format!(
                "this link takes precedence over the manifest. To move it there, write to = \
                 \"{}\" in the [[link]] from \"{}\", apply that, and run: wattle app link rm {from} \
                 {contract}{name}",
                self.to.name, from.name
            )
        })
    }
}

fn key(link: &LinkInfo) -> LinkKey {
    let LinkInfo { from, contract, name, .. } = link;
    LinkKey { from: from.clone(), contract: contract.clone(), name: name.clone() }
}

/// Explains a failed request, with advice if the node does not support copying.
fn refused(error: ClientError, node: NodeId, names: &Names) -> anyhow::Error {
    match error {
        ClientError::Refused(ApiError { error, kind: Some(ErrorKind::NotLinked), .. }) => {
            anyhow!("node {} can't copy stores: {error}; update it first", names.short(node))
        }
        error => error.into(),
    }
}
