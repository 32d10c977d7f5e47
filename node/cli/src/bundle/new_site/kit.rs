//! The files on a stick that set up a machine: the script, the programs, and an invitation for each site.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use wattle_contracts::id::{CellName, Digest, NodeId, SiteName};
use wattle_contracts::trust::Token;
use wattle_node_bundle::Stick;
use wattle_node_daemon::ReleaseIdentity;
use wattle_node_local::input::read_file;

use super::SetupCode;
use crate::site::{NamedSite, quoted};

const SCRIPT: &str = include_str!("setup.sh");
const UNIT: &str = include_str!("../../up/wattle.service");
const ADDRESS_UNIT: &str = include_str!("../../up/wattle-address.service");

/// The suffixes of a site's invitation, of its name, and of the list of the nodes that were set up with it.
const INVITATION: &str = "invitation";
const NAME: &str = "name";
const MACHINES: &str = "machines";

/// Maximum size of these files, in bytes.
const MAX_FILE: usize = 1 << 20;

/// Maximum size of a program, in bytes.
const MAX_PROGRAM: usize = 1 << 30;

/// A program to install.
pub(super) struct Program {
    bytes: Vec<u8>,
    /// Its processor, as the script names it.
    processor: &'static str,
}

impl Program {
    /// The programs in `files`, or else this one.
    pub(super) fn all(files: &[PathBuf]) -> Result<Vec<Self>> {
        let files = if files.is_empty() { vec![std::env::current_exe()?] } else { files.into() };
        let mut seen = BTreeSet::new();
        let read = |path: PathBuf| {
            let unusable = || format!("can't use the program {}", path.display());
            let bytes = read_file(&path, MAX_PROGRAM).with_context(unusable)?;
            let processor = ReleaseIdentity::of(&bytes).with_context(unusable)?.processor;
            ensure!(seen.insert(processor), "--program names two programs for {processor}");
            Ok(Self { bytes, processor })
        };
        files.into_iter().map(read).collect()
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
        let write = |Program { bytes, processor }: &Program| {
            let (copy, digest) = (folder.join(processor), Digest::of(bytes));
            // A stick reads much faster than it writes.
            if !copy.is_file() || !read_file(&copy, bytes.len()).is_ok_and(|old| old == *bytes) {
                write_file(&copy, bytes)?;
            }
            let sum = format!("{}  {processor}\n", digest.hex());
            write_file(&copy.with_extension("sha256"), sum.as_bytes())?;
            Ok((*processor, digest))
        };
        let digests = programs.iter().map(write).collect::<Result<_>>()?;
        let script = SCRIPT.replace("@UNIT@\n", UNIT).replace("@ADDRESS_UNIT@\n", ADDRESS_UNIT);
        write_file(&self.0.join("setup"), script.as_bytes())?;
        Ok(digests)
    }

    /// Replaces the invitation to `cell`, encrypted if there is a `code`.
    pub(super) fn write_invitation(
        &self,
        cell: &CellName,
        name: &SiteName,
        token: &Token,
        code: Option<&SetupCode>,
    ) -> Result<()> {
        let text = token.to_text()? + "\n";
        let file = code.map(|code| code.encrypt(text.as_bytes())).transpose()?;
        write_file(&self.path(cell, INVITATION), file.as_deref().unwrap_or(text.as_bytes()))?;
        write_file(&self.path(cell, NAME), format!("{name}\n").as_bytes())?;
        write_file(&self.path(cell, MACHINES), &[])
    }

    /// The site to set up: `wanted`, or else the only one that has an invitation here.
    pub(in crate::bundle) fn site(&self, wanted: Option<&NamedSite>) -> Result<CellName> {
        let cell = |entry: fs::DirEntry| {
            let name = entry.file_name().to_str()?.to_ascii_lowercase();
            name.strip_suffix(INVITATION)?.strip_suffix('.')?.parse().ok()
        };
        let mut cells: Vec<CellName> =
            fs::read_dir(&self.0).into_iter().flatten().flatten().filter_map(cell).collect();
        cells.retain(|cell| match wanted {
            None => true,
            Some(NamedSite::Id(id)) => id == cell,
            Some(NamedSite::Name(name)) => {
                [self.name(cell).folded(), cell.to_string()].contains(&name.folded())
            }
        });
        cells.sort();
        match cells.as_slice() {
            [only] => Ok(only.clone()),
            [] => {
                let cell = wanted.map_or("SITE".into(), ToString::to_string);
                bail!(
                    "the stick has no such invitation; at the office: wattle bundle pack STICK --new-site {cell}"
                )
            }
            several => {
                let named = |cell| format!("{} or cell={cell}", quoted(&self.name(cell)));
                let names: Vec<String> = several.iter().map(named).collect();
                bail!(
                    "the stick sets up several sites ({}): name this one with --site",
                    names.join(", ")
                )
            }
        }
    }

    /// The name that the site `cell` had when the stick was packed.
    pub(in crate::bundle) fn name(&self, cell: &CellName) -> SiteName {
        let file = read_file(&self.path(cell, NAME), MAX_FILE).unwrap_or_default();
        String::from_utf8_lossy(&file).parse().unwrap_or_else(|_| cell.into())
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
        write_file(&self.machines_path(cell), text.as_bytes())
    }

    pub(in crate::bundle) fn machines_path(&self, cell: &CellName) -> PathBuf {
        self.path(cell, MACHINES)
    }

    fn path(&self, cell: &CellName, suffix: &str) -> PathBuf {
        self.0.join(format!("{cell}.{suffix}"))
    }
}

/// Replaces a file on a stick atomically, and follows no link in its place.
pub(in crate::bundle) fn write_file(path: &Path, content: &[u8]) -> Result<()> {
    let draft = path.with_added_extension("tmp");
    let write = || {
        fs::remove_file(&draft)
            .or_else(|why| if why.kind() == ErrorKind::NotFound { Ok(()) } else { Err(why) })?;
        let mut file = File::create_new(&draft)?;
        file.write_all(content)?;
        // FAT has no permissions.
        let _ = file.set_permissions(Permissions::from_mode(0o644));
        file.sync_all()?;
        fs::rename(&draft, path)?;
        sync_parent(path);
        io::Result::Ok(())
    };
    let written = write().inspect_err(|_| _ = fs::remove_file(&draft));
    written.with_context(|| format!("can't write {}", path.display()))
}

/// Syncs the folder that contains `path`, on a file system that can.
pub(super) fn sync_parent(path: &Path) {
    let _ = path.parent().map(|folder| File::open(folder)?.sync_all());
}
