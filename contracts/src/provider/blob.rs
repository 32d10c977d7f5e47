//! The messages of `wasi:blobstore`, between the node of a component and the one that serves its containers.
//!
//! An object's data is not part of these messages. It is the body of the call that writes it, or of
//! the reply to the call that reads it.

use serde::{Deserialize, Serialize};

use super::RequestError;

/// An operation on a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobRequest {
    /// The container, as the component names it.
    pub container: String,
    /// The operation.
    pub operation: BlobOperation,
}

/// An operation on a container or on one of its objects. The semantics are those of the WIT documentation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobOperation {
    /// `create-container`.
    CreateContainer,
    /// `get-container`.
    GetContainer,
    /// `delete-container`.
    DeleteContainer,
    /// `container-exists`.
    ContainerExists,
    /// `container.info`.
    ContainerInfo,
    /// `container.clear`.
    Clear,
    /// `container.list-objects`, from the start or from the cursor of the previous page.
    ListObjects(Option<String>),
    /// `container.has-object`.
    HasObject(String),
    /// `container.object-info`.
    ObjectInfo(String),
    /// `container.get-data`.
    GetData {
        /// The object.
        object: String,
        /// The first byte.
        start: u64,
        /// The last byte. The object may be shorter.
        end: u64,
    },
    /// `container.write-data`.
    WriteData(String),
    /// `container.delete-object`.
    DeleteObject(String),
    /// `container.delete-objects`, for one batch of the objects.
    DeleteObjects(Vec<String>),
    /// `copy-object`.
    CopyObject {
        /// The object.
        object: String,
        /// The destination of the copy.
        to: ObjectId,
    },
    /// `move-object`.
    MoveObject {
        /// The object.
        object: String,
        /// The destination.
        to: ObjectId,
    },
}

impl BlobOperation {
    /// Whether it may change the store.
    pub fn is_write(&self) -> bool {
        !matches!(
            self,
            Self::GetContainer
                | Self::ContainerExists
                | Self::ContainerInfo
                | Self::ListObjects(_)
                | Self::HasObject(_)
                | Self::ObjectInfo(_)
                | Self::GetData { .. }
        )
    }
}

/// An object with its container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectId {
    /// The container.
    pub container: String,
    /// The object.
    pub object: String,
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobReply {
    /// Success, without a value.
    Done,
    /// Whether the container or object exists.
    Exists(bool),
    /// A container's creation time, in seconds since the Unix epoch; 0 if unknown.
    Container(u64),
    /// An object's metadata.
    Object(ObjectInfo),
    /// A page of object names, and the backend's opaque cursor for the next page (`None` after the
    /// last). A component does not paginate: it returns the names in the reply body, one per line.
    Objects(Vec<String>, Option<String>),
    /// This many bytes of an object follow.
    Data(u64),
    /// The operation failed, with this message.
    Failed(String),
}

/// The metadata of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectInfo {
    /// The time of writing, in seconds since the Unix epoch.
    pub created_at: u64,
    /// Its size, in bytes.
    pub size: u64,
}

impl BlobRequest {
    /// The longest name of a container, in bytes. It matches the limit for an S3 bucket.
    pub const MAX_CONTAINER: usize = 63;
    /// The longest name of an object, in bytes. A key in S3 has 1,024, and may begin with the container's name.
    pub const MAX_OBJECT: usize = 960;
    /// The maximum number of objects that one request deletes.
    pub const MAX_OBJECTS: usize = 100;

    /// Checks the limits common to all backends. Both the sender and the serving node check, since
    /// the latter trusts no caller.
    pub fn check(&self) -> Result<(), RequestError> {
        self.containers().into_iter().try_for_each(check_container)?;
        match &self.operation {
            BlobOperation::CreateContainer
            | BlobOperation::GetContainer
            | BlobOperation::DeleteContainer
            | BlobOperation::ContainerExists
            | BlobOperation::ContainerInfo
            | BlobOperation::Clear
            | BlobOperation::ListObjects(_) => Ok(()),
            BlobOperation::HasObject(object)
            | BlobOperation::ObjectInfo(object)
            | BlobOperation::WriteData(object)
            | BlobOperation::DeleteObject(object) => check_object(object),
            BlobOperation::GetData { object, start, end } => {
                check_object(object)?;
                if start <= end {
                    Ok(())
                } else {
                    Err(RequestError::Range { object: object.clone(), start: *start, end: *end })
                }
            }
            BlobOperation::DeleteObjects(objects) => {
                if objects.len() <= Self::MAX_OBJECTS {
                    objects.iter().try_for_each(|object| check_object(object))
                } else {
                    Err(RequestError::TooManyObjects)
                }
            }
            BlobOperation::CopyObject { object, to } | BlobOperation::MoveObject { object, to } => {
                check_object(object)?;
                check_object(&to.object)
            }
        }
    }

    /// Checks that `name` is a valid object name.
    pub fn check_object(name: &str) -> Result<(), RequestError> {
        check_object(name)
    }

    /// The containers that the request accesses.
    pub fn containers(&self) -> Vec<&str> {
        let other = match &self.operation {
            BlobOperation::CopyObject { to, .. } | BlobOperation::MoveObject { to, .. } => {
                Some(to.container.as_str())
            }
            _ => None,
        };
        [Some(self.container.as_str()), other].into_iter().flatten().collect()
    }

    /// The interface that contains the request's function.
    pub fn interface(&self) -> &'static str {
        match &self.operation {
            BlobOperation::CreateContainer
            | BlobOperation::GetContainer
            | BlobOperation::DeleteContainer
            | BlobOperation::ContainerExists
            | BlobOperation::CopyObject { .. }
            | BlobOperation::MoveObject { .. } => "wasi:blobstore/blobstore",
            _ => "wasi:blobstore/container",
        }
    }

    /// The function of that interface.
    pub fn function(&self) -> &'static str {
        match &self.operation {
            BlobOperation::CreateContainer => "create-container",
            BlobOperation::GetContainer => "get-container",
            BlobOperation::DeleteContainer => "delete-container",
            BlobOperation::ContainerExists => "container-exists",
            BlobOperation::ContainerInfo => "info",
            BlobOperation::Clear => "clear",
            BlobOperation::ListObjects(_) => "list-objects",
            BlobOperation::HasObject(_) => "has-object",
            BlobOperation::ObjectInfo(_) => "object-info",
            BlobOperation::GetData { .. } => "get-data",
            BlobOperation::WriteData(_) => "write-data",
            BlobOperation::DeleteObject(_) => "delete-object",
            BlobOperation::DeleteObjects(_) => "delete-objects",
            BlobOperation::CopyObject { .. } => "copy-object",
            BlobOperation::MoveObject { .. } => "move-object",
        }
    }
}

/// A container's name may become part of a host name or a key. The rules keep containers from overlapping there.
fn check_container(name: &str) -> Result<(), RequestError> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    let most = BlobRequest::MAX_CONTAINER;
    if (1..=most).contains(&name.len()) && name.bytes().all(fits) && !name.starts_with('.') {
        return Ok(());
    }
    Err(RequestError::ContainerName(shown(name)))
}

/// In a URL, and on many servers, `.` and `..` between slashes lead to another object.
fn check_object(name: &str) -> Result<(), RequestError> {
    let most = BlobRequest::MAX_OBJECT;
    if !(1..=most).contains(&name.len()) {
        return Err(RequestError::ObjectNameLength(name.len()));
    }
    if name.contains(char::is_control) || name.split('/').any(|part| matches!(part, "." | "..")) {
        return Err(RequestError::ObjectName(shown(name)));
    }
    Ok(())
}

/// Sanitizes and truncates a name for an error message.
fn shown(name: &str) -> String {
    name.chars().filter(|character| !character.is_control()).take(80).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(container: &str, operation: BlobOperation) -> BlobRequest {
        BlobRequest { container: container.into(), operation }
    }

    #[test]
    fn a_container_name_is_unambiguous_on_every_backend() {
        for name in ["photos", "Photos_2026.eu-1", &"a".repeat(63)] {
            request(name, BlobOperation::Clear).check().unwrap();
        }
        for name in ["", "a/b", ".", "..", ".a", "a b", "a\0", "é", &"a".repeat(64)] {
            request(name, BlobOperation::Clear).check().unwrap_err();
            let to = ObjectId { container: name.into(), object: "b".into() };
            let copy = BlobOperation::CopyObject { object: "a".into(), to };
            request("photos", copy).check().unwrap_err();
        }
    }

    #[test]
    fn an_object_may_have_almost_any_name() {
        let has = |name: &str| request("a", BlobOperation::HasObject(name.into())).check();
        for name in ["a", "/a//b/", "...", "a/.b/c..", "%2e%2e/ü?x=1#&+ ", &"é".repeat(480)] {
            has(name).unwrap();
        }
        for name in ["", ".", "..", "a/../b", "../a", "a/.", "a\nb", "a\0", &"é".repeat(481)] {
            has(name).unwrap_err();
        }
        let range = |start, end| BlobOperation::GetData { object: "a".into(), start, end };
        request("a", range(3, 3)).check().unwrap();
        assert!(
            request("a", range(3, 2)).check().unwrap_err().to_string().contains("range 3 to 2")
        );
        let many = |count| BlobOperation::DeleteObjects(vec!["a".into(); count]);
        request("a", many(BlobRequest::MAX_OBJECTS)).check().unwrap();
        request("a", many(BlobRequest::MAX_OBJECTS + 1)).check().unwrap_err();
    }
}
