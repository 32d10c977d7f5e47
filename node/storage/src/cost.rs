//! Charges the node's writes to the stores that cause them.
//!
//! A store's bytes are the kernel's count for the thread that works for it, so they include the whole pages, checksums and
//! metadata that its files need. Backends know only their own folder, so the charges belong to the process.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::path::Path;

use wattle_contracts::id::ComponentId;
use wattle_mesh_net::Charges;
use wattle_node_local::system::bytes_written_by_thread;

static CHARGES: Charges = Charges::new();

tokio::task_local! {
    static STORE: ComponentId;
}

thread_local! {
    /// The bytes of this thread that meters have counted. An outer meter must not count them again.
    static COUNTED: Cell<u64> = const { Cell::new(0) };
}

/// Charges what this thread writes until it is dropped.
#[must_use]
pub struct DiskMeter {
    /// Each gets an equal share. `None` stands for the node itself.
    stores: Vec<Option<ComponentId>>,
    /// `None` if there is no store to charge.
    start: Option<u64>,
    /// The kernel counts for each thread, so it must stay on this one.
    _thread: PhantomData<*const ()>,
}

impl DiskMeter {
    /// Measures work that `stores` share equally.
    pub fn start(stores: Vec<Option<ComponentId>>) -> Self {
        let start = stores.iter().any(Option::is_some).then(uncounted_bytes);
        Self { stores, start, _thread: PhantomData }
    }

    /// Measures work for the store whose files are in `folder`.
    pub fn of_folder(folder: &Path) -> Self {
        Self::start(vec![store_in(folder)])
    }
}

impl Drop for DiskMeter {
    fn drop(&mut self) {
        let Some(start) = self.start else { return };
        let bytes = uncounted_bytes().saturating_sub(start);
        COUNTED.set(COUNTED.get() + bytes);

        let share = bytes / self.stores.len() as u64;
        self.stores.iter().flatten().for_each(|store| charge(store, share));
    }
}

/// Runs `work` for `store`, which pays for its writes to the node's database and to blob files.
pub fn for_store<F: Future>(store: ComponentId, work: F) -> impl Future<Output = F::Output> {
    STORE.scope(store, work)
}

/// The store of the enclosing [`for_store`].
pub fn store_of_task() -> Option<ComponentId> {
    STORE.try_with(ComponentId::clone).ok()
}

/// The store whose folder ends in `APP/NAME`. A temporary folder may yield a name that no app declares.
pub fn store_in(folder: &Path) -> Option<ComponentId> {
    let app = folder.parent()?.file_name()?.to_str()?.parse().ok()?;
    Some(ComponentId::new(app, folder.file_name()?.to_str()?.parse().ok()?))
}

/// Charges `bytes` that no [`DiskMeter`] sees, because they are written on other threads.
pub fn charge(store: &ComponentId, bytes: u64) {
    CHARGES.add(store, bytes);
}

/// The bytes that were written for each name since the last call.
pub fn take_charges() -> BTreeMap<ComponentId, u64> {
    CHARGES.take()
}

fn uncounted_bytes() -> u64 {
    bytes_written_by_thread().unwrap_or(0).saturating_sub(COUNTED.get())
}
