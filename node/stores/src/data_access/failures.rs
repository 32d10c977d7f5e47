//! Records failed changes of stores in the audit log. The reason is left out, since it may quote data.

use std::sync::Arc;

use futures::StreamExt as _;
use wattle_contracts::audit::AccessOutcome;
use wattle_contracts::call::CallError;
use wattle_mesh_net::BodyStream;
use wattle_node_base::question::Question;

use super::store_backup::ALL_PARTS;
use super::{DataAccess, access_event};

impl DataAccess {
    /// Passes on the `answer` to `question`, and records its first failure.
    pub fn audit_failure(
        &self,
        question: &Question,
        answer: Result<BodyStream, CallError>,
    ) -> Result<BodyStream, CallError> {
        let event =
            access_event(question, ALL_PARTS, question.name.as_str(), AccessOutcome::Failed);
        let lines = answer.inspect_err(|_| self.audit.note(event.clone()))?;

        let audit = Arc::clone(&self.audit);
        let mut event = Some(event);
        Ok(BodyStream::new(lines.inspect(move |line| {
            if let Some(event) = event.take_if(|_| line.as_deref().map_or(true, is_failure)) {
                audit.note(event);
            }
        })))
    }
}

/// Whether a line of an answer reports a failure. Only its start is read, since it may have many rows.
fn is_failure(line: &[u8]) -> bool {
    line.starts_with(br#"{"failed":"#) || line.starts_with(br#"{"state":"failed""#)
}

#[cfg(test)]
mod tests {
    use wattle_node_api::{
        AssignStatus, CheckStatus, ContinueStatus, CopyStatus, DataLine, DeleteStatus, MoveStatus,
    };
    use wattle_node_base::question::json_line;

    use super::*;

    #[test]
    fn the_failure_of_each_change_is_recognized() {
        for line in [
            json_line(&DataLine::Failed(String::new())),
            json_line(&AssignStatus::Failed { why: String::new() }),
            json_line(&CheckStatus::Failed { why: String::new() }),
            json_line(&ContinueStatus::Failed { why: String::new() }),
            json_line(&CopyStatus::Failed { why: String::new() }),
            json_line(&DeleteStatus::Failed { why: String::new() }),
            json_line(&MoveStatus::Failed { why: String::new() }),
        ] {
            assert!(is_failure(&line.unwrap()));
        }
        assert!(!is_failure(&json_line(&DataLine::Keys(vec!["failed".into()])).unwrap()));
    }
}
