//! Passes the compiled code of guests from finished tests to later ones, so that not every node compiles them again.
//!
//! A node accepts only cache files that are authenticated with its own key, so each gets a copy in the format of
//! `runtime/src/engine/cache.rs`. A node without a usable copy compiles as usual. The code is kept in the memory of the test
//! program, so it always comes from the binary under test.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use ring::hmac;
use tempfile::NamedTempFile;
use wattle_contracts::id::Digest;
use wattle_contracts::key::SigningKey;

/// The first bytes of a cache file.
const MAGIC: &[u8] = b"wattle-code-v1\n\0";

/// The length of the HMAC that follows them, in bytes.
const TAG_LENGTH: usize = 32;

/// The prefix from which a node derives the key of its cache.
const KEY_CONTEXT: &[u8] = b"wattle code cache v1\0";

/// The code that finished tests have left, by the name of its guest.
static COMPILED: Mutex<BTreeMap<String, Arc<Code>>> = Mutex::new(BTreeMap::new());

/// The guests and the code caches of one mesh. On drop, it keeps the code that its nodes have compiled.
#[derive(Debug, Default)]
pub(crate) struct SharedCode {
    /// The digest of each guest, which includes this mesh's signature.
    guests: BTreeMap<String, Digest>,
    /// The caches by their node's data folder.
    caches: BTreeMap<PathBuf, NodeCache>,
}

impl SharedCode {
    /// Gives all nodes the code of the guest `name`, whose file is `signed`.
    pub(crate) fn add_guest(&mut self, name: &str, signed: &Path) {
        let digest = Digest::of(&fs::read(signed).expect("the guest was just signed"));
        for cache in self.caches.values() {
            cache.offer(name, &digest);
        }
        self.guests.insert(name.into(), digest);
    }

    /// Gives the code of all guests to the node that has started in `data`.
    pub(crate) fn add_node(&mut self, data: &Path) {
        let Some(cache) = NodeCache::open(data) else { return };
        for (name, digest) in &self.guests {
            cache.offer(name, digest);
        }
        self.caches.insert(data.into(), cache);
    }
}

impl Drop for SharedCode {
    fn drop(&mut self) {
        for (name, digest) in &self.guests {
            if compiled(name).is_none()
                && let Some(code) = self.caches.values().find_map(|cache| cache.read(digest))
            {
                COMPILED.lock().unwrap().insert(name.clone(), Arc::new(code));
            }
        }
    }
}

fn compiled(guest: &str) -> Option<Arc<Code>> {
    COMPILED.lock().unwrap().get(guest).cloned()
}

/// The native code of a guest.
struct Code {
    /// The hash of the compiler's version and settings.
    compiler: u64,
    bytes: Vec<u8>,
}

/// A node's folder of compiled code.
#[derive(Debug)]
struct NodeCache {
    folder: PathBuf,
    key: hmac::Key,
}

impl NodeCache {
    fn open(data: &Path) -> Option<Self> {
        let text = fs::read_to_string(data.join("node.key")).ok()?;
        let node_key = SigningKey::from_text(&text).ok()?;
        let secret = Digest::of(&[KEY_CONTEXT, node_key.seed().as_slice()].concat());
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        Some(Self { folder: data.join("code"), key })
    }

    fn offer(&self, guest: &str, digest: &Digest) {
        if let Some(code) = compiled(guest) {
            // The node may have the file already, or the test may have removed the folder.
            let _ = self.write(digest, &code);
        }
    }

    fn write(&self, digest: &Digest, code: &Code) -> io::Result<()> {
        let mut file = NamedTempFile::new_in(&self.folder)?;
        file.write_all(MAGIC)?;
        file.write_all(self.tag(digest, code).as_ref())?;
        file.write_all(&code.bytes)?;

        let name = format!("{}-{:016x}.code", digest.hex(), code.compiler);
        file.persist_noclobber(self.folder.join(name))?;
        Ok(())
    }

    /// The code of a component, unless the test has damaged its file.
    fn read(&self, digest: &Digest) -> Option<Code> {
        let prefix = format!("{}-", digest.hex());
        fs::read_dir(&self.folder).ok()?.flatten().find_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let compiler = name.strip_prefix(prefix.as_str())?.strip_suffix(".code")?;
            let compiler = u64::from_str_radix(compiler, 16).ok()?;

            let file = fs::read(entry.path()).ok()?;
            let (tag, bytes) = file.strip_prefix(MAGIC)?.split_at_checked(TAG_LENGTH)?;
            let code = Code { compiler, bytes: bytes.to_vec() };
            let is_intact = self.tag(digest, &code).as_ref() == tag;
            is_intact.then_some(code)
        })
    }

    fn tag(&self, digest: &Digest, code: &Code) -> hmac::Tag {
        let mut context = hmac::Context::with_key(&self.key);
        context.update(digest.as_bytes());
        context.update(&code.compiler.to_le_bytes());
        context.update(&code.bytes);
        context.sign()
    }
}
