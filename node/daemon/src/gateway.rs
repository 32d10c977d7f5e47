//! The gateway: a node's HTTP server, which routes external requests by host and path to a component on any node.

mod certificate;
mod clients;
mod connection;
mod disconnect;
mod forwarded;
mod issuer;
mod refusal;
mod request;
mod request_head;
mod requests;
mod site;
mod socket;
mod tls;
mod websocket;
mod well_known;

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use ipnet::IpNet;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::certificate::CertificateFiles;
use self::clients::{Clients, OverLimit};
use self::connection::Server;
use self::forwarded::Proxies;
pub(crate) use self::issuer::issue_certificates;
use self::refusal::Refusals;
pub(crate) use self::request::RequestHandler;
pub(crate) use self::site::SiteGateway;
use self::site::{Listeners, OwnListener};
use self::tls::{Renewal, Tls};
pub(crate) use self::websocket::WebSocketServer;

/// Connections at once; more are answered with 503.
const MAX_CONNECTIONS: usize = 4096;
/// Maximum number of connections from one address: a thousand clients may share it, but it can't take all slots.
const MAX_CONNECTIONS_PER_ADDRESS: usize = MAX_CONNECTIONS / 4;

/// Maximum number of concurrent TLS handshakes, in total and per address. The remaining slots are for established
/// connections.
const MAX_HANDSHAKES: usize = MAX_CONNECTIONS / 4;
const MAX_HANDSHAKES_PER_ADDRESS: usize = MAX_CONNECTIONS_PER_ADDRESS / 4;

/// The interval between two warnings that connections are refused.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The settings of the gateway.
#[derive(Debug, Clone)]
pub struct GatewayOptions {
    /// The HTTP listen address.
    pub http: Option<SocketAddr>,
    /// The HTTPS listen address, and its certificate.
    pub https: Option<(SocketAddr, CertificateFiles)>,
    /// Timeout of a request until its response begins.
    pub timeout: Duration,
    /// Keep-alive timeout of an idle connection.
    pub idle: Duration,
    /// The networks of the trusted proxies.
    pub proxies: Vec<IpNet>,
}

/// Listens for requests.
pub(crate) struct Gateway {
    http: Option<TcpListener>,
    https: Option<(TcpListener, Tls, Renewal)>,
    options: GatewayOptions,
}

impl Gateway {
    /// Listens on the addresses in `options`, on the runtime `work`.
    pub(crate) async fn bind(work: &Handle, options: GatewayOptions) -> Result<Self> {
        // A socket is bound to the runtime that created it.
        let listen = async |address, what, flag| {
            work.spawn(TcpListener::bind(address)).await?.with_context(|| {
                format!("can't serve {what} on {address}; choose another address with {flag}")
            })
        };
        let https = match &options.https {
            Some((address, files)) => {
                let (tls, renewal) = Tls::load(files.clone()).context("can't serve HTTPS")?;
                Some((listen(*address, "HTTPS", "--https").await?, tls, renewal))
            }
            None => None,
        };
        let http = match options.http {
            Some(address) => Some(listen(address, "HTTP", "--http").await?),
            None => None,
        };
        Ok(Self { http, https, options })
    }

    /// The bound HTTP address.
    pub(crate) fn http(&self) -> Result<Option<SocketAddr>> {
        address(self.http.as_ref())
    }

    /// The bound HTTPS address.
    pub(crate) fn https(&self) -> Result<Option<SocketAddr>> {
        address(self.https.as_ref().map(|(listener, ..)| listener))
    }

    /// Serves until `stop`, then finishes the requests under way.
    pub(crate) async fn serve(self, handler: Arc<RequestHandler>, stop: CancellationToken) {
        let own = [(self.http(), false), (self.https(), true)].into_iter();
        let own = own.filter_map(|(at, https)| Some(OwnListener { address: at.ok()??, https }));
        let site = Listeners::new(Arc::clone(&handler.site), own.collect());

        let Self { http, https, options } = self;
        let GatewayOptions { timeout, idle, proxies, .. } = options;
        let proxies = Arc::new(Proxies::new(proxies));
        let websockets = Arc::clone(&handler.websockets);
        let server = Server::new(handler, timeout, idle, Arc::clone(&proxies), stop.clone());
        let entrance = Entrance {
            server: Arc::new(server),
            clients: Arc::new(Clients::new(MAX_CONNECTIONS, MAX_CONNECTIONS_PER_ADDRESS)),
            handshakes: Arc::new(Clients::new(MAX_HANDSHAKES, MAX_HANDSHAKES_PER_ADDRESS)),
            refusals: Refusals::new(),
            proxies,
            warned: Mutex::default(),
            open: TaskTracker::new(),
        };
        let http = async {
            if let Some(listener) = http {
                entrance.admit(listener, None).await;
            }
        };
        let https = async {
            if let Some((listener, tls, renewal)) = https {
                tokio::join!(entrance.admit(listener, Some(tls)), renewal.run());
            }
        };
        tokio::select! {
            ((), (), (), ()) = async {
                tokio::join!(http, https, site.run(&entrance), websockets.follow_routes())
            } => {}
            () = stop.cancelled() => {}
        }
        entrance.open.close();
        websockets.drain(entrance.open.wait()).await;
    }
}

fn address(listener: Option<&TcpListener>) -> Result<Option<SocketAddr>> {
    listener
        .map(TcpListener::local_addr)
        .transpose()
        .context("can't read the HTTP server's address")
}

/// Accepts connections, up to the limits.
struct Entrance {
    server: Arc<Server>,
    clients: Arc<Clients>,
    handshakes: Arc<Clients>,
    refusals: Refusals,
    proxies: Arc<Proxies>,
    warned: Mutex<Option<Instant>>,
    open: TaskTracker,
}

impl Entrance {
    async fn admit(&self, listener: TcpListener, tls: Option<Tls>) {
        loop {
            let (stream, address) = accept(&listener).await;
            // A proxy carries many clients, so the limit per address does not apply.
            let limited = (!self.proxies.is_named(address)).then_some(address);
            let client =
                self.clients.enter(limited).inspect_err(|limit| self.warn(*limit, address));
            let admitted = client.and_then(|client| {
                let handshake = |tls| self.handshakes.enter(limited).map(|slot| (tls, slot));
                Ok((client, tls.clone().map(handshake).transpose()?))
            });
            let Ok((client, handshake)) = admitted else {
                self.refusals.refuse(stream, limited, tls.clone());
                continue;
            };
            let server = Arc::clone(&self.server);
            self.open.spawn(async move {
                if let Err(error) = server.serve(stream, address, handshake).await {
                    tracing::debug!(%address, %error, "an HTTP connection failed");
                }
                drop(client);
            });
        }
    }

    fn warn(&self, limit: OverLimit, address: IpAddr) {
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        if warned.is_some_and(|warned| warned.elapsed() <= WARNING_INTERVAL) {
            return;
        }
        *warned = Some(Instant::now());
        match limit {
            OverLimit::Total => tracing::warn!(
                "the gateway has {MAX_CONNECTIONS} HTTP connections, and further ones get 503; shorten --http-idle, or \
                 add a gateway"
            ),
            OverLimit::Address => tracing::warn!(
                %address,
                "an address has {MAX_CONNECTIONS_PER_ADDRESS} HTTP connections, and further ones get 503; if it is a proxy, \
                 name it with --trusted-proxy {address}"
            ),
        }
    }
}

async fn accept(listener: &TcpListener) -> (TcpStream, IpAddr) {
    loop {
        match listener.accept().await {
            Ok((stream, from)) => return (stream, from.ip()),
            Err(error) => {
                // Out of file handles, usually: wait until some are free again.
                tracing::warn!(%error, "can't accept an HTTP connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}
