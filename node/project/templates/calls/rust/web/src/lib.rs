//! Responds to HTTP requests with the other component's greeting.

mod bindings {
    wit_bindgen::generate!({ path: "../wit", world: "web" });
}
#[cfg(test)]
mod node_test;

use bindings::app::greeter::greeting::greet;
use wattle_sdk::http::{self, Request, RequestExt};

http::handler!(respond);

fn respond(request: Request) -> wattle_sdk::Result<String> {
    Ok(format!("{}\n", greet(request.text()?)))
}
