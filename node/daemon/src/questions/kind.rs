//! The kinds of questions, and the use of data that decides who may ask each.

use wattle_contracts::call::CallError;
use wattle_mesh_core::authorization::operators::DataUse;
use wattle_node_api::{
    self as api, AssignStore, ContinueStore, FollowerAction, FollowerQuery, KeyValueAction,
    KeyValueQuery,
};
use wattle_node_base::question::Question;

/// Size in bytes from which the arguments of a key-value question are taken for a write, without decoding the value.
const MAX_READ_ARGUMENTS: usize = 64 * 1024;

/// A kind of question.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Assign,
    Backup,
    Calls,
    CheckStores,
    Conflicts,
    Continue,
    Copy,
    Cost,
    Databases,
    Delete,
    Followers,
    Gateway,
    Import,
    KeyValue,
    LogOrder,
    Logs,
    Machine,
    MessageChange,
    Migrations,
    Move,
    OfficeCopies,
    OfflineLogs,
    Open,
    Outbox,
    OutboxChange,
    Parked,
    PeerCalls,
    ReadOnlySql,
    Repair,
    Restore,
    RestorePoint,
    ShowMessage,
    Sql,
    Stores,
    TakeOver,
    Waiting,
}

impl Kind {
    /// The kind with this name on the wire.
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "assign-store" => Self::Assign,
            api::BACKUP_STORE_QUESTION => Self::Backup,
            "calls" => Self::Calls,
            "check-stores" => Self::CheckStores,
            api::CONFLICTS_QUESTION => Self::Conflicts,
            api::CONTINUE_STORE_QUESTION => Self::Continue,
            "copy-store" => Self::Copy,
            api::COST_QUESTION => Self::Cost,
            api::DATABASES_QUESTION => Self::Databases,
            "delete-store" => Self::Delete,
            api::FOLLOWERS_QUESTION => Self::Followers,
            api::GATEWAY_QUESTION => Self::Gateway,
            api::IMPORT_STORE_QUESTION => Self::Import,
            api::KEY_VALUE_QUESTION => Self::KeyValue,
            api::LOG_ORDER_QUESTION => Self::LogOrder,
            "logs" => Self::Logs,
            api::MACHINE_QUESTION => Self::Machine,
            api::MESSAGE_CHANGE_QUESTION => Self::MessageChange,
            api::MIGRATIONS_QUESTION => Self::Migrations,
            "move-store" => Self::Move,
            api::OFFICE_COPIES_QUESTION => Self::OfficeCopies,
            api::OFFLINE_LOGS_QUESTION => Self::OfflineLogs,
            "open-store" => Self::Open,
            api::OUTBOX_QUESTION => Self::Outbox,
            api::OUTBOX_CHANGE_QUESTION => Self::OutboxChange,
            api::PARKED_QUESTION => Self::Parked,
            "peer-calls" => Self::PeerCalls,
            api::READ_ONLY_SQL_QUESTION => Self::ReadOnlySql,
            "repair-store" => Self::Repair,
            api::RESTORE_STORE_QUESTION => Self::Restore,
            api::RESTORE_POINT_QUESTION => Self::RestorePoint,
            api::SHOW_MESSAGE_QUESTION => Self::ShowMessage,
            api::SQL_QUESTION => Self::Sql,
            "stores" => Self::Stores,
            api::TAKE_OVER_QUESTION => Self::TakeOver,
            api::WAITING_QUESTION => Self::Waiting,
            _ => return None,
        })
    }

    /// The use that `question`, which is of this kind, makes of its target's app.
    pub(super) fn data_use(self, question: &Question) -> Result<DataUse<'_>, CallError> {
        let store = &question.target.name;
        Ok(match self {
            Self::Calls
            | Self::CheckStores
            | Self::Cost
            | Self::Gateway
            | Self::Machine
            | Self::Migrations
            | Self::OfficeCopies
            | Self::Outbox
            | Self::PeerCalls
            | Self::Stores => DataUse::Status,
            Self::Followers => match question.read::<FollowerQuery>()?.action {
                FollowerAction::List => DataUse::Status,
                FollowerAction::Find(_) | FollowerAction::Verify | FollowerAction::Delete => {
                    DataUse::AnySite
                }
            },

            Self::Logs | Self::OfflineLogs | Self::Parked | Self::ShowMessage | Self::Waiting => {
                DataUse::ReadNode
            }
            Self::LogOrder | Self::MessageChange | Self::OutboxChange => DataUse::ChangeMessages,

            Self::Backup | Self::Conflicts | Self::Databases | Self::ReadOnlySql => {
                DataUse::ReadStore(store)
            }
            Self::KeyValue if is_key_value_read(question) => DataUse::ReadStore(store),
            Self::Import
            | Self::KeyValue
            | Self::Repair
            | Self::Restore
            | Self::RestorePoint
            | Self::Sql => DataUse::ChangeStore(store),

            Self::Assign => DataUse::TakeOver(store, question.read::<AssignStore>()?.site),
            Self::Continue => DataUse::TakeOver(store, question.read::<ContinueStore>()?.site),
            Self::TakeOver => DataUse::TakeOver(store, question.read()?),
            Self::Copy | Self::Delete | Self::Move | Self::Open => DataUse::AnySite,
        })
    }

    /// Whether the service that answers writes a more detailed entry into the audit log.
    pub(super) fn is_logged_by_service(self) -> bool {
        matches!(
            self,
            Self::Backup
                | Self::Continue
                | Self::Import
                | Self::KeyValue
                | Self::ReadOnlySql
                | Self::Restore
                | Self::RestorePoint
                | Self::ShowMessage
                | Self::Sql
                | Self::TakeOver
        )
    }
}

fn is_key_value_read(question: &Question) -> bool {
    question.arguments.len() < MAX_READ_ARGUMENTS
        && question.read::<KeyValueQuery>().is_ok_and(|query| {
            matches!(query.action, KeyValueAction::Get(_) | KeyValueAction::Ls(_))
        })
}
