//! Sets the prices of all shops, and books their sales.
//!
//! | request | response |
//! | --- | --- |
//! | `POST /office/price/ITEM/CENTS` | sets a price without tax, and returns the list that goes to the shops |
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
use retail_common::{http, publish, sql};

const SET_PRICE: &str = "INSERT INTO prices (item, cents) VALUES ($1, $2) ON CONFLICT (item) \
                         DO UPDATE SET cents = excluded.cents, revision = prices.revision + 1";
const PRICES: &str = "SELECT item, cents, revision FROM prices ORDER BY item";
const BOOK: &str = "INSERT INTO sales (shop, receipt, day, item, cents) \
                    VALUES ($1, $2, $3, $4, $5) ON CONFLICT (receipt) DO NOTHING";
const TOTALS: &str = "SELECT shop, count(*), sum(cents) FROM sales GROUP BY shop ORDER BY shop";
/// Recomputes earlier days too, since a shop may have been cut off for weeks.
const CLOSE_DAYS: &str =
    "REPLACE INTO daily_totals SELECT day, shop, sum(cents) FROM sales GROUP BY day, shop";

struct Office;

impl web::Guest for Office {
    fn handle(request: web::IncomingRequest, outparam: web::ResponseOutparam) {
        http::serve(&request, outparam, |method, path| match (method, path) {
            (Method::Post, ["office", "price", item, cents]) if cents.parse::<u32>().is_ok() => {
                let list = sql::transaction(&[(SET_PRICE, &[item, cents]), (PRICES, &[])])?;
                publish("prices.changed", &list)?;
                Ok(Some(list))
            }
            (Method::Get, ["office"]) => sql::query(TOTALS, &[]).map(Some),
            _ => Ok(None),
        });
    }
}

impl messages::Guest for Office {
    fn handle(message: messages::Message) -> Result<(), String> {
        if message.subject == "prices.wanted" {
            return publish("prices.changed", &sql::query(PRICES, &[])?);
        }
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
