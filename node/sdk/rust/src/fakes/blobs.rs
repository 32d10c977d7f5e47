//! A blob store in memory.

use std::collections::BTreeMap;
use std::io::Cursor;

use super::{Service, reach, with};
use crate::Result;

pub(super) type Objects = BTreeMap<String, Vec<u8>>;

#[derive(Debug, Clone)]
pub(crate) struct Container(String);

impl Container {
    pub(crate) fn open(name: &str) -> Result<Self> {
        reach(Service::Blobs).map(|()| Self(name.into()))
    }

    pub(crate) fn reader(&self, name: &str) -> Result<Option<Cursor<Vec<u8>>>> {
        self.objects(|objects| objects.get(name).cloned().map(Cursor::new))
    }

    pub(crate) fn writer(&self, name: &str) -> Result<Writer> {
        Ok(Writer { container: self.clone(), name: name.into(), body: Vec::new() })
    }

    pub(crate) fn delete(&self, name: &str) -> Result<()> {
        self.objects(|objects| drop(objects.remove(name)))
    }

    pub(crate) fn exists(&self, name: &str) -> Result<bool> {
        self.objects(|objects| objects.contains_key(name))
    }

    pub(crate) fn names(&self) -> Result<Vec<String>> {
        self.objects(|objects| objects.keys().cloned().collect())
    }

    fn objects<T>(&self, work: impl FnOnce(&mut Objects) -> T) -> Result<T> {
        reach(Service::Blobs)?;
        Ok(with(|state| work(state.containers.entry(self.0.clone()).or_default())))
    }
}

#[derive(Debug)]
pub(crate) struct Writer {
    container: Container,
    name: String,
    pub(crate) body: Vec<u8>,
}

impl Writer {
    pub(crate) fn finish(self) -> Result<()> {
        self.container.objects(|objects| drop(objects.insert(self.name, self.body)))
    }
}
