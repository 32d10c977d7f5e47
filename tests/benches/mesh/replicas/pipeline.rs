//! A closed-loop client for a pipelined protocol on one TCP connection.
//!
//! It takes a few microseconds for a request, where a client library would compete with the servers for their cores.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::statistics::nanos_since;
use crate::timed::Timed;

/// The value that is written, as in the guest `bench-client`.
pub(super) const VALUE: [u8; 100] = [b'x'; 100];

/// Timeout of a response, which allows for a slow disk.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);

pub(super) trait Protocol {
    /// Appends the request with this number. They are numbered from 0.
    fn request(&mut self, number: usize, key: &str, out: &mut Vec<u8>);

    /// Parses the first frame, if it is complete, and returns its length and the request that it acknowledges. It may
    /// append a reply.
    fn parse(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<Option<(usize, Option<usize>)>>;
}

/// Makes `tasks * times` requests, with `tasks` in flight, each on a key of its own.
pub(super) fn repeat(
    server: SocketAddr,
    mut protocol: impl Protocol,
    (tasks, times): (u32, u32),
    timeout: Duration,
) -> Result<Timed> {
    let mut stream = TcpStream::connect(server)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    let keys: Vec<String> = (0..tasks).map(|task| format!("key-{task}")).collect();
    let mut free: Vec<&String> = keys.iter().collect();
    let count = (tasks * times) as usize;
    let (mut sent, mut each) = (Vec::with_capacity(count), Vec::with_capacity(count));
    let (mut out, mut received, mut buffer) = (Vec::new(), Vec::new(), vec![0; 1 << 16]);
    let begun = Instant::now();
    while each.len() < count {
        while sent.len() < count
            && let Some(key) = free.pop()
        {
            protocol.request(sent.len(), key, &mut out);
            sent.push((Instant::now(), key));
        }
        stream.write_all(&out)?;
        out.clear();
        let length = stream.read(&mut buffer).context("the server does not respond")?;
        ensure!(length > 0, "the server closed the connection");
        received.extend_from_slice(buffer.split_at(length).0);
        let mut parsed = 0;
        while let Some((length, number)) = protocol.parse(received.split_at(parsed).1, &mut out)? {
            parsed += length;
            if let Some(number) = number {
                let (since, key) = *sent.get(number).context("a response has no request")?;
                each.push(nanos_since(since));
                free.push(key);
            }
        }
        received.drain(..parsed);
    }
    Ok(Timed { all: begun.elapsed(), each })
}
