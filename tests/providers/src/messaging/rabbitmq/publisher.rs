//! A publisher of AMQP that sends any bytes as a routing key or as properties, which the library refuses.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const METHOD: u8 = 1;
const HEADER: u8 = 2;
const BODY: u8 = 3;

pub(super) struct RawPublisher(TcpStream);

/// A string with its length in one byte.
pub(super) fn short(bytes: &[u8]) -> Vec<u8> {
    [&[u8::try_from(bytes.len()).unwrap()], bytes].concat()
}

/// A string or a table with its length in four bytes.
pub(super) fn long(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

impl RawPublisher {
    /// Logs in as `shop`, and opens a channel with confirmations.
    pub(super) async fn connect(port: u16) -> Self {
        let mut this = Self(TcpStream::connect(("127.0.0.1", port)).await.unwrap());
        this.0.set_nodelay(true).unwrap();
        this.0.write_all(b"AMQP\0\0\x09\x01").await.unwrap();
        this.expect([10, 10]).await;
        let login = [long(b""), short(b"PLAIN"), long(b"\0shop\0secret"), short(b"en_US")];
        this.call(0, [10, 11], &login.concat()).await;
        let limits = this.expect([10, 30]).await;
        this.call(0, [10, 31], &limits).await;
        this.call(0, [10, 40], b"\x01/\0\0").await;
        this.expect([10, 41]).await;
        this.call(1, [20, 10], &[0]).await;
        this.expect([20, 11]).await;
        this.call(1, [85, 10], &[0]).await;
        this.expect([85, 11]).await;
        this
    }

    /// Publishes to the exchange `goods`, and waits for the confirmation. `properties` begin with their flags.
    pub(super) async fn publish(&mut self, key: &[u8], properties: &[u8], body: &[u8]) {
        self.call(1, [60, 40], &[vec![0, 0], short(b"goods"), short(key), vec![0]].concat()).await;
        let size = (body.len() as u64).to_be_bytes();
        self.send(HEADER, 1, &[&[0, 60, 0, 0][..], &size, properties].concat()).await;
        self.send(BODY, 1, body).await;
        self.expect([60, 80]).await;
    }

    async fn call(&mut self, channel: u8, [class, method]: [u8; 2], arguments: &[u8]) {
        self.send(METHOD, channel, &[&[0, class, 0, method], arguments].concat()).await;
    }

    async fn send(&mut self, kind: u8, channel: u8, payload: &[u8]) {
        let frame = [vec![kind, 0, channel], long(payload), vec![0xCE]].concat();
        self.0.write_all(&frame).await.unwrap();
    }

    /// Reads a method, and returns its arguments.
    async fn expect(&mut self, [class, method]: [u8; 2]) -> Vec<u8> {
        self.0.read_exact(&mut [0; 3]).await.unwrap();
        let mut payload = vec![0; self.0.read_u32().await.unwrap() as usize];
        self.0.read_exact(&mut payload).await.unwrap();
        self.0.read_u8().await.unwrap();
        let arguments = payload.strip_prefix(&[0, class, 0, method]);
        arguments.unwrap_or_else(|| panic!("{}", payload.escape_ascii())).to_vec()
    }
}
