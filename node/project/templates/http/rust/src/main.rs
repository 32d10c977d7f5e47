//! Handles HTTP requests.

mod greeting;
#[cfg(test)]
mod node_test;

use greeting::greeting;
use wstd::http::{Body, Error, Request, Response};

#[wstd::http_server]
async fn main(mut request: Request<Body>) -> Result<Response<Body>, Error> {
    let text = greeting(request.body_mut().str_contents().await?);
    let response = Response::builder()
        .header("content-type", "text/plain; charset=utf-8")
        .header("content-length", text.len())
        .body(text.into())?;
    Ok(response)
}
