//! Packs a bundle: the inventory, and then what the other end lacks, the most important first. Runs on a blocking thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use tokio::sync::mpsc::Sender;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::bundle::{CargoKind, Index, RecordBatch, Tag};
use wattle_contracts::id::{CellName, Digest, NodeId};
use wattle_contracts::secret::seal_bundle_key;
use wattle_contracts::wire;
use wattle_mesh_core::bundles::{Exchange, Lacking, Route, files_of, record_tags};
use wattle_mesh_net::{RecordSnapshot, WallClock};
use wattle_node_api::{CargoCount, PackReport, PackRequest};
use wattle_node_bundle::{BundleKey, BundleWriter, Encoding, PackEvent};
use wattle_node_local::timestamp::rfc3339;

use super::cargo::{Cargo, Source, Turn};
use super::files::FileError;
use super::protocol::{Request, internal, no_frames};
use super::share::Share;
use super::{BundleError, Bundles, clear};

/// Maximum wait for the next frame of a source, and for the command to accept one.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Size at which a frame of records is full, in bytes.
const RECORD_FRAME_BYTES: usize = 1 << 20;
/// Upper bound of the entry of the records' section in the index, in bytes.
const RECORD_SECTION_BYTES: usize = 128;
/// Maximum number and length in bytes of the omissions that an index lists.
const MAX_OMISSIONS: usize = 8;
const MAX_OMISSION_BYTES: usize = 160;
/// Maximum length of the reason why the answered bundle was not taken, in bytes.
const MAX_REFUSAL_BYTES: usize = 400;

/// A bundle in progress.
struct Packer<'a> {
    bundles: &'a Arc<Bundles>,
    route: Route,
    exchange: Exchange,
    writer: BundleWriter,
    out: &'a Sender<PackEvent>,
    /// The files that were tried, each with whether it is in the bundle.
    files: BTreeMap<Digest, bool>,
    /// The shares of the other shops, by their bound sites.
    shares: BTreeMap<Option<CellName>, Share>,
    report: PackReport,
}

impl Bundles {
    /// Packs a bundle, and sends its parts and its index to `out`. `is_by_admin` tells whether an admin's key has asked.
    pub(crate) fn pack(
        self: &Arc<Self>,
        request: &PackRequest,
        is_by_admin: bool,
        out: &Sender<PackEvent>,
    ) -> Result<PackReport, BundleError> {
        let _busy = self.begin_work()?;
        // A full disk must not keep this side from sending what it has.
        let mut troubles = Vec::new();
        match self.finish_committed() {
            Err(why @ (BundleError::Disk(_) | BundleError::Records(_))) => {
                troubles
                    .push(format!("an interrupted bundle is still not taken completely: {why}"));
            }
            finished => finished?,
        }

        let (mesh, now) = (self.mesh()?, WallClock::default().now());
        let (route, to) = (self.route_to(&request.to)?, request.to.clone());
        self.wait(self.until_introduced(route.near()))??;
        let mut exchange = self.wait(self.newest_exchange(&to))?;
        if request.clear {
            let is_permitted = is_by_admin || clear::is_asked_for(request, &route, &exchange);
            if mesh.rights().is_hardened() && !is_permitted {
                let refusal = BundleError::ClearNeedsAdmin;
                self.audit.note(AuditEvent::CallDenied {
                    caller: "operator".into(),
                    from: None,
                    target: "wattle/bundles".into(),
                    why: refusal.to_string(),
                });
                return Err(refusal);
            }
            troubles.push(clear::WARNING.into());
        }

        let packed = exchange.date(&route, now).ok_or(BundleError::ClockUnset(now))?;
        if request.from_nothing {
            exchange.forget_inventory();
        }
        let gathered = self.wait(self.gather(&route, &mut exchange))?;
        let records = mesh.records();
        let mut tags = record_tags(&route, records.iter(), records.all_lost());
        tags.extend(&gathered.files);
        let (sequence, seen, mut inventory) = exchange.pack(now, tags, gathered.away_nodes());
        if request.one_way_seconds.is_none() {
            let checks =
                self.gather_inbox_checks(&route, &exchange, request.max_size, &mut troubles);
            inventory.holdings.extend(self.wait(checks)?);
        }
        if let Err(why) = self.wait(self.share_exchange(&to, &exchange))? {
            troubles.push(format!("the next bundles may be larger than they need to be: {why}"));
        }

        let mut omitted = Vec::new();
        if let Some(why) = &request.not_taken {
            let why = shortened(why, MAX_REFUSAL_BYTES);
            omitted.push(format!(
                "the outcome of the last bundle from {}, which it did not take: {why}",
                self.site_name(&to)
            ));
        }
        if packed != now {
            omitted.push(format!("the time of packing, since its clock says {}", rfc3339(now.0)));
            troubles.push(BundleError::ClockUnset(now).to_string());
        }

        let (key, context) =
            (BundleKey::generate()?, Index::key_context(mesh.mesh_id(), route.near(), &to));
        let recipients = self.recipients(&route, &exchange).into_iter().filter(|_| !request.clear);
        let keys = recipients.map(|node| seal_bundle_key(&context, key.as_bytes(), node));
        let mut index = Index {
            from: route.near().clone(),
            to: to.clone(),
            sequence,
            seen,
            packed,
            certificate: mesh.watch_certificate().borrow().clone(),
            signer_name: mesh.view().node(self.state.id()).and_then(|node| node.name.clone()),
            is_one_way: request.one_way_seconds.is_some(),
            is_clear: request.clear,
            keys: keys.collect::<Result<_, _>>()?,
            sections: Vec::new(),
            omitted,
        };
        let signer = self.keys.first().ok_or(BundleError::NotRunning)?;
        let fixed = index.sign(signer)?.len() + (MAX_OMISSIONS + 1) * (MAX_OMISSION_BYTES + 1);
        let room = request.max_size.unwrap_or(u64::MAX).saturating_sub(fixed as u64);
        let away = gathered.away.iter().map(|(node, why)| {
            format!("the bundle has nothing from the node {}: {why}", self.name_of(*node))
        });
        let (contents, left_out, failures) = Default::default();
        let report = PackReport {
            to: to.clone(),
            bytes: 0,
            contents,
            left_out,
            failures,
            warnings: away.chain(troubles).chain(self.certificate_warnings(&route)).collect(),
        };
        let writer = BundleWriter::new(key, request.part_size.min(Index::MAX_PART), room);
        let mut packer = Packer {
            bundles: self,
            route,
            exchange,
            writer,
            out,
            files: BTreeMap::new(),
            shares: BTreeMap::new(),
            report,
        };

        let encoding = if request.clear { Encoding::Plain } else { Encoding::Compressed };
        if !packer.section(
            CargoKind::INVENTORY,
            String::new(),
            encoding,
            [(1, wire::encode(&inventory)?)],
        )? {
            return Err(BundleError::TooSmall);
        }
        packer.pack_records(&records, encoding)?;
        for cargo in &self.cargo {
            packer.pack_cargo(&**cargo, request, &gathered.away_nodes())?;
        }

        let Packer { writer, mut report, .. } = packer;
        index.sections = writer.finish();
        if index.sections.iter().all(|section| section.first_nonce.is_none()) {
            index.keys.clear();
        }
        let too_large = report.left_out.iter().map(|what| format!("{what} (--max-size)"));
        let omitted = report.failures.iter().cloned().chain(too_large).take(MAX_OMISSIONS);
        index.omitted.extend(omitted.map(|text| shortened(&text, MAX_OMISSION_BYTES).to_owned()));
        let file = index.sign(signer)?;
        report.bytes = index.size() + file.len() as u64;
        report.contents = CargoCount::sum(index.sections.iter().map(|one| (one.kind, one.items)));
        let (digest, bytes) = (Digest::of(&file), report.bytes);
        self.audit.note(AuditEvent::BundlePacked {
            to,
            index: digest,
            bytes,
            clear: request.clear,
        });
        self.send(out, PackEvent::Index(file.into()))?;
        Ok(report)
    }

    fn send(&self, out: &Sender<PackEvent>, event: PackEvent) -> Result<(), BundleError> {
        self.wait(async { out.send_timeout(event, STALL_TIMEOUT).await })?
            .map_err(|_| BundleError::ClientGone)
    }
}

impl Packer<'_> {
    /// Packs the records that the other end lacks, each only together with its files.
    fn pack_records(
        &mut self,
        records: &RecordSnapshot,
        encoding: Encoding,
    ) -> Result<(), BundleError> {
        let lacking = Lacking::list(
            &self.route,
            self.exchange.their_tags(),
            records.iter(),
            records.all_lost(),
        );
        let mut reserved =
            self.writer.reserve(RECORD_SECTION_BYTES).ok_or(BundleError::TooSmall)?;
        let (mut batches, mut filled, mut waiting) =
            (Vec::<(u32, RecordBatch)>::new(), usize::MAX, 0);
        for one in lacking {
            let size = wire::encode(one.record)?.len();
            let room = self.writer.reserve(size);
            let mut is_packed = room.is_some();
            for file in one.files.iter().filter(|_| room.is_some()) {
                is_packed &= self.pack_file(*file, &one.record.key.to_string())?;
            }
            if !is_packed && one.is_essential() {
                return Err(BundleError::TooSmall);
            } else if !is_packed {
                self.writer.release(room.unwrap_or(0));
                waiting += 1;
                continue;
            }
            if filled >= RECORD_FRAME_BYTES {
                batches.push((0, RecordBatch::default()));
                filled = 0;
            }
            let Some((items, batch)) = batches.last_mut() else { continue };
            *items += u32::from(!one.is_repeated);
            if one.is_lost { &mut batch.lost } else { &mut batch.current }.push(one.record.clone());
            (reserved, filled) = (reserved + room.unwrap_or(0), filled + size);
        }
        self.report.left_out.extend((waiting > 0).then(|| CargoKind::RECORDS.count(waiting)));
        self.writer.release(reserved);
        let frame = |(items, batch)| wire::encode(&batch).map(|bytes| (items, bytes));
        let frames = batches.into_iter().map(frame).collect::<Result<Vec<_>, _>>()?;
        if !self.section(CargoKind::RECORDS, String::new(), encoding, frames)? {
            return Err(BundleError::TooSmall);
        }
        // A site may lack the files of a record that it has. The office can get its own from other cells.
        let is_office = !self.route.is_at_site;
        for record in records.iter().filter(|_| is_office) {
            for file in files_of(&self.route, record) {
                if !self.exchange.their_tags().contains(&Tag::of(&file)) {
                    self.pack_file(file, &record.key.to_string())?;
                }
            }
        }
        Ok(())
    }

    /// Packs a file that the record `key` needs, and returns whether it is in the bundle.
    fn pack_file(&mut self, digest: Digest, key: &str) -> Result<bool, BundleError> {
        if let Some(is_packed) = self.files.get(&digest) {
            return Ok(*is_packed);
        }
        let files = &self.bundles.files;
        let frames: Result<_, FileError> = self
            .bundles
            .wait(files.fetch(digest))?
            .and_then(|()| files.compress(digest, self.exchange.their_tags())?.into_frames());
        let is_packed = match frames {
            Ok(frames) => {
                let frames =
                    frames.into_iter().enumerate().map(|(at, frame)| (u32::from(at == 0), frame));
                let fits =
                    self.section(CargoKind::FILE, digest.to_string(), Encoding::Plain, frames)?;
                self.report.left_out.extend((!fits).then(|| format!("a file of {key}")));
                fits
            }
            Err(why) => {
                self.report.failures.push(format!("a file of {key}: {why}"));
                false
            }
        };
        self.files.insert(digest, is_packed);
        Ok(is_packed)
    }

    /// Writes a section of this node, and returns whether all of it fits. If not, nothing of it stays.
    fn section(
        &mut self,
        kind: CargoKind,
        name: String,
        encoding: Encoding,
        frames: impl IntoIterator<Item = (u32, impl AsRef<[u8]>)>,
    ) -> Result<bool, BundleError> {
        self.writer.begin(kind, name, self.bundles.state.id(), encoding);
        for (items, frame) in frames {
            if !self.writer.push(items, frame.as_ref())? {
                self.writer.discard();
                return self.flush().map(|()| false);
            }
            self.flush()?;
        }
        self.writer.end();
        self.flush().map(|()| true)
    }

    /// Packs the sections of one kind of cargo. A source that fails or is `away` does not stop the others.
    fn pack_cargo(
        &mut self,
        cargo: &dyn Cargo,
        request: &PackRequest,
        away: &[NodeId],
    ) -> Result<(), BundleError> {
        let (bundles, kind) = (self.bundles, cargo.kind());
        let one_way = request.one_way_seconds.map(Duration::from_secs);
        let turn = bundles.turn(&self.route, &self.exchange, kind, one_way);
        self.report.warnings.extend(cargo.warnings(&turn));
        let sources = bundles.wait(cargo.sources(&turn))?.unwrap_or_else(|error| {
            self.report.failures.push(format!("{kind}: {}", error.message));
            Vec::new()
        });
        let encoding = if request.clear { Encoding::Plain } else { Encoding::Encrypted };
        for source in sources {
            let what = format!("{kind} {}", source.name);
            let what =
                format!("{} from the node {}", what.trim_end(), bundles.name_of(source.node));
            if !bundles
                .state
                .view()?
                .node(source.node)
                .is_some_and(|node| node.is_self || node.is_reachable())
            {
                let is_reported = away.contains(&source.node);
                self.report.warnings.extend(
                    (!is_reported)
                        .then(|| format!("the bundle has no {what}, which can't be reached")),
                );
                continue;
            }
            let is_divisible = cargo.is_divisible(&source.name);
            self.writer.begin(kind, source.name.clone(), source.node, encoding);
            let is_other_shop = bundles.is_other_shop(source.node);
            let copied = self.with_share_of(source.node, |packer, share| {
                packer.copy_frames(&turn, kind, source, encoding, share)
            });
            if matches!(copied, Ok(true)) || is_divisible {
                self.writer.end();
            } else {
                self.writer.discard();
            }
            self.flush()?;
            match copied {
                Ok(true) => {}
                Ok(false) => self.report.left_out.push(if is_divisible {
                    format!("some {what}")
                } else {
                    what
                }),
                Err(
                    why @ (BundleError::Call(_)
                    | BundleError::Frame(_)
                    | BundleError::SourceStalled
                    | BundleError::ShareUsedUp),
                ) => {
                    // Like one that can't be reached, a shop does not fail the bundle of another.
                    if is_other_shop {
                        self.report.warnings.push(format!("the bundle may lack {what}: {why}"));
                    } else {
                        self.report.failures.push(format!("{what}: {why}"));
                    }
                }
                Err(why) => return Err(why),
            }
        }
        Ok(())
    }

    /// Runs `work` with the rest of the share of the site of `node`.
    fn with_share_of(
        &mut self,
        node: NodeId,
        work: impl FnOnce(&mut Self, &mut Share) -> Result<bool, BundleError>,
    ) -> Result<bool, BundleError> {
        if !self.bundles.is_other_shop(node) {
            let mut share = Share::UNLIMITED;
            return work(self, &mut share);
        }

        let site = self.bundles.mesh()?.rights().site_of(node);
        let mut share = self.shares.remove(&site).unwrap_or(Share::OF_SHOP);
        let result = work(self, &mut share);
        self.shares.insert(site, share);
        result
    }

    /// Copies the frames of `source` into the open section, and returns whether all fit.
    fn copy_frames(
        &mut self,
        turn: &Turn,
        kind: CargoKind,
        source: Source,
        encoding: Encoding,
        share: &mut Share,
    ) -> Result<bool, BundleError> {
        let (bundles, peer) = (self.bundles, self.route.peer().clone());
        let request = Request::Pack(peer.clone(), turn.known.clone(), kind, source.name);

        let call = bundles.call(source.node, request, no_frames());
        let mut frames = bundles.wait(share.wait(call))???;
        while let Some(frame) = bundles.wait(share.wait(frames.try_next()))??? {
            if encoding == Encoding::Encrypted && turn.known.recipients.is_empty() {
                let why = format!(
                    "no node of {} is known to encrypt it for; take a bundle from there first",
                    bundles.site_name(&peer)
                );
                return Err(internal(why).into());
            }
            share.deduct(frame.bytes.len());
            if !self.writer.push(frame.items, &frame.bytes)? {
                return Ok(false);
            }
            self.flush()?;
        }
        Ok(true)
    }

    fn flush(&mut self) -> Result<(), BundleError> {
        self.writer
            .take_events()
            .into_iter()
            .try_for_each(|event| self.bundles.send(self.out, event))
    }
}

/// The start of `text`, of at most `bytes`.
fn shortened(text: &str, bytes: usize) -> &str {
    text.get(..text.floor_char_boundary(bytes)).unwrap_or_default()
}
