//! Encodes packets for the broker, with `rumqttc`.

use bytes::BytesMut;
use rumqttc::mqttbytes::v5;
use rumqttc_v4::mqttbytes::v4;
use wattle_node_providers::messaging::MAX_INCOMING;

use super::error::Error;
use super::packet::{Login, Message, Outbound, Receipt, Version};
use crate::messaging::MARK;

/// The number of unacknowledged messages that a broker of MQTT 5 is asked not to exceed.
const RECEIVE_MAXIMUM: u16 = 64;
const _: () = assert!(RECEIVE_MAXIMUM as usize * 2 <= MAX_INCOMING);
/// The time after which the broker gives up on a silent node.
const KEEP_ALIVE_SECONDS: u16 = 20;
/// The time for which a broker of MQTT 5 keeps the session while no node is connected.
const SESSION_EXPIRY_SECONDS: u32 = 7 * 24 * 3600;

/// Appends a packet to `out`, which is unchanged after an error.
pub(super) fn encode(version: Version, packet: Outbound, out: &mut BytesMut) -> Result<(), Error> {
    let before = out.len();
    let written = match version {
        Version::V311 => as_v311(packet).write(out, usize::MAX).map_err(Error::from),
        Version::V5 => as_v5(packet).write(out, None).map_err(Error::from),
    };
    written.map(drop).inspect_err(|_| out.truncate(before))
}

/// The size of a message as a packet of MQTT 5, in bytes.
pub(super) fn packet_size(id: Option<u16>, message: &Message) -> usize {
    as_v5(Outbound::Publish(id, message.clone())).size()
}

fn as_v311(packet: Outbound) -> v4::Packet {
    use rumqttc_v4::mqttbytes::QoS;
    match packet {
        Outbound::Connect(Login { client_id, user, is_persistent }) => {
            let mut connect = v4::Connect::new(client_id);
            connect.keep_alive = KEEP_ALIVE_SECONDS;
            connect.clean_session = !is_persistent;
            if let Some((username, password)) = user {
                connect.set_credentials(username, password);
            }
            v4::Packet::Connect(connect)
        }
        Outbound::Publish(id, message) => v4::Packet::Publish(v4::Publish {
            dup: false,
            qos: if id.is_some() { QoS::AtLeastOnce } else { QoS::AtMostOnce },
            retain: message.is_retained,
            topic: message.topic.into(),
            pkid: id.unwrap_or(0),
            payload: message.body,
        }),
        Outbound::Subscribe(pkid, filter) => {
            let filters = vec![v4::SubscribeFilter::new(filter, QoS::AtLeastOnce)];
            v4::Packet::Subscribe(v4::Subscribe { pkid, filters })
        }
        Outbound::Unsubscribe(pkid, filter) => {
            v4::Packet::Unsubscribe(v4::Unsubscribe { pkid, topics: vec![filter] })
        }
        Outbound::Acknowledge(Receipt::AtLeastOnce(id)) => v4::Packet::PubAck(v4::PubAck::new(id)),
        Outbound::Acknowledge(Receipt::ExactlyOnce(id)) => v4::Packet::PubRec(v4::PubRec::new(id)),
        Outbound::Complete(id) => v4::Packet::PubComp(v4::PubComp::new(id)),
        Outbound::Ping => v4::Packet::PingReq,
        Outbound::Disconnect => v4::Packet::Disconnect,
    }
}

fn as_v5(packet: Outbound) -> v5::Packet {
    use rumqttc::mqttbytes::QoS;
    match packet {
        Outbound::Connect(Login { client_id, user, is_persistent }) => {
            // No maximum packet size is announced: the broker would discard larger messages, and nobody would count them.
            let properties = v5::ConnectProperties {
                session_expiry_interval: is_persistent.then_some(SESSION_EXPIRY_SECONDS),
                receive_maximum: Some(RECEIVE_MAXIMUM),
                ..v5::ConnectProperties::new()
            };
            let connect = v5::Connect {
                keep_alive: KEEP_ALIVE_SECONDS,
                client_id,
                clean_start: !is_persistent,
                properties: Some(properties),
            };
            let auth = user.map_or(v5::ConnectAuth::None, |(username, password)| {
                v5::ConnectAuth::UsernamePassword { username, password: password.into() }
            });
            v5::Packet::Connect(connect, None, auth)
        }
        Outbound::Publish(id, message) => v5::Packet::Publish(v5::Publish {
            dup: false,
            qos: if id.is_some() { QoS::AtLeastOnce } else { QoS::AtMostOnce },
            retain: message.is_retained,
            topic: message.topic.into(),
            pkid: id.unwrap_or(0),
            payload: message.body,
            properties: message.mark.map(|mark| v5::PublishProperties {
                user_properties: vec![(MARK.to_owned(), mark)],
                ..v5::PublishProperties::default()
            }),
        }),
        Outbound::Subscribe(pkid, filter) => {
            let filter = v5::SubscribeFilter {
                // Retained values come with the first subscription, not with each connection.
                retain_forward_rule: v5::RetainForwardRule::OnNewSubscribe,
                ..v5::SubscribeFilter::new(filter, QoS::AtLeastOnce)
            };
            v5::Packet::Subscribe(v5::Subscribe { pkid, filters: vec![filter], properties: None })
        }
        Outbound::Unsubscribe(pkid, filter) => v5::Packet::Unsubscribe(v5::Unsubscribe {
            pkid,
            filters: vec![filter],
            properties: None,
        }),
        Outbound::Acknowledge(Receipt::AtLeastOnce(id)) => {
            v5::Packet::PubAck(v5::PubAck::new(id, None))
        }
        Outbound::Acknowledge(Receipt::ExactlyOnce(id)) => {
            v5::Packet::PubRec(v5::PubRec::new(id, None))
        }
        Outbound::Complete(id) => v5::Packet::PubComp(v5::PubComp::new(id, None)),
        Outbound::Ping => v5::Packet::PingReq,
        Outbound::Disconnect => v5::Packet::Disconnect(v5::Disconnect::new(
            v5::DisconnectReasonCode::NormalDisconnection,
        )),
    }
}
