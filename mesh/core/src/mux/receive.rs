//! Handles the frames from the peer.

use wattle_contracts::call::{CallError, CallHeader, ErrorKind};
use wattle_contracts::id::NodeId;
use wattle_contracts::wire::reasons::Reason;
use wattle_contracts::wire::{Frame, FrameHead, Side};

use bytes::Bytes;

use super::body::{Arrived, Inflow, Outflow};
use super::{Event, Incoming, Mux, Violation};
use crate::routing::relay::RelayRefusal;

/// Limit on a peer's unread responses, as a multiple of [`super::Limits::calls`]. A peer that keeps
/// calling beyond it is not reading at all.
const UNREAD_ANSWERS: usize = 4;

impl<O, I> Mux<O, I> {
    /// Handles a frame. `accept` creates the driver's handle for a call of the peer, and is called
    /// only if the call is accepted.
    pub fn receive(
        &mut self,
        frame: Frame,
        accept: impl FnOnce(u64, &CallHeader) -> I,
    ) -> Result<Event<'_, O, I>, Violation> {
        let Frame { head, payload } = frame;
        match head {
            FrameHead::Call { call, header, streams } => {
                self.called(call, header, payload, streams, accept)
            }
            FrameHead::Reply { call, streams } => self.replied(call, payload, streams),
            FrameHead::Data { call, from: Side::Callee, last } => {
                self.reply_data(call, payload, last)
            }
            FrameHead::Data { call, from: Side::Caller, last } => {
                self.request_data(call, payload, last)
            }
            FrameHead::Error { call, .. }
            | FrameHead::Credit { call, .. }
            | FrameHead::Cancel { call }
            | FrameHead::StopData { call, .. }
                if !payload.is_empty() =>
            {
                violation(call, "an unexpected payload")
            }
            FrameHead::Error { call, error } => match self.outgoing.remove(&call) {
                Some(entry) => Ok(Event::Failed { call, handle: entry.handle, error }),
                None => self.late_for_caller(call),
            },
            FrameHead::Credit { call, from, bytes } => self.credited(call, from, bytes),
            FrameHead::Cancel { call } => match self.incoming.remove(&call) {
                Some(entry) => Ok(Event::Cancelled { call, handle: entry.handle }),
                None => self.late_for_callee(call),
            },
            FrameHead::StopData { call, from: Side::Callee } => self.request_unwanted(call),
            FrameHead::StopData { call, from: Side::Caller } => self.reply_unwanted(call),
            FrameHead::Drain => {
                self.peer_drains = true;
                if let Some(last) = payload.first_chunk() {
                    self.last_runnable = u64::from_le_bytes(*last);
                }
                Ok(Event::Draining)
            }
        }
    }

    fn called(
        &mut self,
        call: u64,
        header: Box<CallHeader>,
        payload: Bytes,
        streams: bool,
        accept: impl FnOnce(u64, &CallHeader) -> I,
    ) -> Result<Event<'_, O, I>, Violation> {
        if call <= self.seen {
            return violation(call, "a number that was used before");
        }
        self.seen = call;
        let answers = self.queue.ends();
        if answers > UNREAD_ANSWERS * self.limits.calls {
            return violation(call, "calls from a peer that does not read its responses");
        }
        if let Some(me) = self.sealed_by {
            let error = refusal_after_seal(me, &header);
            self.queue.push(Frame::bare(FrameHead::Error { call, error }));
            return Ok(Event::Nothing);
        }
        // Queued responses count, or a peer that calls and never reads would fill this node's
        // memory.
        if self.incoming.len() + answers >= self.limits.calls || !self.heads_have_room() {
            let text = "too many calls from that node are under way; the call was not begun";
            let error = CallError::new(ErrorKind::Overloaded, text);
            self.queue.push(Frame::bare(FrameHead::Error { call, error }));
            self.counters.refused += 1;
            return Ok(Event::Nothing);
        }
        let request = if streams { Inflow::open() } else { Inflow::none() };
        let handle = accept(call, &header);
        self.incoming.insert(call, Incoming { handle, request, reply: Outflow::none() });
        self.counters.accepted += 1;
        Ok(Event::Call { call, header, payload, streams })
    }

    fn replied(
        &mut self,
        call: u64,
        payload: Bytes,
        streams: bool,
    ) -> Result<Event<'_, O, I>, Violation> {
        let Some(entry) = self.outgoing.get_mut(&call) else {
            return self.late_for_caller(call);
        };
        match entry.reply.begin() {
            Err(why) => violation(call, why),
            Ok(true) if streams => {
                self.with_outgoing(call, |handle| Event::ReplyStarts { call, handle, payload })
            }
            Ok(_) => self.over(call, |handle| Event::Reply { call, handle, payload }),
        }
    }

    fn reply_data(
        &mut self,
        call: u64,
        payload: Bytes,
        last: bool,
    ) -> Result<Event<'_, O, I>, Violation> {
        let Some(entry) = self.outgoing.get_mut(&call) else {
            return self.late_for_caller(call);
        };
        match entry.reply.arrived(payload.len(), last) {
            Err(why) => violation(call, why),
            Ok(Arrived::Late) => self.late(),
            Ok(Arrived::Wanted) if last => {
                self.over(call, |handle| Event::ReplyEnds { call, handle, payload })
            }
            Ok(Arrived::Wanted) => {
                self.with_outgoing(call, |handle| Event::ReplyData { call, handle, payload })
            }
        }
    }

    fn request_data(
        &mut self,
        call: u64,
        payload: Bytes,
        last: bool,
    ) -> Result<Event<'_, O, I>, Violation> {
        let Some(entry) = self.incoming.get_mut(&call) else {
            return self.late_for_callee(call);
        };
        match entry.request.arrived(payload.len(), last) {
            Err(why) => violation(call, why),
            Ok(Arrived::Late) => self.late(),
            Ok(Arrived::Wanted) => self.with_incoming(call, |handle| Event::RequestData {
                call,
                handle,
                payload,
                last,
            }),
        }
    }

    fn credited(
        &mut self,
        call: u64,
        from: Side,
        bytes: u32,
    ) -> Result<Event<'_, O, I>, Violation> {
        // The caller credits the body of the reply, the callee that of the request.
        let body = match from {
            Side::Callee => self.outgoing.get_mut(&call).map(|entry| &mut entry.request),
            Side::Caller => self.incoming.get_mut(&call).map(|entry| &mut entry.reply),
        };
        match (body.map(|body| body.credit(bytes)), from) {
            (Some(Err(why)), _) => violation(call, why),
            (Some(Ok(false)), _) => self.late(),
            (Some(Ok(true)), Side::Callee) => {
                self.with_outgoing(call, |handle| Event::RequestRoom { call, handle })
            }
            (Some(Ok(true)), Side::Caller) => {
                self.with_incoming(call, |handle| Event::ReplyRoom { call, handle })
            }
            (None, Side::Callee) => self.late_for_caller(call),
            (None, Side::Caller) => self.late_for_callee(call),
        }
    }

    fn request_unwanted(&mut self, call: u64) -> Result<Event<'_, O, I>, Violation> {
        match self.outgoing.get_mut(&call).map(|entry| entry.request.refused()) {
            Some(true) => {
                self.with_outgoing(call, |handle| Event::RequestUnwanted { call, handle })
            }
            Some(false) => self.late(),
            None => self.late_for_caller(call),
        }
    }

    fn reply_unwanted(&mut self, call: u64) -> Result<Event<'_, O, I>, Violation> {
        let Some(entry) = self.incoming.get_mut(&call) else {
            return self.late_for_callee(call);
        };
        let begun = entry.reply.is_open();
        entry.reply.refused();
        match begun.then(|| self.incoming.remove(&call)).flatten() {
            Some(entry) => Ok(Event::Cancelled { call, handle: entry.handle }),
            None => Ok(Event::Nothing),
        }
    }

    fn over<'a>(
        &'a mut self,
        call: u64,
        event: impl FnOnce(O) -> Event<'a, O, I>,
    ) -> Result<Event<'a, O, I>, Violation> {
        Ok(self.outgoing.remove(&call).map_or(Event::Nothing, |entry| event(entry.handle)))
    }

    fn with_outgoing<'a>(
        &'a mut self,
        call: u64,
        event: impl FnOnce(&'a mut O) -> Event<'a, O, I>,
    ) -> Result<Event<'a, O, I>, Violation> {
        let entry = self.outgoing.get_mut(&call);
        Ok(entry.map_or(Event::Nothing, |entry| event(&mut entry.handle)))
    }

    fn with_incoming<'a>(
        &'a mut self,
        call: u64,
        event: impl FnOnce(&'a mut I) -> Event<'a, O, I>,
    ) -> Result<Event<'a, O, I>, Violation> {
        let entry = self.incoming.get_mut(&call);
        Ok(entry.map_or(Event::Nothing, |entry| event(&mut entry.handle)))
    }

    /// Handles a frame for an unknown outgoing call, which has either ended or was never made.
    fn late_for_caller(&mut self, call: u64) -> Result<Event<'_, O, I>, Violation> {
        if call < self.next && call > 0 {
            self.late()
        } else {
            violation(call, "a response to a call that was never made")
        }
    }

    /// Handles a frame for an unknown incoming call, which has either ended or was never made.
    fn late_for_callee(&mut self, call: u64) -> Result<Event<'_, O, I>, Violation> {
        if call <= self.seen && call > 0 {
            self.late()
        } else {
            violation(call, "a frame of a call that was never made")
        }
    }

    fn late(&mut self) -> Result<Event<'_, O, I>, Violation> {
        self.counters.late_frames += 1;
        Ok(Event::Nothing)
    }
}

/// An error that callers since version 0.2 recognize as that of an unprocessed call.
fn refusal_after_seal(me: NodeId, header: &CallHeader) -> CallError {
    match &header.relay {
        Some(relay) if relay.to != me => RelayRefusal::NoWay.error(me, relay.to),
        _ => {
            let reason = Reason::NotRunning { target: &header.route.target, node: me };
            CallError::new(ErrorKind::Unreachable, reason.to_string())
        }
    }
}

fn violation<T>(call: u64, why: &'static str) -> Result<T, Violation> {
    Err(Violation { call, why })
}
