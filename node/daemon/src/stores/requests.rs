//! What operators ask to have done with a store.

use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::mpsc;
use wattle_contracts::id::{ComponentId, Labels, NodeId};
use wattle_contracts::record::{Record, RecordKey};
use wattle_contracts::wire;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::NodeView;
use wattle_node_api::{
    Base64Wire, DeleteStore, HOME_IS_GONE, MovePlan, MoveStatus, MoveStore, with_home,
};
use wattle_node_local::store_report::StoreSize;
use wattle_node_storage::state::Handoff;

use super::move_steps::Mover;
use super::move_task::Move;
use super::transfer_protocol::{Answer, Transfer};
use crate::apps::home_in;
use crate::calls::Node;
use crate::deploy::{ChangeError, is_drafting};

/// How many lines about a move or a copy may wait for a slow reader.
pub(super) const STATUS_LINES: usize = 16;

impl Node {
    /// Checks that a store can move, and drafts the record that makes `to` its home for who signs that.
    pub(crate) async fn plan_move(
        &self,
        store: &ComponentId,
        to: NodeId,
    ) -> Result<MovePlan, ChangeError> {
        let unknown = |why: String| ChangeError::Unknown(why);
        let desired = self.fresh_desired_state();
        let spec = match desired.target(store) {
            Ok(Target::Provider(spec)) if spec.kind.is_stateful() => spec,
            Ok(_) => return Err(unknown(format!("`{store}` is no store"))),
            Err(error) => return Err(unknown(error.message)),
        };
        if spec.node.is_some_and(|home| self.is_gone(home)) {
            return Err(unknown(format!("`{store}` can't move: {HOME_IS_GONE}")));
        }
        if !spec.kind.is_key_value() {
            return Err(unknown(no_move(store)));
        }
        let home = spec.node.ok_or_else(|| unknown(format!("`{store}` has no home")))?;
        if home == to {
            return Err(unknown(format!("`{store}` is on node {} already", to.short())));
        }
        let view = self.view().map_err(|error| ChangeError::Node(error.message))?;
        for (id, what) in [(home, "its home"), (to, "the new home")] {
            let node = view.node(id);
            check_takes_part(node).map_err(|why| {
                unknown(format!("`{store}` can't move: {what}, node {}, {why}", id.short()))
            })?;
        }
        let labels = view.node(to).map(|node| &node.about.labels);
        let carries = |wanted: &Labels| labels.is_some_and(|labels| carries(labels, wanted));
        if !carries(&spec.on) {
            let why = format!(
                "node {} does not carry the labels that `{store}` asks for, {}; change them in the app first",
                to.short(),
                written(&spec.on)
            );
            return Err(unknown(why));
        }
        let links = desired.links().iter().filter(|(_, _, target)| target.to == *store);
        let links = links.filter(|(_, _, target)| !carries(&target.options.require));
        let notes = links.map(|(from, _, target)| {
            let wanted = written(&target.options.require);
            format!("the link from `{from}` asks for {wanted}, which the new home does not carry")
        });
        let notes = notes.collect();
        let key = RecordKey::App(store.app.clone());
        let record = self.mesh().and_then(|mesh| mesh.records().get(&key).cloned());
        let denial = || unknown(format!("no store `{store}` is declared"));
        let record = record.ok_or_else(denial)?;
        let body = with_home(&record, store, to).ok_or_else(denial)?;
        if is_drafting() {
            self.change(key, body).await?;
        }
        let app = Base64Wire::of(&record).map_err(|error| ChangeError::Node(error.to_string()))?;
        Ok(MovePlan { home, notes, app })
    }

    /// Moves a store of this node. The move goes on as long as its caller listens, and to its end
    /// once nothing can be undone back any more.
    pub(crate) async fn move_store(
        self: &Arc<Self>,
        store: &ComponentId,
        request: MoveStore,
    ) -> Result<mpsc::Receiver<MoveStatus>> {
        let (to, name) = (request.to, store.to_string());
        let desired = self.fresh_desired_state();
        ensure!(home_in(&desired, store) == Some(self.id()), "`{store}` is not on this node");
        let is_key_value =
            |target| matches!(target, Target::Provider(spec) if spec.kind.is_key_value());
        ensure!(desired.target(store).is_ok_and(is_key_value), no_move(store));
        check_takes_part(self.view()?.node(to))
            .map_err(|why| anyhow::anyhow!("node {} {why}", to.short()))?;
        let (mover, attempt) = match self.keyvalue().handoff(&name)? {
            None | Some(Handoff::Received { .. }) => {
                (Mover::new(), SmallRng::from_os_rng().random())
            }
            // The data is there: only the record is missing.
            Some(Handoff::Moved { to: there, attempt, record: None }) if there == to => {
                (Mover::resumed(false), attempt)
            }
            Some(Handoff::Moved { to: there, record: None, .. }) => {
                bail!("the data of `{store}` is on node {there}: move it to there first")
            }
            Some(Handoff::Switched { to }) => {
                bail!(
                    "`{store}` was switched to `{to}`, which has its data: there is nothing to move"
                )
            }
            Some(_) => bail!("`{store}` is being moved already"),
        };
        let record = match &request.record {
            Some(record) => record.read()?,
            None => self.sign_home(store, to).await?,
        };
        self.check_move(&record, store, to)?;
        let (status, lines) = mpsc::channel(STATUS_LINES);
        let going = Move::new(Arc::clone(self), store.clone(), (to, attempt), record, status);
        tokio::spawn(going.run(mover));
        Ok(lines)
    }

    /// The record that makes `to` the home of `store`, signed by this node.
    async fn sign_home(&self, store: &ComponentId, to: NodeId) -> Result<Record> {
        let mesh = self.mesh_started()?;
        let key = RecordKey::App(store.app.clone());
        let body = mesh.records().get(&key).and_then(|record| with_home(record, store, to));
        let body = body.with_context(|| format!("no store `{store}` is declared"))?;
        let own = self.secrets().own_key().context("this node has no key")?;
        Ok(mesh.causal_context(key.clone()).await?.sign(own, key, body)?)
    }

    /// The record must say what is declared now, but for the home: its signer may not have known of
    /// a change.
    fn check_move(&self, record: &Record, store: &ComponentId, to: NodeId) -> Result<()> {
        let mesh = self.mesh_started()?;
        record.verify()?;
        mesh.rights().prove(record)?;
        mesh.rights().check(record)?;
        let records = mesh.records();
        let now = records.get(&RecordKey::App(store.app.clone()));
        let is_new = now.is_some_and(|now| {
            record.key == now.key
                && record.version > now.version
                && with_home(now, store, to).as_ref() == Some(&record.body)
        });
        ensure!(is_new, "the app `{}` was changed meanwhile; ask again", store.app);
        Ok(())
    }

    /// Deletes what this node has of a store that no app declares, or a copy that its home does not need.
    pub(crate) async fn delete_store(
        &self,
        store: &ComponentId,
        request: &DeleteStore,
    ) -> Result<StoreSize> {
        let (tables, name) = (self.keyvalue(), store.to_string());
        match home_in(&self.fresh_desired_state(), store) {
            None => {}
            Some(home) if home == self.id() || !request.copies => bail!(
                "the app `{}` declares `{store}`: take that out of the app first, or remove the app (wattle rm {})",
                store.app,
                store.app
            ),
            Some(home) => {
                let answer = self.ask_node(home, store, &Transfer::Serves).await;
                ensure!(
                    answer.as_ref().is_ok_and(|answer| *answer == Answer::Is(true)),
                    "the home of `{store}`, node {}, does not say that it serves it, so this copy may be needed",
                    home.short()
                );
            }
        }
        ensure!(!tables.is_leaving(&name), "`{store}` is being moved");
        let size = tables.size(&name).await?;
        tables.forget(&name).await?;
        let files = self.provider_files();
        let also = files.size(store)?;
        files.delete(store).with_context(|| format!("can't delete all files of `{store}`"))?;
        Ok(StoreSize { entries: size.entries + also.entries, bytes: size.bytes + also.bytes })
    }
}

fn no_move(store: &ComponentId) -> String {
    format!(
        "only key-value stores move: `{store}` has blobs or SQL databases, which stay on their node"
    )
}

/// Whether a node can take part in moving or copying a store; if not, why.
pub(super) fn check_takes_part(node: Option<&NodeView>) -> Result<(), String> {
    match node {
        None => Err("is not known here".into()),
        Some(node) if !node.is_self && !node.is_reachable() => {
            Err(format!("can't be reached now ({})", node.status.name()))
        }
        Some(node) if !node.is_self && node.reads <= wire::VERSION => {
            Err("runs Wattle 0.1, which neither moves nor copies stores: update it first".into())
        }
        Some(_) => Ok(()),
    }
}

fn written(labels: &Labels) -> String {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}
