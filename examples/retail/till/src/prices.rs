//! The shop's copy of the price list. The office sends changes, and a new shop asks for the list once.

use retail_common::sql;

use crate::bindings::example::retail::prices as office;

const STORE: &str = "INSERT INTO prices VALUES ($1, $2, $3) ON CONFLICT (item) DO UPDATE \
                     SET cents = excluded.cents, revision = excluded.revision \
                     WHERE excluded.revision > prices.revision";

/// The price of an item in cents, without tax.
pub(crate) fn of(item: &str) -> Result<Option<u64>, String> {
    fetch_if_missing()?;
    Ok(sql::query("SELECT cents FROM prices WHERE item = $1", &[item])?.trim().parse().ok())
}

pub(crate) fn fetch_if_missing() -> Result<(), String> {
    if sql::query("SELECT 1 FROM prices LIMIT 1", &[])?.is_empty() {
        store(&office::current()?)?;
    }
    Ok(())
}

/// Stores a list that has a line `ITEM CENTS REVISION` for each item.
pub(crate) fn store(list: &str) -> Result<(), String> {
    let rows: Vec<Vec<&str>> = list.lines().map(|line| line.split(' ').collect()).collect();
    let statements: Vec<sql::Statement<'_>> = rows.iter().map(|row| (STORE, &row[..])).collect();
    sql::transaction(&statements).map(drop)
}
