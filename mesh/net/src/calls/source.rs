//! Sends a streamed body at the pace of its receiver.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use wattle_contracts::call::CallError;
use wattle_contracts::wire::Side;
use wattle_mesh_core::mux::Sent;

use super::link::PeerLink;
use super::signal::{CallOver, Signal};
use crate::body::BodyStream;

/// Maximum size of coalesced parts, in bytes. Larger parts are not copied.
const MAX_JOINED_BYTES: usize = 2048;

/// The outcome of sending a body.
#[derive(Debug)]
pub(super) enum End {
    /// The whole body is queued, or the receiver wants no more.
    Sent,
    /// The call has ended.
    Gone,
    /// The body's source failed.
    Failed(CallError),
}

/// Sends `body` in call `call` as `side`, until one of them ends.
pub(super) async fn send_body(
    link: &Arc<PeerLink>,
    call: u64,
    side: Side,
    body: BodyStream,
    signal: &Signal,
) -> End {
    let mut parts = Parts { body, ahead: None };
    loop {
        let (part, last) = match signal.or_over(parts.next()).await {
            Ok(Ok(next)) => next,
            Ok(Err(error)) => return End::Failed(error),
            Err(CallOver) => return End::Gone,
        };
        match send_part(link, call, side, part, last, signal).await {
            Sent::All if last => return End::Sent,
            Sent::All => {}
            Sent::Unwanted => return End::Sent,
            Sent::Gone | Sent::Wait => return End::Gone,
        }
    }
}

/// A body that is being sent. Each frame wakes the receiver, so parts that are ready are coalesced.
/// Most bodies fit in one frame.
struct Parts {
    body: BodyStream,
    /// The item that was read ahead.
    ahead: Option<Option<Result<Bytes, CallError>>>,
}

impl Parts {
    /// The next part, and whether it is the last.
    async fn next(&mut self) -> Result<(Bytes, bool), CallError> {
        let next = match self.ahead.take() {
            Some(next) => next,
            None => self.body.next().await,
        };
        let Some(part) = next else { return Ok((Bytes::new(), true)) };
        let mut part = part?;
        loop {
            match self.body.next().now_or_never() {
                Some(Some(Ok(more))) if part.len() + more.len() <= MAX_JOINED_BYTES => {
                    part = [part, more].concat().into();
                }
                Some(None) => return Ok((part, true)),
                next => {
                    self.ahead = next;
                    return Ok((part, false));
                }
            }
        }
    }
}

async fn send_part(
    link: &Arc<PeerLink>,
    call: u64,
    side: Side,
    mut part: Bytes,
    last: bool,
    signal: &Signal,
) -> Sent {
    loop {
        // Register before the attempt, so that capacity freed in between is not missed.
        let mut room = std::pin::pin!(link.room.notified());
        room.as_mut().enable();
        let (sent, has_room) = {
            let mut mux = link.mux();
            (mux.send(call, side, &mut part, last), mux.has_room())
        };
        link.flush();
        match sent {
            Sent::Wait if has_room => {
                if signal.wait().await.is_err() {
                    return Sent::Gone;
                }
            }
            Sent::Wait => {
                if signal.or_over(room).await.is_err() {
                    return Sent::Gone;
                }
            }
            sent => return sent,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use wattle_contracts::call::ErrorKind;

    use super::*;

    fn parts(parts: Vec<Result<Bytes, CallError>>) -> Parts {
        Parts { body: BodyStream::new(stream::iter(parts)), ahead: None }
    }

    #[tokio::test]
    async fn ready_parts_are_coalesced_with_each_other_and_with_the_end() {
        let mut all = parts(vec![Ok("a".into()), Ok(Bytes::new()), Ok("bc".into())]);
        assert_eq!(all.next().await.unwrap(), ("abc".into(), true));
        let mut none = parts(Vec::new());
        assert_eq!(none.next().await.unwrap(), (Bytes::new(), true));

        let long = Bytes::from(vec![7; MAX_JOINED_BYTES]);
        let mut apart = parts(vec![Ok(long.clone()), Ok("a".into())]);
        assert_eq!(apart.next().await.unwrap(), (long, false));
        assert_eq!(apart.next().await.unwrap(), ("a".into(), true));
    }

    #[tokio::test]
    async fn a_part_waits_for_no_other_and_an_error_comes_after_it() {
        let (mut sender, body) = BodyStream::channel(4);
        let mut live = Parts { body, ahead: None };
        for part in ["one", "two"] {
            assert!(sender.send(part.into()).await);
            assert_eq!(live.next().await.unwrap(), (part.into(), false));
        }
        sender.finish().await;
        assert_eq!(live.next().await.unwrap(), (Bytes::new(), true));

        let error = CallError::new(ErrorKind::Trapped, "x");
        let mut broken = parts(vec![Ok("a".into()), Err(error.clone())]);
        assert_eq!(broken.next().await.unwrap(), ("a".into(), false));
        assert_eq!(broken.next().await.unwrap_err(), error);
    }
}
