//! NATS, with JetStream.

use async_nats::ConnectOptions;
use async_nats::jetstream::{self, stream};
use wattle_tests::servers::nats;

use super::*;
use crate::backends::NATS_BROKER;

/// Starts a server that accepts `shop` with the password `secret`, and keeps its streams in `folder`.
pub(crate) async fn with_jetstream(folder: &Path) -> Option<Server> {
    // The default timeout of a login is too short for a busy machine.
    let login = "authorization { user: shop, password: secret, timeout: 30 }";
    start(folder, &format!("max_payload: 65536\n{login}\n{}", nats::JETSTREAM)).await
}

async fn start(folder: &Path, config: &str) -> Option<Server> {
    if !servers::is_installed("providers on NATS", "nats-server") {
        return None;
    }
    Some(nats::start(folder, ports::tcp().port(), config).await)
}

#[tokio::test]
async fn nats_passes_the_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let Some(mut server) = with_jetstream(folder.path()).await else { return };
    let url = format!("nats://127.0.0.1:{}", server.port());
    let login = [("url", &*url), ("username", "shop"), ("password", "secret")];
    let other = broker(&NATS_BROKER, &login);
    answers(&*other).await;

    let ours = broker(&NATS_BROKER, &[&login[..], &[("stream", "GOODS")]].concat());
    let why = ours.check().await.unwrap_err().to_string();
    assert!(why.contains("`GOODS`") && why.contains("nats stream add"), "{why}");
    let options = ConnectOptions::new().user_and_password("shop".into(), "secret".into());
    let context = jetstream::new(options.connect(&*url).await.unwrap());
    let goods = stream::Config {
        name: "GOODS".into(),
        subjects: vec!["orders.>".into(), "stock.>".into()],
        ..stream::Config::default()
    };
    context.create_stream(goods).await.unwrap();
    ours.check().await.unwrap();

    let wrong = broker(&NATS_BROKER, &[login[0], login[1], ("password", "wrong")]);
    let why = wrong.check().await.unwrap_err().to_string();
    assert!(why.contains("127.0.0.1") && !why.contains("wrong"), "{why}");

    let publisher = Connected::new(&other, "wattle_other", &[]).await;
    let nowhere = other.publish(message("prices.a", b"1", Some(100))).await;
    assert!(matches!(nowhere, Err(NotPublished::Refused(_))), "{nowhere:?}");
    publisher.close().await;
    conforms("`nats`", &mut server, ours, other).await;
}

#[tokio::test]
async fn without_a_stream_nats_gives_each_live_message_to_one_node() {
    let folder = tempfile::tempdir().unwrap();
    let Some(server) = start(folder.path(), "").await else { return };
    let url = format!("nats://127.0.0.1:{}", server.port());
    let [first, second] = [(); 2].map(|()| broker(&NATS_BROKER, &[("url", &url)]));
    answers(&*first).await;
    let patterns = ["stock.>", "stock.*"];
    let mut nodes = [
        Connected::new(&first, "wattle_test", &patterns).await,
        Connected::new(&second, "wattle_test", &patterns).await,
    ];
    for number in 0..20_u8 {
        first.publish(message("stock.a", &[number], None)).await.unwrap();
    }
    let mut bodies = Vec::new();
    let [one, two] = &mut nodes;
    while bodies.len() < 20 {
        tokio::select! {
            (_, body, _) = one.next() => bodies.push(body[0]),
            (_, body, _) = two.next() => bodies.push(body[0]),
        }
    }
    bodies.sort_unstable();
    assert!(bodies.into_iter().eq(0..20));
}
