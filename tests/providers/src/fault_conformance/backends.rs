//! The backends under test, each with the server that its conformance suite uses.

use wattle_tests::ports;
use wattle_tests::requirement::left_out;
use wattle_tests::servers::{self, mosquitto};

use super::Target;
use crate::backends::{
    AMQP, MQTT, NATS_BROKER, NATS_STORE, OPENAI, POSTGRES_DATABASES, POSTGRES_STORE, REDIS, S3,
};

#[tokio::test]
async fn redis_heals_after_every_fault() {
    let folder = tempfile::tempdir().unwrap();
    let Some(server) = crate::keyvalue::redis::Server::ready(folder.path(), &[]).await else {
        return;
    };
    let settings = &[("url", "redis://127.0.0.1:PORT"), ("password", "secret")];
    let kind = &REDIS;
    Target { kind, port: server.port, settings, credential: "secret" }.survives_faults().await;
}

#[tokio::test]
async fn postgres_heals_after_every_fault() {
    use crate::postgres_server::TestServer;
    let Some(server) = TestServer::start().await else { return };
    let settings = &[("url", "postgres://wattle@127.0.0.1:PORT/postgres"), ("password", "secret")];
    // SCRAM does not send the password. The server refuses an unknown user with the same error.
    let target = |kind| Target { kind, port: server.port, settings, credential: "user\0wattle" };
    let (store, sql) = (target(&POSTGRES_STORE), target(&POSTGRES_DATABASES));
    tokio::join!(store.survives_faults(), sql.survives_faults());
}

#[tokio::test]
async fn nats_heals_after_every_fault() {
    use crate::messaging::nats_server::with_jetstream;
    use async_nats::{ConnectOptions, jetstream};
    let folder = tempfile::tempdir().unwrap();
    let Some(server) = with_jetstream(folder.path()).await else { return };
    server
        .until("create the stream", async || {
            let options = ConnectOptions::new().user_and_password("shop".into(), "secret".into());
            let client = options.connect(format!("nats://127.0.0.1:{}", server.port())).await;
            let context = jetstream::new(client.map_err(|error| error.to_string())?);
            let name = "FAULTS".into();
            let subjects = vec!["faults.>".into()];
            let stream = jetstream::stream::Config { name, subjects, ..Default::default() };
            context.create_stream(stream).await.map(drop).map_err(|error| error.to_string())
        })
        .await;
    let login = [("url", "nats://127.0.0.1:PORT"), ("username", "shop"), ("password", "secret")];
    let with_stream = [&login[..], &[("stream", "FAULTS")]].concat();
    let port = server.port();
    let credential = "secret";
    let store = Target { kind: &NATS_STORE, port, settings: &login, credential };
    let broker = Target { kind: &NATS_BROKER, port, settings: &with_stream, credential };
    tokio::join!(store.survives_faults(), broker.survives_faults());
}

#[tokio::test]
async fn mqtt_heals_after_every_fault() {
    if !servers::is_installed("faults of MQTT", "mosquitto") {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let config = mosquitto::write_password(folder.path(), "secret");
    let server = mosquitto::start(folder.path(), ports::tcp().port(), &config).await;
    let settings =
        &[("url", "mqtt://127.0.0.1:PORT"), ("username", "shop"), ("password", "secret")];
    let kind = &MQTT;
    Target { kind, port: server.port(), settings, credential: "secret" }.survives_faults().await;
}

#[tokio::test]
async fn amqp_heals_after_every_fault() {
    use crate::messaging::rabbitmq::RabbitMq;
    let folder = tempfile::tempdir().unwrap();
    let Some(server) = RabbitMq::start(folder.path()).await else { return };
    let settings =
        &[("url", "amqp://127.0.0.1:PORT"), ("username", "shop"), ("password", "secret")];
    let (kind, port) = (&AMQP, server.plain_port);
    Target { kind, port, settings, credential: "secret" }.survives_faults().await;
}

#[tokio::test]
async fn s3_heals_after_every_fault() {
    use wattle_tests::servers::garage::{ACCESS_KEY, Garage, SECRET_KEY, program};
    let Some(program) = program() else {
        return left_out("faults of S3", "this machine has no garage");
    };
    let folder = tempfile::tempdir().unwrap();
    let server = Garage::start(&program, folder.path()).await;
    let settings = &[
        ("endpoint", "http://127.0.0.1:PORT"),
        ("region", "garage"),
        ("access_key", ACCESS_KEY),
        ("secret_key", SECRET_KEY),
    ];
    let kind = &S3;
    Target { kind, port: server.port, settings, credential: ACCESS_KEY }.survives_faults().await;
}

#[tokio::test]
async fn openai_heals_after_every_fault() {
    use crate::inference::openai::server::{KEY, start};
    let server = start().await;
    let port = server.url.parse::<http::Uri>().unwrap().port_u16().unwrap();
    let settings = &[
        ("url", "http://127.0.0.1:PORT/v1"),
        ("api_key", KEY),
        ("model", "parrot"),
        ("timeout", "10s"),
    ];
    let kind = &OPENAI;
    Target { kind, port, settings, credential: KEY }.survives_faults().await;
}
