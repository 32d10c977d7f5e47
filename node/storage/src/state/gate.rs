//! Stops all use of a store's files for the last phase of its move.
//!
//! A backend holds a [`GatePass`] while it works on the files, and for the whole of a transaction or an upload. A move
//! first makes new requests wait, and then seals the gate once all passes are returned.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

/// The gates in use, by folder. Backends know only their own folder, so the table belongs to the process.
static GATES: Mutex<BTreeMap<PathBuf, Weak<StoreGate>>> = Mutex::new(BTreeMap::new());

/// The gate of one store's folder.
pub struct StoreGate {
    folder: PathBuf,
    state: watch::Sender<GateState>,
}

#[derive(Debug, Default)]
struct GateState {
    phase: GatePhase,
    passes: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum GatePhase {
    #[default]
    Open,
    /// New requests wait, and work in progress continues.
    Draining,
    /// Nothing uses the files.
    Sealed,
    /// The store has left. If it comes back, it has another gate.
    Closed,
}

/// Permission to use the files of a store.
pub struct GatePass(Arc<StoreGate>);

/// Keeps a gate sealed. Dropping it opens the gate again, unless the store has left.
pub struct GateSeal {
    gate: Arc<StoreGate>,
    has_left: bool,
}

/// The error for work on a store whose gate is sealed or closed. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the store is moving to another node: try again")]
pub struct StoreSealed;

impl StoreGate {
    /// The gate of the store in `folder`.
    pub fn of(folder: &Path) -> Arc<Self> {
        let mut gates = GATES.lock();
        if let Some(gate) = gates.get(folder).and_then(Weak::upgrade) {
            return gate;
        }
        gates.retain(|_, gate| gate.strong_count() > 0);
        let gate = Arc::new(Self { folder: folder.to_owned(), state: watch::Sender::default() });
        gates.insert(folder.to_owned(), Arc::downgrade(&gate));
        gate
    }

    /// A gate that belongs to no folder.
    pub fn unlisted() -> Arc<Self> {
        Arc::new(Self { folder: PathBuf::new(), state: watch::Sender::default() })
    }

    /// A pass for work that may be part of a request in progress, and therefore does not wait.
    pub fn pass(self: &Arc<Self>) -> Result<GatePass, StoreSealed> {
        self.pass_if(|phase| matches!(phase, GatePhase::Open | GatePhase::Draining))
    }

    /// A pass for a new request, which waits for the end of a move's last phase. Fails if the store has left then.
    pub async fn enter(self: &Arc<Self>) -> Result<GatePass, StoreSealed> {
        let mut changes = self.state.subscribe();
        loop {
            if changes.borrow_and_update().phase == GatePhase::Closed {
                return Err(StoreSealed);
            }
            if let Ok(pass) = self.pass_if(|phase| phase == GatePhase::Open) {
                return Ok(pass);
            }
            changes.changed().await.map_err(|_| StoreSealed)?;
        }
    }

    /// Makes new requests wait, and seals the gate once all passes are returned. After `patience`, it opens the gate again
    /// and returns `None`. Only one move of a store runs at a time.
    pub async fn seal(self: &Arc<Self>, patience: Duration) -> Option<GateSeal> {
        let (seal, mut changes) =
            (GateSeal { gate: Arc::clone(self), has_left: false }, self.state.subscribe());
        self.state.send_modify(|state| state.phase = GatePhase::Draining);
        let try_seal = |state: &mut GateState| {
            if state.passes == 0 {
                state.phase = GatePhase::Sealed;
            }
            state.passes == 0
        };
        let drained = async {
            while !self.state.send_if_modified(try_seal) && changes.changed().await.is_ok() {}
        };
        timeout(patience, drained).await.ok().map(|()| seal)
    }

    /// Completes once new requests wait for the passes to be returned.
    pub async fn draining(&self) {
        let mut changes = self.state.subscribe();
        _ = changes.wait_for(|state| state.phase != GatePhase::Open).await;
    }

    /// Whether any pass is held.
    pub fn is_busy(&self) -> bool {
        self.state.borrow().passes > 0
    }

    fn pass_if(
        self: &Arc<Self>,
        admits: impl FnOnce(GatePhase) -> bool,
    ) -> Result<GatePass, StoreSealed> {
        let mut is_admitted = false;
        self.state.send_if_modified(|state| {
            is_admitted = admits(state.phase);
            state.passes += usize::from(is_admitted);
            false
        });
        if is_admitted { Ok(GatePass(Arc::clone(self))) } else { Err(StoreSealed) }
    }
}

impl Drop for GatePass {
    fn drop(&mut self) {
        self.0.state.send_if_modified(|state| {
            state.passes -= 1;
            state.passes == 0 && state.phase == GatePhase::Draining
        });
    }
}

impl GateSeal {
    /// Records that the store has left. Backends that are still open never reach its files again.
    pub fn leave(&mut self) {
        self.has_left = true;
    }
}

impl Drop for GateSeal {
    fn drop(&mut self) {
        if self.has_left {
            GATES.lock().remove(&self.gate.folder);
        }
        let phase = if self.has_left { GatePhase::Closed } else { GatePhase::Open };
        self.gate.state.send_modify(|state| state.phase = phase);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn a_gate_is_sealed_only_without_passes_and_stays_closed_once_its_store_has_left() {
        let folder = tempfile::tempdir().unwrap();
        let gate = StoreGate::of(folder.path());
        let transaction = gate.pass().unwrap();
        assert!(gate.seal(Duration::from_millis(1)).await.is_none());
        drop(gate.enter().await.unwrap());

        let mut sealing = Box::pin(gate.seal(PATIENCE));
        assert!((&mut sealing).now_or_never().is_none());
        let mut request = Box::pin(gate.enter());
        assert!((&mut request).now_or_never().is_none());
        drop((gate.pass().unwrap(), transaction));
        let mut seal = sealing.await.unwrap();
        assert!(gate.pass().is_err() && (&mut request).now_or_never().is_none());

        seal.leave();
        drop(seal);
        assert!(request.await.is_err() && gate.pass().is_err());
        assert!(StoreGate::of(folder.path()).pass().is_ok());
    }
}
