//! Command-line components, run for an operator: here, or on the node where the component is.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, Encoding, ErrorKind};
use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_contracts::wire;
use wattle_mesh_net::BodyStream;
use wattle_node_api::{COMMAND, CommandLine, CommandStart, MAX_STDIN, RUN, SignedCall};
use wattle_runtime::{Actor, CallContext, Command, CommandEvent, CommandEvents};

use super::CallRouter;
use super::operator_calls::{WAIT_TO_SIGN, check_callable};
use super::selection::UNCONSTRAINED;
use crate::peers::{call_header, contract};

fn command(start: CommandStart, stdin: Bytes) -> Command {
    Command { arguments: start.arguments, environment: start.environment, stdin }
}

fn command_line(event: CommandEvent) -> CommandLine {
    match event {
        CommandEvent::Stdout(bytes) => CommandLine::Stdout(STANDARD.encode(bytes)),
        CommandEvent::Stderr(bytes) => CommandLine::Stderr(STANDARD.encode(bytes)),
        CommandEvent::Ended(Ok(status)) => CommandLine::Exit(status),
        CommandEvent::Ended(Err(error)) => CommandLine::Failed(error),
    }
}

impl CallRouter {
    /// Runs `target` as a command, and returns its events as lines of JSON ([`CommandLine`]). With a `node`, it runs
    /// only there.
    pub(crate) async fn run_command(
        self: &Arc<Self>,
        context: CallContext,
        target: &ComponentId,
        start: CommandStart,
        stdin: Bytes,
        node: Option<NodeId>,
        signed: Option<SignedCall>,
    ) -> Result<BodyStream, CallError> {
        check_callable(&self.state.desired().target(target)?, target)?;
        let node = node.filter(|node| *node != self.state.id());
        if let Some(actor) = self.running.actor(target).filter(|_| node.is_none()) {
            return Ok(lines(actor.run_command(context, command(start, stdin))?));
        }
        let (contract, text) = (contract(COMMAND)?, start.text()?);
        let (to, encoding, payload) = match (signed.filter(|_| self.state.has_operators()), node) {
            (Some(SignedCall { to, proof }), _) => {
                let payload = proof
                    .with(&text)
                    .map_err(|error| CallError::new(ErrorKind::Internal, error.to_string()))?;
                (to, Encoding::Signed, payload)
            }
            (None, Some(to)) => {
                self.check_unsigned(&context, target, &contract, RUN, node)?;
                (to, Encoding::Wave, text.into_bytes())
            }
            (None, None) => {
                self.check_unsigned(&context, target, &contract, RUN, None)?;
                let until = context.deadline.min(Instant::now() + WAIT_TO_SIGN);
                match (
                    self.wait_for_node(target, &UNCONSTRAINED, until).await,
                    self.running.actor(target),
                ) {
                    // It has started here in the meantime.
                    (Err(_), Some(actor)) => {
                        return Ok(lines(actor.run_command(context, command(start, stdin))?));
                    }
                    (chosen, _) => (chosen?, Encoding::Wave, text.into_bytes()),
                }
            }
        };
        self.state.await_versions(&[to]).await;
        self.check_runs_commands(to, target)?;
        let header = call_header(&context, target, &contract, RUN, encoding);
        let stdin = Some(stdin).filter(|stdin| !stdin.is_empty()).map(BodyStream::from_bytes);
        let reply = self.peers.send_to(to, header, payload.into(), stdin).await?;
        reply.body.ok_or_else(|| {
            let message = format!("{} sent no output for `{target}`", to.short());
            CallError::new(ErrorKind::Internal, message)
        })
    }

    fn check_runs_commands(&self, node: NodeId, target: &ComponentId) -> Result<(), CallError> {
        if self.state.view()?.node(node).is_some_and(|node| node.reads > wire::VERSION) {
            return Ok(());
        }
        let message = format!(
            "`{target}` runs on {}, which is not known to run Wattle 0.2 or later, as commands need; \
             update that node",
            node.short()
        );
        Err(CallError::new(ErrorKind::Unreachable, message))
    }
}

/// Runs a component of this node as a command, for an operator at another node.
pub(super) async fn command_here(
    actor: &Actor,
    context: CallContext,
    start: &str,
    stdin: Option<BodyStream>,
) -> Result<BodyStream, CallError> {
    let start: CommandStart = serde_json::from_str(start).map_err(|error| {
        let message = format!("can't read the command request for {}: {error}", actor.id());
        CallError::new(ErrorKind::Internal, message)
    })?;
    let stdin = match stdin {
        Some(stdin) => stdin.collect(MAX_STDIN).await?,
        None => Bytes::new(),
    };
    if Digest::of(&stdin) != start.stdin {
        let message = "the standard input differs from the one that the command was started with";
        return Err(CallError::new(ErrorKind::NotAllowed, message));
    }
    Ok(lines(actor.run_command(context, command(start, stdin))?))
}

/// The events of a command as lines. Dropping the stream ends the command.
fn lines(events: CommandEvents) -> BodyStream {
    BodyStream::new(futures::stream::unfold(events, async |mut events| {
        let line = command_line(events.next().await?);
        Some((Ok(line.to_bytes()), events))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_has_one_text_and_each_event_one_line() {
        let environment = [("A".to_owned(), "b".to_owned())].into();
        let start = CommandStart::new(vec!["-n".into()], environment, b"in");
        let text = start.text().unwrap();
        assert!(
            text.starts_with(r#"{"arguments":["-n"],"environment":{"A":"b"},"stdin":""#),
            "{text}"
        );
        assert_eq!(serde_json::from_str::<CommandStart>(&text).unwrap(), start);

        let line = |event: CommandEvent| command_line(event).to_bytes();
        assert_eq!(line(CommandEvent::Stdout("hi".into())), "{\"stdout\":\"aGk=\"}\n");
        assert_eq!(line(CommandEvent::Ended(Ok(3))), "{\"exit\":3}\n");
        let error = CallError::new(ErrorKind::Trapped, "why");
        let failed = line(CommandEvent::Ended(Err(error)));
        assert_eq!(failed, "{\"failed\":{\"kind\":\"trapped\",\"message\":\"why\"}}\n");
    }
}
