//! The shop's copy of the price list. The office sends changes, and a new shop asks for the list. Both are
//! messages, so a till never waits for the office.

use retail_common::{publish, sql};

const STORE: &str = "INSERT INTO prices VALUES ($1, $2, $3) ON CONFLICT (item) DO UPDATE \
                     SET cents = excluded.cents, revision = excluded.revision \
                     WHERE excluded.revision > prices.revision";

/// The price of an item in cents, without tax.
pub(crate) fn of(item: &str) -> Result<Option<u64>, String> {
    let cents =
        sql::query("SELECT cents FROM prices WHERE item = $1", &[item])?.trim().parse().ok();
    if cents.is_none() && request_if_missing()? {
        return Err("this shop has no prices yet, and has asked the office for them".to_owned());
    }
    Ok(cents)
}

/// Asks the office for the list if the shop has none. Returns whether it has asked.
pub(crate) fn request_if_missing() -> Result<bool, String> {
    let is_missing = sql::query("SELECT 1 FROM prices LIMIT 1", &[])?.is_empty();
    if is_missing {
        publish("prices.wanted", "")?;
    }
    Ok(is_missing)
}

/// Stores a list that has a line `ITEM CENTS REVISION` for each item.
pub(crate) fn store(list: &str) -> Result<(), String> {
    let rows: Vec<Vec<&str>> = list.lines().map(|line| line.split(' ').collect()).collect();
    let statements: Vec<sql::Statement<'_>> = rows.iter().map(|row| (STORE, &row[..])).collect();
    sql::transaction(&statements).map(drop)
}
