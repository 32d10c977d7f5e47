//! A device: a client of MQTT 3.1.1 that shares no logic with the backend and knows only topics.

use bytes::BytesMut;
use rumqttc_v4::mqttbytes::v4::{Connect, Packet, Publish, Subscribe};
use rumqttc_v4::mqttbytes::{Error, QoS};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;

pub(super) struct Device {
    stream: TcpStream,
    buffer: BytesMut,
}

impl Device {
    pub(super) async fn connect(server: &Mosquitto) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", server.server.port())).await.unwrap();
        let mut device = Self { stream, buffer: BytesMut::new() };
        let connect = Connect { keep_alive: 600, ..Connect::new("") };
        assert!(matches!(device.request(Packet::Connect(connect)).await, Packet::ConnAck(_)));
        device
    }

    /// Returns when the broker has processed the message.
    pub(super) async fn publish(&mut self, topic: &str, body: &[u8], qos: QoS, retain: bool) {
        let publish =
            Packet::Publish(Publish { pkid: 1, retain, ..Publish::new(topic, qos, body) });
        if qos == QoS::AtMostOnce {
            self.send(publish).await;
            assert_eq!(self.request(Packet::PingReq).await, Packet::PingResp);
        } else {
            assert!(matches!(self.request(publish).await, Packet::PubAck(_)));
        }
    }

    pub(super) async fn subscribe(&mut self, filter: &str) {
        let subscribe = Subscribe { pkid: 1, ..Subscribe::new(filter, QoS::AtMostOnce) };
        assert!(matches!(self.request(Packet::Subscribe(subscribe)).await, Packet::SubAck(_)));
    }

    /// The topic of the next message, and whether it is a retained one.
    pub(super) async fn next(&mut self) -> (String, bool) {
        let Packet::Publish(publish) = self.read().await else { panic!("not a message") };
        (String::from_utf8(publish.topic.into()).unwrap(), publish.retain)
    }

    async fn request(&mut self, packet: Packet) -> Packet {
        self.send(packet).await;
        self.read().await
    }

    async fn send(&mut self, packet: Packet) {
        let mut bytes = BytesMut::new();
        packet.write(&mut bytes, usize::MAX).unwrap();
        self.stream.set_nodelay(true).unwrap();
        self.stream.write_all(&bytes).await.unwrap();
    }

    async fn read(&mut self) -> Packet {
        loop {
            match Packet::read(&mut self.buffer, usize::MAX) {
                Err(Error::InsufficientBytes(_)) => {}
                packet => return packet.unwrap(),
            }
            let read = timeout(PATIENCE, self.stream.read_buf(&mut self.buffer)).await;
            assert_ne!(read.unwrap().unwrap(), 0, "the broker closed the connection");
        }
    }
}
