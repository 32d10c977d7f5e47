//! The kinds of cargo in a bundle.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The kind of a section. It is a number, so that a later release can add kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CargoKind(u8);

impl CargoKind {
    /// What the sender holds.
    pub const INVENTORY: Self = Self(0);
    /// Signed records.
    pub const RECORDS: Self = Self(1);
    /// A signed file, whole or as a patch.
    pub const FILE: Self = Self(2);
    /// The keys of secrets, sealed to nodes that can't open them yet.
    pub const SECRETS: Self = Self(3);
    /// Durable messages.
    pub const MESSAGES: Self = Self(4);
    /// Changes of an each-side store.
    pub const EACH_SIDE: Self = Self(5);
    /// A read-only copy of a store.
    pub const STORE_COPY: Self = Self(6);
    /// Entries of an audit log.
    pub const AUDIT: Self = Self(7);
    /// Lines that components have logged.
    pub const LOGS: Self = Self(8);
    /// The changes of a store for its history or its read-only copies.
    pub const SEGMENTS: Self = Self(9);

    /// The name in JSON, and the words for one item and for several.
    const fn words(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::INVENTORY => ("inventory", "inventory", "inventories"),
            Self::RECORDS => ("records", "record", "records"),
            Self::FILE => ("files", "file", "files"),
            Self::SECRETS => ("secrets", "secret key", "secret keys"),
            Self::MESSAGES => ("messages", "message", "messages"),
            Self::EACH_SIDE => ("each-side", "change of a store", "changes of stores"),
            Self::STORE_COPY => ("store-copies", "store copy", "store copies"),
            Self::AUDIT => ("audit", "audit entry", "audit entries"),
            Self::LOGS => ("logs", "log line", "log lines"),
            Self::SEGMENTS => ("segments", "store segment", "store segments"),
            _ => ("unknown", "item of a later release", "items of a later release"),
        }
    }

    /// A number of items in words, such as `312 messages`.
    pub fn count(self, items: u64) -> String {
        let (_, one, several) = self.words();
        format!("{items} {}", if items == 1 { one } else { several })
    }
}

impl fmt::Display for CargoKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.words().0)
    }
}
