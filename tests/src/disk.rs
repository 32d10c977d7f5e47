//! Disks that fill up, turn read-only or lose power. [`mounts`](crate::requirement::mounts) checks the prerequisites.

use std::ffi::{c_int, c_ulong};
use std::fs::{self, File};
use std::io::{Seek as _, SeekFrom, Write as _};
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::mesh::TestMesh;

/// The steps in which a disk is filled, in bytes.
const STEP: u64 = 1 << 20;

/// A mounted file system of a bounded size, unmounted when this is dropped.
#[derive(Debug)]
pub struct SmallDisk {
    folder: PathBuf,
}

impl SmallDisk {
    /// A new disk of `kib` KiB in the mesh's folder.
    pub fn new(mesh: &TestMesh, name: &str, kib: u32) -> Self {
        let folder = mesh.folder().join(name);
        fs::create_dir(&folder).expect("the mesh's folder can be written to");
        let size = format!("size={kib}k");
        mount(&["-t", "tmpfs", "-o", &size, "wattle-test"], &folder);
        Self { folder }
    }

    /// A new ext4 file system of `mib` MiB at `folder`, which can [lose power](Self::cut_power).
    /// [`block_devices`](crate::requirement::block_devices) checks the prerequisites.
    pub fn ext4(folder: &Path, mib: u64) -> Self {
        let disk = Self { folder: folder.into() };
        File::create(disk.image()).unwrap().set_len(mib << 20).unwrap();
        run(Command::new("mkfs.ext4").args(["-q", "-b", "4096", "-m", "0"]).arg(disk.image()));
        disk.mount_image();
        disk
    }

    /// Stops all I/O of an ext4 disk at once, so that it loses the data and the metadata that were not synced.
    #[allow(unsafe_code, reason = "only an ioctl shuts a file system down")]
    pub fn cut_power(&self) {
        const EXT4_IOC_SHUTDOWN: c_ulong = 0x8004_587d;
        const WITHOUT_FLUSHING_THE_JOURNAL: u32 = 2;
        unsafe extern "C" {
            fn ioctl(file: RawFd, request: c_ulong, ...) -> c_int;
        }
        let root = File::open(&self.folder).unwrap();
        let outer = fs::metadata(self.image()).unwrap().dev();
        assert_ne!(root.metadata().unwrap().dev(), outer, "the disk is not mounted");
        let flags = WITHOUT_FLUSHING_THE_JOURNAL;
        // SAFETY: this request reads one `u32`.
        assert_eq!(unsafe { ioctl(root.as_raw_fd(), EXT4_IOC_SHUTDOWN, &raw const flags) }, 0);
    }

    /// Mounts the blocks that had reached the device before [`Self::cut_power`].
    pub fn power_on(&self) {
        run(Command::new("umount").arg("--lazy").arg(&self.folder));
        // Removing the mount point also unmounts it in other mount namespaces.
        fs::remove_dir(&self.folder).unwrap();
        // A copy gets a new device. The old one may still have the dead file system attached.
        let copy = self.folder.with_extension("new");
        run(Command::new("cp").arg("--sparse=always").arg(self.image()).arg(&copy));
        fs::rename(copy, self.image()).unwrap();
        self.mount_image();
    }

    /// The mount point.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Fills it to the last byte.
    pub fn fill(&self) {
        let mut file = File::create(self.filler()).expect("a file can be made");
        // Allocating is much cheaper than writing.
        let mut length = 0;
        while rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), length, STEP)
            .is_ok()
        {
            length += STEP;
        }
        file.seek(SeekFrom::End(0)).expect("a file has an end");
        let zeros = vec![0; 4096];
        while file.write_all(&zeros).is_ok() {}
    }

    /// Fills the disk, leaving `kib` KiB free.
    pub fn fill_but(&self, kib: u64) {
        self.fill();
        let file = File::options().write(true).open(self.filler()).expect("the file is there");
        let length = file.metadata().expect("a file has a length").len();
        file.set_len(length.saturating_sub(kib * 1024)).expect("a file can be cut");
    }

    /// Frees the space.
    pub fn empty(&self) {
        // Truncate first: a process that another test is just starting may have inherited the file.
        File::create(self.filler()).expect("a file can be cut");
        fs::remove_file(self.filler()).expect("a file can be removed");
    }

    /// Makes all writes to an ext4 disk hang, until the result is dropped.
    pub fn freeze(&self) -> FrozenDisk<'_> {
        // Otherwise the file system around it would be frozen.
        let device = |path: &Path| fs::metadata(path).unwrap().dev();
        assert_ne!(device(&self.folder), device(&self.image()), "the disk is not mounted");

        let frozen = FrozenDisk(self);
        run(Command::new("fsfreeze").arg("--freeze").arg(&self.folder));
        frozen
    }

    /// Makes the disk read-only.
    pub fn make_read_only(&self) {
        mount(&["-o", "remount,ro"], &self.folder);
    }

    fn image(&self) -> PathBuf {
        self.folder.with_extension("img")
    }

    fn mount_image(&self) {
        fs::create_dir(&self.folder).expect("the mesh's folder can be written to");
        mount(&["-t", "ext4", "-o", "loop", self.image().to_str().unwrap()], &self.folder);
    }

    fn filler(&self) -> PathBuf {
        self.folder.join("filler")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: a node that is just being killed may still have a file open.
        let done = Command::new("umount").arg("--lazy").arg(&self.folder).status();
        if !done.is_ok_and(|status| status.success()) {
            eprintln!("{} is still mounted", self.folder.display());
        }
    }
}

/// Copies a folder as a disk image would, with its times and permissions. `to` must not exist.
pub fn copy_folder(from: &Path, to: &Path) {
    run(Command::new("cp").arg("-a").arg(from).arg(to));
}

/// A disk whose writes hang. Declare it after the nodes, so that a panic thaws it first: a hung process can't be killed.
#[derive(Debug)]
#[must_use]
pub struct FrozenDisk<'a>(&'a SmallDisk);

impl Drop for FrozenDisk<'_> {
    fn drop(&mut self) {
        let done = Command::new("fsfreeze").arg("--unfreeze").arg(&self.0.folder).status();
        if !done.is_ok_and(|status| status.success()) {
            eprintln!("{} is still frozen", self.0.folder.display());
        }
    }
}

fn mount(options: &[&str], folder: &Path) {
    run(Command::new("mount").args(options).arg(folder));
}

fn run(command: &mut Command) {
    let status = command.status().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(status.success(), "{command:?}: {status}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requirement::block_devices;

    #[test]
    fn a_power_cut_loses_the_writes_that_were_not_synced() {
        if !block_devices("a_power_cut_loses_the_writes_that_were_not_synced") {
            return;
        }
        let folder = tempfile::tempdir().unwrap();
        let disk = SmallDisk::ext4(&folder.path().join("disk"), 16);
        let path = disk.folder().join("file");
        let mut file = File::create(&path).unwrap();
        file.write_all(b"synced").unwrap();
        file.sync_all().unwrap();
        file.write_all(b", and not synced").unwrap();
        disk.cut_power();
        drop(file);
        disk.power_on();
        assert_eq!(fs::read_to_string(path).unwrap(), "synced");
    }
}
