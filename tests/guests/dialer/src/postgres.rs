//! `tokio-postgres` on a socket of the standard library. Tokio's own sockets need a compiler flag on WASI, which would
//! apply to all guests, so this polls the driver instead.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::{Config, NoTls};

pub(crate) fn query(stream: TcpStream, sql: &str) -> crate::Outcome {
    stream.set_nonblocking(true)?;
    let config: Config = "user=wattle password=secret dbname=postgres".parse()?;
    let mut login = pin!(config.connect_raw(Polled(stream), NoTls));
    let (client, mut connection) = wait(|context| login.as_mut().poll(context))?;
    let mut query = pin!(client.query(sql, &[]));
    let rows = wait(|context| {
        let _ = Pin::new(&mut connection).poll(context)?;
        query.as_mut().poll(context)
    })?;
    Ok(rows.iter().map(|row| row.try_get(0)).collect::<Result<Vec<&str>, _>>()?.join(", "))
}

fn wait<T>(mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>) -> T {
    loop {
        if let Poll::Ready(value) = poll(&mut Context::from_waker(Waker::noop())) {
            return value;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

struct Polled(TcpStream);

fn polled(result: io::Result<usize>) -> Poll<io::Result<usize>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

impl AsyncRead for Polled {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        polled(self.0.read(buffer.initialize_unfilled())).map_ok(|count| buffer.advance(count))
    }
}

impl AsyncWrite for Polled {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        polled(self.0.write(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
