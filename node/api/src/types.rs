//! The requests and responses of the API, by subject.

mod app_files;
mod apply;
mod apps;
mod backup;
mod call_stats;
mod calls;
mod commands;
mod data_access;
mod error;
mod history;
mod logs;
mod messages;
mod nodes;
mod settings;
mod states;
mod store_copy;
mod stores;
mod trust;

pub use self::app_files::*;
pub use self::apply::*;
pub use self::apps::*;
pub use self::backup::*;
pub use self::call_stats::*;
pub use self::calls::*;
pub use self::commands::*;
pub use self::data_access::*;
pub use self::error::*;
pub use self::history::*;
pub use self::logs::*;
pub use self::messages::*;
pub use self::nodes::*;
pub use self::settings::*;
pub use self::states::*;
pub use self::store_copy::*;
pub use self::stores::*;
pub use self::trust::*;
