//! The sockets: that of the node's owner, and one for a group of this machine's users.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use axum::extract::connect_info::Connected;
use axum::serve::IncomingStream;
use tokio::net::UnixListener;
use tokio_util::sync::CancellationToken;
use wattle_node_local::data_dir::SERVICE_SOCKET;

use super::handlers;
use super::socket_auth::SocketAuth;
use crate::node::Node;

/// The API's socket. Its file is removed on drop.
pub(crate) struct Socket {
    listener: UnixListener,
    is_for_group: bool,
    _file: SocketFile,
}

/// The peer of a connection, as the operating system reports it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Peer {
    /// The user id, if known.
    pub(super) user: Option<u32>,
}

impl Connected<IncomingStream<'_, UnixListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, UnixListener>) -> Self {
        Self { user: stream.io().peer_cred().ok().map(|peer| peer.uid()) }
    }
}

struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.0)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(path = %self.0.display(), %error, "can't remove the API's socket");
        }
    }
}

impl Socket {
    /// Binds the socket. The caller holds the data folder's lock, so an existing file is left over from a node that
    /// was killed.
    pub(crate) fn bind(path: &Path) -> Result<Self> {
        Self::bind_with(path, false)
    }

    /// Binds the group socket if the node runs as a system service. In that case systemd has created its folder and
    /// passes the path (`RuntimeDirectory=`).
    pub(crate) fn bind_for_group() -> Result<Option<Self>> {
        let path = Path::new(SERVICE_SOCKET);
        let folder = std::env::var_os("RUNTIME_DIRECTORY").filter(|folder| !folder.is_empty());
        if folder.is_some_and(|folder| path.parent() == Some(Path::new(&folder))) {
            Self::bind_with(path, true).map(Some)
        } else {
            Ok(None)
        }
    }

    fn bind_with(path: &Path, is_for_group: bool) -> Result<Self> {
        match fs::remove_file(path) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                return Err(error).with_context(|| format!("can't replace {}", path.display()));
            }
        }
        let listener = UnixListener::bind(path).with_context(|| {
            format!(
                "can't create the API's socket {} (a socket path has at most 107 bytes; use a \
                 shorter --data)",
                path.display()
            )
        })?;
        let file = SocketFile(path.to_path_buf());
        let mode = if is_for_group { 0o660 } else { 0o600 };
        fs::set_permissions(path, fs::Permissions::from_mode(mode))
            .with_context(|| format!("can't set the permissions of {}", path.display()))?;
        Ok(Self { listener, is_for_group, _file: file })
    }

    /// Serves until `stop`.
    pub(crate) async fn serve(self, node: Arc<Node>, stop: CancellationToken) {
        let auth =
            SocketAuth::new(Arc::clone(&node.state), Arc::clone(&node.audit), self.is_for_group);
        let router = handlers::router(node, stop.clone(), handlers::backup::routes());
        let app = auth.before(router).into_make_service_with_connect_info::<Peer>();
        let served =
            axum::serve(self.listener, app).with_graceful_shutdown(stop.cancelled_owned()).await;
        if let Err(error) = served {
            tracing::error!(%error, "the API server failed");
        }
    }
}
