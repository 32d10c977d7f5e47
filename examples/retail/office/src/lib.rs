//! Sets the prices of all shops, and books their sales. Every request needs the [`login`].
//!
//! | request | response |
//! | --- | --- |
//! | `POST /office/price/ITEM/CENTS` | sets a price without tax for all shops |
//! | `GET /office` | a line for each shop: its name, its number of sales, and their total |

mod login;

use wattle_sdk::http::{self, IntoResponse, Request, RequestExt, StatusCode};
use wattle_sdk::{Result, messages, sql, timers};

const SET_PRICE: &str = "INSERT INTO prices (item, cents) VALUES ($1, $2) \
                         ON CONFLICT (item) DO UPDATE SET cents = excluded.cents";
const BOOK: &str =
    "INSERT INTO sales (shop, receipt, day, item, cents) VALUES ($1, $2, $3, $4, $5)";
const TOTALS: &str = "SELECT shop, count(*), sum(cents) FROM sales GROUP BY shop ORDER BY shop";
/// Recomputes earlier days too, since a shop may have been cut off for weeks.
const CLOSE_DAYS: &str =
    "REPLACE INTO daily_totals SELECT day, shop, sum(cents) FROM sales GROUP BY day, shop";

http::handler!(serve);
messages::handler!(book);
timers::handler!(close_days);

fn serve(request: Request) -> impl IntoResponse {
    login::check(&request).map(|()| route(request))
}

fn route(request: Request) -> impl IntoResponse {
    let text = match (request.method().as_str(), request.segments().as_slice()) {
        ("POST", ["office", "price", item, cents]) => set_price(item, cents),
        ("GET", ["office"]) => totals().map(Some),
        _ => Ok(None),
    };
    text.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")))
}

fn set_price(item: &str, cents: &str) -> Result<Option<String>> {
    let Ok(cents) = cents.parse::<u32>() else { return Ok(None) };
    sql::open("catalogue")?.execute(SET_PRICE, (item, cents))?;
    Ok(Some(format!("{item} {cents}\n")))
}

fn totals() -> Result<String> {
    let rows: Vec<(String, u64, i64)> = sql::open("default")?.query(TOTALS, ())?;
    Ok(rows.iter().map(|(shop, sales, cents)| format!("{shop} {sales} {cents}\n")).collect())
}

/// The manifest's `inbox` keeps a sale from being booked twice.
fn book(sale: messages::Message) -> Result<()> {
    let shop = sale.subject.trim_start_matches("sales.");
    let row: Vec<&str> = [shop].into_iter().chain(sale.text()?.split(' ')).collect();

    // A stolen till can send any body, and a huge amount would overflow the query that totals all shops.
    if !matches!(row[..], [_, _, _, _, cents] if cents.parse::<u32>().is_ok()) {
        return messages::reject("expected a receipt, a day, an item and a price in cents");
    }
    sql::open("default")?.execute(BOOK, row.as_slice()).map(drop)
}

fn close_days(_: timers::Firing) -> Result<()> {
    sql::open("default")?.execute(CLOSE_DAYS, ()).map(drop)
}

#[cfg(test)]
mod tests;
