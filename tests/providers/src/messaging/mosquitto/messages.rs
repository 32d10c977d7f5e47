//! Topics, retained values, leftover filters and floods.

use rumqttc_v4::mqttbytes::QoS;
use wattle_contracts::message::MAX_BODY;
use wattle_node_providers::messaging::DropReason;

use super::device::Device;
use super::*;

#[tokio::test]
async fn any_mqtt_topic_is_subscribed_received_and_published() {
    for version in VERSIONS {
        let Some(server) = Mosquitto::anonymous("").await else { return };
        let (ours, mut device) = (server.open(version, &[]), Device::connect(&server).await);
        let patterns = ["x--spBv1_2E0.>", "tele.*.*", "x--.>"];
        let mut connected = Connected::new(&ours, "wattle_test", &patterns).await;
        for topic in
            ["spBv1.0/plant/NDATA", "tele/A4:CF:12:9B/10.0.0.7", "tele/Halle 2/Tür", "/a//b/"]
        {
            device.publish(topic, b"in", QoS::AtLeastOnce, false).await;
            let (subject, ..) = connected.next().await;
            let mut listener = Device::connect(&server).await;
            listener.subscribe(topic).await;
            ours.publish(durable(&subject, "out")).await.unwrap();
            assert_eq!(listener.next().await.0, topic);
            assert_eq!(connected.next().await, (subject, "out".into(), None));
        }
        connected.close().await;

        let mut connected =
            Connected::new(&ours, "wattle_sys", &[">", "x--_24SYS.broker.version"]).await;
        assert_eq!(connected.next().await.0, "x--_24SYS.broker.version");
    }
}

#[tokio::test]
async fn the_setting_retain_selects_the_subjects_that_the_broker_retains() {
    for version in VERSIONS {
        let Some(server) = Mosquitto::anonymous("").await else { return };
        let ours = server.open(version, &[("retain", "plant.state.*, plant.mode")]);
        let _connected = Connected::new(&ours, "wattle_test", &[]).await;
        ours.publish(message("plant.mode", b"auto", None)).await.unwrap();
        for (subject, body) in [
            ("plant.event", "x"),
            ("plant.state.a", "on"),
            ("plant.state.b", "on"),
            ("plant.state.b", ""),
        ] {
            ours.publish(durable(subject, body)).await.unwrap();
        }
        let mut device = Device::connect(&server).await;
        device.subscribe("plant/#").await;
        ours.publish(durable("plant.event", "last")).await.unwrap();
        let mut topics = [device.next().await, device.next().await, device.next().await];
        topics.sort();
        let expected = [("plant/event", false), ("plant/mode", true), ("plant/state/a", true)];
        assert_eq!(topics, expected.map(|(topic, is_retained)| (topic.to_owned(), is_retained)));
    }
}

#[tokio::test]
async fn all_retained_values_arrive_and_a_reconnect_does_not_repeat_them() {
    const COUNT: usize = 2 * MAX_INCOMING;
    let Some(server) = Mosquitto::anonymous("").await else { return };
    let mut device = Device::connect(&server).await;
    for number in 0..COUNT {
        let qos = if number % 8 == 0 { QoS::AtLeastOnce } else { QoS::AtMostOnce };
        device.publish(&format!("state/{number}"), b"on", qos, true).await;
    }
    for (version, name) in VERSIONS.into_iter().zip(["wattle_new", "wattle_old"]) {
        let ours = server.open(version, &[]);
        let mut connected = Connected::new(&ours, name, &["state.*"]).await;
        assert_eq!(received(&mut connected, &*ours, &["state.end"]).await.len(), COUNT);
        // The response shows that the broker has read the acknowledgements.
        ours.publish(durable("other", "")).await.unwrap();
        connected.close().await;
        let mut connected = Connected::new(&ours, name, &["state.*"]).await;
        assert_eq!(received(&mut connected, &*ours, &["state.end"]).await, [""; 0], "{version}");
    }
}

#[tokio::test]
async fn mqtt_filters_that_no_known_manifest_has_are_removed_when_they_show() {
    const HALL: &str = "heat.hall.now";
    for version in VERSIONS {
        let Some(server) = Mosquitto::anonymous("allow_duplicate_messages true").await else {
            return;
        };
        let ours = server.open(version, &[]);
        // As in 0.2, none of these sessions knows of the others.
        for pattern in ["heat.*.now", "*.hall.>", "door.>"] {
            Connected::new(&ours, "wattle_test", &[pattern]).await.close().await;
        }
        let mut connected = Connected::new(&ours, "wattle_test", &[HALL]).await;
        let settles = async {
            for round in 0.. {
                for subject in ["door.a", HALL] {
                    ours.publish(durable(subject, subject)).await.unwrap();
                }
                let (last, mut bodies) = (round.to_string(), Vec::new());
                ours.publish(durable(HALL, &last)).await.unwrap();
                while bodies.last() != Some(&Bytes::from(last.clone())) {
                    bodies.push(connected.next().await.1);
                }
                if bodies == [HALL, &last] {
                    return round;
                }
            }
            0
        };
        assert!(timeout(PATIENCE, settles).await.unwrap() > 0, "the old filters had no effect");
    }
}

#[tokio::test]
async fn an_oversized_mqtt_message_is_passed_on_or_stays_at_the_broker_unless_it_is_live() {
    for version in VERSIONS {
        let Some(server) = Mosquitto::anonymous("").await else { return };
        let (ours, mut device) = (server.open(version, &[]), Device::connect(&server).await);
        let mut connected = Connected::new(&ours, "wattle_test", &["camera"]).await;
        let large = vec![7; 4 * MAX_BODY];
        device.publish("camera", &large, QoS::AtMostOnce, false).await;
        device.publish("camera", &large, QoS::AtLeastOnce, false).await;
        assert!(connected.next().await.1 == large);
        assert_eq!(connected.report.count(DropReason::TooLarge), 1);

        // One that is too large to be read is sent to each connection, and holds up no other.
        device.publish("camera", &vec![0; 16 << 20], QoS::AtLeastOnce, false).await;
        for _ in 0..2 {
            assert_eq!(received(&mut connected, &*ours, &["camera"]).await, [""; 0]);
            let why = connected.report.failure().unwrap();
            assert!(why.contains("`camera`") && why.contains("stays in the session"), "{why}");
            // The response shows that the broker has read the acknowledgements.
            ours.publish(durable("other", "")).await.unwrap();
            connected.close().await;
            connected = Connected::new(&ours, "wattle_test", &["camera"]).await;
        }
    }
}

#[tokio::test]
async fn an_mqtt_flood_loses_no_durable_message_and_does_not_block_publishing() {
    // Each is more than the buffer has room for.
    const LIVE: u8 = 70;
    const DURABLE: u8 = 70;
    let Some(server) = Mosquitto::anonymous("max_inflight_messages 0").await else { return };
    let (ours, mut device) = (server.open("3.1.1", &[]), Device::connect(&server).await);
    let mut connected = Connected::new(&ours, "wattle_test", &["flood.*"]).await;
    for _ in 0..MAX_INCOMING {
        device.publish("flood/filler", b"", QoS::AtMostOnce, false).await;
    }
    for number in 0..LIVE {
        device.publish("flood/live", &vec![number; MAX_BODY], QoS::AtMostOnce, false).await;
    }
    for number in 0..DURABLE {
        device.publish("flood/durable", &vec![number; MAX_BODY], QoS::AtLeastOnce, false).await;
    }
    // Its acknowledgement is behind the whole flood, and the node takes nothing in.
    let publishes = async { while ours.publish(durable("other", "")).await.is_err() {} };
    timeout(PATIENCE, publishes).await.unwrap();

    let (mut live, mut durables) = (connected.report.count(DropReason::Overflow), Vec::new());
    assert!(live > 0);
    while let Some(message) = timeout(PATIENCE, connected.received.recv()).await.unwrap() {
        live += u64::from(message.name == "flood/live");
        if let Some(acknowledge) = message.acknowledge {
            durables.push(message.body[0]);
            acknowledge.await;
        }
    }
    assert_eq!(live, u64::from(LIVE));
    let why = ended(connected).await;
    assert!(why.contains("reconnecting to fetch the rest"), "{why}");
    let mut connected = Connected::new(&ours, "wattle_test", &["flood.*"]).await;
    while durables.last() != Some(&(DURABLE - 1)) {
        let number = connected.next().await.1[0];
        // The new connection may overtake the last acknowledgements.
        durables.extend(Some(number).filter(|number| !durables.contains(number)));
    }
    assert_eq!(durables, Vec::from_iter(0..DURABLE));
}
