//! The name of the embedded SQLite databases in a manifest. The implementation is in `node/providers`.

use wattle_contracts::record::Backend;
use wattle_node_providers::backends::{Kind, Service};
use wattle_node_providers::sql;

pub(super) const KIND: Kind = Kind {
    name: Backend::EMBEDDED,
    contract: "wattle:sql",
    settings: &[],
    open: |_, files, _| sql::embedded(files).map(Service::Sql),
};
