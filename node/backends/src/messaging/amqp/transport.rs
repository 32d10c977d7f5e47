//! The transport to a broker. The library is given open streams, so that TLS works as for the other brokers. Its own
//! TLS support would add thirty packages.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_rs::traits::Reactor;
use async_rs::util::RuntimeParts;
use async_rs::{Runtime, Tokio};
use futures::Stream;
use futures::io::{AsyncRead, AsyncWrite};
use lapin::uri::AMQPUri;
use lapin::{AsyncTcpStream, Connection, ConnectionProperties};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio_rustls::TlsConnector;
use tokio_util::compat::TokioAsyncReadCompatExt as _;

use super::Server;
use super::deliveries::Rewritten;

/// An open connection, encrypted or not.
trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Time for the library to close a dropped connection in an orderly way.
const CLOSE_TIME: Duration = Duration::from_secs(1);

/// A connection that is closed when it is dropped.
pub(super) struct AmqpLink {
    pub(super) connection: Connection,
    _socket: Socket,
}

/// Shuts a socket down soon after it is dropped. The library waits for the reply to its `connection.close` without a
/// timeout, so that each connection to a silent server would leak a thread.
struct Socket(Option<std::net::TcpStream>);

impl Drop for Socket {
    fn drop(&mut self) {
        let (Some(socket), Ok(runtime)) = (self.0.take(), Handle::try_current()) else { return };
        runtime.spawn(async move {
            tokio::time::sleep(CLOSE_TIME).await;
            _ = socket.shutdown(Shutdown::Both);
        });
    }
}

/// Connects to `server`, with `tls` if its URL requires it, and logs in with the credentials of `uri`.
pub(super) async fn open(
    server: &Server,
    tls: Option<&Arc<ClientConfig>>,
    uri: AMQPUri,
) -> lapin::Result<AmqpLink> {
    let stream = TcpStream::connect((server.host.as_str(), server.port)).await?.into_std()?;
    stream.set_nodelay(true)?;
    let socket = Socket(Some(stream.try_clone()?));
    let stream = TcpStream::from_std(stream)?;
    let stream: Box<dyn Duplex> = match tls.filter(|_| server.is_encrypted) {
        Some(tls) => {
            let name = ServerName::try_from(server.host.clone()).map_err(io::Error::other)?;
            let stream = TlsConnector::from(Arc::clone(tls)).connect(name, stream).await?;
            Box::new(Rewritten::new(stream).compat())
        }
        None => Box::new(Rewritten::new(stream).compat()),
    };
    let properties = ConnectionProperties::default().with_connection_name("wattle".into());
    Ok(AmqpLink { connection: connect(stream, uri, properties).await?, _socket: socket })
}

/// Speaks AMQP over `stream`.
async fn connect(
    stream: Box<dyn Duplex>,
    uri: AMQPUri,
    properties: ConnectionProperties,
) -> lapin::Result<Connection> {
    let runtime = Runtime::new(RuntimeParts::new(Tokio::current(), Sockets(Tokio::current())));
    let stream = Mutex::new(Some(stream));
    // The library requests a second stream if the broker closes the first one immediately.
    let connect = async move |_: AMQPUri,
                              _: Runtime<RuntimeParts<Tokio, Sockets>>|
                -> lapin::Result<AsyncTcpStream<Box<dyn Duplex>>> {
        let stream = stream.lock().take();
        let closed = || io::Error::from(io::ErrorKind::ConnectionAborted);
        Ok(AsyncTcpStream::Plain(stream.ok_or_else(closed)?))
    };
    Connection::connector(uri, runtime, connect, properties).await
}

/// Tokio's clock, and streams of our own.
#[derive(Debug, Clone)]
struct Sockets(Tokio);

impl Reactor for Sockets {
    type TcpStream = Box<dyn Duplex>;
    type Sleep = <Tokio as Reactor>::Sleep;

    fn register<H: Read + Write + Send + 'static>(
        &self,
        _: H,
    ) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + 'static> {
        Err::<Box<dyn Duplex>, _>(io::ErrorKind::Unsupported.into())
    }

    fn sleep(&self, duration: Duration) -> Self::Sleep {
        self.0.sleep(duration)
    }

    fn interval(&self, duration: Duration) -> impl Stream<Item = Instant> + Send + 'static {
        self.0.interval(duration)
    }

    fn tcp_connect_addr(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<Self::TcpStream>> + Send + 'static {
        let stream = TcpStream::connect(address);
        async move { Ok(Box::new(stream.await?.compat()) as Box<dyn Duplex>) }
    }
}
