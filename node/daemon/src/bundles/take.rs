//! Takes a bundle: verifies all of it, and then stores its files, its records and its cargo. Runs on a blocking thread.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, stream};
use tokio::sync::mpsc;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::bundle::{CargoKind, Inventory, RecordBatch, Section};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{NodeId, PublisherKey};
use wattle_contracts::record::{Record, RecordKey, Revoked, Version};
use wattle_mesh_core::bundles::{
    Arrival, BundleRefusal, Exchange, Receiver, Review, Trip, drop_foreign_claims,
};
use wattle_mesh_net::{RecordSnapshot, WallClock};
use wattle_node_api::{BundleArrival, CargoCount, CheckReply, TakeReport};
use wattle_node_bundle::BundleKey;

use super::callers::refused;
use super::cargo::{Cargo, Frame, Taken, Turn};
use super::files::{FileError, Patch};
use super::protocol::{Request, internal, no_frames};
use super::staging::Staged;
use super::{BundleError, Bundles};

/// Maximum number of refused records that a report lists.
const MAX_LISTED_REFUSALS: usize = 10;

/// A staged bundle that has passed the checks.
struct Accepted {
    inventory: Inventory,
    records: RecordBatch,
    review: Review,
    exchange: Exchange,
    arrival: Arrival,
    key: Option<BundleKey>,
}

/// The results of the steps so far.
#[derive(Default)]
struct Tally {
    items: BTreeMap<CargoKind, u64>,
    failures: Vec<String>,
    warnings: Vec<String>,
}

impl Bundles {
    /// Reports what taking a bundle would do. `upload` has its index, inventory and records.
    pub(crate) fn check(
        self: &Arc<Self>,
        upload: &mut impl Read,
    ) -> Result<CheckReply, BundleError> {
        let _busy = self.begin_work()?;
        let (staged, accepted) = self.stage_head(upload)?;
        // The last bundle of a site that has since come online may stay on a stick for years.
        let last = self.exchanges.load(&staged.index.from).last().map(|last| last.index);
        if matches!(accepted, Err(BundleError::Refused(BundleRefusal::Undeclared { .. })))
            && last == Some(staged.digest)
        {
            return Ok(CheckReply {
                arrival: BundleArrival::Repeated,
                changes: Vec::new(),
                dropped: Vec::new(),
            });
        }
        let accepted = accepted.inspect_err(|why| self.note_refusal(&staged, why))?;
        let own = self.mesh()?.records();
        let changes = accepted.records.current.iter().filter(|record| {
            !record.is_node_report()
                && own.get(&record.key).is_none_or(|known| known.version < record.version)
        });
        let changes = changes.filter(|record| accepted.review.rights.check(record).is_ok());
        Ok(CheckReply {
            arrival: arrival_of(accepted.arrival),
            changes: changes.map(|record| record.key.to_string()).collect(),
            dropped: accepted.review.dropped.iter().map(ToString::to_string).collect(),
        })
    }

    /// Takes the bundle in `upload`, if it is new.
    pub(crate) fn take(
        self: &Arc<Self>,
        upload: &mut impl Read,
    ) -> Result<TakeReport, BundleError> {
        let _busy = self.begin_work()?;
        let (mut staged, accepted) = self.stage_head(upload)?;
        let mut accepted = accepted.inspect_err(|why| self.note_refusal(&staged, why))?;
        if matches!(accepted.arrival, Arrival::Outdated { .. }) {
            accepted.exchange.note_outdated(staged.index.seen);
            self.wait(self.share_exchange(&staged.index.from, &accepted.exchange))??;
        }
        if accepted.arrival != Arrival::New {
            return Ok(Tally::default().into_report(&staged, accepted.arrival));
        }
        staged.receive(upload, |section| !section.is_head())?;
        staged.commit(&self.folder)?;
        self.apply(staged, accepted)
    }

    /// Finishes the bundle that a crash or a stop has interrupted.
    pub(crate) fn resume(self: &Arc<Self>) {
        if let Err(error) = self.begin_work().and_then(|_busy| self.finish_committed()) {
            tracing::warn!(%error, "failed to finish taking a bundle; the next `wattle bundle` command tries again");
        }
    }

    pub(super) fn finish_committed(self: &Arc<Self>) -> Result<(), BundleError> {
        let Some(staged) = Staged::committed(&self.folder)? else { return Ok(()) };
        match self.accept(&staged) {
            Ok(accepted) if accepted.arrival == Arrival::New => {
                self.apply(staged, accepted).map(drop)
            }
            Err(why @ (BundleError::NotRunning | BundleError::Call(_))) => Err(why),
            outcome => {
                let why = outcome.err().map(|why| why.to_string());
                tracing::warn!(
                    why,
                    "dropping the rest of an interrupted bundle; the next one has what is missing"
                );
                Ok(staged.finish()?)
            }
        }
    }

    /// Stages and checks the start of an upload.
    fn stage_head(
        self: &Arc<Self>,
        upload: &mut impl Read,
    ) -> Result<(Staged, Result<Accepted, BundleError>), BundleError> {
        self.finish_committed()?;
        let staged = Staged::begin(&self.folder, upload)?;
        let accepted = self
            .as_receiver(&staged, |receiver| receiver.check_index(&staged.index))
            .and_then(|()| staged.check_room())
            .and_then(|()| staged.receive(upload, Section::is_head))
            .and_then(|()| self.accept(&staged));
        Ok((staged, accepted))
    }

    fn note_refusal(&self, staged: &Staged, why: &BundleError) {
        if let BundleError::Refused(_) = why {
            self.audit
                .note(AuditEvent::BundleRefused { index: staged.digest, why: why.to_string() });
        }
    }

    /// Records that a part of a bundle was refused, though the rest is taken.
    fn note_refused_part(&self, staged: &Staged, why: &str) {
        let why = format!("a part of the bundle that {} has signed: {why}", staged.index.signer());
        self.audit.note(AuditEvent::BundleRefused { index: staged.digest, why });
    }

    fn as_receiver<T>(
        &self,
        staged: &Staged,
        check: impl FnOnce(Receiver<'_>) -> Result<T, BundleRefusal>,
    ) -> Result<T, BundleError> {
        let (mesh, cell, now) = (self.mesh()?, &self.own_cell()?, WallClock::default().now());
        let (certificate, rights) = (&mesh.watch_certificate().borrow().clone(), &*mesh.rights());
        check(Receiver { cell, certificate, rights, now })
            .map_err(|why| BundleError::refused(why, self.site_name(&staged.index.from)))
    }

    fn accept(self: &Arc<Self>, staged: &Staged) -> Result<Accepted, BundleError> {
        let (index, own) = (&staged.index, self.mesh()?.records());
        let (inventory, records) = (staged.parts.inventory(index)?, staged.parts.records(index)?);
        let review =
            self.as_receiver(staged, |receiver| receiver.review(index, &records, own.iter()))?;
        let exchange = self.wait(self.newest_exchange(&index.from))?;
        let arrival = exchange
            .arrival(index, staged.digest, |node| review.rights.revoked(&Revoked::Node(node)));
        let key = if arrival == Arrival::New { self.wait(self.key_of(index))?? } else { None };
        Ok(Accepted { inventory, records, review, exchange, arrival, key })
    }

    /// Takes a committed bundle. Every step may be repeated.
    fn apply(
        self: &Arc<Self>,
        staged: Staged,
        accepted: Accepted,
    ) -> Result<TakeReport, BundleError> {
        let Accepted { mut inventory, records, review, mut exchange, key, .. } = accepted;
        let (index, route, mut tally) = (&staged.index, &review.route, Tally::default());
        let publishers = self.files.publishers(&records, &review.rights);
        for section in index.sections_of(CargoKind::FILE) {
            match self.take_file(&staged, section, &publishers)? {
                Ok(is_new) => tally.count(CargoKind::FILE, is_new.into()),
                Err(why) => tally.failures.push(format!("the file {}: {why}", section.name)),
            }
        }
        self.state.wake_scheduler();

        if let Some(node) = drop_foreign_claims(&mut inventory, route, &review.rights) {
            let why = format!("its inventory speaks for {node}, which belongs to another site");
            self.note_refused_part(&staged, &why);
            tally.warnings.push(why);
        }
        exchange.take_inventory(index, inventory, review.declined.clone());
        let one_way = index.is_one_way.then_some(Duration::ZERO);
        // The records may give messages to another group, which must get none that the inventory shows as handled or parked.
        let may_reroute = records.current.iter().any(|record| !record.is_node_report());
        if let Some(cargo) = self.cargo_of(CargoKind::MESSAGES).filter(|_| may_reroute) {
            let turn = self.turn(route, &exchange, cargo.kind(), one_way);
            if !turn.known.theirs.is_empty() {
                self.wait(self.confirm(cargo, &turn))?;
            }
        }

        self.take_records(records, &mut tally)?;
        if review.is_from_future {
            let now = WallClock::default().now();
            let from = self.site_name(&index.from);
            let why = BundleError::Clocks { now, packed: index.packed, from };
            tally.failures.push(format!("its newest records wait, since {why}"));
        }
        tally
            .warnings
            .extend(review.dropped.iter().map(|key| format!("a revocation has dropped {key}")));
        let left_out = |what| format!("{} has left out {what}", self.site_name(&index.from));
        tally.warnings.extend(index.omitted.iter().map(left_out));

        // Otherwise the report of the answer has them.
        if index.is_one_way {
            tally.warnings.extend(self.certificate_warnings(route));
        }

        let away = exchange.their_absent_nodes().iter().map(|node| self.name_of(*node));
        tally.warnings.extend(
            away.map(|node| format!("it has nothing from the node {node}, which was away")),
        );

        self.wait(self.gather(route, &mut exchange))?;
        for cargo in &self.cargo {
            let turn = self.turn(route, &exchange, cargo.kind(), one_way);
            for section in index.sections_of(cargo.kind()) {
                let outcome = if cargo.senders().include(section.node, route, &review.rights) {
                    self.wait(self.take_section(&**cargo, &turn, &staged, section, key.clone()))?
                } else {
                    let site = self.site_name(&index.from);
                    Err(refused(format!("{site} may not send that for {}", section.node)))
                };
                match outcome {
                    Ok(taken) => {
                        tally.count(section.kind, taken.items);
                        tally.failures.extend(taken.failures);
                        tally.warnings.extend(taken.warnings);
                    }
                    Err(error) => {
                        let why = format!("{} {}: {}", section.kind, section.name, error.message);
                        if error.kind == ErrorKind::NotAllowed {
                            self.note_refused_part(&staged, &why);
                        }
                        tally.failures.push(why);
                    }
                }
            }
            self.wait(self.confirm(&**cargo, &turn))?;
        }
        let is_known = |kind| kind <= CargoKind::FILE || self.cargo_of(kind).is_some();
        if !index.sections.iter().all(|section| is_known(section.kind)) {
            tally.warnings.push(
                "it has data of a later release, which waits until this node is upgraded".into(),
            );
        }

        self.wait(self.gather(route, &mut exchange))?;
        let (from, signer, taken) =
            (index.from.clone(), index.signer(), WallClock::default().now());
        exchange.finish(Trip {
            index: staged.digest,
            sequence: index.sequence,
            signer,
            packed: index.packed,
            taken,
            items: tally.items.clone(),
            is_complete: tally.failures.is_empty(),
        });
        self.wait(self.share_exchange(&from, &exchange))??;
        tracing::info!(%from, failures = tally.failures.len(), "took a bundle");
        self.audit.note(AuditEvent::BundleTaken { from, index: staged.digest, signer });
        let report = tally.into_report(&staged, Arrival::New);
        staged.finish()?;
        Ok(report)
    }

    /// Stores the file in `section`, and returns whether it was new.
    fn take_file(
        &self,
        staged: &Staged,
        section: &Section,
        publishers: &[PublisherKey],
    ) -> Result<Result<bool, FileError>, BundleError> {
        let Ok(digest) = section.name.parse() else { return Ok(Err(FileError::Malformed)) };
        if self.files.loader.holds(digest) {
            return Ok(Ok(false));
        }
        let patch = Patch::from_frames(staged.parts.frames(section, None));
        if let Ok(Patch { base: Some(base), .. }) = &patch {
            // `store` reports a base that is still missing.
            let _ = self.wait(self.files.fetch(*base))?;
        }
        Ok(patch.and_then(|patch| self.files.store(digest, patch, publishers)).map(|()| true))
    }

    fn take_records(&self, records: RecordBatch, tally: &mut Tally) -> Result<(), BundleError> {
        let mesh = self.mesh()?;
        let has = |all: &RecordSnapshot, (key, version): &(RecordKey, Version)| {
            all.get(key)
                .into_iter()
                .chain(all.lost(key))
                .any(|known: &Record| known.version == *version)
        };
        let before = mesh.records();
        let new = records.iter().map(|record| (record.key.clone(), record.version));
        let new: Vec<_> = new.filter(|one| !has(&before, one)).collect();
        drop(before);
        let refusals = self.wait(mesh.import_records(records))??;
        let after = mesh.records();
        tally.count(CargoKind::RECORDS, new.iter().filter(|one| has(&after, one)).count() as u64);
        tally.warnings.extend(refusals.iter().take(MAX_LISTED_REFUSALS).map(ToString::to_string));
        let more = refusals.len().saturating_sub(MAX_LISTED_REFUSALS);
        tally.warnings.extend((more > 0).then(|| format!("{more} more records were refused")));
        self.files.refresher.refresh_desired_state(mesh);
        Ok(())
    }

    async fn take_section(
        self: &Arc<Self>,
        cargo: &dyn Cargo,
        turn: &Turn,
        staged: &Staged,
        section: &Section,
        key: Option<BundleKey>,
    ) -> Result<Taken, CallError> {
        cargo.check_signer(turn, section, staged.index.signer()).await?;

        let node = cargo.destination(turn, section).await?.unwrap_or(self.state.id());
        let (stored, (sender, mut receiver)) =
            (staged.parts.frames(section, key), mpsc::channel(2));
        tokio::task::spawn_blocking(move || {
            let mut frames =
                stored.map(|frame| frame.map(|bytes| Frame { items: 0, bytes }).map_err(internal));
            frames.try_for_each(|frame| sender.blocking_send(frame).map_err(drop))
        });
        let frames = stream::poll_fn(move |cx| receiver.poll_recv(cx)).boxed();
        let request = Request::Take(turn.route.peer().clone(), turn.known.clone(), section.clone());
        self.ask(node, request, frames).await
    }

    /// Passes the new inventory to the sources of `cargo`. One that misses it gets it with the next bundle.
    async fn confirm(self: &Arc<Self>, cargo: &dyn Cargo, turn: &Turn) {
        let sources = cargo.sources(turn).await.unwrap_or_default();
        let view = self.state.view().unwrap_or_default();
        let is_up = |node: &NodeId| {
            view.node(*node).is_some_and(|node| node.is_self || node.is_reachable())
        };
        let nodes: BTreeSet<_> = sources.iter().map(|source| source.node).filter(is_up).collect();

        let tell = async |node: NodeId| {
            let request =
                Request::Confirm(turn.route.peer().clone(), turn.known.clone(), cargo.kind());
            if let Err(error) = self.ask::<()>(node, request, no_frames()).await {
                tracing::warn!(%node, why = error.message, "failed to pass on the inventory of a bundle");
            }
        };
        join_all(nodes.into_iter().map(tell)).await;
    }
}

impl Tally {
    fn count(&mut self, kind: CargoKind, items: u64) {
        let count = self.items.entry(kind).or_default();
        *count = count.saturating_add(items);
    }

    fn into_report(self, staged: &Staged, arrival: Arrival) -> TakeReport {
        TakeReport {
            from: staged.index.from.clone(),
            packed: staged.index.packed.0,
            arrival: arrival_of(arrival),
            contents: CargoCount::sum(self.items),
            failures: self.failures,
            warnings: self.warnings,
        }
    }
}

fn arrival_of(arrival: Arrival) -> BundleArrival {
    match arrival {
        Arrival::New => BundleArrival::New,
        Arrival::Repeated => BundleArrival::Repeated,
        Arrival::Outdated { last } => BundleArrival::Outdated { last: last.0 },
    }
}
