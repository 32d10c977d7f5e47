//! Collects the part of an inventory by which logs check the inboxes across a gap: questions, and the answers to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use rand::rngs::SmallRng;
use tokio::task::spawn_blocking;
use wattle_contracts::bundle::{CargoKind, Holding};
use wattle_contracts::call::CallError;
use wattle_mesh_core::bundles::{Exchange, Route};
use wattle_mesh_core::outbox::{fit_log_holdings, is_log_question};
use wattle_mesh_net::{Messenger, NodeView};

use super::Bundles;
use super::protocol::{Request, internal, no_frames};

impl Bundles {
    /// Asks the sources of messages for their questions and answers. It must follow [`Bundles::gather`], so that the inboxes have
    /// had every message that the positions confirm. They take at most a quarter of the bundle's `max_size`.
    pub(super) async fn gather_inbox_checks(
        self: &Arc<Self>,
        route: &Route,
        exchange: &Exchange,
        max_size: Option<u64>,
        warnings: &mut Vec<String>,
    ) -> Vec<Holding> {
        let can_check = self.state.messenger().is_some_and(Messenger::can_check_inboxes);
        let Some(cargo) = self.cargo_of(CargoKind::MESSAGES).filter(|_| can_check) else {
            return Vec::new();
        };
        let turn = self.turn(route, exchange, cargo.kind(), None);
        let sources = cargo.sources(&turn).await.unwrap_or_default();
        let view = self.state.view().unwrap_or_default();
        let nodes = sources.iter().filter_map(|source| view.node(source.node));

        let ask = async |node: &NodeView| {
            // The nodes of other cells only ask, which spares their lines.
            let theirs =
                if node.cell == *route.near() { turn.known.theirs.clone() } else { Vec::new() };
            let request = Request::InboxChecks(route.peer().clone(), theirs);
            (node.id, self.ask::<Vec<(String, Vec<u8>)>>(node.id, request, no_frames()).await)
        };
        // Most nodes give the same answers.
        let mut unique = BTreeMap::new();
        for (node, checks) in
            join_all(nodes.filter(|it| it.is_self || it.is_reachable()).map(ask)).await
        {
            match checks {
                Ok(mut checks) => {
                    // Anything else would let another site confirm messages in this one's name.
                    let is_near = view.node(node).is_some_and(|it| it.cell == *route.near());
                    checks.retain(|(name, _)| is_near || is_log_question(name));
                    unique.extend(checks.into_iter().map(|check| (check, node)));
                }
                Err(error) => warnings.push(format!(
                    "the node {} checks for restored inboxes only with a later bundle: {}",
                    self.name_of(node),
                    error.message
                )),
            }
        }

        let holding =
            |((name, position), node)| Holding { kind: cargo.kind(), node, name, position };
        let mut all: Vec<Holding> = unique.into_iter().map(holding).collect();
        let silent =
            self.state.messenger().map(|it| it.unanswered_groups(&turn.known.theirs, &all));
        warnings.extend(silent.into_iter().flatten().map(|group| {
            format!(
                "the inbox of `{group}` did not respond, so this bundle does not ask for what a restore may have taken \
                 from it: see `wattle status {}`, and pack again",
                group.app
            )
        }));
        if !fit_log_holdings(&mut all, max_size, &mut rand::make_rng::<SmallRng>()) {
            warnings.push(
                "some checks for restored inboxes did not fit: if that recurs, raise or omit `--max-size`".into(),
            );
        }
        all
    }

    /// This node's questions for the other end of `route`, its answers to those among `theirs`, and those that it passes on between
    /// offline sites. Reads the disk.
    pub(super) async fn inbox_checks(
        self: &Arc<Self>,
        route: &Route,
        theirs: &[Holding],
    ) -> Result<Vec<(String, Vec<u8>)>, CallError> {
        let messenger =
            self.state.messenger().ok_or_else(|| internal("this node is still starting"))?;
        let mut all = messenger.log_questions(&route.site, theirs).await.map_err(internal)?;
        all.extend(messenger.log_answers(theirs).await);

        for another in messenger.relayed_sites(&route.site) {
            let this = Arc::clone(self);
            let site = another.clone();
            let exchange =
                spawn_blocking(move || this.exchanges.load(&site)).await.map_err(internal)?;
            all.extend(messenger.relayed_log_holdings(
                &messenger.believed(&another, exchange.their_holdings()),
                &route.site,
                theirs,
            ));
        }
        Ok(all)
    }
}
