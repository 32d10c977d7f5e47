//! The index of a bundle: one turn of the exchange between an offline site and its office, in files.
//!
//! The index lists *sections*. Each is a sequence of frames of one kind of *cargo*, stored in *parts* that are named by
//! their digests. The packing node signs the index, which proves that the bundle is whole and gives its contents no
//! rights.
//!
//! Sites run different releases for months. A reader therefore skips kinds of cargo that it does not know, and fields
//! at the end of the index or of an inventory.

mod cargo_kind;
mod inventory;

use serde::{Deserialize, Serialize};

pub use self::cargo_kind::CargoKind;
pub use self::inventory::{Holding, Inventory, RecordBatch, Tag, TagDelta};
use crate::id::{CellName, Digest, MeshId, NodeId};
use crate::key::{Purpose, Signature, SigningKey};
use crate::record::SealedKey;
use crate::trust::{NodeCertificate, UnixMillis};
use crate::wire::{self, WireError};

/// The start of every index, and the version of the format that follows it.
const MAGIC: &[u8] = b"wattle bundle ";
const FORMAT: &[u8] = b"1\n";

/// The signed table of contents of a bundle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// The cell that has packed it.
    pub from: CellName,
    /// The cell that it is for.
    pub to: CellName,
    /// Increases with each bundle from `from` to `to`.
    pub sequence: u64,
    /// The sequence of the newest bundle in the other direction that `from` has taken; 0 if there is none.
    pub seen: u64,
    /// The time of packing, by the signer's clock.
    pub packed: UnixMillis,
    /// The signer's certificate, which names the mesh.
    pub certificate: NodeCertificate,
    /// The signer's name.
    pub signer_name: Option<String>,
    /// Whether no answer can come back.
    pub is_one_way: bool,
    /// Whether its data is left unencrypted, for guards to read.
    pub is_clear: bool,
    /// The key of the encrypted sections, sealed to each node of `to`.
    pub keys: Vec<SealedKey>,
    /// The contents.
    pub sections: Vec<Section>,
    /// Descriptions of what the receiver lacks and the bundle does not have.
    pub omitted: Vec<String>,
}

/// The frames of one kind of cargo from one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Section {
    /// The kind of its frames.
    pub kind: CargoKind,
    /// The subject, whose meaning depends on the kind: a digest, a store or a queue.
    pub name: String,
    /// The node that has supplied the frames.
    pub node: NodeId,
    /// The number of records, messages, keys or lines in it.
    pub items: u64,
    /// The nonce of the first frame, which counts up; `None` if the section is not encrypted.
    pub first_nonce: Option<u64>,
    /// The files, in order.
    pub parts: Vec<Part>,
}

/// One file of a bundle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The digest of the file, which is also its name.
    pub digest: Digest,
    /// Its size, in bytes.
    pub size: u64,
}

/// The reason why bytes are not an index.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    /// They don't start like one.
    #[error("it is not the index of a bundle")]
    NotAnIndex,
    /// A later release has written them.
    #[error("it has the format of a later release of Wattle: upgrade this node")]
    NewerFormat,
    /// They are truncated or changed.
    #[error("it is truncated or damaged: its signature does not match")]
    Damaged,
    /// The signed index exceeds a limit.
    #[error("it exceeds a limit: {0}")]
    OutOfBounds(&'static str),
    /// It can't be encoded.
    #[error(transparent)]
    Wire(#[from] WireError),
}

impl Index {
    /// Maximum size of an index, in bytes.
    pub const MAX_BYTES: usize = 4 << 20;
    /// Maximum size of a part, in bytes: the largest file of FAT32.
    pub const MAX_PART: u64 = u32::MAX as u64;
    /// Maximum number of parts.
    pub const MAX_PARTS: usize = 20_000;
    /// Maximum value of `sequence`. `seen` may have half of it, so that the next sequence is always valid.
    pub const MAX_SEQUENCE: u64 = 1 << 63;

    /// The mesh.
    pub fn mesh(&self) -> MeshId {
        self.certificate.body.mesh
    }

    /// The node that has signed it.
    pub fn signer(&self) -> NodeId {
        self.certificate.node()
    }

    /// All parts, in the order of the sections.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        self.sections.iter().flat_map(|section| &section.parts)
    }

    /// The sections of one kind.
    pub fn sections_of(&self, kind: CargoKind) -> impl Iterator<Item = &Section> {
        self.sections.iter().filter(move |section| section.kind == kind)
    }

    /// The total size of the parts, in bytes.
    pub fn size(&self) -> u64 {
        self.sections.iter().map(Section::size).fold(0, u64::saturating_add)
    }

    /// The text that the sealed keys are bound to, so that they open no bundle between other cells.
    pub fn key_context(mesh: MeshId, from: &CellName, to: &CellName) -> String {
        format!("{mesh} {from} {to}")
    }

    /// Signs the index with the key that its certificate names, and returns the contents of its file.
    pub fn sign(&self, key: &SigningKey) -> Result<Vec<u8>, IndexError> {
        self.check()?;
        let body = wire::encode(self)?;
        let file = [MAGIC, FORMAT, &key.sign(Purpose::Bundle, &body).0, &body].concat();
        if file.len() > Self::MAX_BYTES {
            return Err(IndexError::OutOfBounds("the index is larger than 4 MiB"));
        }
        Ok(file)
    }

    /// Parses a file, and checks its signature. Whether the signer is a member depends on the mesh's records.
    pub fn read(file: &[u8]) -> Result<Self, IndexError> {
        let Some(rest) = file.strip_prefix(MAGIC) else {
            let is_cut = MAGIC.starts_with(file);
            return Err(if is_cut { IndexError::Damaged } else { IndexError::NotAnIndex });
        };
        let Some(rest) = rest.strip_prefix(FORMAT) else {
            let is_newer = matches!(rest, [b'2'..=b'9', b'\n', ..]);
            return Err(if is_newer { IndexError::NewerFormat } else { IndexError::Damaged });
        };
        let (signature, body) = rest.split_first_chunk().ok_or(IndexError::Damaged)?;
        let (index, _): (Self, _) = wire::decode_first(body).map_err(|_| IndexError::Damaged)?;
        if !Signature(*signature).verifies(index.signer().as_bytes(), Purpose::Bundle, body) {
            return Err(IndexError::Damaged);
        }
        index.check()?;
        Ok(index)
    }

    fn check(&self) -> Result<(), IndexError> {
        let why = if self.parts().count() > Self::MAX_PARTS {
            "it has more than 20,000 parts"
        } else if self.parts().any(|part| part.size > Self::MAX_PART) {
            "it claims a part of 4 GiB or more"
        } else if self.sequence > Self::MAX_SEQUENCE || self.seen > Self::MAX_SEQUENCE / 2 {
            "its sequence number is too high"
        } else if self.from == self.to {
            "it is from the cell that it is for"
        } else {
            return Ok(());
        };
        Err(IndexError::OutOfBounds(why))
    }
}

impl Section {
    /// Whether a node needs it in order to judge the bundle: the inventory and the records.
    pub fn is_head(&self) -> bool {
        self.kind <= CargoKind::RECORDS
    }

    /// The total size of its parts, in bytes.
    pub fn size(&self) -> u64 {
        self.parts.iter().map(|part| part.size).fold(0, u64::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signed(size: u64) -> (Index, SigningKey) {
        let [authority, key] = [1, 2].map(|seed| SigningKey::from_seed([seed; 32]).unwrap());
        let node = NodeId::from_bytes(key.public());
        let parts = vec![Part { digest: Digest::of(b"part"), size }];
        let (kind, name) = (CargoKind::MESSAGES, "sales".into());
        let index = Index {
            from: "hq".parse().unwrap(),
            to: "ship".parse().unwrap(),
            sequence: 7,
            seen: 3,
            packed: UnixMillis(1_800_000_000_000),
            certificate: NodeCertificate::issue(&authority, node, UnixMillis(1), None).unwrap(),
            signer_name: None,
            is_one_way: false,
            is_clear: false,
            keys: Vec::new(),
            sections: vec![Section { kind, name, node, items: 2, first_nonce: Some(0), parts }],
            omitted: Vec::new(),
        };
        (index, key)
    }

    fn file_of(body: &[u8], key: &SigningKey) -> Vec<u8> {
        [MAGIC, FORMAT, &key.sign(Purpose::Bundle, body).0, body].concat()
    }

    #[test]
    fn no_changed_or_truncated_index_is_read() {
        let (index, key) = signed(10);
        let file = index.sign(&key).unwrap();
        assert_eq!(Index::read(&file), Ok(index));
        for at in 0..file.len() {
            let mut changed = file.clone();
            changed[at] ^= 1 << (at % 8);
            assert!(Index::read(&changed).is_err(), "byte {at}");
            assert_eq!(Index::read(&file[..at]), Err(IndexError::Damaged), "length {at}");
        }
    }

    #[test]
    fn a_signed_index_that_claims_a_huge_part_is_refused() {
        let (index, key) = signed(u64::MAX);
        let file = file_of(&wire::encode(&index).unwrap(), &key);
        assert!(matches!(Index::read(&file), Err(IndexError::OutOfBounds(_))));
    }

    #[test]
    fn fields_and_cargo_of_a_later_release_are_skipped() {
        let (mut index, key) = signed(10);
        index.sections[0].kind = wire::decode(&[200]).unwrap();
        let file = file_of(&wire::encode(&(&index, "more")).unwrap(), &key);
        assert_eq!(Index::read(&file), Ok(index));
    }
}
