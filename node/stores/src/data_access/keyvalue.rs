//! An operator's operations on a key-value store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use tokio::time::timeout;
use wattle_contracts::call::CallError;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_net::BodyStream;
use wattle_node_api::{Base64Bytes, DataLine, KeyValueAction, KeyValueQuery};
use wattle_node_base::question::Question;
use wattle_node_providers::pauses::{LocalData, check_bucket};

use super::{DataAccess, invalid, response};
use crate::ProviderAccess;

/// Timeout of one request to the store.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of buckets that are suggested instead of an empty one.
pub(super) const MAX_SUGGESTIONS: usize = 10;

/// A bucket of a store that this node serves.
pub(super) struct OperatorBucket {
    pub(super) providers: Arc<dyn ProviderAccess>,
    pub(super) store: ComponentId,
    pub(super) name: String,
}

impl DataAccess {
    /// Executes a [`KeyValueQuery`]. A listing is read page by page, as fast as the operator takes it.
    pub fn answer_key_value(&self, question: &Question) -> Result<BodyStream, CallError> {
        if let Some(copy) = self.copy_named(&question.target) {
            return self.answer_key_value_of_copy(question, copy);
        }
        let (KeyValueQuery { bucket, action }, store) = (question.read()?, question.target.clone());
        match self.refresher.fresh_desired_state().target(&store)? {
            Target::Provider(spec) if spec.kind.is_key_value() => {
                self.providers.check_key_value(&store, spec)?
            }
            _ => return Err(invalid(format!("`{store}` is not a key-value store"))),
        }
        KeyValueRequest { bucket: bucket.clone(), operation: Op::Open }.check().map_err(invalid)?;
        check_bucket(&bucket)?;
        let operation = match action {
            KeyValueAction::Get(_) => "get",
            KeyValueAction::Put(..) | KeyValueAction::PutExpiring(..) => "put",
            KeyValueAction::Rm(_) => "rm",
            KeyValueAction::Ls(_) => "ls",
        };
        if action.is_write() {
            self.state.check_writing_question(question)?;
        }
        self.admit(question, &bucket, operation.into())?;
        let bucket = OperatorBucket { providers: Arc::clone(&self.providers), store, name: bucket };
        Ok(response(stream::unfold(Some((bucket, action, None)), |next| async move {
            let (bucket, action, cursor) = next?;
            Some(match bucket.execute(&action, cursor).await {
                Ok((lines, Some(cursor))) => (lines, Some((bucket, action, Some(cursor)))),
                Ok((lines, None)) => (lines.into_iter().chain([DataLine::Done]).collect(), None),
                Err(why) => (vec![DataLine::Failed(why)], None),
            })
        })))
    }
}

impl OperatorBucket {
    /// The lines for `action`, or for the page of a listing at `cursor`, with the cursor of the next page.
    async fn execute(
        &self,
        action: &KeyValueAction,
        cursor: Option<u64>,
    ) -> Result<(Vec<DataLine>, Option<u64>), String> {
        let tables = self.providers.replicas().data_of(&self.store).tables;
        let pass = self.providers.pauses().admit(&self.store, LocalData::Keys(&tables), true).await;
        let _pass = pass.map_err(|error| error.message)?;

        let operation = match action {
            KeyValueAction::Get(key) => Op::Get(key.clone()),
            KeyValueAction::Put(key, value) => Op::Set(key.clone(), value.0.clone()),
            KeyValueAction::PutExpiring(key, value, ttl_millis) => Op::SetExpiring {
                key: key.clone(),
                value: value.0.clone(),
                ttl_millis: *ttl_millis,
            },
            KeyValueAction::Rm(key) => match self.ask(Op::Exists(key.clone())).await? {
                KeyValueReply::Exists(false) => return Ok((vec![DataLine::NoSuchKey], None)),
                _ => Op::Delete(key.clone()),
            },
            KeyValueAction::Ls(_) => Op::ListKeys(cursor),
        };
        Ok(match (self.ask(operation).await?, action) {
            (KeyValueReply::Done, _) => (Vec::new(), None),
            (KeyValueReply::Value(Some(value)), _) => {
                (vec![DataLine::Value(Base64Bytes(value))], None)
            }
            (KeyValueReply::Value(None), _) => (vec![DataLine::NoSuchKey], None),
            (KeyValueReply::Keys(keys, None), _) if keys.is_empty() && cursor.is_none() => {
                (vec![DataLine::OtherBuckets(self.others().await)], None)
            }
            (KeyValueReply::Keys(mut keys, next), KeyValueAction::Ls(prefix)) => {
                keys.retain(|key| key.starts_with(prefix));
                (vec![DataLine::Keys(keys)], next)
            }
            _ => return Err("the store's response does not fit the request".into()),
        })
    }

    pub(super) async fn ask(&self, operation: Op) -> Result<KeyValueReply, String> {
        let request = KeyValueRequest { bucket: self.name.clone(), operation };
        request.check().map_err(|error| error.to_string())?;
        match timeout(REQUEST_TIMEOUT, self.providers.execute_admitted(&self.store, request)).await
        {
            Ok(Ok(KeyValueReply::Failed(why))) => Err(why),
            Ok(reply) => reply.map_err(|error| error.message),
            Err(_) => Err(format!(
                "the store did not respond within {REQUEST_TIMEOUT:?}; the outcome is unknown"
            )),
        }
    }

    /// The buckets on the first page of the whole store.
    async fn others(&self) -> Vec<String> {
        let page = timeout(REQUEST_TIMEOUT, self.providers.keys(&self.store, None)).await;
        let keys = page.ok().and_then(Result::ok).unwrap_or_default().keys;
        let buckets: BTreeSet<String> = keys.into_iter().map(|(bucket, _)| bucket).collect();
        buckets.into_iter().take(MAX_SUGGESTIONS).collect()
    }
}
