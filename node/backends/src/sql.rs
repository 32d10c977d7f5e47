//! The backends of `wattle:sql`.

#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "sqlite")]
mod sqlite;

use crate::catalog::CatalogEntry;
use crate::registry::ContractEntry;

pub(crate) const ENTRY: ContractEntry = ContractEntry {
    name: "wattle:sql",
    kinds: &[
        #[cfg(feature = "postgres")]
        postgres::SQL,
        #[cfg(feature = "sqlite")]
        sqlite::KIND,
    ],
    catalog: &[
        CatalogEntry::embedded("sqlite"),
        CatalogEntry::new("postgres", "url password connections prepared_statements").located_by(
            |declared| {
                let consequence = "share a database in PostgreSQL";
                Some(declared.at(
                    "url",
                    String::new(),
                    consequence,
                    "name another database in `url`",
                ))
            },
        ),
    ],
};
