//! Lists the conflicts of a store in `each-side` mode.

use anyhow::Result;
use futures::stream;
use wattle_contracts::call::CallError;
use wattle_contracts::record::ReplicationMode;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::merge::{Conflict, Written, split_name};
use wattle_mesh_net::BodyStream;
use wattle_node_api::{Base64Bytes, ConflictingWrite, DataLine};
use wattle_node_base::question::Question;
use wattle_node_providers::each_side::Stored;
use wattle_node_storage::state::MergeSnapshot;

use super::{DataAccess, invalid, response};

impl DataAccess {
    /// Lists the conflicts in this node's replica, a key at a time.
    pub fn answer_conflicts(&self, question: &Question) -> Result<BodyStream, CallError> {
        let store = &question.target;
        let has_blobs = match self.refresher.fresh_desired_state().target(store)? {
            Target::Provider(spec)
                if spec.replication_mode() == Some(ReplicationMode::EachSide) =>
            {
                spec.kind.is_blob_store()
            }
            _ => {
                return Err(invalid(format!(
                    "`{store}` is not a store with during_partition = \"each-side\""
                )));
            }
        };
        let snapshot = self.providers.each_side().snapshot(store)?;
        self.admit(question, "", "conflicts".into())?;
        Ok(response(stream::unfold(Some((snapshot, String::new())), move |next| async move {
            let (snapshot, from) = next?;
            Some(match next_conflict(&snapshot, &from, has_blobs) {
                Ok(Some((lines, from))) => (lines, Some((snapshot, from))),
                Ok(None) => (vec![DataLine::Done], None),
                Err(error) => (vec![DataLine::Failed(format!("{error:#}"))], None),
            })
        })))
    }
}

/// The writes of the first conflict from the name `from` on, and the name to go on from.
fn next_conflict(
    snapshot: &MergeSnapshot,
    from: &str,
    has_blobs: bool,
) -> Result<Option<(Vec<DataLine>, String)>> {
    let Some((name, Conflict { kept, lost })) =
        snapshot.read(|replica| replica.next_conflict(from))?
    else {
        return Ok(None);
    };
    let (bucket, key) = split_name(&name)?;
    let line = |(rank, Written { at_millis, value }): (usize, Written)| {
        let object = Stored::of(&value).filter(|_| has_blobs);
        DataLine::Conflict(ConflictingWrite {
            bucket: bucket.into(),
            key: key.into(),
            kept: rank == 0,
            written_ms: at_millis,
            bytes: object.map_or(value.len() as u64, |object| object.info.size),
            value: (!has_blobs).then(|| Base64Bytes(value.to_vec())),
        })
    };
    Ok(Some(([kept].into_iter().chain(lost).enumerate().map(line).collect(), format!("{name}\0"))))
}
