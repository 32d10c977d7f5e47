//! Receipts and stock.

use retail_common::{prices, sql};

use crate::bindings::wasi::config::store as config;
use crate::bindings::wattle::messaging::producer::publish_durable;

const ADD_STOCK: &str = "INSERT INTO stock VALUES ($1, $2) ON CONFLICT (item) \
                         DO UPDATE SET count = stock.count + excluded.count RETURNING count";
const ADD_RECEIPT: &str =
    "INSERT INTO receipts (item, cents) VALUES ($1, $2) RETURNING id, day, item, cents";
const TOTAL: &str = "SELECT count(*), coalesce(sum(cents), 0) FROM receipts";

/// Sells one item. Returns the receipt, or `None` if the item has no price.
pub(crate) fn sell(item: &str) -> Result<Option<String>, String> {
    let Some(net) = prices::get(item)? else { return Ok(None) };
    let cents = (u64::from(net) * (100 + tax_percent()?) / 100).to_string();
    let subject = format!("sales.{}", setting("shop")?);

    let sale = sql::Transaction::begin()?;
    sale.query(ADD_STOCK, &[item, "-1"])?;
    let receipt = sale.query(ADD_RECEIPT, &[item, &cents])?;
    // The manifest's `outbox` makes the message a part of the transaction.
    publish_durable(&subject, receipt.trim().as_bytes()).map_err(|error| error.to_string())?;
    sale.commit()?;
    Ok(Some(receipt))
}

pub(crate) fn restock(item: &str, count: &str) -> Result<String, String> {
    sql::query(ADD_STOCK, &[item, count])
}

pub(crate) fn summary() -> Result<String, String> {
    tax_percent()?;
    Ok(format!("{} {}", setting("shop")?, sql::query(TOTAL, &[])?))
}

fn tax_percent() -> Result<u64, String> {
    let text = setting("tax-percent")?;
    text.parse().map_err(|_| format!("`tax-percent` must be a number, not `{text}`"))
}

fn setting(name: &str) -> Result<String, String> {
    let value = config::get(name).map_err(|error| error.to_string())?;
    value.ok_or_else(|| format!("the configuration has no `{name}`"))
}
