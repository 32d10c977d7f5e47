//! Sells in one shop, with or without a line to the office.
//!
//! | request | response |
//! | --- | --- |
//! | `POST /sell/ITEM` | the receipt: its id, the day, the item, and the price in cents with tax |
//! | `POST /stock/ITEM/COUNT` | records a delivery, and returns the item's stock |
//! | `GET /` | the shop's name, its number of receipts, and their total |
//! | `GET /health` | the same; fails if the configuration or the database can't be used |

use wattle_sdk::http::{self, IntoResponse, Request, RequestExt, StatusCode};
use wattle_sdk::{Result, config, messages, sql};

const PRICE: &str = "SELECT cents FROM prices WHERE item = $1";
const ADD_STOCK: &str = "INSERT INTO stock VALUES ($1, $2) ON CONFLICT (item) \
                         DO UPDATE SET count = stock.count + excluded.count RETURNING count";
const ADD_RECEIPT: &str = "INSERT INTO receipts (item, cents) VALUES ($1, $2) RETURNING id, day";
const TOTAL: &str = "SELECT count(*), coalesce(sum(cents), 0) FROM receipts";

http::handler!(route);

fn route(request: Request) -> impl IntoResponse {
    let text = match (request.method().as_str(), request.segments().as_slice()) {
        ("POST", ["sell", item]) => sell(item),
        ("POST", ["stock", item, count]) => restock(item, count),
        ("GET", [] | ["health"]) => summary().map(Some),
        _ => Ok(None),
    };
    text.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")))
}

/// Sells one item. Returns the receipt, or `None` if the item has no price.
fn sell(item: &str) -> Result<Option<String>> {
    let price: Option<u32> = sql::open("catalogue")?.query_optional(PRICE, (item,))?;
    let Some(net) = price else { return Ok(None) };
    let cents = u64::from(net) * (100 + config::require::<u64>("tax-percent")?) / 100;
    let shop: String = config::require("shop")?;
    sql::open("default")?.transaction(|sale| {
        sale.execute(ADD_STOCK, (item, -1))?;
        let (id, day): (String, String) = sale.query_one(ADD_RECEIPT, (item, cents))?;
        let receipt = format!("{id} {day} {item} {cents}");
        // The manifest's `outbox` makes the message a part of the transaction.
        messages::publish_durable(&format!("sales.{shop}"), &receipt)?;
        Ok(Some(receipt + "\n"))
    })
}

fn restock(item: &str, count: &str) -> Result<Option<String>> {
    let Ok(count) = count.parse::<u32>() else { return Ok(None) };
    let stock: i64 = sql::open("default")?.query_one(ADD_STOCK, (item, count))?;
    Ok(Some(format!("{stock}\n")))
}

fn summary() -> Result<String> {
    config::require::<u64>("tax-percent")?;
    let shop: String = config::require("shop")?;
    let (receipts, cents): (u64, i64) = sql::open("default")?.query_one(TOTAL, ())?;
    Ok(format!("{shop} {receipts} {cents}\n"))
}

#[cfg(test)]
mod tests;
