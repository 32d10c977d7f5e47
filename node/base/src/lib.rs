//! The state that all services of a running node share, and the means by which they reach other nodes.
//!
//! It has the node's view of itself ([`state`]), the task that derives the desired state from the records ([`refresh`]), and the
//! client for calls between nodes ([`rpc`]). It knows no service.

pub mod bulk;
pub mod change_error;
mod epochs;
mod error_texts;
pub mod holds;
pub mod pace;
pub mod publishers;
pub mod question;
pub mod refresh;
pub mod restores;
pub mod rpc;
pub mod running;
mod senders;
pub mod state;
pub mod store_homes;
pub mod updates;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, even if a thread has panicked while it held it.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
