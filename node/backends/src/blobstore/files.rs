//! The name of the embedded blob store in a manifest. The implementation is in `node/providers`.

use wattle_contracts::record::Backend;
use wattle_node_providers::backends::{Kind, Service};
use wattle_node_providers::blobstore;

pub(super) const KIND: Kind = Kind {
    name: Backend::EMBEDDED,
    contract: "wasi:blobstore",
    settings: &[],
    open: |_, files, _| blobstore::embedded(files).map(Service::Blobs),
};
