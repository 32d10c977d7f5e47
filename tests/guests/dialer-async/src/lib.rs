//! Uses the sockets of WASI 0.3. `GET /VERB/HOST/PORT` runs the command `tcp`, `udp`, `listen` or `hoard` of the guest
//! `dialer`. `hoard` drops each socket's handle, and keeps only a stream.

use std::error::Error;

use wasip3::http::types::{ErrorCode, Fields, Request, Response};
use wasip3::sockets::ip_name_lookup::resolve_addresses;
use wasip3::sockets::types::IpAddressFamily::Ipv4;
use wasip3::sockets::types::{IpAddress, IpSocketAddress, Ipv4SocketAddress, TcpSocket, UdpSocket};
use wasip3::{wit_bindgen, wit_future, wit_stream};

type Outcome<T> = Result<T, Box<dyn Error>>;

struct Dialer;

impl wasip3::exports::http::handler::Guest for Dialer {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        let outcome = run(&request.get_path_with_query().unwrap_or_default()).await;
        let text = outcome.unwrap_or_else(|error| error.to_string());
        let (mut sink, body) = wit_stream::new();
        let (_, no_trailers) = wit_future::new(|| Ok(None));
        wit_bindgen::spawn(async move { drop(sink.write_all(text.into_bytes()).await) });
        Ok(Response::new(Fields::new(), Some(body), no_trailers).0)
    }
}

async fn run(path: &str) -> Outcome<String> {
    let ["", verb, host, port] = *path.split('/').collect::<Vec<_>>() else {
        return Err("an invalid path".into());
    };
    let ipv4 = |address| if let IpAddress::Ipv4(address) = address { Some(address) } else { None };
    let address = resolve_addresses(host.into())
        .await?
        .into_iter()
        .find_map(ipv4)
        .ok_or("no IPv4 address")?;
    let peer = IpSocketAddress::Ipv4(Ipv4SocketAddress { port: port.parse()?, address });
    match verb {
        "tcp" => {
            let socket = TcpSocket::create(Ipv4)?;
            socket.connect(peer).await?;
            let (mut sink, data) = wit_stream::new();
            let (sent, (reply, received)) = (socket.send(data), socket.receive());
            sink.write_all(b"ping".to_vec()).await;
            drop(sink);
            sent.await?;
            let reply = reply.collect().await;
            received.await?;
            Ok(String::from_utf8(reply)?)
        }
        "udp" => {
            let socket = UdpSocket::create(Ipv4)?;
            socket.send(b"ping".to_vec(), Some(peer)).await?;
            Ok(String::from_utf8(socket.receive().await?.0)?)
        }
        "listen" => {
            let socket = TcpSocket::create(Ipv4)?;
            socket.bind(peer)?;
            Ok(socket.listen().map(|_| "listening".to_owned())?)
        }
        "hoard" => Ok(format!("{} {}", hoard(peer).await?, hoard(peer).await?)),
        _ => Err("an unknown command".into()),
    }
}

async fn hoard(peer: IpSocketAddress) -> Outcome<usize> {
    let mut streams = Vec::new();
    for socket in (0..100).map_while(|_| TcpSocket::create(Ipv4).ok()) {
        socket.connect(peer).await?;
        streams.push(socket.receive());
    }
    let count = streams.len();
    for (stream, ended) in streams {
        drop(stream);
        ended.await?;
    }
    Ok(count)
}

wasip3::http::service::export!(Dialer);
