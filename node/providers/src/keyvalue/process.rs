//! The key-value store of a process provider: translates operations to its protocol.

use futures::future::BoxFuture;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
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

    async fn operate(&self, request: KeyValueRequest) -> Result<KeyValueReply, BackendError> {
        let KeyValueRequest { bucket, operation } = request;
        let unexpected = || BackendError::from(Failure::UnexpectedResponse);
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
            Op::Decrement(..)
            | Op::Swap { .. }
            | Op::SetExpiring { .. }
            | Op::Expire { .. }
            | Op::TimeToLive(_) => {
                Ok(KeyValueReply::Failed("this store does not support the operation".into()))
            }
            Op::Increment(key, delta) => {
                let (answer, _) =
                    self.change(Request::Increment { bucket, key, delta }, &[]).await?;
                answer.number.map(KeyValueReply::Number).ok_or_else(unexpected)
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
