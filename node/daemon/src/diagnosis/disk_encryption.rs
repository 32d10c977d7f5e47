//! Finds out from sysfs whether dm-crypt encrypts a folder, also below LVM, RAID, partitions and loop devices.
//!
//! Each function returns `None` if it can't tell, as for a file system without a block device.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Dev, major, minor};
use wattle_node_local::data_dir::DataDir;

/// The prefixes of the ids of cryptsetup's encrypted devices. Its other devices, such as `CRYPT-VERITY`, don't encrypt.
const ENCRYPTED: [&str; 4] = ["CRYPT-LUKS", "CRYPT-PLAIN", "CRYPT-TCRYPT", "CRYPT-BITLK"];

/// Maximum number of devices below each other.
const MAX_DEPTH: u8 = 16;

/// Whether the data folder is encrypted, and so is the folder of its stores, which may be on another disk.
pub(super) fn of_data_folder(data_dir: &DataDir) -> Option<bool> {
    let folders = [data_dir.root().to_owned(), data_dir.providers()];
    all(folders.iter().filter(|folder| folder.exists()).map(|folder| of_path(folder, MAX_DEPTH)))
}

fn of_path(path: &Path, depth: u8) -> Option<bool> {
    let number = fs::metadata(path).ok()?.dev() as Dev;
    let device = PathBuf::from(format!("/sys/dev/block/{}:{}", major(number), minor(number)));
    if device.exists() {
        return of_device(&device, depth);
    }
    all(btrfs_devices(path)?.iter().map(|device| of_device(device, depth)))
}

/// Whether all data on the device with this folder in sysfs passes through dm-crypt.
fn of_device(device: &Path, depth: u8) -> Option<bool> {
    let depth = depth.checked_sub(1)?;
    let device = device.canonicalize().ok()?;
    let id = fs::read_to_string(device.join("dm/uuid")).unwrap_or_default();
    if ENCRYPTED.iter().any(|prefix| id.starts_with(prefix)) {
        return Some(true);
    }

    if device.join("partition").exists() {
        return of_device(device.parent()?, depth);
    }
    if let Ok(file) = fs::read_to_string(device.join("loop/backing_file")) {
        return of_path(Path::new(file.trim_end()), depth);
    }

    let below = entries(&device.join("slaves"));
    if below.is_empty() {
        return Some(false);
    }
    all(below.iter().map(|device| of_device(device, depth)))
}

/// The devices of the Btrfs file system with `path`, whose files have the number of no real device.
fn btrfs_devices(path: &Path) -> Option<Vec<PathBuf>> {
    let path = path.canonicalize().ok()?;
    let mounts = fs::read_to_string("/proc/self/mounts").ok()?;
    let mounts = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        Some((fields.next()?, fields.next()?.replace("\\040", " ")))
    });
    let (source, _) =
        mounts.filter(|(_, at)| path.starts_with(at)).max_by_key(|(_, at)| at.len())?;

    let source = Path::new(source).canonicalize().ok()?;
    let name = source.file_name()?;
    let mut lists = entries(Path::new("/sys/fs/btrfs")).into_iter().map(|one| one.join("devices"));
    lists.find(|devices| devices.join(name).exists()).map(|devices| entries(&devices))
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// Whether all parts are encrypted. One that is not decides, even if others are unknown.
fn all(parts: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    parts.reduce(|one, other| match (one, other) {
        (Some(false), _) | (_, Some(false)) => Some(false),
        _ => one.and(other),
    })?
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_device_is_encrypted_only_if_each_way_to_a_disk_is() {
        let sys = tempfile::tempdir().unwrap();
        let add = |name: &str, id: &str, below: &[&str]| {
            let device = sys.path().join(name);
            fs::create_dir_all(device.join("dm")).unwrap();
            fs::create_dir_all(device.join("slaves")).unwrap();
            fs::write(device.join("dm/uuid"), id).unwrap();
            if name.contains('/') {
                fs::write(device.join("partition"), "1").unwrap();
            }
            for other in below {
                symlink(sys.path().join(other), device.join("slaves").join(other)).unwrap();
            }
            of_device(&device, MAX_DEPTH)
        };

        assert_eq!(add("sda", "", &[]), Some(false));
        assert_eq!(add("sda/sda1", "", &[]), Some(false));
        assert_eq!(add("luks", "CRYPT-LUKS2-01-data", &["sda"]), Some(true));
        assert_eq!(add("verity", "CRYPT-VERITY-01-root", &["sda"]), Some(false));
        assert_eq!(add("volume", "LVM-01", &["luks"]), Some(true));
        assert_eq!(add("md0", "", &["volume", "luks"]), Some(true));
        assert_eq!(add("md0/md0p1", "", &[]), Some(true));
        assert_eq!(add("half", "LVM-02", &["luks", "sda"]), Some(false));
        assert_eq!(add("hidden", "LVM-03", &["luks", "missing"]), None);
        assert_eq!(add("cycle", "", &["cycle"]), None);
    }
}
