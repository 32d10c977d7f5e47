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
    conforms("a process: `broker.py`, on Redis", &mut server, ours, other).await;
    processes.ended(PATIENCE).await;
}
