//! The interface of a kind of cargo: what a node holds of it, what it sends, and how it takes it.
//!
//! The node that reads or writes the stick calls these methods on the nodes that have the data. It encrypts, compresses
//! and verifies the frames, so an implementation knows nothing of files.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{self, BoxFuture};
use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};
use wattle_contracts::bundle::{CargoKind, Holding, Section};
use wattle_contracts::call::CallError;
use wattle_contracts::id::NodeId;
use wattle_mesh_core::bundles::{Route, Senders};

/// The future of a method of [`Cargo`].
pub(crate) type Work<'a, T> = BoxFuture<'a, Result<T, CallError>>;
/// The frames of one section.
pub(crate) type Frames = BoxStream<'static, Result<Frame, CallError>>;

/// One unit of a section: at most [`wattle_node_bundle::MAX_FRAME`] bytes, and best about 1 MiB.
#[derive(Debug, Clone)]
pub(crate) struct Frame {
    /// The number of messages, keys or lines in it. It is 0 in the frames that [`Cargo::take`] gets.
    pub(crate) items: u32,
    pub(crate) bytes: Bytes,
}

/// One turn of an exchange, for one kind of cargo.
#[derive(Debug, Clone)]
pub(crate) struct Turn {
    /// The two ends, by this node's own records.
    pub(crate) route: Route,
    pub(crate) known: Known,
}

/// What the node with the stick knows of both ends.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Known {
    /// The positions of the other end, by its last inventory.
    pub(crate) theirs: Vec<Holding>,
    /// The positions of this end. Those of nodes that are away are the last known ones.
    pub(crate) ours: Vec<Holding>,
    /// The nodes of the other end.
    pub(crate) recipients: BTreeSet<NodeId>,
    /// Those of them that did not respond for its last inventory.
    pub(crate) away: Vec<NodeId>,
    /// If no answer can come back: the age up to which everything is sent again. Zero while such a bundle is taken.
    pub(crate) one_way: Option<Duration>,
}

/// A section to be packed, and the node that has its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) node: NodeId,
    pub(crate) name: String,
}

/// The result of taking a section.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Taken {
    /// The number of items that were new.
    pub(crate) items: u64,
    /// The items that were not stored, with the reasons. They come again.
    pub(crate) failures: Vec<String>,
    /// What the operator should know, such as a gap in a log.
    pub(crate) warnings: Vec<String>,
}

/// A kind of data that bundles carry.
pub(crate) trait Cargo: Send + Sync {
    fn kind(&self) -> CargoKind;

    /// The nodes that may supply it. A section from another node does not reach [`Self::take`].
    fn senders(&self) -> Senders;

    /// Whether the first frames of the section `name` are useful without the others, so that a size limit may cut it.
    fn is_divisible(&self, name: &str) -> bool;

    /// This node's names and positions for the inventory. Runs on every node of this end's cell, and reports only what is
    /// on disk.
    fn holdings<'a>(&'a self, route: &'a Route) -> Work<'a, Vec<(String, Vec<u8>)>>;

    /// The sections to pack, most important first. Runs on the node with the stick. An unreachable source is reported.
    fn sources<'a>(&'a self, turn: &'a Turn) -> Work<'a, Vec<Source>>;

    /// What the operator should know before the bundle leaves. Runs on the node with the stick.
    fn warnings(&self, _: &Turn) -> Vec<String> {
        Vec::new()
    }

    /// The frames that the other end lacks; none if it lacks nothing. Runs on the source's node. Nothing may count as
    /// delivered because of this.
    fn pack<'a>(&'a self, turn: &'a Turn, name: &'a str) -> Work<'a, Frames>;

    /// Checks that the bundle's `signer`, who could have forged any section, may send this one. Runs on the node with the stick.
    fn check_signer<'a>(
        &'a self,
        turn: &'a Turn,
        section: &'a Section,
        signer: NodeId,
    ) -> Work<'a, ()>;

    /// The node that takes `section`; `None` for the node with the stick, on which this runs.
    fn destination<'a>(&'a self, _: &'a Turn, _section: &'a Section) -> Work<'a, Option<NodeId>> {
        Box::pin(future::ok(None))
    }

    /// Stores the frames durably. Runs on the destination, after the bundle's records, and again after a crash or for a
    /// repeated bundle, which must change nothing. An error of the kind `NotAllowed` goes to the audit log.
    fn take<'a>(&'a self, turn: &'a Turn, section: &'a Section, frames: Frames) -> Work<'a, Taken>;

    /// Acts on a new inventory of the other end. Runs on each reachable node among the sources.
    fn confirm<'a>(&'a self, _: &'a Turn) -> Work<'a, ()> {
        Box::pin(future::ok(()))
    }
}
