//! A process: the example for Python, on a stream of Redis.

use wattle_node_providers::backends::processes::Processes;

use super::*;
use crate::processes::{folder, has_python, patient_program};

#[tokio::test]
async fn a_process_passes_the_conformance_suite() {
    if !servers::is_installed("messages through a process", "redis-server") || !has_python() {
        return;
    }
    let folder = folder();
    let flags = ["--requirepass", "secret"];
    let mut server = servers::redis::start(folder.path(), ports::tcp().port(), &flags).await;
    let processes = Processes::new(Vec::new(), folder.path().join("processes"));
    let open = |provider: &str, password: &str| {
        let example = include_bytes!("../../../../node/provider-sdk/python/broker.py");
        let mut program = patient_program("wattle:messaging", example, &Arc::default());
        program.provider = provider.parse().unwrap();
        let port = server.port().to_string();
        let most = MAX_TAKEN.to_string();
        let settings =
            [("host", "127.0.0.1"), ("port", &port), ("password", password), ("max_bytes", &most)];
        program.settings.extend(settings.map(|(name, value)| (name.into(), value.into())));
        match processes.start(program) {
            Service::Messaging(broker) => broker,
            _ => panic!("it serves another contract"),
        }
    };
    let (ours, other) = (open("shop/news", "secret"), open("shop/other", "secret"));
    answers(&*ours).await;
    let why = open("shop/stranger", "wrong").check().await.unwrap_err().to_string();
    assert!(why.contains("WRONGPASS") && !why.contains("wrong"), "{why}");
    odd_messages_end_no_session(&server, &ours).await;
    conforms("a process: `broker.py`, on Redis", &mut server, ours, other).await;
    processes.ended(PATIENCE).await;
}

async fn odd_messages_end_no_session(server: &Server, ours: &Arc<dyn Broker>) {
    let mut connected = Connected::new(ours, "wattle_odd", &["odd.>"]).await;
    let url = format!("redis://:secret@127.0.0.1:{}", server.port());
    // The default is too short for the largest message on a busy machine.
    let patient = redis::AsyncConnectionConfig::new().set_response_timeout(Some(PATIENCE));
    let client = redis::Client::open(url).unwrap();
    let mut redis = client.get_multiplexed_async_connection_with_config(&patient).await.unwrap();
    for (subject, size) in [("odd.sku/12", 2 << 20), ("odd.huge", 17 << 20), ("odd.last", 1)] {
        let mut add = redis::cmd("XADD");
        add.arg(&["wattle", "*", "subject", subject, "body"]).arg(vec![0_u8; size]);
        add.exec_async(&mut redis).await.unwrap();
    }

    let (subject, body, _) = connected.next().await;
    assert_eq!((&*subject, body.len()), ("odd.x--sku_2F12", 2 << 20));
    assert_eq!(connected.next().await.0, "odd.last");
    let why = connected.report.failure().unwrap();
    assert!(why.contains("remove it at the broker"), "{why}");
    connected.close().await;
}
