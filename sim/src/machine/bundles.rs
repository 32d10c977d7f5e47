//! One node's part in a bundle: its records and its durable messages. Mirrors the daemon's service, and
//! `mesh::net::messages::carried`.

use wattle_contracts::bundle::{CargoKind, Holding};
use wattle_contracts::id::CellName;
use wattle_contracts::trust::{NodeCertificate, UnixMillis};
use wattle_mesh_core::outbox::{Batch, PackRequest, Stream};

use super::{Cx, Effect, Machine, Then};
use crate::bundles::Porter;
use crate::simulated_mesh::disk::Op;

impl Machine {
    /// This node with a stick, unless its disk has failed.
    pub(crate) fn porter<'a>(
        &'a self,
        certificate: &'a NodeCertificate,
        wall: UnixMillis,
    ) -> Option<Porter<'a>> {
        Some(Porter {
            cell: &self.cell,
            key: &self.key,
            certificate,
            records: self.records()?,
            wall,
        })
    }

    /// Its positions in the streams of messages on the route of `site`.
    pub(crate) fn message_holdings(&self, site: &CellName) -> impl Iterator<Item = Holding> {
        let (kind, node) = (CargoKind::MESSAGES, self.me);
        let positions = self.messages.outbox.holdings(site).into_iter();
        positions.map(move |(name, position)| Holding { kind, node, name, position })
    }

    /// Settles the messages that the other end's holdings confirm.
    pub(crate) fn confirm_messages(&mut self, theirs: &[Holding], cx: &mut Cx<'_>) {
        let me = self.me;
        self.with_outbox(cx, |outbox, reach, actions| outbox.confirm(me, theirs, reach, actions));
    }

    /// The frames of the messages that the other end lacks.
    pub(crate) fn pack_messages(
        &mut self,
        site: &CellName,
        theirs: &[Holding],
        cx: &mut Cx<'_>,
    ) -> Vec<Batch> {
        self.confirm_messages(theirs, cx);
        let (key, age, disk, mut frames) = (self.key.clone(), cx.age, cx.disk, Vec::new());
        let request = PackRequest { me: self.me, key: &key, site, theirs, one_way: None };
        self.with_outbox(cx, |outbox, reach, actions| {
            let mut packing = outbox.begin_packing(age, request, reach, actions);
            while let Some(draft) = outbox.next_frame(&mut packing, actions) {
                let bodies = draft.sequences().iter().map(|it| Some(disk.body(*it))).collect();
                frames.push(outbox.finish_frame(&mut packing, draft, bodies, actions));
            }
        });
        frames
    }

    /// Queues the messages of a bundle that came on the route of `site`.
    pub(crate) fn take_messages(&mut self, site: &CellName, frames: &[Batch], cx: &mut Cx<'_>) {
        let is_idle = self.messages.arriving.is_empty();
        self.messages.arriving.extend(frames.iter().map(|frame| (site.clone(), frame.clone())));
        if is_idle {
            self.take_next_frame(cx);
        }
    }

    /// Begins the write of the first frame that is not refused. It stays in the list until that write ends.
    fn take_next_frame(&mut self, cx: &mut Cx<'_>) {
        while let Some((site, frame)) = self.messages.arriving.front().cloned() {
            let (outbox, router) = self.messages.outbox_and_router(self.me, &self.subscriptions);
            let Ok(intake) = outbox.take(cx.age, &site, frame, router) else {
                self.messages.arriving.pop_front();
                continue;
            };
            let mut ops = vec![Op::Stream(intake.row)];
            for (sequence, origin, message) in intake.messages {
                let (subject, through, size) =
                    (message.subject, message.through, message.body.len());
                let (groups, origin) = ([intake.stream.group.clone()].into(), Some(origin));
                ops.push(Op::Keep {
                    sequence,
                    subject,
                    size,
                    taken: cx.age,
                    through,
                    origin,
                    groups,
                });
                ops.push(Op::Body(sequence, message.body.as_ref().into()));
            }
            return cx.out.push(Effect::Write { ops, then: Then::Carried(intake.stream.into()) });
        }
    }

    pub(super) fn frame_written(&mut self, stream: &Stream, is_done: bool, cx: &mut Cx<'_>) {
        self.messages.outbox.taken(stream, is_done);
        self.messages.arriving.pop_front();
        self.take_next_frame(cx);
        self.step_messages(cx);
    }
}
