//! Bodies over plain quinn: one stream each, echoed while it is still being sent.

use anyhow::{Result, ensure};
use bytes::Bytes;
use quinn::{Connection, Endpoint, RecvStream, SendStream};

use crate::helper::Helper;
use crate::quic;
use crate::threads::Threads;
use crate::timed::Timed;

/// The role of the responding process.
pub(crate) const SERVER: &str = "stream-server";

/// The size of a read, in bytes.
const READ: usize = 64 << 10;

/// A client and its echo server process.
pub(crate) struct Streams {
    connection: Connection,
    _endpoint: Endpoint,
    _server: Helper,
}

impl Streams {
    pub(crate) async fn start() -> Result<Self> {
        let server = Helper::start(SERVER, Threads::PerCore, None)?;
        let (connection, endpoint) = quic::connect(&server.said).await?;
        Ok(Self { connection, _endpoint: endpoint, _server: server })
    }

    /// Runs `tasks` concurrent tasks that each send `times` bodies in sequence.
    pub(crate) async fn send(&self, tasks: u32, times: u32, body: &Bytes) -> Result<Timed> {
        let (clients, body) = (vec![self.connection.clone(); tasks as usize], body.clone());
        let sent = Timed::repeat(clients, times, move |connection| {
            Box::pin(there_and_back(connection, body.clone()))
        });
        sent.await
    }
}

async fn there_and_back(connection: &Connection, body: Bytes) -> Result<()> {
    let (mut send, mut receive) = connection.open_bi().await?;
    let length = body.len();
    let write = async {
        send.write_chunk(body).await?;
        send.finish()?;
        Ok::<_, anyhow::Error>(())
    };
    let read = async {
        let mut length = 0;
        while let Some(chunk) = receive.read_chunk(READ, true).await? {
            length += chunk.bytes.len();
        }
        Ok::<_, anyhow::Error>(length)
    };
    let ((), back) = tokio::try_join!(write, read)?;
    ensure!(back == length, "{back} bytes of {length} came back");
    Ok(())
}

/// The server's process.
pub(crate) async fn serve() -> Result<()> {
    let (connection, _endpoint) = quic::accept().await?;
    loop {
        let (send, receive) = connection.accept_bi().await?;
        tokio::spawn(give_back(receive, send));
    }
}

async fn give_back(mut receive: RecvStream, mut send: SendStream) -> Result<()> {
    while let Some(chunk) = receive.read_chunk(READ, true).await? {
        send.write_chunk(chunk.bytes).await?;
    }
    Ok(send.finish()?)
}
