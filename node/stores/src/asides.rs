//! Keeps data that has made way for other data, as undeclared stores.
//!
//! Files are renamed, and values are copied. The note about a copy is written before its data, and deleted before it. So
//! after a crash, a complete note never describes a part of the data.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use anyhow::Result;
use bytes::Bytes;
use tokio::task::spawn_blocking;
use wattle_contracts::id::ComponentId;
use wattle_node_base::lock;
use wattle_node_base::state::NodeState;
use wattle_node_providers::error::BackendError;
use wattle_node_providers::keyvalue;
use wattle_node_providers::replication::{Machine, Piece};
use wattle_node_storage::state::{KeptCopy, KeyValueTables, ProviderFiles, ReplicaLogs};

/// The size of the pieces in which data is copied, in bytes.
const PIECE_BYTES: usize = 4 << 20;

/// The maximum number of copies of one store on a node. A tiebreaker has those of all sites.
const MAX_COPIES: u32 = 10_000;

/// The number of characters of a store's name that a derived name keeps, so that it stays a valid name.
const KEPT_CHARACTERS: usize = 40;

/// The data that this node has set aside.
pub struct Asides {
    state: Arc<NodeState>,
    logs: ReplicaLogs,
    tables: KeyValueTables,
    files: ProviderFiles,
    copies: Mutex<BTreeMap<ComponentId, KeptCopy>>,
    /// Held while a copy is made, read or deleted.
    turn: tokio::sync::Mutex<()>,
}

/// The reason for which data is set aside. It is part of the data's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// It may have writes that the store lacks.
    Fenced,
    /// It is expected to be deleted once its replacement is complete.
    Previous,
}

impl Purpose {
    /// The purpose for which a copy has got `name`; `None` if that is not the name of a copy.
    pub fn of(name: &ComponentId) -> Option<Self> {
        let (rest, number) = name.name.as_str().rsplit_once('-')?;
        let (_, word) = rest.rsplit_once('-').filter(|_| number.parse::<u32>().is_ok())?;
        [Self::Fenced, Self::Previous].into_iter().find(|purpose| purpose.word() == word)
    }

    fn word(self) -> &'static str {
        match self {
            Self::Fenced => "fenced",
            Self::Previous => "previous",
        }
    }
}

impl Asides {
    /// Reads the notes about the copies.
    pub fn new(
        state: Arc<NodeState>,
        logs: ReplicaLogs,
        tables: KeyValueTables,
        files: ProviderFiles,
    ) -> Self {
        let copies = logs.kept_copies().unwrap_or_else(|error| {
            tracing::warn!(error = format!("{error:#}"), "can't read which data was set aside");
            Vec::new()
        });
        let copies = Mutex::new(copies.into_iter().collect());
        Self { state, logs, tables, files, copies, turn: tokio::sync::Mutex::default() }
    }

    /// The complete copies, by name.
    pub fn all(&self) -> BTreeMap<ComponentId, KeptCopy> {
        let mut all = lock(&self.copies).clone();
        all.retain(|_, copy| !copy.is_partial);
        all
    }

    /// Sets the data under the name `storage` aside, and returns its new name; `None` if there is nothing new to keep. With
    /// `values`, it copies those, and the caller deletes the original. Otherwise it takes the files, which must be closed.
    pub async fn keep(
        &self,
        storage: &ComponentId,
        values: Option<&dyn Machine>,
        copy: KeptCopy,
        purpose: Purpose,
    ) -> Result<Option<ComponentId>, BackendError> {
        let _turn = self.turn.lock().await;
        self.tidy_in_turn().await.map_err(failed)?;
        let is_empty = match values {
            Some(values) => values.read(Vec::new(), 1).await? == Piece::default(),
            None => self.files.size(storage).is_ok_and(|size| size.entries == 0),
        };
        let covers = |it: &KeptCopy| !it.was_declared && it.aside.covers(&copy.aside);
        if is_empty || self.all().values().any(covers) {
            return Ok(None);
        }

        let name = self.unused_name(&copy.instance.store, purpose).await?;
        let begun = KeptCopy { is_partial: values.is_some(), ..copy.clone() };
        self.note(&name, Some(begun)).await.map_err(failed)?;
        let kept = match values {
            Some(values) => self.copy_values(values, &name, copy).await,
            None => self.rename_files(storage, &name).await,
        };
        if kept.is_err() {
            _ = self.tidy_in_turn().await;
        }
        kept.map(|()| Some(name))
    }

    /// Copies the data under `name`, which `from` reads, into the empty `to`.
    pub(crate) async fn restore(
        &self,
        name: &ComponentId,
        from: &dyn Machine,
        to: &dyn Machine,
    ) -> Result<KeptCopy, BackendError> {
        let _turn = self.turn.lock().await;
        self.tidy_in_turn().await.map_err(failed)?;
        let copy = self.all().remove(name).filter(|_| !self.is_declared(name));
        let copy =
            copy.ok_or_else(|| BackendError::other(format!("`{name}` was deleted or declared")))?;

        let copied = async {
            from.open(true).await?;
            copy_data(from, to).await
        };
        let copied = copied.await;
        from.release();
        copied.map(|()| copy)
    }

    /// Replaces the note that was `judged`, unless an app has declared the copy. One that is noted as partial is deleted.
    pub(crate) async fn replace_note(
        &self,
        name: &ComponentId,
        judged: &KeptCopy,
        next: KeptCopy,
    ) -> Result<()> {
        let _turn = self.turn.lock().await;
        if self.all().get(name) != Some(judged) || judged.was_declared || self.is_declared(name) {
            return Ok(());
        }
        self.note(name, Some(next)).await?;
        self.tidy_in_turn().await
    }

    /// Drops the note about the data under `name`, before an operator deletes that.
    pub(crate) async fn forget(&self, name: &ComponentId) -> Result<()> {
        if !lock(&self.copies).contains_key(name) {
            return Ok(());
        }
        let _turn = self.turn.lock().await;
        self.note(name, None).await
    }

    /// Deletes partial copies and the notes of vanished ones, and notes those that an app declares.
    pub(crate) async fn tidy(&self) -> Result<()> {
        let Ok(_turn) = self.turn.try_lock() else { return Ok(()) };
        self.tidy_in_turn().await
    }

    async fn tidy_in_turn(&self) -> Result<()> {
        let copies = lock(&self.copies).clone();
        for (name, copy) in copies {
            let was_declared = copy.was_declared || self.is_declared(&name);
            if copy.is_partial && !was_declared {
                let files = self.files.clone();
                let doomed = name.clone();
                spawn_blocking(move || files.delete(&doomed)).await??;
                self.tables.forget(&name.to_string()).await?;
            }
            if copy.is_partial || !self.has_data(&name).await {
                self.note(&name, None).await?;
            } else if was_declared != copy.was_declared {
                self.note(&name, Some(KeptCopy { was_declared, ..copy })).await?;
            }
        }
        Ok(())
    }

    async fn copy_values(
        &self,
        values: &dyn Machine,
        name: &ComponentId,
        copy: KeptCopy,
    ) -> Result<(), BackendError> {
        let kept = keyvalue::replica(self.tables.clone(), name);
        let copied = async {
            kept.open(true).await?;
            copy_data(values, &*kept).await
        };
        let copied = copied.await;
        kept.release();
        match copied {
            // Of damaged data, the part up to the damage is kept. A fork needs the rest too.
            Err(BackendError::Damaged(_)) if !copy.aside.is_whole && !copy.aside.is_fork(&[]) => {}
            copied => copied?,
        }
        self.note(name, Some(copy)).await.map_err(failed)
    }

    async fn rename_files(&self, from: &ComponentId, to: &ComponentId) -> Result<(), BackendError> {
        let files = self.files.clone();
        let from = from.clone();
        let to = to.clone();
        let renamed = spawn_blocking(move || files.rename(&from, &to)).await;
        renamed.map_err(BackendError::other)?.map_err(BackendError::other)
    }

    async fn note(&self, name: &ComponentId, copy: Option<KeptCopy>) -> Result<()> {
        self.logs.note_kept(name, copy.as_ref()).await?;
        match copy {
            Some(copy) => lock(&self.copies).insert(name.clone(), copy),
            None => lock(&self.copies).remove(name),
        };
        Ok(())
    }

    async fn unused_name(
        &self,
        store: &ComponentId,
        purpose: Purpose,
    ) -> Result<ComponentId, BackendError> {
        let word = purpose.word();
        for name in (1..=MAX_COPIES).filter_map(|n| derived_name(store, &format!("{word}-{n}"))) {
            if !self.is_declared(&name) && !self.has_data(&name).await {
                return Ok(name);
            }
        }
        let why = format!(
            "data of `{store}` was set aside {MAX_COPIES} times: delete some with wattle store rm"
        );
        Err(BackendError::Full(why.into()))
    }

    async fn has_data(&self, name: &ComponentId) -> bool {
        self.files.of(name).exists()
            || self.tables.has_values(&name.to_string()).await.unwrap_or(true)
    }

    fn is_declared(&self, name: &ComponentId) -> bool {
        self.state.published().target(name).is_ok()
    }
}

/// The name of a store in the app of `store`, with a suffix.
pub(crate) fn derived_name(store: &ComponentId, suffix: &str) -> Option<ComponentId> {
    let name: String = store.name.as_str().chars().take(KEPT_CHARACTERS).collect();
    format!("{}/{name}-{suffix}", store.app).parse().ok()
}

async fn copy_data(from: &dyn Machine, to: &dyn Machine) -> Result<(), BackendError> {
    copy_and_apply(from, to, Vec::new()).await
}

/// Copies the data that `from` reads into the empty `to`, and applies the `effects` of a log to that copy.
pub(crate) async fn copy_and_apply(
    from: &dyn Machine,
    to: &dyn Machine,
    effects: Vec<(u64, Bytes)>,
) -> Result<(), BackendError> {
    let mut cursor = Some(Vec::new());
    while let Some(start) = cursor {
        let Piece { effect, next } = from.read(start, PIECE_BYTES).await?;
        if !effect.is_empty() {
            to.apply(vec![(0, effect)]).await?;
        }
        cursor = next;
    }

    if !effects.is_empty() {
        to.apply(effects).await?;
    }
    to.caught_up().await?;
    to.flush().await.map(drop)
}

fn failed(error: anyhow::Error) -> BackendError {
    BackendError::other(format!("can't set data aside: {error:#}"))
}
