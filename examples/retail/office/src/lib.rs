//! Sets the prices of all shops, and books their sales.
//!
//! | request | response |
//! | --- | --- |
//! | `POST /office/price/ITEM/CENTS` | sets a price without tax for all shops |
//! | `GET /office` | a line for each shop: its name, its number of sales, and their total |

mod bindings {
    wit_bindgen::generate!({
        path: "../wit",
        world: "office",
        generate_all,
        with: {
            "wasi:http/types@0.2.12": retail_common::bindings::wasi::http::types,
            "wasi:io/error@0.2.12": retail_common::bindings::wasi::io::error,
            "wasi:io/poll@0.2.12": retail_common::bindings::wasi::io::poll,
            "wasi:io/streams@0.2.12": retail_common::bindings::wasi::io::streams,
        },
    });
}

use bindings::exports::wasi::http::incoming_handler as web;
use bindings::exports::wattle::messaging::incoming_handler as messages;
use bindings::exports::wattle::timers::handler as timers;
use retail_common::bindings::wasi::http::types::Method;
use retail_common::{http, prices, sql};

const BOOK: &str =
    "INSERT INTO sales (shop, receipt, day, item, cents) VALUES ($1, $2, $3, $4, $5)";
const TOTALS: &str = "SELECT shop, count(*), sum(cents) FROM sales GROUP BY shop ORDER BY shop";
/// Recomputes earlier days too, since a shop may have been cut off for weeks.
const CLOSE_DAYS: &str =
    "REPLACE INTO daily_totals SELECT day, shop, sum(cents) FROM sales GROUP BY day, shop";

struct Office;

impl web::Guest for Office {
    fn handle(request: web::IncomingRequest, outparam: web::ResponseOutparam) {
        http::serve(&request, outparam, |method, path| match (method, path) {
            (Method::Post, ["office", "price", item, cents]) => {
                let Ok(cents) = cents.parse() else { return Ok(None) };
                prices::set(item, cents)?;
                Ok(Some(format!("{item} {cents}\n")))
            }
            (Method::Get, ["office"]) => sql::query(TOTALS, &[]).map(Some),
            _ => Ok(None),
        });
    }
}

impl messages::Guest for Office {
    /// The manifest's `inbox` keeps a sale from being booked twice.
    fn handle(message: messages::Message) -> Result<(), String> {
        let shop = message.subject.trim_start_matches("sales.");
        let receipt = String::from_utf8_lossy(&message.body);
        let row: Vec<&str> = [shop].into_iter().chain(receipt.split(' ')).collect();
        sql::query(BOOK, &row).map(drop)
    }
}

impl timers::Guest for Office {
    fn handle(_: timers::Firing) -> Result<(), String> {
        sql::query(CLOSE_DAYS, &[]).map(drop)
    }
}

bindings::export!(Office with_types_in bindings);
