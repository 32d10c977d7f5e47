//! Serves the requests of a node, on several threads.

use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::sync::{Mutex, PoisonError, mpsc};
use std::thread;

use crate::protocol::{self, Answer, Call, FullGreeting, Greeting, Request, Welcome};
use crate::store::{self, KeyValue};
use crate::{Error, blobs, inference, messages, sql};

/// The number of requests handled concurrently.
const THREADS: u32 = 8;

/// An answer without its id, and its values.
pub(crate) type HandlerOutput = (Answer, Vec<Option<Vec<u8>>>);

/// The request handler for one contract.
pub(crate) trait ContractHandler: Sync {
    fn perform(&self, request: Request, data: &[u8]) -> Result<HandlerOutput, Error>;

    fn health(&self) -> Result<(), String>;
}

/// The error for a request of another contract.
pub(crate) fn unknown() -> Error {
    "this provider serves a different contract from the one in its manifest".to_owned().into()
}

/// Serves `wasi:keyvalue` for the node that started this program, until the node has no more
/// requests. `open` receives the provider's settings.
pub fn serve<S: KeyValue>(open: impl FnOnce(&Welcome) -> Result<S, String>) -> io::Result<()> {
    run(|welcome| open(welcome).map(store::Served))
}

/// As [`serve`], for `wattle:sql`.
pub fn serve_databases<D: sql::Databases>(
    open: impl FnOnce(&Welcome) -> Result<D, String>,
) -> io::Result<()> {
    run(|welcome| open(welcome).map(sql::Served::new))
}

/// As [`serve`], for `wasi:blobstore`.
pub fn serve_containers<C: blobs::Containers>(
    open: impl FnOnce(&Welcome) -> Result<C, String>,
) -> io::Result<()> {
    run(|welcome| open(welcome).map(blobs::Served::new))
}

/// As [`serve`], for `wattle:inference`.
pub fn serve_models<M: inference::Models>(
    open: impl FnOnce(&Welcome) -> Result<M, String>,
) -> io::Result<()> {
    run(|welcome| open(welcome).map(inference::Served))
}

/// As [`serve`], for `wattle:messaging`.
pub fn serve_broker<B: messages::Broker>(
    open: impl FnOnce(&Welcome) -> Result<B, String>,
) -> io::Result<()> {
    run(|welcome| open(welcome).map(messages::Served::new))
}

fn run<S: ContractHandler>(open: impl FnOnce(&Welcome) -> Result<S, String>) -> io::Result<()> {
    // The node passes its socket as standard input.
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut reader = BufReader::new(socket.try_clone()?);
    let writer = Mutex::new(socket);
    let Some((welcome, _)) = read::<Welcome>(&mut reader)? else { return Ok(()) };
    let opened = open(&welcome);
    let error = opened.as_ref().err().cloned();
    let protocol = welcome.protocol.min(protocol::VERSION);
    let features = vec![protocol::ATOMICS.into()];
    let greeting =
        FullGreeting { greeting: Greeting { protocol, requests: THREADS, error }, features };
    write(&writer, &greeting, &[])?;
    let service = opened.map_err(io::Error::other)?;
    // The node sends no more concurrent requests than this, so the reader never blocks on the queue.
    let (jobs, waiting) = mpsc::sync_channel::<(Call, Vec<u8>)>(THREADS as usize);
    let waiting = Mutex::new(waiting);
    let work = || -> io::Result<()> {
        loop {
            let next = waiting.lock().unwrap_or_else(PoisonError::into_inner).recv();
            let Ok((call, data)) = next else { return Ok(()) };
            answer(&service, &writer, call, &data)?;
        }
    };
    let last = thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(work);
        }
        // Dropping the sender at the end of the scope stops the threads once everything is answered.
        let queue = jobs;
        while let Some((call, data)) = read::<Call>(&mut reader)? {
            if call.request == Request::Drain {
                return Ok(Some(call.id));
            }
            if call.request == Request::Health {
                answer(&service, &writer, call, &data)?;
            } else if matches!(call.request, Request::Sql(_) | Request::Messages(_)) {
                // Use a new thread, since all others may be waiting for the transaction that this
                // request ends, or for the message that it publishes.
                let (service, writer) = (&service, &writer);
                scope.spawn(move || answer(service, writer, call, &data));
            } else if queue.send((call, data)).is_err() {
                break;
            }
        }
        Ok::<_, io::Error>(None)
    })?;
    match last {
        Some(id) => write(&writer, &Answer { id, ..Answer::default() }, &[]),
        None => Ok(()),
    }
}

fn answer(
    service: &impl ContractHandler,
    writer: &Mutex<UnixStream>,
    call: Call,
    data: &[u8],
) -> io::Result<()> {
    send(writer, &answered(service, call, data)?)
}

/// The frame that answers `call`.
fn answered(
    service: &impl ContractHandler,
    Call { id, request }: Call,
    data: &[u8],
) -> io::Result<Vec<u8>> {
    let performed = match request {
        Request::Health => service.health().map(|()| HandlerOutput::default()).map_err(Error::from),
        request => service.perform(request, data),
    };
    // An oversized answer fails only this request, not the connection.
    let frame = performed.and_then(|(answer, values)| {
        let values: Vec<&[u8]> = values.iter().flatten().map(Vec::as_slice).collect();
        let frame = protocol::frame(&Answer { id, ..answer }, &values);
        frame.map_err(|error| Error::new("too-large", error.to_string()))
    });
    frame.or_else(|Error { why, kind }| {
        protocol::frame(&Answer { id, error: Some(why), kind, ..Answer::default() }, &[])
    })
}

/// Reads the next frame. Returns `None` if the node has closed the connection.
fn read<T: serde::de::DeserializeOwned>(
    reader: &mut impl Read,
) -> io::Result<Option<(T, Vec<u8>)>> {
    let mut prefix = [0; protocol::PREFIX];
    match reader.read_exact(&mut prefix) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }
    let (head, data) = protocol::lengths(prefix)?;
    let (mut head, mut data) = (vec![0; head], vec![0; data]);
    reader.read_exact(&mut head)?;
    reader.read_exact(&mut data)?;
    Ok(Some((protocol::head(&head)?, data)))
}

fn write<T: serde::Serialize>(
    writer: &Mutex<UnixStream>,
    head: &T,
    data: &[&[u8]],
) -> io::Result<()> {
    send(writer, &protocol::frame(head, data)?)
}

fn send(writer: &Mutex<UnixStream>, frame: &[u8]) -> io::Result<()> {
    writer.lock().unwrap_or_else(PoisonError::into_inner).write_all(frame)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The head and the data of the answer to a request with these fields.
    pub(crate) fn ask(
        service: &impl ContractHandler,
        fields: &str,
        data: &[u8],
    ) -> (String, Vec<u8>) {
        let call = protocol::head(format!(r#"{{"id":1,{fields}}}"#).as_bytes()).unwrap();
        let frame = answered(service, call, data).unwrap();
        let (prefix, rest) = frame.split_first_chunk().unwrap();
        let (head, data) = rest.split_at(protocol::lengths(*prefix).unwrap().0);
        (String::from_utf8(head.to_vec()).unwrap(), data.to_vec())
    }
}
