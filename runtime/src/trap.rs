//! Turns the failure of a call into an error message for users.

use std::fmt::Write as _;

use wasmtime::{PoolConcurrencyLimitError, Trap, WasmBacktrace};
use wasmtime_wasi::I32Exit;
use wattle_contracts::artifact::LineTable;
use wattle_contracts::call::{CallError, ErrorKind};

use crate::state::{MAX_RESOURCES, State};

/// Maximum number of stack frames in the message, innermost first.
const MAX_FRAMES: usize = 4;

/// Maximum number of frames with a file and line.
const MAX_SOURCE_FRAMES: usize = 16;

/// wasmtime's error message when an instance's resource table is full.
const TABLE_FULL: &str = "resource table has no free keys";

/// The failure of `function` of the component that `state` belongs to.
pub(crate) fn failure(state: &State, function: &str, error: &wasmtime::Error) -> CallError {
    // Propagate the error of an outbound call to the original caller. An unreachable target must
    // not look like a bug in the intermediate component.
    if let Some(error) = error.downcast_ref::<CallError>() {
        return error.of_caller();
    }
    let id = &state.actor().id;
    if error.downcast_ref::<PoolConcurrencyLimitError>().is_some() {
        let message = format!("no instance is free for {id} on this node: {error}");
        return CallError::new(ErrorKind::Overloaded, message);
    }
    let mut message = format!("{id} failed in {function}: ");
    if let Some(I32Exit(status)) = error.downcast_ref() {
        let _ = write!(message, "it exited with status {status}");
    } else if let Some(trap) = error.downcast_ref::<Trap>() {
        let _ = write!(message, "{trap}");
    } else {
        let _ = write!(message, "{}", error.root_cause());
    }
    if message.contains("fuel allocated for hostcalls") {
        let limit = state.actor().limits.output >> 20;
        let _ = write!(message, "; its limit for arguments and results is {limit} MiB at once");
    }
    if message.contains(TABLE_FULL) {
        let _ = write!(
            message,
            "; its limit is {MAX_RESOURCES} streams, pollables, headers and other host resources \
             at a time"
        );
    }
    if state.memory_refused() {
        let limit = state.actor().limits.memory >> 20;
        let _ = write!(
            message,
            "; it had been refused memory over its limit of {limit} MiB, or over the total limit \
             for all its instances"
        );
    }
    if let Some(backtrace) = error.downcast_ref::<WasmBacktrace>() {
        match &state.actor().line_table {
            Some(table) => source_frames(table, backtrace, &mut message),
            None => frames(backtrace, &mut message),
        }
    }
    CallError::new(ErrorKind::Trapped, message)
}

/// Whether the component exited with status 0.
pub(crate) fn is_clean_exit(error: &wasmtime::Error) -> bool {
    matches!(error.downcast_ref(), Some(I32Exit(0)))
}

/// Appends the frames of the author's own code, innermost first.
fn source_frames(table: &LineTable, backtrace: &WasmBacktrace, message: &mut String) {
    let frames = backtrace
        .frames()
        .iter()
        .filter(|frame| frame.module().name() == Some(table.module.as_str()))
        .filter_map(|frame| Some((frame.func_index(), u32::try_from(frame.func_offset()?).ok()?)))
        .flat_map(|(function, offset)| table.frames(function, offset));
    for (index, (function, file, line)) in frames.take(MAX_SOURCE_FRAMES).enumerate() {
        message.push_str(if index == 0 { "; at " } else { " < " });
        let _ = match line {
            0 => write!(message, "{function} ({file})"),
            _ => write!(message, "{function} ({file}:{line})"),
        };
    }
}

/// Appends the innermost functions that have names.
fn frames(backtrace: &WasmBacktrace, message: &mut String) {
    let names = backtrace.frames().iter().filter_map(|frame| frame.func_name());
    for (index, name) in names.take(MAX_FRAMES).enumerate() {
        message.push_str(if index == 0 { "; innermost functions: " } else { " < " });
        let _ = write!(message, "{:#}", rustc_demangle::demangle(name));
    }
}
