//! A USB stick: a FAT32 image that is mounted through FUSE, or a plain folder where that is not possible.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The size of the image, in bytes: enough clusters for FAT32.
const IMAGE_BYTES: u64 = 64 << 20;

/// The longest name on FAT, in UTF-16 units.
const MAX_NAME: usize = 255;

/// A stick, unmounted when this is dropped.
#[derive(Debug)]
pub struct Stick {
    folder: PathBuf,
    is_mounted: bool,
}

impl Stick {
    /// An empty stick at `folder`.
    pub fn new(folder: PathBuf) -> Self {
        let image = folder.with_extension("img");
        fs::create_dir(&folder).unwrap();
        File::create(&image).unwrap().set_len(IMAGE_BYTES).unwrap();
        let device = |path: &Path| fs::metadata(path).unwrap().dev();
        let is_mounted = succeeds(Command::new("mkfs.vfat").args(["-F", "32"]).arg(&image))
            && succeeds(Command::new("fusefat").args(["-o", "rw+"]).args([&image, &folder]))
            && device(&folder) != device(&image);
        if !is_mounted {
            eprintln!("no FAT image can be mounted here, so the stick is a plain folder");
        }
        Self { folder, is_mounted }
    }

    /// Its mount point, after a check that FAT can hold everything below it.
    pub fn path(&self) -> &str {
        assert_fits_fat(&self.folder);
        self.folder.to_str().unwrap()
    }
}

impl Drop for Stick {
    fn drop(&mut self) {
        if self.is_mounted && !succeeds(Command::new("umount").arg("--lazy").arg(&self.folder)) {
            eprintln!("{} is still mounted", self.folder.display());
        }
    }
}

fn assert_fits_fat(folder: &Path) {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let (name, about) = (entry.file_name().into_string().unwrap(), entry.metadata().unwrap());
        let is_legal = !name.contains(|one: char| one.is_control() || "\"*:<>?\\|".contains(one))
            && !name.ends_with(['.', ' '])
            && name.encode_utf16().count() <= MAX_NAME;
        assert!(is_legal, "FAT can't have the name `{name}`");
        assert!(names.insert(name.to_lowercase()), "`{name}` differs from another only in case");
        if about.is_dir() {
            assert_fits_fat(&entry.path());
        } else {
            assert!(about.is_file() && about.nlink() <= 1, "`{name}` is a link or a special file");
            assert!(about.len() <= u64::from(u32::MAX), "`{name}` is too large for FAT");
        }
    }
}

fn succeeds(command: &mut Command) -> bool {
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}
