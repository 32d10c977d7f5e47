//! Runs a component as a command-line program: `wasi:cli/run`, with arguments, an environment and
//! standard streams.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, timeout_at};
use wasmtime::component::ComponentExportIndex;
use wasmtime_wasi::I32Exit;
use wattle_contracts::call::{CallError, ErrorKind};

use super::instances::{Instances, Seat};
use super::{Actor, Export};
use crate::host::{CommandEvents, CommandOutput};
use crate::host_services::CallContext;

/// The input of a command.
#[derive(Debug, Clone, Default)]
pub struct Command {
    /// Its arguments, without the name of the program.
    pub arguments: Vec<String>,
    /// Its environment, in addition to the component's configuration.
    pub environment: BTreeMap<String, String>,
    /// Its whole standard input.
    pub stdin: Bytes,
}

/// An event from a running command.
#[derive(Debug)]
pub enum CommandEvent {
    /// It has written to standard output.
    Stdout(Bytes),
    /// It has written to standard error.
    Stderr(Bytes),
    /// It exited with this status, or failed.
    Ended(Result<u8, CallError>),
}

impl Actor {
    /// Starts the component as a command, in its own instance. It is stopped if the reader of its
    /// output is dropped.
    pub fn run_command(
        &self,
        context: CallContext,
        command: Command,
    ) -> Result<CommandEvents, CallError> {
        let export = self.program()?;
        let (index, name, trace) = (export.index, export.name.clone(), context.trace);
        let in_flight = self.shared.enter()?;
        let begun = Instant::now();
        let mut seat = self.instances.seat_for_one(&self.shared, context)?;
        let deadline = seat.state()?.deadline();
        let (output, events) = CommandOutput::new();
        seat.state_mut()?.run_as(command, &output);
        let (shared, instances) = (Arc::clone(&self.shared), Arc::clone(&self.instances));
        self.component.engine().spawn_background(async move {
            // Drop the instance first, so that a free concurrency slot implies a free instance.
            let (_in_flight, mut seat) = (in_flight, seat);
            let called = run_program(&mut seat, &instances, (index, &name));
            let outcome = tokio::select! {
                called = timeout_at(deadline, called) => called,
                () = output.closed() => return,
            };
            let outcome = outcome.unwrap_or_else(|_| Err(shared.deadline_error()));
            output.end(outcome.map_err(|error| match error.kind {
                ErrorKind::Deadline if Instant::now() >= deadline => {
                    let micros = (deadline - begun).as_micros();
                    let time =
                        Duration::from_millis(micros.div_ceil(1000).try_into().unwrap_or(u64::MAX));
                    let message = format!(
                        "{} did not end within {time:?}: set the timeout with `limits = {{ time = \
                         … }}` in its manifest and with --timeout",
                        shared.id
                    );
                    shared.failed(trace, "wattle", CallError::new(ErrorKind::Deadline, message))
                }
                _ => shared.failed(trace, "wattle", error),
            }));
        });
        Ok(events)
    }

    /// Its export `wasi:cli/run`.
    pub(super) fn program(&self) -> Result<&Export, CallError> {
        self.exports.command().ok_or_else(|| {
            let message = format!(
                "{} is not a command-line component: it does not export wasi:cli/run; it has {}, \
                 which you can call with `wattle app call`",
                self.id(),
                self.exports
            );
            CallError::new(ErrorKind::NotLinked, message)
        })
    }
}

/// Calls a program's `run`, given by its index and name, and returns the exit status.
pub(super) async fn run_program(
    seat: &mut Seat,
    instances: &Instances,
    (index, name): (ComponentExportIndex, &str),
) -> Result<u8, CallError> {
    let called = async {
        let instance = seat.instance(instances.pre()).await?;
        let run = instance.get_typed_func::<(), (Result<(), ()>,)>(&mut seat.store, index)?;
        run.call_async(&mut seat.store, ()).await
    };
    match called.await {
        Ok((returned,)) => Ok(u8::from(returned.is_err())),
        Err(error) => match error.downcast_ref() {
            Some(I32Exit(status)) => Ok(u8::try_from(*status).unwrap_or(1)),
            None => Err(seat.failure(name, &error)),
        },
    }
}
