//! Streams over bytes in memory, which are always ready.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use crate::Shelf;
use crate::bindings::exports::wasi::io::streams::{
    Guest, GuestInputStream, GuestOutputStream, InputStreamBorrow, Pollable, StreamError,
};
use crate::bindings::wasi::clocks::monotonic_clock::subscribe_duration;

/// Maximum size of one write, in bytes.
const ROOM: u64 = 64 * 1024;

impl Guest for Shelf {
    type InputStream = Reader;
    type OutputStream = Writer;
}

pub(crate) struct Reader(pub(crate) RefCell<VecDeque<u8>>);

impl GuestInputStream for Reader {
    fn read(&self, most: u64) -> Result<Vec<u8>, StreamError> {
        let mut left = self.0.borrow_mut();
        let count = left.len().min(usize::try_from(most).unwrap_or(usize::MAX));
        if left.is_empty() { Err(StreamError::Closed) } else { Ok(left.drain(..count).collect()) }
    }

    fn blocking_read(&self, most: u64) -> Result<Vec<u8>, StreamError> {
        self.read(most)
    }

    fn skip(&self, most: u64) -> Result<u64, StreamError> {
        self.read(most).map(|part| part.len() as u64)
    }

    fn blocking_skip(&self, most: u64) -> Result<u64, StreamError> {
        self.skip(most)
    }

    fn subscribe(&self) -> Pollable {
        subscribe_duration(0)
    }
}

#[derive(Clone, Default)]
pub(crate) struct Writer(pub(crate) Rc<RefCell<Vec<u8>>>);

impl GuestOutputStream for Writer {
    fn check_write(&self) -> Result<u64, StreamError> {
        Ok(ROOM)
    }

    fn write(&self, part: Vec<u8>) -> Result<(), StreamError> {
        self.0.borrow_mut().extend(part);
        Ok(())
    }

    fn blocking_write_and_flush(&self, part: Vec<u8>) -> Result<(), StreamError> {
        self.write(part)
    }

    fn flush(&self) -> Result<(), StreamError> {
        Ok(())
    }

    fn blocking_flush(&self) -> Result<(), StreamError> {
        Ok(())
    }

    fn subscribe(&self) -> Pollable {
        subscribe_duration(0)
    }

    fn write_zeroes(&self, count: u64) -> Result<(), StreamError> {
        self.write((0..count).map(|_| 0).collect())
    }

    fn blocking_write_zeroes_and_flush(&self, count: u64) -> Result<(), StreamError> {
        self.write_zeroes(count)
    }

    fn splice(&self, from: InputStreamBorrow<'_>, most: u64) -> Result<u64, StreamError> {
        let part = from.get::<Reader>().read(most)?;
        let count = part.len() as u64;
        self.write(part).map(|()| count)
    }

    fn blocking_splice(&self, from: InputStreamBorrow<'_>, most: u64) -> Result<u64, StreamError> {
        self.splice(from, most)
    }
}
