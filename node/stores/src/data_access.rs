//! Serves `wattle sql`, `wattle kv` and the backups of single stores on the node that has the store, and audits them.

mod background_drop;
mod conflicts;
mod failures;
mod keyvalue;
mod office_copy;
mod past;
mod sql;
mod store_backup;

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use tokio::sync::mpsc::Receiver;
use tokio::time::{Instant, sleep};
use wattle_contracts::audit::{AccessOutcome, AuditEvent};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_mesh_net::BodyStream;
use wattle_node_api::{BackupQuery, Base64Bytes, DataLine};
use wattle_node_base::question::{Question, json_line};
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::state::NodeState;
use wattle_node_storage::audit::Audit;

pub(crate) use self::background_drop::BackgroundDrop;
pub(crate) use self::store_backup::atomic::is_journal_entry;
pub use self::store_backup::format::{
    DataOrigin, Record as BackupRecord, Section, check_backup_head, read_backup,
};
pub(crate) use self::store_backup::format::{Head as BackupHead, VERSION as BACKUP_VERSION};
pub use self::store_backup::restores::RestorePoints;
pub use self::store_backup::{Uploads, read_records};
use crate::ProviderAccess;
use crate::followers::Followers;
use crate::office_copies::OfficeCopies;

/// Maximum wait for a store's declaration, which is below the timeout of a question, and the interval of the checks.
const DECLARATION_TIMEOUT: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Reads and changes the data of this node's stores for operators, whose rights the caller has checked.
#[derive(Clone)]
pub struct DataAccess {
    /// The node's view of itself.
    pub state: Arc<NodeState>,
    /// The source of the desired state.
    pub refresher: Arc<StateRefresher>,
    /// The providers that this node serves.
    pub providers: Arc<dyn ProviderAccess>,
    /// The log in which each access is recorded.
    pub audit: Arc<Audit>,
    /// The backups that are being uploaded for a restore.
    pub uploads: Arc<Uploads>,
    /// The read-only copies of offline sites' stores.
    pub copies: OfficeCopies,
    /// The histories and the read-only copies of stores.
    pub followers: Arc<Followers>,
    /// Whether operators may reach this node other than through its own socket.
    pub remote_operators: bool,
}

impl DataAccess {
    /// Waits briefly until this node knows `store`: a command through a node of Wattle 0.3 can overtake the declaration.
    pub async fn await_declaration(&self, store: &ComponentId) {
        let until = Instant::now() + DECLARATION_TIMEOUT;
        let is_known = || {
            self.refresher.fresh_desired_state().target(store).is_ok()
                || self.copy_named(store).is_some()
        };
        while !is_known() && Instant::now() < until {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Reports the status of a provider's migrations.
    pub fn answer_migrations(&self, question: &Question) -> Result<BodyStream, CallError> {
        let providers = Arc::clone(&self.providers);
        let status = providers.migration_status(question.target.clone(), question.read()?);
        let status = async move { json_line(&status.await) };
        Ok(BodyStream::new(stream::once(status)))
    }

    /// Admits an access to the database or bucket `part`, and records it before it begins.
    pub fn admit(
        &self,
        question: &Question,
        part: &str,
        operation: String,
    ) -> Result<(), CallError> {
        if question.operator.is_some() && !question.on_socket && !self.remote_operators {
            let why =
                "this node accepts operators' calls only through its own socket (rule: operator)";
            return Err(CallError::new(ErrorKind::NotAllowed, why));
        }
        self.audit.note(access_event(question, part, operation, AccessOutcome::Requested));
        Ok(())
    }
}

/// The audit log's entry for an access to the database or bucket `part`.
fn access_event(
    question: &Question,
    part: &str,
    operation: impl Into<String>,
    outcome: AccessOutcome,
) -> AuditEvent {
    AuditEvent::StoreAccessed {
        store: question.target.clone(),
        part: part.into(),
        operation: operation.into(),
        outcome: Some(outcome),
        operator: question.operator,
        from: question.from,
    }
}

/// The response with these groups of lines. The work that produces them ends when the operator disconnects.
fn response(groups: impl Stream<Item = Vec<DataLine>> + Send + 'static) -> BodyStream {
    BodyStream::new(groups.flat_map(stream::iter).map(|line| json_line(&line)))
}

/// The response with the lines of a task.
fn channel_response(mut lines: Receiver<DataLine>) -> BodyStream {
    response(stream::poll_fn(move |context| lines.poll_recv(context)).map(|line| vec![line]))
}

/// The same for the `question` of a backup, whose client may take the bytes without Base64.
fn backup_response(question: &Question, mut lines: Receiver<DataLine>) -> BodyStream {
    let is_raw = matches!(question.read(), Ok(BackupQuery { raw: true }));
    let encode = move |line| match line {
        DataLine::Value(Base64Bytes(bytes)) if is_raw && !bytes.is_empty() => {
            vec![json_line(&DataLine::Raw(bytes.len())), Ok(bytes.into())]
        }
        line => vec![json_line(&line)],
    };
    let lines = stream::poll_fn(move |context| lines.poll_recv(context));
    BodyStream::new(lines.map(encode).flat_map(stream::iter))
}

/// The error for a request that can't be executed as it is.
fn invalid(why: impl ToString) -> CallError {
    CallError::new(ErrorKind::NotLinked, why.to_string())
}
