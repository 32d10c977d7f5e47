//! The frames of a call stream.

use std::sync::Arc;

use wattle_contracts::call::{CallError, CallHeader};
use wattle_contracts::message::{Delivery, DeliveryReply};

use crate::wasm::{CallResults, Input};

/// A frame of the call stream.
#[derive(Debug, Clone)]
pub(crate) enum SimFrame {
    Request {
        id: u64,
        header: CallHeader,
        body: Body,
    },
    Response {
        id: u64,
        result: Result<ResponseBody, CallError>,
    },
    /// The sender accepts no more calls on this stream.
    Drain,
}

/// The body of a request.
#[derive(Debug, Clone)]
pub(crate) enum Body {
    /// A call to execute, with the size of its arguments in bytes.
    Call {
        call: u64,
        bytes: usize,
        input: Input,
    },
    Delivery(Arc<Delivery>),
}

/// The response to a request.
#[derive(Debug, Clone)]
pub(crate) enum ResponseBody {
    Done { bytes: usize, results: CallResults },
    Delivery(DeliveryReply),
}

impl Body {
    /// The numbers that identify the frame in a trace.
    pub(crate) fn summary(&self) -> (u64, u64) {
        match self {
            Body::Call { call, bytes, .. } => (*call, *bytes as u64),
            Body::Delivery(delivery) => {
                let first = delivery.messages.first().map_or(0, |(sequence, _)| *sequence);
                (first, delivery.messages.len() as u64)
            }
        }
    }
}

impl ResponseBody {
    /// The results of a call. The response to a delivery has none.
    pub(super) fn into_results(self) -> CallResults {
        match self {
            ResponseBody::Done { results, .. } => results,
            ResponseBody::Delivery(_) => CallResults::default(),
        }
    }
}

/// The size of a response, in bytes.
pub(crate) fn answer_size(answer: &ResponseBody) -> u64 {
    match answer {
        ResponseBody::Done { bytes, .. } => *bytes as u64,
        ResponseBody::Delivery(reply) => 8 + u64::from(reply.handled.min(1)),
    }
}

impl SimFrame {
    /// The size without the header, in bytes.
    pub(crate) fn payload_size(&self) -> usize {
        match self {
            SimFrame::Request { body: Body::Call { bytes, .. }, .. } => *bytes,
            SimFrame::Request { body: Body::Delivery(delivery), .. } => {
                delivery.messages.iter().map(|(_, body)| body.len() + 10).sum()
            }
            SimFrame::Response { result: Ok(ResponseBody::Done { bytes, .. }), .. } => *bytes,
            SimFrame::Response { .. } | SimFrame::Drain => 0,
        }
    }
}
