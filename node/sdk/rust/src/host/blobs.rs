//! `wasi:blobstore`.

use std::io::Write;

use super::wasi::blobstore::types::{IncomingValue, InputStream, OutgoingValue, OutputStream};
use super::wasi::blobstore::{blobstore, container};
use crate::{Error, Result};

/// Number of names that one call lists.
const PAGE: u64 = 1000;

#[derive(Debug)]
pub(crate) struct Container(container::Container);

impl Container {
    pub(crate) fn open(name: &str) -> Result<Self> {
        let opened =
            blobstore::get_container(name).or_else(|why| match blobstore::container_exists(name) {
                // Also if it exists by now: a concurrent call has created it.
                Ok(_) => blobstore::create_container(name),
                Err(_) => Err(why),
            });
        opened.map(Self).map_err(Error::other)
    }

    pub(crate) fn reader(&self, name: &str) -> Result<Option<InputStream>> {
        // The contract's errors don't tell a missing object from a failure.
        if !self.exists(name)? {
            return Ok(None);
        }
        let value = self.0.get_data(name, 0, u64::MAX).map_err(Error::other)?;
        IncomingValue::incoming_value_consume_async(value).map(Some).map_err(Error::other)
    }

    pub(crate) fn writer(&self, name: &str) -> Result<Writer> {
        let value = OutgoingValue::new_outgoing_value();
        self.0.write_data(name, &value).map_err(Error::other)?;
        let body = value
            .outgoing_value_write_body()
            .map_err(|()| Error::other("the blob store returned no stream"))?;
        Ok(Writer { body, value })
    }

    pub(crate) fn delete(&self, name: &str) -> Result<()> {
        self.0.delete_object(name).map_err(Error::other)
    }

    pub(crate) fn exists(&self, name: &str) -> Result<bool> {
        self.0.has_object(name).map_err(Error::other)
    }

    pub(crate) fn names(&self) -> Result<Vec<String>> {
        let listing = self.0.list_objects().map_err(Error::other)?;
        let mut names = Vec::new();
        loop {
            let (page, is_last) = listing.read_stream_object_names(PAGE).map_err(Error::other)?;
            names.extend(page);
            if is_last {
                names.sort_unstable();
                return Ok(names);
            }
        }
    }
}

#[derive(Debug)]
pub(crate) struct Writer {
    /// A child of `value`, so it must be dropped first.
    pub(crate) body: OutputStream,
    value: OutgoingValue,
}

impl Writer {
    pub(crate) fn finish(mut self) -> Result<()> {
        Write::flush(&mut self.body)?;
        drop(self.body);
        OutgoingValue::finish(self.value).map_err(Error::other)
    }
}
