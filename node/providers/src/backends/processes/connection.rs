//! The node's end of the socket to a provider process. It multiplexes concurrent requests.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;
use wattle_contracts::call::CallError;
use wattle_provider::protocol::{self, Answer, Call, FullGreeting, Greeting, Request, Welcome};

/// Timeout for a program to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of concurrent requests, even if the program accepts more.
const MAX_REQUESTS: u32 = 64;

/// A response and its payload.
pub(crate) type Answered = (Answer, Vec<u8>);

/// The connection closed before the response. The request may have been executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Gone;

/// A process did not become ready.
#[derive(Debug, thiserror::Error)]
pub(super) enum GreetingError {
    #[error("it exited before it was ready")]
    Ended,
    #[error("failed to read its greeting: {0}")]
    Unreadable(io::Error),
    #[error("it was not ready within {START_TIMEOUT:?}")]
    Timeout,
    #[error("{0}")]
    Refused(String),
    #[error("it uses protocol version {0}, but this node uses version {own}", own = protocol::VERSION)]
    Version(u32),
}

/// Frames on their way to the program.
pub(crate) type Frames = mpsc::Receiver<Vec<u8>>;

/// The connection to one process.
pub(crate) struct Connection {
    frames: mpsc::Sender<Vec<u8>>,
    permits: Semaphore,
    waiting: Mutex<Waiting>,
    /// The optional groups of requests that the program has announced.
    pub(super) features: Vec<String>,
}

#[derive(Default)]
struct Waiting {
    is_closed: bool,
    last: u64,
    answers: HashMap<u64, oneshot::Sender<Answered>>,
}

impl Connection {
    /// Creates a connection to a program that accepts `requests` concurrent requests. [`write_frames`] writes the
    /// frames, and [`Connection::listen`] reads the responses.
    pub(crate) fn new(requests: u32, features: Vec<String>) -> (Self, Frames) {
        let (frames, to_write) = mpsc::channel(1);
        let permits = Semaphore::new(requests.clamp(1, MAX_REQUESTS) as usize);
        (Self { frames, permits, waiting: Mutex::default(), features }, to_write)
    }

    /// Sends a request and waits for the response.
    pub(crate) async fn ask(&self, request: Request, data: &[&[u8]]) -> Result<Answered, Gone> {
        let _permit = self.permits.acquire().await.map_err(|_| Gone)?;
        self.ask_at_once(request, data).await
    }

    /// Like [`Self::ask`], but ignores the concurrency limit.
    pub(crate) async fn ask_at_once(
        &self,
        request: Request,
        data: &[&[u8]],
    ) -> Result<Answered, Gone> {
        let (sender, answer) = oneshot::channel();
        let id = {
            let mut waiting = self.waiting();
            if waiting.is_closed {
                return Err(Gone);
            }
            waiting.last += 1;
            let id = waiting.last;
            waiting.answers.insert(id, sender);
            id
        };
        // Unregisters the request if the caller is cancelled.
        let _pending = PendingRequest { connection: self, id };
        let frame = match protocol::frame(&Call { id, request }, data) {
            Ok(frame) => frame,
            Err(error) => {
                let error = Some(error.to_string());
                return Ok((Answer { id, error, ..Answer::default() }, Vec::new()));
            }
        };
        // A separate task writes the frame, so that a cancelled request can't leave half of one behind.
        self.frames.send(frame).await.map_err(|_| Gone)?;
        answer.await.map_err(|_| Gone)
    }

    /// Dispatches responses until the connection closes, and returns the reason.
    pub(super) async fn listen(&self, mut reader: impl AsyncRead + Unpin) -> String {
        loop {
            match read::<Answer>(&mut reader).await {
                Ok(Some((mut answer, data))) => {
                    answer.error = answer.error.map(CallError::truncate);
                    let asked = self.waiting().answers.remove(&answer.id);
                    if let Some(asked) = asked {
                        // The caller may have been cancelled meanwhile.
                        let _ = asked.send((answer, data));
                    }
                }
                Ok(None) => return "it closed its connection".into(),
                Err(error) => return format!("failed to read its response: {error}"),
            }
        }
    }

    /// Closes the connection, which fails all pending requests.
    pub(super) fn close(&self) {
        self.permits.close();
        let mut waiting = self.waiting();
        waiting.is_closed = true;
        waiting.answers.clear();
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }
}

/// A request that waits for its response. Dropping it unregisters the request.
struct PendingRequest<'c> {
    connection: &'c Connection,
    id: u64,
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.connection.waiting().answers.remove(&self.id);
    }
}

/// Writes frames until that fails, and returns the reason.
pub(super) async fn write_frames(
    mut writer: impl AsyncWrite + Unpin,
    frames: &mut Frames,
) -> String {
    while let Some(frame) = frames.recv().await {
        if let Err(error) = writer.write_all(&frame).await {
            return format!("failed to send it a request: {error}");
        }
    }
    "it has no clients left".into()
}

/// Sends `welcome` to a program, and waits until it is ready.
pub(super) async fn greet(
    reader: &mut (impl AsyncRead + Unpin),
    writer: &mut (impl AsyncWrite + Unpin),
    welcome: &Welcome,
) -> Result<FullGreeting, GreetingError> {
    let greeted = async {
        writer.write_all(&protocol::frame(welcome, &[])?).await?;
        read::<FullGreeting>(reader).await
    };
    let greeting = match timeout(START_TIMEOUT, greeted).await {
        Ok(Ok(Some((greeting, _)))) => greeting,
        Ok(Ok(None)) => return Err(GreetingError::Ended),
        Ok(Err(error)) => return Err(GreetingError::Unreadable(error)),
        Err(_) => return Err(GreetingError::Timeout),
    };
    match greeting.greeting {
        Greeting { error: Some(why), .. } => Err(GreetingError::Refused(CallError::truncate(why))),
        Greeting { protocol: 1..=protocol::VERSION, .. } => Ok(greeting),
        Greeting { protocol, .. } => Err(GreetingError::Version(protocol)),
    }
}

/// Reads the next frame. Returns `None` at the end of the connection.
async fn read<T: DeserializeOwned>(
    reader: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<(T, Vec<u8>)>> {
    let mut prefix = [0; protocol::PREFIX];
    match reader.read_exact(&mut prefix).await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    };
    let (head, data) = protocol::lengths(prefix)?;
    let (mut head, mut data) = (vec![0; head], vec![0; data]);
    reader.read_exact(&mut head).await?;
    reader.read_exact(&mut data).await?;
    Ok(Some((protocol::head(&head)?, data)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(id: u64, data: &[u8]) -> Vec<u8> {
        let sizes = Some(vec![Some(data.len())]);
        protocol::frame(&Answer { id, sizes, ..Answer::default() }, &[data]).unwrap()
    }

    #[tokio::test]
    async fn responses_match_their_requests_in_any_order_and_a_close_fails_all_pending() {
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        let (reader, writer) = tokio::io::split(ours);
        let (connection, mut frames) = Connection::new(8, Vec::new());
        let program = async {
            let (mut reader, mut writer) = tokio::io::split(theirs);
            let mut ids = Vec::new();
            for _ in 0..3 {
                ids.push(read::<Call>(&mut reader).await.unwrap().unwrap().0.id);
            }
            // Respond to the second request first, then to an unknown id, and never to the third.
            for (id, data) in [(ids[1], b"b"), (99, b"x"), (ids[0], b"a")] {
                writer.write_all(&answer(id, data)).await.unwrap();
            }
        };
        let get = |key: &str| Request::Get { bucket: "b".into(), key: key.into() };
        let talk = async {
            let why = tokio::select! {
                why = connection.listen(reader) => why,
                why = write_frames(writer, &mut frames) => why,
            };
            connection.close();
            why
        };
        let asked = async {
            let (a, b) = tokio::join!(connection.ask(get("a"), &[]), connection.ask(get("b"), &[]));
            (a.unwrap().1, b.unwrap().1)
        };
        let (values, unanswered, why, ()) =
            tokio::join!(asked, connection.ask(get("c"), &[]), talk, program);
        assert_eq!(values, (b"a".to_vec(), b"b".to_vec()));
        assert_eq!(unanswered, Err(Gone));
        assert_eq!(connection.ask(get("d"), &[]).await, Err(Gone));
        assert!(why.contains("closed its connection"), "{why}");
        assert!(connection.waiting().answers.is_empty());
    }

    #[tokio::test]
    async fn a_long_error_is_truncated_to_the_limit() {
        let (connection, _frames) = Connection::new(1, Vec::new());
        let error = Some("é".repeat(1 << 20));
        let frame = protocol::frame(&Answer { id: 1, error, ..Answer::default() }, &[]).unwrap();
        let asked = connection.ask(Request::Health, &[]);
        let (answered, _) = futures::join!(asked, connection.listen(&frame[..]));
        assert_eq!(answered.unwrap().0.error, Some("é".repeat(CallError::MAX_MESSAGE / 2)));
    }
}
