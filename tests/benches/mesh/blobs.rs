//! Streams a large blob from an HTTP client through a component to a store on another node, and back.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::commands::Options;
use crate::idle::status;
use crate::node::{Site, wait};
use crate::places;
use crate::report::Report;
use crate::statistics::{median, rate};

const APP: &str = r#"app = "bench"

[component.album]
wasm = "album.wasm"
on = { role = "a" }

[provider.photos]
contract = "wasi:blobstore"
on = { role = "b" }

[[link]]
from = "album"
contract = "wasi:blobstore"
to = "photos"

[[http]]
component = "album"
"#;

const MIB: usize = 1 << 20;

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("blobs");
    // The folder for temporary files may be in memory.
    let site = Site::at(places::on_disk("blobs")?)?;
    let (node, store) = (site.start("a", true).await?, site.start("b", false).await?);
    node.sees(1).await?;
    site.apply(&node, APP, &["album"])?;
    let server = node.http().await?;
    wait("the album", async || put(server, 1).await.map(drop)).await?;
    let before = [status(&node, "VmHWM")?, status(&store, "VmHWM")?];
    let (rounds, size) = options.pick((3, 1024), (1, 64));
    let [mut up, mut down] = [const { Vec::new() }; 2];
    for _ in 0..rounds {
        up.push(put(server, size).await?);
        down.push(get(server, size).await?);
    }
    let what = format!("blob of {size} MiB, to a store on another node and back");
    let (up, down) = (median(&up), median(&down));
    report.print(what, format!("{up:.0} MiB/s there, {down:.0} MiB/s back"));
    let after = [status(&node, "VmHWM")?, status(&store, "VmHWM")?];
    let [caller, home] = [0, 1].map(|at: usize| {
        let peak = |all: [u64; 2]| all.get(at).copied().unwrap_or_default();
        peak(after).saturating_sub(peak(before)) / 1024
    });
    let growth = format!("{caller} MiB on the component's node, {home} MiB on the store's");
    report.print("memory that the two nodes need more for it", growth);
    Ok(())
}

/// Uploads a blob of `size` MiB, and returns the throughput in MiB/s.
async fn put(server: SocketAddr, size: usize) -> Result<f64> {
    let part = Bytes::from(vec![7; MIB]);
    let parts = (0..size).map(move |_| Ok::<_, Infallible>(Frame::data(part.clone())));
    let begun = Instant::now();
    let body = StreamBody::new(futures::stream::iter(parts));
    let response = ask(server, Method::PUT, body).await?;
    let status = response.status();
    let said = response.into_body().collect().await?.to_bytes();
    ensure!(status == 201, "it answered {status}: {}", String::from_utf8_lossy(&said));
    Ok(rate(size as u64, begun.elapsed()))
}

/// Downloads the blob, and returns the throughput.
async fn get(server: SocketAddr, size: usize) -> Result<f64> {
    let begun = Instant::now();
    let mut body = ask(server, Method::GET, String::new()).await?.into_body();
    let mut length = 0;
    while let Some(frame) = body.frame().await {
        length += frame?.data_ref().map_or(0, Bytes::len);
    }
    ensure!(length == size * MIB, "{length} bytes came back");
    Ok(rate(size as u64, begun.elapsed()))
}

pub(crate) async fn ask<B>(
    server: SocketAddr,
    method: Method,
    body: B,
) -> Result<Response<Incoming>>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let stream = TcpStream::connect(server).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let request = Request::builder().method(method).uri("/photo").header("host", "bench");
    sender.send_request(request.body(body)?).await.context("the node closed the connection")
}
