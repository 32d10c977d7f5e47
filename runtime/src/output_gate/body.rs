//! The body of an HTTP response, behind the gate of the instance that writes it.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::BoxFuture;
use http_body::{Body, Frame, SizeHint};

use super::OutputGate;
use crate::http_body::BodyError;

/// `None` at the end of the body.
type NextFrame = Option<Result<Frame<Bytes>, BodyError>>;

/// A body whose frames, and whose end, each wait for the gate.
pub(crate) struct GatedBody<B> {
    body: B,
    gate: Arc<OutputGate>,
    held: Option<BoxFuture<'static, NextFrame>>,
}

impl<B> GatedBody<B> {
    pub(crate) fn new(body: B, gate: Arc<OutputGate>) -> Self {
        Self { body, gate, held: None }
    }
}

impl<B> Body for GatedBody<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<NextFrame> {
        loop {
            if let Some(held) = &mut self.held {
                let frame = ready!(held.as_mut().poll(context));
                self.held = None;
                return Poll::Ready(frame);
            }

            let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
            let frame = frame.map(|frame| frame.map_err(|error| BodyError::of(error.into())));
            // Asked after the frame is taken, so that it covers all that the instance knew when it wrote the frame.
            let wait = self.gate.wait();
            if wait.is_over() {
                return Poll::Ready(frame);
            }
            self.held = Some(Box::pin(async move {
                match wait.pass().await {
                    Ok(()) => frame,
                    Err(error) => Some(Err(BodyError::new(error.to_string()))),
                }
            }));
        }
    }

    fn is_end_stream(&self) -> bool {
        self.held.is_none() && self.body.is_end_stream() && self.gate.wait().is_over()
    }

    fn size_hint(&self) -> SizeHint {
        if self.held.is_some() { SizeHint::default() } else { self.body.size_hint() }
    }
}
