//! `wattle store backup` and `wattle store restore`.
//!
//! The node writes and reads the content of the file. Its last line is the digest of that content.

use std::fs::File;
use std::io::{self, Seek as _, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use ring::digest;
use serde_json::{Deserializer, Value, json};
use tempfile::NamedTempFile;
use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_contracts::record::{App, ProviderKind};
use wattle_node_api::{
    BACKUP_STORE_QUESTION, BackupQuery, Base64Bytes, Client, DataLine, OfficeCopy,
    RESTORE_STORE_QUESTION, RestoreStep,
};

use super::assign::assign_restored;
use super::bytes;
use super::office_copy::marked;
use super::progress::TransferProgress;
use super::scratch::private_place;
use super::upload::{Upload, parts};
use crate::age::{Decryption, Encryption, is_encrypted, warn_of_name};
use crate::data_access::StoreArgs;
use crate::output::{counted, print_outcome, spinner};
use crate::site::{declared_app, fetch_roster};

/// The first bytes of a backup.
const MAGIC: &[u8] = b"{\"wattle-store-backup\":";

/// The size of the last line: a line break, `sha256:`, 64 digits, and a line break.
const TRAILER_BYTES: usize = 73;

#[derive(Args)]
pub(crate) struct Backup {
    /// The store, named by its provider.
    #[arg(value_name = "APP/STORE")]
    pub(super) store: ComponentId,
    /// The file to write. An earlier backup of a store is replaced once the new one is complete.
    pub(super) file: PathBuf,
    #[command(flatten)]
    pub(super) encryption: Encryption,
    /// With --encrypt-to: replace an existing file, once the new one is complete.
    #[arg(long, requires = "encrypt_to")]
    pub(super) replace: bool,
    #[command(flatten)]
    pub(super) at: StoreArgs,
}

/// The restore of a file.
pub(crate) struct Restore {
    pub(super) file: PathBuf,
    pub(super) store: ComponentId,
    pub(super) replace: bool,
    /// See [`RestoreStep::Finish`].
    pub(super) from_site: Option<String>,
    pub(super) decryption: Decryption,
    pub(super) at: StoreArgs,
}

/// The description of a backup that has arrived.
pub(super) struct Received {
    entries: u64,
    pub(super) size: u64,
    /// The office's copy, if that has answered in place of the store.
    pub(super) copy: Option<OfficeCopy>,
}

/// The response to a [`RestoreStep`].
#[derive(Default)]
struct StepReply {
    /// The id of the upload, or the number of entries.
    number: u64,
    /// The id of the store.
    id: Option<String>,
    is_atomic: bool,
}

/// The demand that a backup is written as a whole or not at all.
#[derive(Clone, Copy)]
#[cfg_attr(not(feature = "sqlite"), expect(dead_code, reason = "only imports want it"))]
pub(super) enum Atomicity<'a> {
    Unwanted,
    IfPossible,
    Required { refusal: &'a str },
}

/// A writer that computes the digest of its content.
struct Digesting<'a> {
    out: &'a mut dyn Write,
    digest: digest::Context,
}

impl Backup {
    /// An unencrypted backup.
    pub(super) fn new(store: ComponentId, file: PathBuf, at: StoreArgs) -> Self {
        Self { store, file, encryption: Encryption::default(), replace: false, at }
    }

    pub(super) async fn run(self) -> Result<()> {
        let (outcome, text) = self.write().await?;
        print_outcome(self.at.node.json, &outcome, &text)
    }

    /// Writes the file, and returns the outcome as JSON and as text.
    pub(super) async fn write(&self) -> Result<(Value, String)> {
        let store = &self.store;
        let path = self.file.display();
        let unit = unit_of(&self.at.kind_of(store).await.context("no backup was written")?);
        let Received { entries, size, copy } = if self.encryption.is_wanted() {
            self.write_encrypted().await?
        } else {
            warn_of_name(&self.file);
            self.write_plain().await?
        };

        let outcome =
            json!({ "store": store, "file": path.to_string(), "entries": entries, "bytes": size });
        let source = if copy.is_some() { " from the office's copy" } else { "" };
        let text =
            format!("backed up {store}{source} to {path}: {}\n", amount(entries, unit, size));
        Ok((marked(outcome, copy.as_ref()), text))
    }

    async fn write_encrypted(&self) -> Result<Received> {
        let mut file =
            self.encryption.create(&self.at.node.client()?, &self.file, self.replace).await?;
        let received = self.stream(file.input()).await;
        file.finish(received)
    }

    /// Writes the backup with its digest to `out`, for a file that can't be read back.
    async fn stream(&self, out: &mut dyn Write) -> Result<Received> {
        let mut content = Digesting { out, digest: digest::Context::new(&digest::SHA256) };
        let received = receive(&self.at, &self.store, &mut content, &self.file).await;
        let received = received.context("no backup was written")?;
        ensure!(
            received.copy.is_none() || !self.file.metadata().is_ok_and(|other| other.len() > 0),
            "{} may have newer data than the office's copy, so it was kept: choose another name",
            self.file.display()
        );

        let digest = Digest::from_bytes(content.digest.finish().as_ref().try_into()?);
        content.out.write_all(format!("\n{digest}\n").as_bytes())?;
        Ok(received)
    }

    async fn write_plain(&self) -> Result<Received> {
        let (store, path) = (&self.store, self.file.display());
        let failed = || format!("can't write {path}");
        if let Ok(other) = self.file.metadata() {
            let is_replaceable = other.is_file()
                && (other.len() == 0 || is_backup(&File::open(&self.file).with_context(failed)?));
            ensure!(
                is_replaceable,
                "{path} exists, and is not the backup of a store: choose another name"
            );
        }
        let folder = folder_of(&self.file);
        let mut draft = NamedTempFile::new_in(folder).with_context(failed)?;
        let received = receive(&self.at, store, &mut draft, &self.file).await;
        let received = received.context("no backup was written")?;

        // The office's copy may be older than the last backup, and the site may be lost.
        let existing = File::open(&self.file).ok().and_then(|file| head(&file));
        let heads = existing.zip(head(draft.as_file())).zip(received.copy.as_ref());
        ensure!(
            !heads.is_some_and(|((old, new), copy)| is_newer(&old, &new, copy.is_replica)),
            "{path} has newer data of `{store}` than this copy, so it was kept: choose another name"
        );

        let keep = || -> io::Result<()> {
            seal(draft.as_file())?;
            draft.as_file().sync_all()?;
            draft.persist(&self.file)?;
            File::open(folder)?.sync_all()
        };
        keep().with_context(failed)?;
        Ok(received)
    }
}

impl Write for Digesting<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write_all(bytes)?;
        self.digest.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl Restore {
    pub(super) async fn run(self) -> Result<()> {
        let (outcome, text) = self.fill(false).await?;
        print_outcome(self.at.node.json, &outcome, &text)
    }

    /// Restores the store, and returns the outcome as JSON and as text. If it `must_wait` for a backup, no other is touched.
    pub(super) async fn fill(&self, must_wait: bool) -> Result<(Value, String)> {
        self.fill_noting(must_wait, note_other_store).await
    }

    /// The same, and calls `on_other` with the store of the backup if that is another one.
    pub(super) async fn fill_noting(
        &self,
        must_wait: bool,
        on_other: fn(&str),
    ) -> Result<(Value, String)> {
        self.load(must_wait, on_other, Atomicity::Unwanted).await
    }

    /// Restores the store for an import, and returns the outcome as JSON.
    #[cfg(feature = "sqlite")]
    pub(super) async fn import(&self, atomicity: Atomicity<'_>) -> Result<Value> {
        Ok(self.load(false, note_other_store, atomicity).await?.0)
    }

    async fn load(
        &self,
        must_wait: bool,
        on_other: fn(&str),
        atomicity: Atomicity<'_>,
    ) -> Result<(Value, String)> {
        let (store, path) = (&self.store, self.file.display());
        let failed = || format!("can't read {path}");
        ensure!(
            self.file.metadata().with_context(failed)?.is_file(),
            "{path} is not a file; for the backup of a node, see: wattle node restore"
        );
        let file = if is_encrypted(&self.file) {
            // Without a name, no other user can read it, and an interrupted command leaves nothing behind.
            let file = tempfile::tempfile_in(private_place(&self.at.node)?)
                .context("can't create a temporary file")?;
            let decrypted = self.decryption.decrypt(
                &self.file,
                self.at.node.operator_key(),
                file.try_clone()?.into(),
            );
            decrypted.context("nothing was restored")?;
            file
        } else {
            File::open(&self.file).with_context(failed)?
        };
        ensure!(is_backup(&file), "{path} is not the backup of a store; see: wattle store backup");
        let (size, digest) = verify(&file).with_context(failed)?.with_context(|| {
            format!("{path} is damaged or incomplete: it differs from its checksum, so nothing was restored")
        })?;

        let app = declared_app(&self.at.node.client()?, store).await?;
        let unit = unit(app.as_ref(), store);
        let awaiting = self.at.awaiting_home(store).await?;
        let home = awaiting.as_ref().map(|(node, _)| *node);
        let StepReply { number: upload, id, is_atomic } = step(
            &self.at,
            store,
            home,
            RestoreStep::Begin {
                size,
                replace: self.replace,
                wants_id: true,
                wants_atomic: !matches!(atomicity, Atomicity::Unwanted),
            },
        )
        .await?;
        ensure!(
            self.from_site.is_none() || id.is_some(),
            "--from-site needs an embedded store on a node that runs Wattle 0.4, so nothing was restored"
        );
        if let Atomicity::Required { refusal } = atomicity {
            // A store that awaits its backup serves only once it has all of it.
            ensure!(is_atomic || home.is_some(), "{refusal}");
        }

        let sending = Upload { at: &self.at, store, home, id: upload };
        sending.send(&file, size).await.context("nothing was restored")?;
        // Another command may have restored it meanwhile, and apps may have written to it since.
        ensure!(
            (!must_wait && awaiting.is_none())
                || (awaiting.is_some() && self.at.awaiting_home(store).await?.is_some()),
            "`{store}` no longer waits for a backup, so nothing was restored; see: wattle store ls"
        );
        let writing = spinner("writing to the store");
        let from_site = self.from_site.clone();
        let finish = RestoreStep::Finish { upload, digest, is_atomic, from_site };
        let entries = step(&self.at, store, home, finish).await?.number;
        drop(writing);
        // Only now, so that no app writes to the store while it is empty.
        if let Some((node, instance)) = &awaiting {
            let assigned = assign_restored(&self.at.node, instance, *node).await;
            assigned.context("the store does not serve yet: repeat the command with --replace")?;
        }
        if let Some(other) = other_store(&file, store, id.as_deref()) {
            on_other(&other);
        }
        if self.from_site.is_none() && id.is_some() && lacks_site(&file, app.as_ref(), store) {
            note_assumed_site(&self.at.node.client()?).await;
        }
        note_inbox(app.as_ref(), store);
        let outcome =
            json!({ "store": store, "file": path.to_string(), "entries": entries, "bytes": size });
        let text = format!("restored {store} from {path}: {}\n", amount(entries, unit, size));
        Ok((outcome, text))
    }
}

/// Sends a backup that is not [sealed](seal) to `home`, or else the store's node. Returns the id and the digest of that upload.
pub(super) async fn upload(
    at: &StoreArgs,
    store: &ComponentId,
    home: Option<NodeId>,
    file: &File,
) -> Result<(u64, Digest)> {
    let size = file.metadata()?.len();
    let begin = RestoreStep::Begin { size, replace: true, wants_id: false, wants_atomic: false };
    let id = step(at, store, home, begin).await?.number;
    Ok((id, Upload { at, store, home, id }.send(file, size).await?))
}

/// Executes `step`, on `home` if that is given.
async fn step(
    at: &StoreArgs,
    store: &ComponentId,
    home: Option<NodeId>,
    step: RestoreStep,
) -> Result<StepReply> {
    let mut reply = StepReply::default();
    let mut on_line = |line| {
        match line {
            DataLine::Upload(found) | DataLine::Entries(found) => reply.number = found,
            DataLine::StoreId(found) => reply.id = Some(found),
            DataLine::Atomic => reply.is_atomic = true,
            _ => {}
        }
        Ok(true)
    };
    at.ask_at(home, store, (RESTORE_STORE_QUESTION, &step), &mut on_line).await?;
    Ok(reply)
}

/// Writes the backup of `store` to `out`, without its digest. Errors name `file`.
pub(super) async fn receive(
    at: &StoreArgs,
    store: &ComponentId,
    out: &mut dyn Write,
    file: &Path,
) -> Result<Received> {
    let mut size = 0;
    let mut entries = 0;
    // It begins with the data, after any note about the source.
    let mut progress = None;
    let mut on_line = |line| {
        match line {
            DataLine::Value(Base64Bytes(part)) => {
                out.write_all(&part).with_context(|| format!("can't write {}", file.display()))?;
                size += part.len() as u64;
                progress
                    .get_or_insert_with(|| TransferProgress::new("received", None))
                    .add(part.len());
            }
            DataLine::Entries(count) => entries = count,
            _ => {}
        }
        Ok(true)
    };

    let copy =
        at.ask(store, (BACKUP_STORE_QUESTION, &BackupQuery { raw: true }), &mut on_line).await?;
    Ok(Received { entries, size, copy })
}

fn note_other_store(other: &str) {
    eprintln!(
        "note: the backup is of another store: {other}. If it has replaced data by mistake: \
         wattle store restore APP/STORE --undo, with the same --site"
    );
}

/// Whether the backup in `file` names no site, and `store` is the outbox of one.
fn lacks_site(file: &File, app: Option<&App>, store: &ComponentId) -> bool {
    let Some(App { providers, .. }) = app else { return false };
    providers.get(&store.name).is_some_and(|spec| spec.per.is_some())
        && providers.values().any(|spec| spec.outbox.as_ref() == Some(&store.name))
        && head(file).is_some_and(|head| head.get("instance").is_none())
}

/// Warns of such a backup, unless the mesh is hardened, and so has asked for its site if that matters.
async fn note_assumed_site(client: &Client) {
    if fetch_roster(client).await.is_ok_and(|roster| roster.hardening.is_none()) {
        eprintln!(
            "note: the backup does not name its site. If it is another site's, and messages wait in it, let them arrive \
             before you harden the mesh, or restore it with `wattle store restore --from-site`"
        );
    }
}

/// The store of the backup in `file`, if that is known to differ from `store`, which has this `id`.
fn other_store(file: &File, store: &ComponentId, id: Option<&str>) -> Option<String> {
    let head = head(file)?;
    let source: ComponentId = head.get("store")?.as_str()?.parse().ok()?;
    if source != *store {
        return Some(format!("`{source}`"));
    }
    (head.pointer("/origin/id")?.as_str()? != id?)
        .then(|| format!("a deleted `{source}`, or that of another site"))
}

/// The first line of the backup in `file`.
pub(super) fn head(mut file: &File) -> Option<Value> {
    file.rewind().ok()?;
    Deserializer::from_reader(file).into_iter::<Value>().next()?.ok()
}

/// Whether the head `one` is that of a later state of the same store than `other`, that of the office's copy.
///
/// A node's restore sets the log back, so the dates must agree. That does not hold for the copy `of_replica`, which is
/// dated by the arrival of its last write, however late that came.
fn is_newer(one: &Value, other: &Value, of_replica: bool) -> bool {
    let age = |head: &Value| -> Option<([u64; 3], String)> {
        let number = |pointer: &str| head.pointer(pointer).and_then(Value::as_u64);
        let log = [number("/origin/epoch")?, number("/origin/last/0")?, number("/origin/last/1")?];
        Some((log, head.get("taken_at")?.as_str()?.to_owned()))
    };
    let Some(((log, date), (other_log, other_date))) = age(one).zip(age(other)) else {
        return false;
    };
    one.pointer("/origin/id") == other.pointer("/origin/id")
        && log > other_log
        && (of_replica || date > other_date)
}

/// The name of one entry in a backup of `store`.
fn unit(app: Option<&App>, store: &ComponentId) -> &'static str {
    app.and_then(|app| app.providers.get(&store.name)).map_or("key", |spec| unit_of(&spec.kind))
}

pub(super) fn unit_of(kind: &ProviderKind) -> &'static str {
    match kind {
        kind if kind.is_sql() => "database",
        kind if kind.is_blob_store() => "object",
        _ => "key",
    }
}

pub(super) fn amount(entries: u64, unit: &str, size: u64) -> String {
    format!("{} ({})", counted(entries, unit), bytes(size))
}

pub(super) fn is_backup(file: &File) -> bool {
    let mut start = [0; MAGIC.len()];
    file.read_exact_at(&mut start, 0).is_ok() && start == MAGIC
}

/// The size and the digest of the content, or `None` if the last line has another digest.
fn verify(file: &File) -> io::Result<Option<(u64, Digest)>> {
    let Some(size) = file.metadata()?.len().checked_sub(TRAILER_BYTES as u64) else {
        return Ok(None);
    };
    let (digest, mut trailer) = (Digest::of_parts(parts(file, size)?)?, [0; TRAILER_BYTES]);
    file.read_exact_at(&mut trailer, size)?;
    Ok((trailer == format!("\n{digest}\n").as_bytes()).then_some((size, digest)))
}

/// Ends the backup in `file` with its digest.
pub(super) fn seal(mut file: &File) -> io::Result<()> {
    let digest = Digest::of_parts(parts(file, file.metadata()?.len())?)?;
    file.write_all(format!("\n{digest}\n").as_bytes())
}

pub(super) fn folder_of(file: &Path) -> &Path {
    file.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."))
}

/// Says what follows from replacing the data of `store`, if that is an inbox.
pub(super) fn note_inbox(app: Option<&App>, store: &ComponentId) {
    let mut subscriptions = app.iter().flat_map(|app| &app.subscriptions);
    if subscriptions.any(|one| one.inbox.as_ref() == Some(&store.name)) {
        eprintln!(
            "note: {store} is an inbox. Its senders send the messages that it lacks again, if they \
             still retain them; see: wattle message outbox. That list lacks the senders that are gone, \
             such as a closed site or one without a machine: compare their totals yourself"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(id: &str, index: u64, day: u8) -> Value {
        let origin = json!({ "id": id, "epoch": 1, "last": [2, index] });
        json!({ "taken_at": format!("2026-01-{day:02}T00:00:00Z"), "origin": origin })
    }

    #[test]
    fn a_backup_is_newer_than_a_bundles_copy_only_by_both_the_log_and_the_date() {
        let backup = taken("north", 50, 10);
        assert!(is_newer(&backup, &taken("north", 49, 9), false));

        assert!(!is_newer(&backup, &taken("north", 50, 9), false));
        assert!(!is_newer(&backup, &taken("north", 49, 11), false));
        assert!(!is_newer(&backup, &taken("south", 49, 9), false));
        assert!(!is_newer(&backup, &json!({ "taken_at": "2026-01-09T00:00:00Z" }), false));
    }

    #[test]
    fn a_backup_is_newer_than_a_tiebreaker_that_has_got_older_writes_later() {
        let backup = taken("north", 50, 10);
        assert!(is_newer(&backup, &taken("north", 49, 11), true));

        assert!(!is_newer(&backup, &taken("north", 50, 9), true));
        assert!(!is_newer(&backup, &taken("south", 49, 11), true));
    }
}
