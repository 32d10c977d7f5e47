//! Reads and writes the files of a bundle without a node.

use std::fs;
use std::path::{Path, PathBuf};

use serde::Serialize;
use wattle_contracts::bundle::{CargoKind, Index, Inventory, Part, RecordBatch, Section};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::Record;
use wattle_contracts::trust::NodeCertificate;
use wattle_contracts::wire;

/// The size of a frame's length and flag, in bytes.
const FRAME_HEAD: usize = 5;

/// The index of the bundle on `stick` between two sites.
pub fn index(stick: &Path, from: &str, to: &str) -> Index {
    let files = fs::read_dir(stick.join("wattle")).unwrap();
    let mut all = files.filter_map(|file| Index::read(&fs::read(file.ok()?.path()).ok()?).ok());
    all.find(|index| index.from.as_str() == from && index.to.as_str() == to).unwrap()
}

/// The records of a small, clear bundle.
pub fn records(stick: &Path, index: &Index) -> Vec<Record> {
    let section = index.sections_of(CargoKind::RECORDS).next().unwrap();
    let part = fs::read(part_path(stick, section.parts.first().unwrap().digest)).unwrap();
    wire::decode_large::<RecordBatch>(part.split_at(FRAME_HEAD).1).unwrap().current
}

/// A bundle with arbitrary contents, on a stick of its own.
#[derive(Debug)]
pub struct HandMade {
    stick: PathBuf,
    index: Index,
}

impl HandMade {
    /// Begins one in a new folder below `folder`. Its `sequence` names that folder too.
    pub fn new(
        folder: &Path,
        [from, to]: [&str; 2],
        sequence: u64,
        certificate: NodeCertificate,
        inventory: &Inventory,
    ) -> Self {
        let stick = folder.join(format!("stick-{sequence}"));
        fs::create_dir_all(stick.join("wattle/parts")).unwrap();

        let signer = certificate.node();
        let index = Index {
            from: from.parse().unwrap(),
            to: to.parse().unwrap(),
            sequence,
            seen: 0,
            packed: certificate.body.issued,
            certificate,
            signer_name: None,
            is_one_way: false,
            is_clear: true,
            keys: Vec::new(),
            sections: Vec::new(),
            omitted: Vec::new(),
        };
        Self { stick, index }.with(CargoKind::INVENTORY, signer, inventory)
    }

    /// Adds a section with one frame, in the name of `node`.
    #[must_use]
    pub fn with(mut self, kind: CargoKind, node: NodeId, frame: &impl Serialize) -> Self {
        let data = wire::encode(frame).unwrap();
        let length = u32::try_from(data.len() + 1).unwrap().to_le_bytes();
        let file = [length.as_slice(), &[0], &data].concat();
        let part = Part { digest: Digest::of(&file), size: file.len() as u64 };
        fs::write(part_path(&self.stick, part.digest), file).unwrap();

        let name = String::new();
        let section = Section { kind, name, node, items: 1, first_nonce: None, parts: vec![part] };
        self.index.sections.push(section);
        self
    }

    /// Names the last section.
    #[must_use]
    pub fn named(mut self, name: &str) -> Self {
        self.index.sections.last_mut().unwrap().name = name.into();
        self
    }

    /// Signs it, and returns the path of its stick.
    pub fn sign(self, key: &SigningKey) -> String {
        let name = format!("wattle/{}.{}.mesh.index", self.index.from, self.index.to);
        fs::write(self.stick.join(name), self.index.sign(key).unwrap()).unwrap();
        self.stick.to_str().unwrap().into()
    }
}

fn part_path(stick: &Path, digest: Digest) -> PathBuf {
    stick.join(format!("wattle/parts/{}.part", digest.hex()))
}
