//! Opens a tunnel through an HTTP proxy with `CONNECT` (RFC 9110, section 9.3.6).
//!
//! hyper-util's tunnel does not report the status, which tells a refusal from a wrong login.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::dialler::Target;
use super::proxy::Proxy;
use crate::dial_failure::ProxyFailure;

/// Maximum size of the head of the proxy's response, in bytes.
const MAX_HEAD_BYTES: usize = 16 * 1024;

/// Maximum number of its headers.
const MAX_HEADERS: usize = 64;

/// Returns a stream to `target`, whose name the proxy resolves.
pub(super) async fn open(
    proxy: &Proxy,
    target: &Target,
    timeout: Duration,
) -> Result<TcpStream, ProxyFailure> {
    let connected = proxy.address.connect(timeout).await;
    let mut stream = connected.map_err(|why| ProxyFailure::Unreachable(why.to_string()))?;
    let login = proxy.login.as_ref().map(|login| format!("Proxy-Authorization: Basic {login}\r\n"));
    let login = login.unwrap_or_default();
    let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{login}\r\n");
    let exchange = async {
        stream.write_all(request.as_bytes()).await?;
        read_head(&mut stream).await
    };
    match tokio::time::timeout(timeout, exchange).await {
        Ok(Ok(head)) => check(&head, proxy.has_login()).map(|()| stream),
        Ok(Err(_)) => Err(ProxyFailure::Closed),
        Err(_) => Err(ProxyFailure::Silent { within: timeout }),
    }
}

/// Reads up to the empty line, or until the response is clearly not HTTP. It reads single bytes,
/// because whatever follows belongs to the tunnel.
async fn read_head(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n")
        && !head.ends_with(b"\n\n")
        && head.iter().zip(b"HTTP/").all(|(byte, expected)| byte == expected)
        && head.len() < MAX_HEAD_BYTES
    {
        head.push(stream.read_u8().await?);
    }
    Ok(head)
}

fn check(head: &[u8], has_login: bool) -> Result<(), ProxyFailure> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut response = httparse::Response::new(&mut headers);
    let (Ok(httparse::Status::Complete(_)), Some(status)) = (response.parse(head), response.code)
    else {
        return Err(ProxyFailure::NotAProxy);
    };
    let challenges = response.headers.iter();
    let mut challenges = challenges
        .filter(|header| header.name.eq_ignore_ascii_case("proxy-authenticate"))
        .map(|header| String::from_utf8_lossy(header.value).to_ascii_lowercase())
        .peekable();
    let takes_basic = challenges.peek().is_none() || challenges.any(|one| one.contains("basic"));
    Err(match status {
        200..=299 => return Ok(()),
        // tinyproxy responds to a wrong login with 401.
        401 | 407 if !takes_basic => ProxyFailure::LoginMethod,
        401 | 407 if has_login => ProxyFailure::WrongLogin,
        401 | 407 => ProxyFailure::NeedsLogin,
        400 | 404 | 405 | 501 => ProxyFailure::NoTunnels { status },
        500..=599 => ProxyFailure::NoRoute { status },
        _ => ProxyFailure::Refused { status },
    })
}
