//! The key-value store of a process provider: translates operations to its protocol.

use futures::future::BoxFuture;
use wattle_contracts::provider::{
    Counter, KeyValueOperation as Op, KeyValueReply, KeyValueRequest,
};
use wattle_provider::protocol::{self, Request};

use super::Store;
use crate::backends::processes::client::{Client, Failure};
use crate::backends::processes::connection::Answered;
use crate::error::BackendError;
use crate::keyvalue::KeyPage;

impl Client {
    /// Sends a write whose response carries no result.
    async fn done(&self, request: Request, data: &[&[u8]]) -> Result<KeyValueReply, BackendError> {
        self.change(request, data).await?;
        Ok(KeyValueReply::Done)
    }

    /// Sends a change of a counter.
    async fn count(&self, request: Request) -> Result<KeyValueReply, BackendError> {
        let (answer, _) = self.change(request, &[]).await?;
        let signed = answer.signed.map(|sum| Counter::from(sum).into());
        Ok(answer
            .number
            .map(KeyValueReply::Number)
            .or(signed)
            .ok_or(Failure::UnexpectedResponse)?)
    }

    async fn operate(&self, request: KeyValueRequest) -> Result<KeyValueReply, BackendError> {
        let KeyValueRequest { bucket, operation } = request;
        let unexpected = || BackendError::from(Failure::UnexpectedResponse);
        if operation.needs_release_0_3() && !self.has_feature(protocol::ATOMICS).await? {
            let Op::TimeToLive(key) = operation else {
                let (_, function) = operation.function();
                return Err(BackendError::Unsupported(format!(
                    "this provider does not support negative increments, compare-and-swap or expiry, so `{function}` is \
                     refused: build it with the SDK of Wattle 0.3"
                ).into()));
            };
            // All of its keys are permanent.
            let (answer, _) = self.read(Request::Exists { bucket, key }).await?;
            return Ok(KeyValueReply::TimeToLive(
                answer.exists.ok_or_else(unexpected)?.then_some(None),
            ));
        }
        match operation {
            Op::Open => Ok(KeyValueReply::Done),
            Op::Get(key) => {
                let answered = self.read(Request::Get { bucket, key }).await?;
                let value = values(answered)?.into_iter().next().ok_or_else(unexpected)?;
                Ok(KeyValueReply::Value(value))
            }
            Op::Set(key, value) => self.done(Request::Set { bucket, key }, &[&value]).await,
            Op::Delete(key) => self.done(Request::Delete { bucket, key }, &[]).await,
            Op::Exists(key) => {
                let (answer, _) = self.read(Request::Exists { bucket, key }).await?;
                answer.exists.map(KeyValueReply::Exists).ok_or_else(unexpected)
            }
            Op::ListKeys(cursor) => {
                let (answer, _) = self.read(Request::ListKeys { bucket, cursor }).await?;
                let keys = answer.keys.ok_or_else(unexpected)?;
                Ok(KeyValueReply::Keys(keys, answer.cursor))
            }
            Op::Increment(key, delta) => {
                self.count(Request::Increment { bucket, key, delta }).await
            }
            Op::Decrement(key, delta) => {
                self.count(Request::Decrement { bucket, key, delta }).await
            }
            Op::Swap { key, expected, value } => {
                let request =
                    Request::Swap { bucket, key, expected: expected.as_ref().map(Vec::len) };
                let data = [expected.as_deref().unwrap_or_default(), value.as_slice()];
                let found = values(self.change(request, &data).await?)?;
                let found = found.into_iter().next().ok_or_else(unexpected)?;
                Ok(if found == expected {
                    KeyValueReply::Done
                } else {
                    KeyValueReply::Mismatch(found)
                })
            }
            Op::SetExpiring { key, value, ttl_millis: ttl } => {
                self.done(Request::SetExpiring { bucket, key, ttl }, &[&value]).await
            }
            Op::Expire { key, ttl_millis: ttl } => {
                let (answer, _) = self.change(Request::Expire { bucket, key, ttl }, &[]).await?;
                answer.exists.map(KeyValueReply::Exists).ok_or_else(unexpected)
            }
            Op::TimeToLive(key) => {
                let (answer, _) = self.read(Request::TimeToLive { bucket, key }).await?;
                let exists = answer.exists.ok_or_else(unexpected)?;
                Ok(KeyValueReply::TimeToLive(exists.then_some(answer.number)))
            }
            Op::GetMany(keys) => {
                let request = Request::GetMany { bucket, keys: keys.clone() };
                let found = values(self.read(request).await?)?;
                if found.len() != keys.len() {
                    return Err(unexpected());
                }
                let pairs = keys.into_iter().zip(found);
                let pairs = pairs.map(|(key, value)| value.map(|value| (key, value)));
                Ok(KeyValueReply::Values(pairs.collect()))
            }
            Op::SetMany(pairs) => {
                let (keys, values): (Vec<String>, Vec<Vec<u8>>) = pairs.into_iter().unzip();
                let sizes = values.iter().map(Vec::len).collect();
                let data: Vec<&[u8]> = values.iter().map(Vec::as_slice).collect();
                self.done(Request::SetMany { bucket, keys, sizes }, &data).await
            }
            Op::DeleteMany(keys) => self.done(Request::DeleteMany { bucket, keys }, &[]).await,
        }
    }
}

impl Store for Client {
    fn handle(&self, request: KeyValueRequest) -> BoxFuture<'_, KeyValueReply> {
        Box::pin(async move {
            if let Err(why) = request.check() {
                return KeyValueReply::Failed(why.to_string());
            }
            let reply = self.operate(request).await;
            reply.map_or_else(
                |error| KeyValueReply::Failed(error.for_component()),
                KeyValueReply::within_bounds,
            )
        })
    }

    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage, BackendError>> {
        Box::pin(async move {
            let (answer, _) = self.read(Request::AllKeys { from }).await?;
            let keys = answer.pairs.ok_or_else(|| {
                BackendError::Protocol("the provider's response has no keys".into())
            })?;
            Ok(KeyPage { keys, next: answer.next })
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(Client::check(self))
    }
}

fn values((answer, data): Answered) -> Result<Vec<Option<Vec<u8>>>, BackendError> {
    let sizes = answer
        .sizes
        .ok_or_else(|| BackendError::Protocol("the provider's response has no values".into()))?;
    protocol::values(&data, &sizes)
        .map_err(|error| BackendError::Protocol(error.into()).context("the provider's response"))
}
