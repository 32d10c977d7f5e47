//! A blob store for small objects, in a key-value store: a bucket for each container, and a value for each object.
//!
//! It sees the bytes of objects, as an encrypting store or a mock would, and therefore exports `wasi:io/streams`.

mod bindings {
    wit_bindgen::generate!({ path: "../wit/stores", world: "shelf", generate_all });
}
mod streams;
mod values;

use std::cell::RefCell;
use std::time::UNIX_EPOCH;
use std::vec::IntoIter;

use bindings::exports::wasi::blobstore::blobstore;
use bindings::exports::wasi::blobstore::container::{
    self, Container, GuestContainer, GuestStreamObjectNames, StreamObjectNames,
};
use bindings::exports::wasi::blobstore::types::{
    ContainerMetadata, IncomingValue, ObjectId, ObjectMetadata, OutgoingValueBorrow,
};
use bindings::wasi::keyvalue::store::{self, Bucket};

use values::{Incoming, Outgoing};

/// The bucket that has a key for each container. No container has this name.
const CONTAINERS: &str = ".containers";

struct Shelf;

/// A bucket whose values start with the time of their write, in seconds.
#[derive(Clone)]
struct Board {
    name: String,
}

impl Board {
    fn named(name: &str) -> Self {
        Self { name: name.into() }
    }

    fn existing(name: &str) -> Result<Self, String> {
        match Self::named(CONTAINERS).get(name)? {
            Some(_) => Ok(Self::named(name)),
            None => Err(format!("there is no container `{name}`: create it first")),
        }
    }

    fn with<T>(&self, work: impl FnOnce(Bucket) -> Result<T, store::Error>) -> Result<T, String> {
        store::open(&self.name).and_then(work).map_err(|error| error.to_string())
    }

    fn get(&self, key: &str) -> Result<Option<(u64, Vec<u8>)>, String> {
        let value = self.with(|bucket| bucket.get(key))?;
        let parts = value.as_deref().and_then(<[u8]>::split_first_chunk);
        Ok(parts.map(|(second, data)| (u64::from_be_bytes(*second), data.to_vec())))
    }

    fn object(&self, name: &str) -> Result<(u64, Vec<u8>), String> {
        self.get(name)?
            .ok_or_else(|| format!("the container `{}` has no object `{name}`", self.name))
    }

    fn put(&self, key: &str, data: &[u8]) -> Result<(), String> {
        let second = UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
        self.with(|bucket| bucket.set(key, &[&second.to_be_bytes(), data].concat()))
    }

    fn names(&self) -> Result<Vec<String>, String> {
        let (mut names, mut cursor) = (Vec::new(), None);
        loop {
            let page = self.with(|bucket| bucket.list_keys(cursor))?;
            names.extend(page.keys);
            cursor = page.cursor;
            if cursor.is_none() {
                return Ok(names);
            }
        }
    }
}

impl blobstore::Guest for Shelf {
    fn create_container(name: String) -> Result<Container, String> {
        if !Self::container_exists(name.clone())? {
            Board::named(CONTAINERS).put(&name, &[])?;
        }
        Ok(Container::new(Board { name }))
    }

    fn get_container(name: String) -> Result<Container, String> {
        Board::existing(&name).map(Container::new)
    }

    fn delete_container(name: String) -> Result<(), String> {
        Board::named(&name).clear()?;
        Board::named(CONTAINERS).delete_object(name)
    }

    fn container_exists(name: String) -> Result<bool, String> {
        Board::named(CONTAINERS).has_object(name)
    }

    fn copy_object(from: ObjectId, to: ObjectId) -> Result<(), String> {
        let (_, data) = Board::existing(&from.container)?.object(&from.object)?;
        Board::existing(&to.container)?.put(&to.object, &data)
    }

    fn move_object(from: ObjectId, to: ObjectId) -> Result<(), String> {
        let stays = (&from.container, &from.object) == (&to.container, &to.object);
        Self::copy_object(from.clone(), to)?;
        if stays { Ok(()) } else { Board::named(&from.container).delete_object(from.object) }
    }
}

impl container::Guest for Shelf {
    type Container = Board;
    type StreamObjectNames = Names;
}

impl GuestContainer for Board {
    fn name(&self) -> Result<String, String> {
        Ok(self.name.clone())
    }

    fn info(&self) -> Result<ContainerMetadata, String> {
        let (created_at, _) = Self::named(CONTAINERS).object(&self.name)?;
        Ok(ContainerMetadata { name: self.name.clone(), created_at })
    }

    fn get_data(&self, name: String, start: u64, end: u64) -> Result<IncomingValue, String> {
        let (_, mut data) = self.object(&name)?;
        let size = data.len();
        let first = usize::try_from(start).ok().filter(|first| *first <= size);
        let first =
            first.ok_or(format!("`{name}` has {size} bytes: there are none from {start}"))?;
        data.truncate(usize::try_from(end).unwrap_or(size).saturating_add(1));
        Ok(IncomingValue::new(Incoming(data.split_off(first.min(data.len())))))
    }

    fn write_data(&self, name: String, data: OutgoingValueBorrow<'_>) -> Result<(), String> {
        data.get::<Outgoing>().place.replace(Some((self.clone(), name)));
        Ok(())
    }

    fn list_objects(&self) -> Result<StreamObjectNames, String> {
        Ok(StreamObjectNames::new(Names(self.names()?.into_iter().into())))
    }

    fn delete_object(&self, name: String) -> Result<(), String> {
        self.with(|bucket| bucket.delete(&name))
    }

    fn delete_objects(&self, names: Vec<String>) -> Result<(), String> {
        names.into_iter().try_for_each(|name| self.delete_object(name))
    }

    fn has_object(&self, name: String) -> Result<bool, String> {
        self.with(|bucket| bucket.exists(&name))
    }

    fn object_info(&self, name: String) -> Result<ObjectMetadata, String> {
        let (created_at, data) = self.object(&name)?;
        let (container, size) = (self.name.clone(), data.len() as u64);
        Ok(ObjectMetadata { name, container, created_at, size })
    }

    fn clear(&self) -> Result<(), String> {
        self.delete_objects(self.names()?)
    }
}

struct Names(RefCell<IntoIter<String>>);

impl GuestStreamObjectNames for Names {
    fn read_stream_object_names(&self, count: u64) -> Result<(Vec<String>, bool), String> {
        let mut left = self.0.borrow_mut();
        let some = left.by_ref().take(usize::try_from(count).unwrap_or(usize::MAX)).collect();
        Ok((some, left.as_slice().is_empty()))
    }

    fn skip_stream_object_names(&self, count: u64) -> Result<(u64, bool), String> {
        self.read_stream_object_names(count).map(|(some, is_at_end)| (some.len() as u64, is_at_end))
    }
}

bindings::export!(Shelf with_types_in bindings);
