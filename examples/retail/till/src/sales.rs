//! Receipts and stock.
//!
//! A sale is committed first, and then published. If the till stops in between, the shop's timer publishes it. The
//! office ignores a receipt that it already has.

use retail_common::{publish, sql};

use crate::bindings::wasi::config::store as config;
use crate::prices;

const ADD_STOCK: &str = "INSERT INTO stock VALUES ($1, $2) ON CONFLICT (item) \
                         DO UPDATE SET count = stock.count + excluded.count RETURNING count";
const ADD_RECEIPT: &str =
    "INSERT INTO receipts (item, cents) VALUES ($1, $2) RETURNING id, day, item, cents";
const UNSENT: &str = "SELECT id, day, item, cents FROM receipts WHERE is_sent = 0 LIMIT 1000";
const TOTAL: &str = "SELECT count(*), coalesce(sum(cents), 0) FROM receipts";

/// Sells one item. Returns the receipt, or `None` if the item has no price.
pub(crate) fn sell(item: &str) -> Result<Option<String>, String> {
    let Some(net) = prices::of(item)? else { return Ok(None) };
    let cents = (net * (100 + tax_percent()?) / 100).to_string();
    let receipt = sql::transaction(&[(ADD_STOCK, &[item, "-1"]), (ADD_RECEIPT, &[item, &cents])])?;
    // The sale has happened, so the customer gets the receipt in any case.
    if let Err(error) = send(receipt.trim()) {
        eprintln!("the timer will send this receipt: {error}");
    }
    Ok(Some(receipt))
}

pub(crate) fn restock(item: &str, count: &str) -> Result<String, String> {
    sql::query(ADD_STOCK, &[item, count])
}

pub(crate) fn send_unsent() -> Result<(), String> {
    sql::query(UNSENT, &[])?.lines().try_for_each(send)
}

pub(crate) fn summary() -> Result<String, String> {
    tax_percent()?;
    Ok(format!("{} {}", setting("shop")?, sql::query(TOTAL, &[])?))
}

fn send(receipt: &str) -> Result<(), String> {
    publish(&format!("sales.{}", setting("shop")?), receipt)?;
    let id = receipt.split(' ').next().unwrap_or_default();
    sql::query("UPDATE receipts SET is_sent = 1 WHERE id = $1", &[id]).map(drop)
}

fn tax_percent() -> Result<u64, String> {
    let text = setting("tax-percent")?;
    text.parse().map_err(|_| format!("`tax-percent` must be a number, not `{text}`"))
}

fn setting(name: &str) -> Result<String, String> {
    let value = config::get(name).map_err(|error| error.to_string())?;
    value.ok_or_else(|| format!("the configuration has no `{name}`"))
}
