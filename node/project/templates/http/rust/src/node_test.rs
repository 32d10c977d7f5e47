//! Tests the built component on a node. `wattle test` starts one, and sets `WATTLE_TEST_URL`.

use std::io::{self, Read, Write};
use std::net::TcpStream;

const ROUTE: &str = "/";

#[test]
fn greets_on_a_node() -> io::Result<()> {
    let Ok(gateway) = std::env::var("WATTLE_TEST_URL") else {
        eprintln!("skipped: run `wattle test`");
        return Ok(());
    };
    let response = send(&gateway, "POST", ROUTE, "Ada")?;
    assert!(response.ends_with("Hello, Ada!\n"), "{response}");
    Ok(())
}

/// Sends a request, and returns the response with its headers.
fn send(gateway: &str, method: &str, path: &str, body: &str) -> io::Result<String> {
    let (host, length) = (gateway.trim_start_matches("http://"), body.len());
    let mut stream = TcpStream::connect(host)?;
    write!(stream, "{method} {path} HTTP/1.0\r\nhost: {host}\r\n")?;
    write!(stream, "content-length: {length}\r\n\r\n{body}")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
