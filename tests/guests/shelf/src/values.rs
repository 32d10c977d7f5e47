//! Incoming and outgoing objects, held entirely in memory.

use std::cell::RefCell;

use crate::bindings::exports::wasi::blobstore::types::{
    Guest, GuestIncomingValue, GuestOutgoingValue, IncomingValue, OutgoingValue,
};
use crate::bindings::exports::wasi::io::streams::{InputStream, OutputStream};
use crate::streams::{Reader, Writer};
use crate::{Board, Shelf};

impl Guest for Shelf {
    type OutgoingValue = Outgoing;
    type IncomingValue = Incoming;
}

#[derive(Default)]
pub(crate) struct Outgoing {
    /// The bucket and key that the value is written to when it is finished.
    pub(crate) place: RefCell<Option<(Board, String)>>,
    written: Writer,
}

impl GuestOutgoingValue for Outgoing {
    fn new_outgoing_value() -> OutgoingValue {
        OutgoingValue::new(Self::default())
    }

    fn outgoing_value_write_body(&self) -> Result<OutputStream, ()> {
        Ok(OutputStream::new(self.written.clone()))
    }

    fn finish(this: OutgoingValue) -> Result<(), String> {
        let Self { place, written } = this.into_inner();
        let (board, name) = place.into_inner().ok_or("this value goes to no object")?;
        board.put(&name, &written.0.take())
    }
}

pub(crate) struct Incoming(pub(crate) Vec<u8>);

impl GuestIncomingValue for Incoming {
    fn incoming_value_consume_sync(this: IncomingValue) -> Result<Vec<u8>, String> {
        Ok(this.into_inner::<Self>().0)
    }

    fn incoming_value_consume_async(this: IncomingValue) -> Result<InputStream, String> {
        Ok(InputStream::new(Reader(RefCell::new(this.into_inner::<Self>().0.into()))))
    }

    fn size(&self) -> u64 {
        self.0.len() as u64
    }
}
