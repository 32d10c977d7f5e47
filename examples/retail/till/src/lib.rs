//! Sells in one shop, with or without a line to the office.
//!
//! | request | response |
//! | --- | --- |
//! | `POST /sell/ITEM` | the receipt: its id, the day, the item, and the price in cents with tax |
//! | `POST /stock/ITEM/COUNT` | records a delivery, and returns the item's stock |
//! | `GET /` | the shop's name, its number of receipts, and their total |
//! | `GET /health` | the same; fails if the configuration or the database can't be used |

mod bindings {
    wit_bindgen::generate!({
        path: "../wit",
        world: "till",
        generate_all,
        with: {
            "wasi:http/types@0.2.12": retail_common::bindings::wasi::http::types,
            "wasi:io/error@0.2.12": retail_common::bindings::wasi::io::error,
            "wasi:io/poll@0.2.12": retail_common::bindings::wasi::io::poll,
            "wasi:io/streams@0.2.12": retail_common::bindings::wasi::io::streams,
        },
    });
}
mod sales;

use bindings::exports::wasi::http::incoming_handler as web;
use retail_common::bindings::wasi::http::types::Method;
use retail_common::http;

struct Till;

impl web::Guest for Till {
    fn handle(request: web::IncomingRequest, outparam: web::ResponseOutparam) {
        http::serve(&request, outparam, |method, path| match (method, path) {
            (Method::Post, ["sell", item]) => sales::sell(item),
            (Method::Post, ["stock", item, count]) if count.parse::<u32>().is_ok() => {
                sales::restock(item, count).map(Some)
            }
            (Method::Get, [] | ["health"]) => sales::summary().map(Some),
            _ => Ok(None),
        });
    }
}

bindings::export!(Till with_types_in bindings);
