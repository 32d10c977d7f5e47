//! A local HTTP server that mocks a backend's server.

use std::convert::Infallible;
use std::future::Future;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

pub(crate) type Answer = Result<Response<Full<Bytes>>, Infallible>;

/// A mock server, which listens until the test's runtime ends.
pub(crate) struct TestServer<K> {
    pub(crate) url: String,
    /// Its state between requests.
    pub(crate) kept: Arc<Mutex<K>>,
}

impl<K: Default + Send + 'static> TestServer<K> {
    pub(crate) async fn start<A>(answer: fn(Arc<Mutex<K>>, Request<Incoming>) -> A) -> Self
    where
        A: Future<Output = Answer> + Send + 'static,
    {
        Self::start_with(None, answer).await
    }

    /// Serves HTTPS if there is an acceptor.
    pub(crate) async fn start_with<A>(
        tls: Option<TlsAcceptor>,
        answer: fn(Arc<Mutex<K>>, Request<Incoming>) -> A,
    ) -> Self
    where
        A: Future<Output = Answer> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let kept = Arc::<Mutex<K>>::default();
        let own = Arc::clone(&kept);
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (kept, tls) = (Arc::clone(&own), tls.clone());
                let service = service_fn(move |request| answer(Arc::clone(&kept), request));
                tokio::spawn(async move {
                    let http = http1::Builder::new();
                    let Some(tls) = tls else {
                        return http.serve_connection(TokioIo::new(stream), service).await.ok();
                    };
                    let stream = tls.accept(stream).await.ok()?;
                    http.serve_connection(TokioIo::new(stream), service).await.ok()
                });
            }
        });
        Self { url, kept }
    }
}
