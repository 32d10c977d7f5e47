//! Responds to HTTP requests with the other component's greeting.

mod bindings {
    wit_bindgen::generate!({ path: "../wit", world: "web" });
}

use bindings::app::greeter::greeting::greet;
use wstd::http::{Body, Error, Request, Response};

#[wstd::http_server]
async fn main(mut request: Request<Body>) -> Result<Response<Body>, Error> {
    let name = request.body_mut().str_contents().await?;
    let response = Response::builder()
        .header("content-type", "text/plain; charset=utf-8")
        .body(format!("{}\n", greet(name)).into())?;
    Ok(response)
}
