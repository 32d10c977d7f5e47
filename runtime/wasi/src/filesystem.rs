//! `wasi:filesystem`, backed by the files bundled with the component.
//!
//! It does not use a real folder, as wasmtime does: each open file would take one of the node's
//! file descriptors, and each read another thread, which rehearsals can't drive.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use wasmtime::component::{HasSelf, Resource};
use wasmtime_wasi::p2::bindings::clocks::wall_clock::Datetime;
use wasmtime_wasi::p2::bindings::filesystem::preopens;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    self, Advice, Descriptor, DescriptorFlags, DescriptorStat, DescriptorType, DirectoryEntry,
    DirectoryEntryStream, ErrorCode, MetadataHashValue, NewTimestamp, OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::pipe::MemoryInputPipe;
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream, FsError, FsResult};

use crate::StoreData;
use crate::files::{EntryId, FileEntry, Files, NotFound};
use crate::wasi_2::Functions;

/// Maximum size of one `read`, in bytes. The caller reads again for the rest.
const MAX_READ_BYTES: usize = 1 << 20;

/// In the resource table this refers to an [`EntryId`], not to wasmtime's own type.
type Open = Resource<Descriptor>;

/// A folder that is being listed, and the last name returned.
struct Listing(EntryId, Option<String>);

pub(super) fn add_types(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    types::add_to_linker_instance::<_, HasSelf<_>>(functions, |data| data)
}

pub(super) fn add_preopens(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    preopens::add_to_linker_instance::<_, HasSelf<_>>(functions, |data| data)
}

impl From<NotFound> for FsError {
    fn from(why: NotFound) -> Self {
        Self::from(match why {
            NotFound::Missing => ErrorCode::NoEntry,
            NotFound::NoFolder => ErrorCode::NotDirectory,
            NotFound::Outside => ErrorCode::NotPermitted,
        })
    }
}

fn read_only<T>() -> FsResult<T> {
    Err(ErrorCode::ReadOnly.into())
}

fn kind(entry: &FileEntry) -> DescriptorType {
    match entry {
        FileEntry::File(_) => DescriptorType::RegularFile,
        FileEntry::Folder(_) => DescriptorType::Directory,
    }
}

impl StoreData {
    fn files(&self) -> Result<&Files, NotFound> {
        self.host.files().map(Arc::as_ref).ok_or(NotFound::Missing)
    }

    fn opened(&mut self, open: &Open) -> FsResult<EntryId> {
        Ok(*self.table().get(&Resource::<EntryId>::new_borrow(open.rep()))?)
    }

    fn found(&mut self, folder: &Open, path: &str) -> FsResult<EntryId> {
        let folder = self.opened(folder)?;
        Ok(self.files()?.find(folder, path)?)
    }

    /// The content of a file from `offset` on.
    fn content(&mut self, file: &Open, offset: u64) -> FsResult<Bytes> {
        let file = self.opened(file)?;
        let FileEntry::File(content) = self.files()?.entry(file)? else {
            return Err(ErrorCode::IsDirectory.into());
        };
        Ok(content.slice(usize::try_from(offset).unwrap_or(usize::MAX).min(content.len())..))
    }

    fn described(&self, id: EntryId) -> FsResult<DescriptorStat> {
        let entry = self.files()?.entry(id)?;
        let modified = self.host.files_modified();
        let modified = modified
            .map(|time| Datetime { seconds: time.as_secs(), nanoseconds: time.subsec_nanos() });
        Ok(DescriptorStat {
            type_: kind(entry),
            link_count: 1,
            size: match entry {
                FileEntry::File(content) => content.len() as u64,
                FileEntry::Folder(_) => 0,
            },
            data_access_timestamp: modified,
            data_modification_timestamp: modified,
            status_change_timestamp: modified,
        })
    }

    /// C libraries use the lower half as the inode number, for which 0 is invalid.
    fn hashed(&self, id: EntryId) -> FsResult<MetadataHashValue> {
        let version = self.files()?.digest().first_chunk().copied().unwrap_or_default();
        Ok(MetadataHashValue { lower: id.0 as u64 + 1, upper: u64::from_le_bytes(version) })
    }
}

impl preopens::Host for StoreData {
    fn get_directories(&mut self) -> wasmtime::Result<Vec<(Open, String)>> {
        if self.files().is_err() {
            self.host.count_host_call();
            return Ok(Vec::new());
        }
        let root = self.table().push(Files::ROOT)?;
        Ok(vec![(Resource::new_own(root.rep()), "/".into())])
    }
}

impl types::Host for StoreData {
    fn convert_error_code(&mut self, error: FsError) -> wasmtime::Result<ErrorCode> {
        self.host.count_host_call();
        error.downcast()
    }

    /// File streams never fail.
    fn filesystem_error_code(
        &mut self,
        _: Resource<wasmtime::Error>,
    ) -> wasmtime::Result<Option<ErrorCode>> {
        self.host.count_host_call();
        Ok(None)
    }
}

impl types::HostDescriptor for StoreData {
    async fn open_at(
        &mut self,
        folder: Open,
        _: PathFlags,
        path: String,
        how: OpenFlags,
        flags: DescriptorFlags,
    ) -> FsResult<Open> {
        if how.intersects(OpenFlags::CREATE | OpenFlags::TRUNCATE)
            || flags.contains(DescriptorFlags::WRITE)
        {
            return read_only();
        }
        let found = self.found(&folder, &path)?;
        if how.contains(OpenFlags::DIRECTORY) {
            self.files()?.folder(found)?;
        }
        Ok(Resource::new_own(self.table().push(found)?.rep()))
    }

    fn drop(&mut self, open: Open) -> wasmtime::Result<()> {
        self.table().delete(Resource::<EntryId>::new_own(open.rep()))?;
        Ok(())
    }

    async fn read(&mut self, file: Open, length: u64, offset: u64) -> FsResult<(Vec<u8>, bool)> {
        let mut rest = self.content(&file, offset)?;
        let length = usize::try_from(length).unwrap_or(usize::MAX).min(MAX_READ_BYTES);
        let part = rest.split_to(length.min(rest.len()));
        Ok((part.to_vec(), rest.is_empty()))
    }

    fn read_via_stream(&mut self, file: Open, offset: u64) -> FsResult<Resource<DynInputStream>> {
        let stream: DynInputStream = Box::new(MemoryInputPipe::new(self.content(&file, offset)?));
        Ok(self.table().push(stream)?)
    }

    async fn read_directory(&mut self, folder: Open) -> FsResult<Resource<DirectoryEntryStream>> {
        let folder = self.found(&folder, ".")?;
        Ok(Resource::new_own(self.table().push(Listing(folder, None))?.rep()))
    }

    async fn get_flags(&mut self, open: Open) -> FsResult<DescriptorFlags> {
        self.opened(&open).map(|_| DescriptorFlags::READ)
    }

    async fn get_type(&mut self, open: Open) -> FsResult<DescriptorType> {
        let id = self.opened(&open)?;
        Ok(kind(self.files()?.entry(id)?))
    }

    async fn stat(&mut self, open: Open) -> FsResult<DescriptorStat> {
        self.opened(&open).and_then(|id| self.described(id))
    }

    async fn stat_at(
        &mut self,
        folder: Open,
        _: PathFlags,
        path: String,
    ) -> FsResult<DescriptorStat> {
        self.found(&folder, &path).and_then(|id| self.described(id))
    }

    async fn metadata_hash(&mut self, open: Open) -> FsResult<MetadataHashValue> {
        self.opened(&open).and_then(|id| self.hashed(id))
    }

    async fn metadata_hash_at(
        &mut self,
        folder: Open,
        _: PathFlags,
        path: String,
    ) -> FsResult<MetadataHashValue> {
        self.found(&folder, &path).and_then(|id| self.hashed(id))
    }

    async fn is_same_object(&mut self, one: Open, other: Open) -> wasmtime::Result<bool> {
        Ok(self.opened(&one)? == self.opened(&other)?)
    }

    /// There are no symbolic links.
    async fn readlink_at(&mut self, folder: Open, path: String) -> FsResult<String> {
        self.found(&folder, &path).and(Err(ErrorCode::Invalid.into()))
    }

    async fn advise(&mut self, open: Open, _: u64, _: u64, _: Advice) -> FsResult<()> {
        self.opened(&open).map(drop)
    }

    async fn sync(&mut self, open: Open) -> FsResult<()> {
        self.opened(&open).map(drop)
    }

    async fn sync_data(&mut self, open: Open) -> FsResult<()> {
        self.opened(&open).map(drop)
    }

    fn write_via_stream(&mut self, _: Open, _: u64) -> FsResult<Resource<DynOutputStream>> {
        read_only()
    }

    fn append_via_stream(&mut self, _: Open) -> FsResult<Resource<DynOutputStream>> {
        read_only()
    }

    async fn write(&mut self, _: Open, _: Vec<u8>, _: u64) -> FsResult<u64> {
        read_only()
    }

    async fn set_size(&mut self, _: Open, _: u64) -> FsResult<()> {
        read_only()
    }

    async fn set_times(&mut self, _: Open, _: NewTimestamp, _: NewTimestamp) -> FsResult<()> {
        read_only()
    }

    async fn set_times_at(
        &mut self,
        _: Open,
        _: PathFlags,
        _: String,
        _: NewTimestamp,
        _: NewTimestamp,
    ) -> FsResult<()> {
        read_only()
    }

    async fn create_directory_at(&mut self, _: Open, _: String) -> FsResult<()> {
        read_only()
    }

    async fn remove_directory_at(&mut self, _: Open, _: String) -> FsResult<()> {
        read_only()
    }

    async fn link_at(
        &mut self,
        _: Open,
        _: PathFlags,
        _: String,
        _: Open,
        _: String,
    ) -> FsResult<()> {
        read_only()
    }

    async fn symlink_at(&mut self, _: Open, _: String, _: String) -> FsResult<()> {
        read_only()
    }

    async fn rename_at(&mut self, _: Open, _: String, _: Open, _: String) -> FsResult<()> {
        read_only()
    }

    async fn unlink_file_at(&mut self, _: Open, _: String) -> FsResult<()> {
        read_only()
    }
}

impl types::HostDirectoryEntryStream for StoreData {
    async fn read_directory_entry(
        &mut self,
        listing: Resource<DirectoryEntryStream>,
    ) -> FsResult<Option<DirectoryEntry>> {
        let files = self.host.files().cloned().ok_or(NotFound::Missing)?;
        let Listing(folder, last) =
            self.table().get_mut(&Resource::<Listing>::new_borrow(listing.rep()))?;
        let after = last.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let next = files.folder(*folder)?.range::<str, _>((after, Bound::Unbounded)).next();
        let Some((name, id)) = next else { return Ok(None) };
        *last = Some(name.clone());
        Ok(Some(DirectoryEntry { type_: kind(files.entry(*id)?), name: name.clone() }))
    }

    fn drop(&mut self, listing: Resource<DirectoryEntryStream>) -> wasmtime::Result<()> {
        self.table().delete(Resource::<Listing>::new_own(listing.rep()))?;
        Ok(())
    }
}
