//! Host name resolution through the system resolver.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::thread;

use tokio::sync::oneshot;

/// Resolves a host name.
pub(crate) async fn look_up(name: String, port: u16) -> io::Result<Vec<SocketAddr>> {
    detached("lookup", move || Ok((name.as_str(), port).to_socket_addrs()?.collect())).await
}

/// Runs `work` on a detached thread. A runtime waits for its own threads at shutdown, and the
/// resolver can take ten seconds or more to time out when no name server responds.
async fn detached<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (done, outcome) = oneshot::channel();
    thread::Builder::new().name(name.into()).spawn(move || done.send(work()))?;
    outcome.await.unwrap_or_else(|_| Err(io::Error::other("the lookup was interrupted")))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_node_that_stops_does_not_wait_for_a_name_server() {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        let (begun, begins) = mpsc::channel();
        let (answer, answered) = mpsc::channel();
        runtime.spawn(detached("lookup", move || {
            begun.send(()).unwrap();
            answered.recv().map_err(io::Error::other)
        }));
        begins.recv().unwrap();
        // This would never return if it waited.
        drop(runtime);
        answer.send(()).unwrap();
    }
}
