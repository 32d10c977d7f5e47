//! The files of a bundle: frames, their compression and encryption, and the folder on a stick.
//!
//! The node encodes and decodes; the command line, which can reach the stick, copies and verifies. Neither holds more than
//! a frame in memory, and no path comes from a bundle: parts are named by their digests.

mod deframer;
mod event;
mod frame;
mod reader;
mod stick;
#[cfg(test)]
mod tests;
mod writer;

pub use deframer::{Deframer, TooLong, length_prefix};
pub use event::PackEvent;
pub use frame::{BundleKey, Encoding, FrameError, MAX_FRAME, compress, decompress};
pub use reader::{PartReader, Parts, ReadError};
pub use stick::{FoundIndex, Stick, StickError, StickWriter};
pub use writer::BundleWriter;
