//! The backends of `wasi:blobstore`.

#[cfg(feature = "files")]
mod files;
#[cfg(feature = "s3")]
mod s3;

use crate::catalog::CatalogEntry;
use crate::registry::ContractEntry;

pub(crate) const ENTRY: ContractEntry = ContractEntry {
    name: "wasi:blobstore",
    kinds: &[
        #[cfg(feature = "files")]
        files::KIND,
        #[cfg(feature = "s3")]
        s3::KIND,
    ],
    catalog: &[
        CatalogEntry::embedded("files"),
        CatalogEntry::new("s3", "endpoint region bucket style access_key secret_key").located_by(
            |declared| {
                let bucket = declared.setting("bucket").unwrap_or_default().to_owned();
                let consequence = "share all containers of the same name in S3";
                Some(declared.at("endpoint", bucket, consequence, "give each its own `bucket`"))
            },
        ),
    ],
};
