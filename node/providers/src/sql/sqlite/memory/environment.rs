//! Replaces SQLite's clock and random source, and counts its instructions, so that a simulated statement is reproducible.

#![expect(unsafe_code, reason = "SQLite takes a clock only through its C interface")]

use std::cell::RefCell;
use std::ffi::{CStr, c_int};
use std::ptr;
use std::sync::Once;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use rusqlite::ffi::{self, sqlite3_vfs};
use rusqlite::functions::FunctionFlags;
use rusqlite::{Connection, OpenFlags};
use wattle_contracts::provider::SqlRows;

use crate::sql::sqlite::{functions, math};

const VFS: &CStr = c"wattle-simulated";

/// The Unix epoch as a Julian day number, in milliseconds.
const UNIX_EPOCH_MILLIS: i64 = 210_866_760_000_000;

/// The number of SQLite's instructions in one step, and the simulated time that they take.
const STEP_INSTRUCTIONS: c_int = 1000;
const STEP_TIME: Duration = Duration::from_micros(100);

thread_local! {
    static CURRENT: RefCell<Option<SqlEnvironment>> = const { RefCell::new(None) };
}

/// The clock, random source and time limit of statements on [`MemoryDatabases`](super::MemoryDatabases).
pub struct SqlEnvironment {
    wall: Duration,
    rng: SmallRng,
    time_limit: Duration,
    time_used: Duration,
}

impl SqlEnvironment {
    /// An environment in which `'now'` is `wall` after the Unix epoch. A statement is interrupted after `time_limit`.
    pub fn new(wall: Duration, seed: u64, time_limit: Duration) -> Self {
        Self { wall, rng: SmallRng::seed_from_u64(seed), time_limit, time_used: Duration::ZERO }
    }

    /// Runs `work` in this environment. Also returns the simulated time that its statements took.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> (T, Duration) {
        CURRENT.set(Some(self));
        let result = work();
        (result, CURRENT.take().map_or(Duration::ZERO, |ended| ended.time_used))
    }
}

/// Calls `read` with this thread's environment. Outside of one, the result is the default.
fn current<T: Default>(read: impl FnOnce(&mut SqlEnvironment) -> T) -> T {
    CURRENT.with_borrow_mut(|current| current.as_mut().map(read).unwrap_or_default())
}

/// Opens an empty database in memory, whose statements use the environment of their thread.
pub(super) fn connect() -> rusqlite::Result<Connection> {
    static REGISTERED: Once = Once::new();
    REGISTERED.call_once(register);
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let mut connection = Connection::open_with_flags_and_vfs(":memory:", flags, VFS)?;
    functions::install(&connection)?;
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
    // Like the built-in function, it avoids the one number that `abs` can't negate.
    connection.create_scalar_function("random", 0, flags, |_| {
        Ok(current(|environment| environment.rng.random_range(-i64::MAX..=i64::MAX)))
    })?;
    connection.create_scalar_function("randomblob", 1, flags, |call| {
        // Twice the largest answer is enough for SQLite to refuse the value as too large.
        let length = math::real(call, 0).map_or(1, |length| length as usize);
        let mut bytes = vec![0_u8; length.clamp(1, 2 * SqlRows::MAX_BYTES)];
        current(|environment| environment.rng.fill(bytes.as_mut_slice()));
        Ok(bytes)
    })?;
    let is_late = || {
        current(|environment| {
            environment.time_used += STEP_TIME;
            environment.time_used > environment.time_limit
        })
    };
    connection.progress_handler(STEP_INSTRUCTIONS, Some(is_late))?;
    Ok(connection)
}

/// Registers the default VFS with another clock. After a failure, opening a database reports the missing VFS.
fn register() {
    // SAFETY: the default VFS is never freed. Its methods use no state that differs in the copy, which is leaked.
    unsafe {
        let Some(original) = ffi::sqlite3_vfs_find(ptr::null()).as_ref() else { return };
        let vfs = sqlite3_vfs {
            pNext: ptr::null_mut(),
            zName: VFS.as_ptr(),
            xCurrentTimeInt64: Some(current_time),
            ..*original
        };
        ffi::sqlite3_vfs_register(Box::into_raw(Box::new(vfs)), 0);
    }
}

unsafe extern "C" fn current_time(_: *mut sqlite3_vfs, julian_millis: *mut i64) -> c_int {
    let millis = i64::try_from(current(|environment| environment.wall).as_millis());
    // SAFETY: SQLite passes a valid pointer.
    unsafe { julian_millis.write(millis.unwrap_or(0).saturating_add(UNIX_EPOCH_MILLIS)) };
    ffi::SQLITE_OK
}
