//! One end of a real QUIC connection: its streams, and the admission before them.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::{Duration, Instant};

use quinn_proto::{
    Connection, ConnectionEvent, ConnectionHandle, Dir, Endpoint, Event, StreamEvent, StreamId,
    VarInt,
};
use rustls::pki_types::CertificateDer;
use wattle_contracts::id::NodeId;
use wattle_mesh_core::redial::DialTarget;
use wattle_mesh_core::time::Time;

use super::credentials::bearer;
use super::frame::Frame;

/// Maximum number of bytes queued on a stalled connection.
const MAX_WAITING: usize = 8 * 1024 * 1024;

/// One of the two streams on which an end sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    Control,
    Calls,
}

/// An event at one end of a connection.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum News {
    /// Both ends have presented their certificates.
    Up,
    /// A frame has arrived, in the order of its stream.
    Came(Frame),
    /// The connection has closed. `was_up` tells whether it had been established.
    Lost { was_up: bool },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Handshake,
    Admission,
    Up,
    Over,
}

/// One end of a connection.
pub(super) struct End {
    handle: ConnectionHandle,
    connection: Connection,
    /// The other node, by number and by id.
    pub(super) peer: (usize, NodeId),
    /// The dialled target, at the dialler's end.
    pub(super) target: Option<DialTarget>,
    stage: Stage,
    /// By lane.
    out: [Outgoing; 2],
    came: BTreeMap<StreamId, VecDeque<u8>>,
    /// The frames that arrived before the admission ended.
    early: Vec<Frame>,
    /// The time of its scheduled wake-up.
    pub(super) armed: Option<Time>,
}

#[derive(Debug, Default)]
struct Outgoing {
    stream: Option<StreamId>,
    bytes: VecDeque<u8>,
}

impl fmt::Debug for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("End").field("stage", &self.stage).finish_non_exhaustive()
    }
}

impl End {
    pub(super) fn new(
        (handle, connection): (ConnectionHandle, Connection),
        peer: (usize, NodeId),
        target: Option<DialTarget>,
    ) -> Self {
        Self {
            handle,
            connection,
            peer,
            target,
            stage: Stage::Handshake,
            out: Default::default(),
            came: BTreeMap::new(),
            early: Vec::new(),
            armed: None,
        }
    }

    pub(super) fn handle(&self) -> ConnectionHandle {
        self.handle
    }

    pub(super) fn round_trip(&self) -> Duration {
        self.connection.rtt()
    }

    pub(super) fn is_up(&self) -> bool {
        self.stage == Stage::Up
    }

    /// Whether the QUIC handshake, which precedes the admission, is still in progress.
    pub(super) fn is_shaking_hands(&self) -> bool {
        self.stage == Stage::Handshake
    }

    pub(super) fn is_at_the_door(&self) -> bool {
        self.stage == Stage::Admission
    }

    /// Whether the connection is closed and fully drained.
    pub(super) fn is_drained(&self) -> bool {
        self.connection.is_drained()
    }

    pub(super) fn wakes(&mut self) -> Option<Instant> {
        self.connection.poll_timeout()
    }

    /// Handles an event from a received datagram.
    pub(super) fn take(&mut self, event: ConnectionEvent) {
        self.connection.handle_event(event);
    }

    /// Queues a frame, or drops it if the queue is full.
    pub(super) fn say(&mut self, lane: Lane, frame: &Frame) {
        let [control, calls] = &mut self.out;
        let out = match lane {
            Lane::Control => control,
            Lane::Calls => calls,
        };
        if self.stage != Stage::Over && out.bytes.len() < MAX_WAITING {
            frame.write(&mut out.bytes);
        }
    }

    /// Closes the connection, and notifies the other end.
    pub(super) fn close(&mut self, now: Instant) {
        self.stage = Stage::Over;
        self.connection.close(now, VarInt::from_u32(0), Default::default());
    }

    /// Drives the connection until it can make no more progress.
    pub(super) fn pump(
        &mut self,
        now: Instant,
        endpoint: &mut Endpoint,
        news: &mut Vec<News>,
        sent: &mut Vec<Vec<u8>>,
    ) {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            if self.connection.poll_timeout().is_some_and(|at| at <= now) {
                self.connection.handle_timeout(now);
            }
            while let Some(event) = self.connection.poll() {
                is_busy = true;
                self.on_event(event, now, news);
            }
            self.flush();
            let mut datagram = Vec::new();
            while let Some(transmit) = self.connection.poll_transmit(now, 1, &mut datagram) {
                is_busy = true;
                datagram.truncate(transmit.size);
                sent.push(std::mem::take(&mut datagram));
            }
            while let Some(event) = self.connection.poll_endpoint_events() {
                is_busy = true;
                if let Some(event) = endpoint.handle_event(self.handle, event) {
                    self.connection.handle_event(event);
                }
            }
        }
    }

    fn on_event(&mut self, event: Event, now: Instant, news: &mut Vec<News>) {
        match event {
            Event::Connected if self.bearer() == Some(self.peer.1) => {
                self.stage = Stage::Admission;
                if self.target.is_some() {
                    self.say(Lane::Control, &Frame::MeshIdProof);
                }
            }
            Event::Connected => self.give_up(now, news),
            Event::ConnectionLost { .. } if self.stage != Stage::Over => {
                let was_up = self.is_up();
                self.stage = Stage::Over;
                news.push(News::Lost { was_up });
            }
            Event::Stream(StreamEvent::Opened { dir }) => self.accept(dir, now, news),
            Event::Stream(StreamEvent::Readable { id }) => self.read(id, now, news),
            _ => {}
        }
    }

    fn give_up(&mut self, now: Instant, news: &mut Vec<News>) {
        news.push(News::Lost { was_up: self.is_up() });
        self.close(now);
    }

    /// The node whose certificate the other end has shown.
    fn bearer(&self) -> Option<NodeId> {
        let identity = self.connection.crypto_session().peer_identity()?;
        let chain = identity.downcast::<Vec<CertificateDer<'static>>>().ok()?;
        bearer(chain.first()?)
    }

    fn accept(&mut self, dir: Dir, now: Instant, news: &mut Vec<News>) {
        while let Some(id) = self.connection.streams().accept(dir) {
            self.read(id, now, news);
        }
    }

    fn read(&mut self, id: StreamId, now: Instant, news: &mut Vec<News>) {
        let came = self.came.entry(id).or_default();
        if let Ok(mut chunks) = self.connection.recv_stream(id).read(true) {
            while let Ok(Some(chunk)) = chunks.next(usize::MAX) {
                came.extend(chunk.bytes.iter());
            }
            // Any resulting frames are sent with the next transmit.
            let _ = chunks.finalize();
        }
        loop {
            match self.came.get_mut(&id).map(Frame::take) {
                Some(Ok(Some(frame))) => self.on_frame(frame, news),
                Some(Err(_)) => return self.give_up(now, news),
                _ => return,
            }
        }
    }

    /// Runs the admission as in `mesh::core::admission`: both ends prove the mesh id, then present their
    /// certificates. The dialler goes first each time, and confirms the end.
    fn on_frame(&mut self, frame: Frame, news: &mut Vec<News>) {
        let is_dialler = self.target.is_some();
        match (self.stage, frame) {
            (Stage::Up, frame) => news.push(News::Came(frame)),
            (Stage::Admission, Frame::MeshIdProof) if is_dialler => {
                self.say(Lane::Control, &Frame::Hello)
            }
            (Stage::Admission, Frame::MeshIdProof) => self.say(Lane::Control, &Frame::MeshIdProof),
            (Stage::Admission, Frame::Hello) if is_dialler => {
                self.say(Lane::Control, &Frame::Admitted);
                self.opens(news);
            }
            (Stage::Admission, Frame::Hello) => self.say(Lane::Control, &Frame::Hello),
            (Stage::Admission, Frame::Admitted) if is_dialler => {}
            (Stage::Admission, Frame::Admitted) => self.opens(news),
            (Stage::Admission, frame) => self.early.push(frame),
            (Stage::Handshake | Stage::Over, _) => {}
        }
    }

    fn opens(&mut self, news: &mut Vec<News>) {
        self.stage = Stage::Up;
        news.push(News::Up);
        news.extend(std::mem::take(&mut self.early).into_iter().map(News::Came));
    }

    /// Writes as much as QUIC currently accepts.
    fn flush(&mut self) {
        for out in &mut self.out {
            while !out.bytes.is_empty() {
                if out.stream.is_none() {
                    out.stream = self.connection.streams().open(Dir::Bi);
                }
                let Some(id) = out.stream else { break };
                let (first, _) = out.bytes.as_slices();
                match self.connection.send_stream(id).write(first) {
                    Ok(written) => drop(out.bytes.drain(..written)),
                    Err(_) => break,
                }
            }
        }
    }
}
