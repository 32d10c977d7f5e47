//! `wasi:blobstore`: handles and streams are those of the backing store. Object data never passes through here.

use crate::bindings::exports::wasi::blobstore::blobstore;
use crate::bindings::exports::wasi::blobstore::container::{
    self, Container, GuestContainer, GuestStreamObjectNames, StreamObjectNames,
};
use crate::bindings::exports::wasi::blobstore::types::{
    self, ContainerMetadata, GuestIncomingValue, GuestOutgoingValue, IncomingValue, ObjectId,
    ObjectMetadata, OutgoingValue, OutgoingValueBorrow,
};
use crate::bindings::wasi::blobstore as behind;
use crate::bindings::wasi::io::streams::{InputStream, OutputStream};
use crate::{Logbook, note};

impl types::Guest for Logbook {
    type OutgoingValue = behind::types::OutgoingValue;
    type IncomingValue = behind::types::IncomingValue;
}

impl container::Guest for Logbook {
    type Container = behind::container::Container;
    type StreamObjectNames = behind::container::StreamObjectNames;
}

impl blobstore::Guest for Logbook {
    fn create_container(name: String) -> Result<Container, String> {
        note("create-container", &name);
        behind::blobstore::create_container(&name).map(Container::new)
    }

    fn get_container(name: String) -> Result<Container, String> {
        behind::blobstore::get_container(&name).map(Container::new)
    }

    fn delete_container(name: String) -> Result<(), String> {
        note("delete-container", &name);
        behind::blobstore::delete_container(&name)
    }

    fn container_exists(name: String) -> Result<bool, String> {
        behind::blobstore::container_exists(&name)
    }

    fn copy_object(from: ObjectId, to: ObjectId) -> Result<(), String> {
        note("copy-object", &to.object);
        behind::blobstore::copy_object(&passed(from), &passed(to))
    }

    fn move_object(from: ObjectId, to: ObjectId) -> Result<(), String> {
        note("move-object", &to.object);
        behind::blobstore::move_object(&passed(from), &passed(to))
    }
}

fn passed(ObjectId { container, object }: ObjectId) -> behind::types::ObjectId {
    behind::types::ObjectId { container, object }
}

impl GuestContainer for behind::container::Container {
    fn name(&self) -> Result<String, String> {
        Self::name(self)
    }

    fn info(&self) -> Result<ContainerMetadata, String> {
        let behind::types::ContainerMetadata { name, created_at } = Self::info(self)?;
        Ok(ContainerMetadata { name, created_at })
    }

    fn get_data(&self, name: String, start: u64, end: u64) -> Result<IncomingValue, String> {
        Self::get_data(self, &name, start, end).map(IncomingValue::new)
    }

    fn write_data(&self, name: String, data: OutgoingValueBorrow<'_>) -> Result<(), String> {
        note("write-data", &name);
        Self::write_data(self, &name, data.get())
    }

    fn list_objects(&self) -> Result<StreamObjectNames, String> {
        Self::list_objects(self).map(StreamObjectNames::new)
    }

    fn delete_object(&self, name: String) -> Result<(), String> {
        note("delete-object", &name);
        Self::delete_object(self, &name)
    }

    fn delete_objects(&self, names: Vec<String>) -> Result<(), String> {
        names.iter().for_each(|name| note("delete-objects", name));
        Self::delete_objects(self, &names)
    }

    fn has_object(&self, name: String) -> Result<bool, String> {
        Self::has_object(self, &name)
    }

    fn object_info(&self, name: String) -> Result<ObjectMetadata, String> {
        let behind::types::ObjectMetadata { name, container, created_at, size } =
            Self::object_info(self, &name)?;
        Ok(ObjectMetadata { name, container, created_at, size })
    }

    fn clear(&self) -> Result<(), String> {
        note("clear", &Self::name(self)?);
        Self::clear(self)
    }
}

impl GuestStreamObjectNames for behind::container::StreamObjectNames {
    fn read_stream_object_names(&self, count: u64) -> Result<(Vec<String>, bool), String> {
        Self::read_stream_object_names(self, count)
    }

    fn skip_stream_object_names(&self, count: u64) -> Result<(u64, bool), String> {
        Self::skip_stream_object_names(self, count)
    }
}

impl GuestOutgoingValue for behind::types::OutgoingValue {
    fn new_outgoing_value() -> OutgoingValue {
        OutgoingValue::new(Self::new_outgoing_value())
    }

    fn outgoing_value_write_body(&self) -> Result<OutputStream, ()> {
        Self::outgoing_value_write_body(self)
    }

    fn finish(this: OutgoingValue) -> Result<(), String> {
        Self::finish(this.into_inner())
    }
}

impl GuestIncomingValue for behind::types::IncomingValue {
    fn incoming_value_consume_sync(this: IncomingValue) -> Result<Vec<u8>, String> {
        Self::incoming_value_consume_sync(this.into_inner())
    }

    fn incoming_value_consume_async(this: IncomingValue) -> Result<InputStream, String> {
        Self::incoming_value_consume_async(this.into_inner())
    }

    fn size(&self) -> u64 {
        Self::size(self)
    }
}
