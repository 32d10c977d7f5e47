//! Blob stores: objects of any size in containers.

use std::io::{self, Read, Write};

use crate::Result;
use crate::backend::blobs as backend;

/// A collection of objects.
#[derive(Debug)]
pub struct Container(backend::Container);

/// Opens a container, and creates it if it is missing.
pub fn open(name: &str) -> Result<Container> {
    backend::Container::open(name).map(Container)
}

impl Container {
    /// Reads a whole object into memory.
    pub fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let Some(mut reader) = self.reader(name)? else { return Ok(None) };
        let mut data = Vec::new();
        reader.read_to_end(&mut data)?;
        Ok(Some(data))
    }

    /// Creates or replaces an object atomically.
    pub fn put(&self, name: &str, data: impl AsRef<[u8]>) -> Result<()> {
        let mut writer = self.writer(name)?;
        writer.write_all(data.as_ref())?;
        writer.finish()
    }

    /// Reads an object as a stream.
    pub fn reader(&self, name: &str) -> Result<Option<impl Read + use<>>> {
        self.0.reader(name)
    }

    /// Writes an object as a stream.
    pub fn writer(&self, name: &str) -> Result<Writer> {
        self.0.writer(name).map(Writer)
    }

    /// Deletes an object, if it exists.
    pub fn delete(&self, name: &str) -> Result<()> {
        self.0.delete(name)
    }

    /// Whether an object exists.
    pub fn exists(&self, name: &str) -> Result<bool> {
        self.0.exists(name)
    }

    /// The names of all objects, sorted.
    pub fn names(&self) -> Result<Vec<String>> {
        self.0.names()
    }
}

/// An object that is being written. Dropping it discards the data.
#[derive(Debug)]
#[must_use = "nothing is stored before `finish`"]
pub struct Writer(backend::Writer);

impl Writer {
    /// Stores the object.
    pub fn finish(self) -> Result<()> {
        self.0.finish()
    }
}

impl Write for Writer {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        Write::write(&mut self.0.body, data)
    }

    fn flush(&mut self) -> io::Result<()> {
        Write::flush(&mut self.0.body)
    }
}
