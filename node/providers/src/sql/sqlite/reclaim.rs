//! Returns the free pages of a database, and a long write-ahead log, to the file system.
//!
//! It runs in the background after writes, in short steps between which components can write.

use std::fs;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use rusqlite::limits::Limit;
use tokio::sync::Notify;
use tokio::time::sleep;
use wattle_contracts::provider::SqlErrorKind;

use super::connection::{BUSY_TIMEOUT, Guarded, MAX_IDLE_WAL, PAGE, size_of_database};
use super::pool::Pool;
use super::quota::{AppUsage, Quota};
use super::statement::explain;

/// The delay after a write. Writes that come meanwhile share one check.
const DELAY: Duration = Duration::from_millis(250);

/// The longest time for which one step blocks writers, and the pause after it.
const STEP_TIME: Duration = Duration::from_millis(100);

/// Maximum number of pages that one step frees.
const MAX_STEP_PAGES: u64 = 4096;

/// The pause when readers or writers block a step.
const BUSY_DELAY: Duration = Duration::from_secs(1);

/// The pause after a failure.
const FAILURE_DELAY: Duration = Duration::from_secs(10);

/// Less free space than this is not worth returning, in bytes.
const MIN_FREE_BYTES: u64 = 1 << 20;

/// Free pages are returned when they are this fraction of the file, or more than the disk has left.
const FREE_FRACTION: u64 = 8;

/// The most data for which a file of version 0.2 is rebuilt automatically, in bytes: writers wait meanwhile.
const MAX_REBUILD_BYTES: u64 = 64 << 20;

/// A rebuild writes the data twice, and an app may use half of the free space.
const REBUILD_SPACE_FACTOR: u64 = 5;

/// Counts the tables whose rows `VACUUM` would renumber: those with neither a primary key nor an index.
const RENUMBERED_TABLES: &str = "SELECT count(*) FROM sqlite_schema AS t \
    WHERE type = 'table' AND rootpage > 0 AND name NOT GLOB 'sqlite_*' \
    AND NOT EXISTS (SELECT 1 FROM pragma_index_list(t.name)) \
    AND NOT EXISTS (SELECT 1 FROM pragma_table_info(t.name) WHERE pk)";

/// The result of one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Done,
    /// Pages were freed, and another step is due.
    More,
    /// A reader still needs the log.
    Blocked,
    /// The file is of version 0.2, and only the app can decide to rebuild it.
    NeedsVacuum,
}

/// Reclaims space after each notification of `written`, and when `app` is short of it, until the pool is gone.
pub(super) async fn run(pool: Weak<Pool>, written: Arc<Notify>, app: Arc<AppUsage>) {
    let mut has_warned = false;
    loop {
        tokio::select! {
            () = written.notified() => {}
            () = app.disk_refused.notified() => {}
        }
        let (mut pause, mut has_begun) = (DELAY, false);
        loop {
            sleep(pause).await;
            let Some(pool) = pool.upgrade() else { return };
            let path = pool.path().to_owned();
            // Opening a deleted database would create it again.
            if !path.exists() {
                break;
            }
            let step = move |connection: &Guarded| step(connection, has_begun).map_err(explain);
            let progress = async { pool.take().await?.finish(step).await };
            match progress.await {
                Ok(Progress::Done) => break,
                Ok(Progress::More) => (pause, has_begun) = (STEP_TIME, true),
                Ok(Progress::Blocked) => pause = BUSY_DELAY,
                Ok(Progress::NeedsVacuum) => {
                    if !std::mem::replace(&mut has_warned, true) {
                        tracing::info!(
                            database = %path.display(),
                            "a database keeps its free space until its app runs VACUUM once"
                        );
                    }
                    break;
                }
                Err(error) if error.kind == SqlErrorKind::Busy => pause = BUSY_DELAY,
                Err(error) => {
                    tracing::debug!(database = %path.display(), %error, "can't return free space");
                    sleep(FAILURE_DELAY).await;
                    break;
                }
            }
        }
    }
}

/// Reclaims some space. Once it `has_begun`, it continues until no page is free.
pub(super) fn step(connection: &Guarded, has_begun: bool) -> rusqlite::Result<Progress> {
    let bytes = |pages: &str| Ok::<_, rusqlite::Error>(connection.number(pages)? * PAGE);
    let (size, free) = (bytes("PRAGMA page_count")?, bytes("PRAGMA freelist_count")?);
    let left = connection.reserve().left().unwrap_or(u64::MAX);
    let transient = connection.reserve().left_for_transient().unwrap_or(u64::MAX);
    // The file shrinks only with a checkpoint.
    let file_size = size_of_database(path(connection).as_ref()).unwrap_or(0);
    let is_log_due = has_begun || file_size > size || is_log_long(connection, transient);
    if is_log_due && !truncate_log(connection)? {
        return Ok(Progress::Blocked);
    }
    let is_worthwhile = free >= MIN_FREE_BYTES && free >= (size / FREE_FRACTION).min(left);
    if !(is_worthwhile || has_begun && free > 0) {
        return Ok(Progress::Done);
    }
    if connection.number("PRAGMA auto_vacuum")? != 0 {
        // Moving a page writes it, its parent and a page of the pointer map to the log.
        free_pages(connection, (transient / PAGE / 8).clamp(16, MAX_STEP_PAGES))?;
    } else if size.saturating_sub(free) <= MAX_REBUILD_BYTES.min(transient / REBUILD_SPACE_FACTOR)
        && connection.number(RENUMBERED_TABLES)? == 0
    {
        vacuum(connection)?;
    } else {
        return Ok(Progress::NeedsVacuum);
    }
    Ok(Progress::More)
}

/// Empties the log before a write on a nearly full disk, where it would leave the statement no temporary files.
pub(super) fn make_room(connection: &Guarded) -> rusqlite::Result<()> {
    match connection.reserve().left_for_transient() {
        Some(transient) if transient / 4 < MAX_IDLE_WAL && is_log_long(connection, transient) => {
            truncate_log(connection).map(drop)
        }
        _ => Ok(()),
    }
}

/// Rebuilds the database, in the format whose free pages can be returned one by one.
pub(super) fn vacuum(connection: &Guarded) -> rusqlite::Result<()> {
    connection.leave_room()?;
    // SQLite attaches the copy that it builds.
    connection.of_component().set_limit(Limit::SQLITE_LIMIT_ATTACHED, 1)?;
    let done = connection.run("PRAGMA auto_vacuum = INCREMENTAL; VACUUM");
    connection.of_component().set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
    done?;
    // If a reader is in the way, the next step does it.
    truncate_log(connection).map(drop)
}

/// Takes up to `pages` free pages off the end of the database.
fn free_pages(connection: &Guarded, pages: u64) -> rusqlite::Result<()> {
    connection.run("BEGIN IMMEDIATE")?;
    connection.as_node(|connection| {
        let begun = Instant::now();
        let mut statement = connection.prepare(&format!("PRAGMA incremental_vacuum({pages})"))?;
        // Each row is one page.
        let mut rows = statement.raw_query();
        while rows.next()?.is_some() && begun.elapsed() < STEP_TIME {}
        Ok(())
    })?;
    connection.run("COMMIT")
}

/// Moves the log into the database and empties it. Returns false if a reader or writer is in the way.
fn truncate_log(connection: &Guarded) -> rusqlite::Result<bool> {
    let quota = Quota::current(Arc::clone);
    let _alone = quota.as_ref().map(|quota| quota.checkpoint.lock());
    // This copies most of it without blocking writers.
    connection.run("PRAGMA wal_checkpoint(PASSIVE)")?;
    connection.of_component().busy_timeout(STEP_TIME)?;
    let busy = connection.number("PRAGMA wal_checkpoint(TRUNCATE)");
    connection.of_component().busy_timeout(BUSY_TIMEOUT)?;
    Ok(busy? == 0)
}

/// Whether the log takes too much of the `transient` space that the disk has for such files.
fn is_log_long(connection: &Guarded, transient: u64) -> bool {
    let size = fs::metadata(format!("{}-wal", path(connection))).map_or(0, |file| file.len());
    size > (transient / 4).clamp(MIN_FREE_BYTES / 4, MAX_IDLE_WAL)
}

fn path(connection: &Guarded) -> &str {
    connection.of_component().path().unwrap_or_default()
}
