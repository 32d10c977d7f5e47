//! The requests and traits of a `wasi:blobstore` provider.
//!
//! The node checks that a container exists before it accesses its objects. It implements clearing
//! and copying with these requests.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use crate::Error;
use crate::protocol::{self, Answer};
use crate::serve::{ContractHandler, HandlerOutput, unknown};

/// A request for a container. The node assigns upload numbers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the fields are the arguments of the methods of `Containers`")]
pub enum Request {
    /// [`Containers::create`].
    CreateContainer { container: String },
    /// [`Containers::created`], answered with `created`.
    ContainerInfo { container: String },
    /// [`Containers::remove`].
    DeleteContainer { container: String },
    /// [`Containers::list`], answered with `keys` and `next`.
    ListObjects { container: String, from: Option<String> },
    /// [`Containers::info`], answered with `object`.
    ObjectInfo { container: String, object: String },
    /// [`Containers::read`], answered with the bytes as data.
    Read { container: String, object: String, version: String, start: u64, length: u64 },
    /// [`Containers::delete`], for each of them.
    DeleteObjects { container: String, objects: Vec<String> },
    /// [`Containers::upload`].
    BeginUpload { container: String, object: String, upload: u64 },
    /// [`Upload::append`], with the bytes as data.
    Append { upload: u64 },
    /// [`Upload::finish`].
    FinishUpload { upload: u64 },
    /// Cancels an upload. An unknown number is not an error.
    CancelUpload { upload: u64 },
}

/// The metadata of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    /// The size, in bytes.
    pub size: u64,
    /// The time of writing, in seconds since the Unix epoch.
    pub created: u64,
    /// Changes whenever the object is replaced, as an ETag does: a reader never gets parts of two objects.
    pub version: String,
}

/// Containers of objects. Methods are called from several threads. An error is a message for the calling component.
pub trait Containers: Send + Sync {
    /// The type of an upload in progress.
    type Upload: Upload;

    /// Creates a container, unless it exists.
    fn create(&self, container: &str) -> Result<(), String>;

    /// Returns a container's creation time in seconds since the Unix epoch (0 if unknown), or
    /// `None` if it does not exist.
    fn created(&self, container: &str) -> Result<Option<u64>, String>;

    /// Deletes a container and its objects. A missing container is not an error.
    fn remove(&self, container: &str) -> Result<(), String>;

    /// Returns at most 1,000 object names, from the start or from the cursor `from`, and the cursor of the next page.
    fn list(
        &self,
        container: &str,
        from: Option<&str>,
    ) -> Result<(Vec<String>, Option<String>), String>;

    /// Returns an object's metadata, or `None` if it does not exist.
    fn info(&self, container: &str, object: &str) -> Result<Option<Object>, String>;

    /// Reads `length` bytes from `start`, a range within the object. Fails if the object no longer has this version.
    fn read(
        &self,
        container: &str,
        object: &str,
        version: &str,
        start: u64,
        length: u64,
    ) -> Result<Vec<u8>, String>;

    /// Deletes an object. A missing object is not an error.
    fn delete(&self, container: &str, object: &str) -> Result<(), String>;

    /// Starts writing an object. Readers don't see it until the upload is finished.
    fn upload(&self, container: &str, object: &str) -> Result<Self::Upload, String>;

    /// Checks the provider's health; an error is shown to operators. Called every few seconds, and
    /// must return at once.
    fn health(&self) -> Result<(), String> {
        Ok(())
    }
}

/// An upload in progress. Dropping it cancels the upload and changes nothing.
pub trait Upload: Send {
    /// Appends bytes to the object.
    fn append(&mut self, bytes: &[u8]) -> Result<(), String>;

    /// Completes the upload and makes the object visible.
    fn finish(self) -> Result<(), String>;
}

/// Containers with their uploads in progress.
pub(crate) struct Served<C: Containers> {
    containers: C,
    uploads: Mutex<HashMap<u64, C::Upload>>,
}

impl<C: Containers> Served<C> {
    pub(crate) fn new(containers: C) -> Self {
        Self { containers, uploads: Mutex::default() }
    }

    fn uploads(&self) -> MutexGuard<'_, HashMap<u64, C::Upload>> {
        self.uploads.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, number: u64) -> Result<C::Upload, String> {
        self.uploads().remove(&number).ok_or_else(|| "the upload has ended".into())
    }
}

impl<C: Containers> ContractHandler for Served<C> {
    fn perform(&self, request: protocol::Request, data: &[u8]) -> Result<HandlerOutput, Error> {
        let protocol::Request::Blobs(request) = request else { return Err(unknown()) };
        let (containers, mut answer, mut values) =
            (&self.containers, Answer::default(), Vec::new());
        match request {
            Request::CreateContainer { container } => containers.create(&container)?,
            Request::ContainerInfo { container } => {
                answer.created = containers.created(&container)?
            }
            Request::DeleteContainer { container } => containers.remove(&container)?,
            Request::ListObjects { container, from } => {
                let (names, next) = containers.list(&container, from.as_deref())?;
                (answer.keys, answer.next) = (Some(names), next);
            }
            Request::ObjectInfo { container, object } => {
                answer.object = containers.info(&container, &object)?;
            }
            Request::Read { container, object, version, start, length } => {
                values.push(Some(containers.read(&container, &object, &version, start, length)?));
            }
            Request::DeleteObjects { container, objects } => {
                objects.iter().try_for_each(|object| containers.delete(&container, object))?;
            }
            Request::BeginUpload { container, object, upload } => {
                let begun = containers.upload(&container, &object)?;
                self.uploads().insert(upload, begun);
            }
            Request::Append { upload: number } => {
                let mut upload = self.take(number)?;
                upload.append(data)?;
                self.uploads().insert(number, upload);
            }
            Request::FinishUpload { upload } => self.take(upload)?.finish()?,
            Request::CancelUpload { upload } => drop(self.take(upload)),
        }
        Ok((answer, values))
    }

    fn health(&self) -> Result<(), String> {
        self.containers.health()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::tests::ask;

    /// A store with one object under any name. As an upload, it buffers the object's next contents.
    struct One<'a>(&'a Mutex<Vec<u8>>, Vec<u8>);

    impl Containers for One<'_> {
        type Upload = Self;

        fn create(&self, _: &str) -> Result<(), String> {
            Ok(())
        }

        fn created(&self, _: &str) -> Result<Option<u64>, String> {
            Ok(Some(7))
        }

        fn remove(&self, container: &str) -> Result<(), String> {
            self.delete(container, "one")
        }

        fn list(&self, _: &str, _: Option<&str>) -> Result<(Vec<String>, Option<String>), String> {
            Ok((vec!["one".into()], None))
        }

        fn info(&self, _: &str, _: &str) -> Result<Option<Object>, String> {
            let size = self.0.lock().unwrap().len() as u64;
            Ok((size > 0).then(|| Object { size, created: 8, version: "v".into() }))
        }

        fn read(
            &self,
            _: &str,
            _: &str,
            _: &str,
            start: u64,
            length: u64,
        ) -> Result<Vec<u8>, String> {
            Ok(self.0.lock().unwrap()[start as usize..][..length as usize].to_vec())
        }

        fn delete(&self, _: &str, _: &str) -> Result<(), String> {
            self.0.lock().unwrap().clear();
            Ok(())
        }

        fn upload(&self, _: &str, _: &str) -> Result<Self, String> {
            Ok(One(self.0, Vec::new()))
        }
    }

    impl Upload for One<'_> {
        fn append(&mut self, bytes: &[u8]) -> Result<(), String> {
            self.1.extend(bytes);
            Ok(())
        }

        fn finish(self) -> Result<(), String> {
            *self.0.lock().unwrap() = self.1;
            Ok(())
        }
    }

    #[test]
    fn an_object_is_written_in_parts_or_not_at_all() {
        let bytes = Mutex::default();
        let served = Served::new(One(&bytes, Vec::new()));
        let ask = |what: &str, more: &str, data: &[u8]| {
            ask(
                &served,
                &format!(r#""do":"{what}","container":"c","object":"one","upload":1{more}"#),
                data,
            )
        };
        for (parts, end) in [(["ab", "cd"], "finish-upload"), (["x", "y"], "cancel-upload")] {
            ask("begin-upload", "", b"");
            parts.iter().for_each(|part| drop(ask("append", "", part.as_bytes())));
            assert_eq!(ask(end, "", b"").0, r#"{"id":1}"#);
        }
        assert!(ask("append", "", b"z").0.contains("has ended"));
        assert_eq!(ask("read", r#","version":"v","start":1,"length":2"#, b"").1, b"bc");
        assert!(ask("object-info", "", b"").0.contains(r#""size":4"#));
        assert_eq!(ask("container-info", "", b"").0, r#"{"id":1,"created":7}"#);
        assert_eq!(ask("list-objects", "", b"").0, r#"{"id":1,"keys":["one"]}"#);
        ask("delete-objects", r#","objects":["one"]"#, b"");
        assert_eq!(ask("object-info", "", b"").0, r#"{"id":1}"#);
    }
}
