//! Message framing on a stream to the server.
//!
//! The backend speaks the protocol through `postgres-protocol`, because the client of `tokio-postgres` requests all results
//! in binary, which needs a decoder for each type, and deadlocks on large results with types that it has not seen
//! (rust-postgres/rust-postgres#1348).

use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::BytesMut;
use futures::FutureExt as _;
use postgres_protocol::message::backend::{DataRowBody, Header, Message};
use postgres_protocol::message::frontend::{self, BindError};
use postgres_protocol::{IsNull, Oid};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_postgres::fallible_iterator::FallibleIterator as _;
use wattle_contracts::provider::SqlRows;

/// The largest message from a server, in bytes. The text of a `bytea` has up to four characters for each byte.
const MAX_MESSAGE: usize = 4 * SqlRows::MAX_BYTES + (1 << 20);
/// The space that each read has at least, in bytes.
const READ_SIZE: usize = 8 * 1024;
/// Buffers are freed after a message of more than this many bytes.
const MAX_KEPT_BUFFER: usize = 64 * 1024;

pub(crate) trait AsyncStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> AsyncStream for T {}

/// The encoding of a parameter or of results.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Format {
    Text = 0,
    Binary = 1,
}

/// A value for a placeholder of a statement.
pub(crate) trait Parameter {
    fn format(&self) -> Format;

    fn write(&self, out: &mut BytesMut) -> io::Result<IsNull>;
}

/// A stream with its buffers.
pub(crate) struct Wire {
    stream: Box<dyn AsyncStream>,
    input: BytesMut,
    /// Messages that [`Wire::transfer`] has not sent yet.
    pub(crate) output: BytesMut,
    needs_flush: bool,
    has_grown: bool,
}

impl Wire {
    pub(crate) fn new(stream: Box<dyn AsyncStream>) -> Self {
        let (input, output) = (BytesMut::new(), BytesMut::new());
        Self { stream, input, output, needs_flush: false, has_grown: false }
    }

    /// Queues the binding of `parameters` to the statement `name`.
    pub(crate) fn bind(
        &mut self,
        name: &str,
        parameters: &[impl Parameter],
        results: Format,
    ) -> io::Result<()> {
        let formats = parameters.iter().map(|parameter| parameter.format() as i16);
        let (results, out) = ([results as i16], &mut self.output);
        frontend::bind("", name, formats, parameters, |one, out| Ok(one.write(out)?), results, out)
            .map_err(|error| match error {
                BindError::Conversion(error) => io::Error::other(error),
                BindError::Serialization(error) => error,
            })
    }

    /// Queues the execution of an unnamed statement.
    pub(crate) fn execute(
        &mut self,
        text: &str,
        types: impl IntoIterator<Item = Oid>,
        parameters: &[impl Parameter],
        results: Format,
    ) -> io::Result<()> {
        frontend::parse("", text, types, &mut self.output)?;
        self.bind("", parameters, results)?;
        frontend::execute("", 0, &mut self.output)
    }

    /// The next message, if all of it has arrived. An oversized one is an error of the kind `FileTooLarge`.
    pub(crate) fn parse(&mut self) -> io::Result<Option<Message>> {
        let Some(header) = Header::parse(&self.input)? else { return Ok(None) };
        let length = usize::try_from(header.len()).unwrap_or(usize::MAX);
        if length > MAX_MESSAGE {
            let why = format!("the server sent a message of more than {MAX_MESSAGE} bytes");
            return Err(io::Error::new(ErrorKind::FileTooLarge, why));
        }
        self.has_grown |= length > MAX_KEPT_BUFFER;
        Message::parse(&mut self.input)
    }

    /// Sends a part of the output, or else receives some input. Cancellation loses nothing.
    pub(super) async fn transfer(&mut self) -> io::Result<()> {
        let moved = if !self.output.is_empty() {
            self.has_grown |= self.output.len() > MAX_KEPT_BUFFER;
            self.needs_flush = true;
            self.stream.write_buf(&mut self.output).await?
        } else {
            if self.needs_flush {
                self.stream.flush().await?;
                self.needs_flush = false;
            }
            self.input.reserve(READ_SIZE);
            self.stream.read_buf(&mut self.input).await?
        };
        if moved == 0 {
            return Err(io::Error::new(ErrorKind::UnexpectedEof, "the server closed it"));
        }
        Ok(())
    }

    /// Sends the output, and waits for a message that is not a notice.
    pub(crate) async fn next(&mut self, step_timeout: Duration) -> io::Result<Message> {
        within(step_timeout, async {
            loop {
                match self.parse()? {
                    Some(Message::NoticeResponse(_)) => {}
                    Some(message) => return Ok(message),
                    None => self.transfer().await?,
                }
            }
        })
        .await
    }

    /// Whether the server has neither closed an idle connection nor announced that it will.
    pub(super) fn is_quiet(&mut self) -> bool {
        self.input.is_empty() && self.transfer().now_or_never().is_none()
    }

    /// Frees the buffers if they have held a large message.
    pub(super) fn trim(&mut self) {
        if std::mem::take(&mut self.has_grown) {
            self.input = BytesMut::from(&*self.input);
            self.output = BytesMut::new();
        }
    }
}

/// Fails with the kind `TimedOut` if `work` takes longer than `step_timeout`.
pub(super) async fn within<T>(
    step_timeout: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let late =
        |_| io::Error::new(ErrorKind::TimedOut, format!("no answer within {step_timeout:?}"));
    tokio::time::timeout(step_timeout, work).await.map_err(late)?
}

pub(super) fn unexpected(what: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("the server sent an unexpected {what}"))
}

/// A row of a result.
pub(crate) struct DataRow(pub(crate) DataRowBody);

impl DataRow {
    /// The value of each column; `None` is NULL.
    pub(crate) fn values(&self) -> impl Iterator<Item = io::Result<Option<&[u8]>>> {
        let value = |range| self.0.buffer().get(range);
        self.0.ranges().iterator().map(move |range| Ok(range?.and_then(value)))
    }

    pub(crate) fn nullable(&self, column: usize) -> io::Result<Option<&[u8]>> {
        self.values().nth(column).ok_or_else(|| unexpected("row"))?
    }

    pub(crate) fn bytes(&self, column: usize) -> io::Result<&[u8]> {
        self.nullable(column)?.ok_or_else(|| unexpected("NULL"))
    }

    /// A column in the text format.
    pub(crate) fn text(&self, column: usize) -> io::Result<&str> {
        str::from_utf8(self.bytes(column)?).map_err(|_| unexpected("encoding"))
    }

    /// A `bigint` in the binary format.
    pub(crate) fn integer(&self, column: usize) -> io::Result<i64> {
        self.bytes(column)?.try_into().map(i64::from_be_bytes).map_err(|_| unexpected("number"))
    }
}
