//! The files on a stick that set up a machine: the script, the programs, and an invitation for each site.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use wattle_contracts::id::{CellName, Digest, NodeId};
use wattle_contracts::trust::Token;
use wattle_node_bundle::Stick;
use wattle_node_local::input::read_file;

use super::SetupCode;

const SCRIPT: &str = include_str!("setup.sh");
const UNIT: &str = include_str!("../../up/wattle.service");

/// The suffixes of a site's invitation, and of the list of the nodes that were set up with it.
const INVITATION: &str = "invitation";
const MACHINES: &str = "machines";

/// Maximum size of these two files, in bytes.
const MAX_FILE: usize = 1 << 20;

/// Size of the pieces in which a program is hashed, in bytes.
const CHUNK: u64 = 1 << 20;

/// A program to install.
pub(super) struct Program {
    path: PathBuf,
    /// Its processor, as the script names it.
    processor: &'static str,
}

impl Program {
    /// The programs in `files`, or else this one.
    pub(super) fn all(files: &[PathBuf]) -> Result<Vec<Self>> {
        let files = if files.is_empty() { vec![std::env::current_exe()?] } else { files.into() };
        let mut seen = BTreeSet::new();
        let read = |path: PathBuf| {
            let mut head = Vec::new();
            let read = File::open(&path).and_then(|file| file.take(20).read_to_end(&mut head));
            read.with_context(|| format!("can't read the program {}", path.display()))?;
            let processor = processor_of(&head).with_context(|| {
                format!("{} is not a Linux program for a known processor; name `bin/wattle` of an unpacked release", path.display())
            })?;
            ensure!(seen.insert(processor), "--program names two programs for {processor}");
            Ok(Self { path, processor })
        };
        files.into_iter().map(read).collect()
    }
}

/// The processor of a little-endian ELF file. A launcher script is for this machine's.
fn processor_of(head: &[u8]) -> Option<&'static str> {
    match *head {
        [b'#', b'!', ..] => Some(std::env::consts::ARCH),
        [0x7f, b'E', b'L', b'F', class, 1, .., machine, 0] => match (machine, class) {
            (3, 1) => Some("x86"),
            (40, 1) => Some("arm"),
            (62, 2) => Some("x86_64"),
            (183, 2) => Some("aarch64"),
            (243, 2) => Some("riscv64"),
            _ => None,
        },
        _ => None,
    }
}

/// The setup files on one stick.
pub(in crate::bundle) struct Kit(PathBuf);

impl Kit {
    pub(in crate::bundle) fn on(stick: &Stick) -> Self {
        Self(stick.folder())
    }

    /// Writes the script and the programs, and returns their digests.
    pub(super) fn write_programs(
        &self,
        programs: &[Program],
    ) -> Result<Vec<(&'static str, Digest)>> {
        let folder = self.0.join("programs");
        ensure!(
            !folder.is_symlink(),
            "{} is a link, where a folder is expected: delete it",
            folder.display()
        );
        fs::create_dir_all(&folder)
            .with_context(|| format!("can't create {}", folder.display()))?;
        let write = |Program { path, processor }: &Program| {
            let digest = digest_of(path)
                .with_context(|| format!("can't read the program {}", path.display()))?;
            let copy = folder.join(processor);
            if !copy.is_file() || digest_of(&copy).ok() != Some(digest) {
                write_file(&copy, &mut File::open(path)?)?;
            }
            let sum = format!("{}  {processor}\n", digest.hex());
            write_file(&copy.with_extension("sha256"), &mut sum.as_bytes())?;
            Ok((*processor, digest))
        };
        let digests = programs.iter().map(write).collect::<Result<_>>()?;
        write_file(&self.0.join("setup"), &mut SCRIPT.replace("@UNIT@\n", UNIT).as_bytes())?;
        Ok(digests)
    }

    /// Replaces the invitation to `cell`, encrypted if there is a `code`.
    pub(super) fn write_invitation(
        &self,
        cell: &CellName,
        token: &Token,
        code: Option<&SetupCode>,
    ) -> Result<()> {
        let text = token.to_text()? + "\n";
        let file = code.map(|code| code.encrypt(text.as_bytes())).transpose()?;
        write_file(&self.path(cell, INVITATION), &mut file.as_deref().unwrap_or(text.as_bytes()))?;
        write_file(&self.path(cell, MACHINES), &mut io::empty())
    }

    /// The site to set up: `wanted`, or else the only one that has an invitation here.
    pub(in crate::bundle) fn site(&self, wanted: Option<&CellName>) -> Result<CellName> {
        let cell = |entry: fs::DirEntry| {
            let name = entry.file_name().to_str()?.to_ascii_lowercase();
            name.strip_suffix(INVITATION)?.strip_suffix('.')?.parse().ok()
        };
        let mut cells: Vec<CellName> =
            fs::read_dir(&self.0).into_iter().flatten().flatten().filter_map(cell).collect();
        cells.retain(|cell| wanted.is_none_or(|wanted| wanted == cell));
        cells.sort();
        match cells.as_slice() {
            [only] => Ok(only.clone()),
            [] => {
                let cell = wanted.map_or("CELL", CellName::as_str);
                bail!(
                    "the stick has no such invitation; at the office: wattle bundle pack STICK --new-site {cell}"
                )
            }
            several => {
                let names: Vec<&str> = several.iter().map(CellName::as_str).collect();
                bail!(
                    "the stick sets up several sites ({}): name this one with --site",
                    names.join(", ")
                )
            }
        }
    }

    /// The invitation to `cell`. `ask` supplies the code, if it needs one.
    pub(in crate::bundle) fn invitation(
        &self,
        cell: &CellName,
        ask: impl FnOnce() -> Result<SetupCode>,
    ) -> Result<Token> {
        let path = self.path(cell, INVITATION);
        let file =
            read_file(&path, MAX_FILE).with_context(|| format!("can't read {}", path.display()))?;
        let text =
            if SetupCode::is_needed_for(&file) { ask()?.decrypt(&file)? } else { file.into() };
        let token = Token::from_text(&String::from_utf8_lossy(&text));
        token.with_context(|| format!("{} is damaged; pack the stick again", path.display()))
    }

    /// The nodes that were set up with the invitation, in order. The list only prevents mistakes: the mesh counts for itself.
    pub(in crate::bundle) fn machines(&self, cell: &CellName) -> Vec<NodeId> {
        let file = read_file(&self.machines_path(cell), MAX_FILE).unwrap_or_default();
        String::from_utf8_lossy(&file).lines().filter_map(|line| line.trim().parse().ok()).collect()
    }

    pub(in crate::bundle) fn write_machines(
        &self,
        cell: &CellName,
        nodes: &[NodeId],
    ) -> Result<()> {
        let text: String = nodes.iter().map(|node| format!("{node}\n")).collect();
        write_file(&self.machines_path(cell), &mut text.as_bytes())
    }

    pub(in crate::bundle) fn machines_path(&self, cell: &CellName) -> PathBuf {
        self.path(cell, MACHINES)
    }

    fn path(&self, cell: &CellName, suffix: &str) -> PathBuf {
        self.0.join(format!("{cell}.{suffix}"))
    }
}

fn digest_of(path: &Path) -> io::Result<Digest> {
    let file = File::open(path)?;
    Digest::of_parts(std::iter::from_fn(|| {
        let mut chunk = Vec::new();
        let read = (&file).take(CHUNK).read_to_end(&mut chunk);
        read.map(|size| (size > 0).then_some(chunk)).transpose()
    }))
}

/// Replaces a file on a stick atomically, and follows no link in its place.
pub(in crate::bundle) fn write_file(path: &Path, content: &mut dyn Read) -> Result<()> {
    let draft = path.with_added_extension("tmp");
    let mut write = || {
        fs::remove_file(&draft)
            .or_else(|why| if why.kind() == ErrorKind::NotFound { Ok(()) } else { Err(why) })?;
        let mut file = File::create_new(&draft)?;
        io::copy(content, &mut file)?;
        // FAT has no permissions, and some file systems can't sync a folder.
        let _ = file.set_permissions(Permissions::from_mode(0o644));
        file.sync_all()?;
        fs::rename(&draft, path)?;
        let _ = path.parent().map(|folder| File::open(folder)?.sync_all());
        io::Result::Ok(())
    };
    let written = write().inspect_err(|_| _ = fs::remove_file(&draft));
    written.with_context(|| format!("can't write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_filed_under_its_processor() {
        assert_eq!(Program::all(&[]).unwrap()[0].processor, std::env::consts::ARCH);
        let elf =
            |class, machine| [b"\x7fELF".as_slice(), &[class, 1], &[0; 12], &[machine, 0]].concat();
        assert_eq!(processor_of(&elf(2, 183)), Some("aarch64"));
        assert_eq!(processor_of(&elf(1, 183)), None);
        assert_eq!(processor_of(b"\x1f\x8b an archive"), None);
    }
}
