//! A component for the current Spin and wasmCloud, built from their own WIT. It reports what their interfaces return.

use std::future::poll_fn;
use std::task::Poll;

use fermyon::spin2_0_0::llm;
use spin::key_value::key_value::{self, Store};
use spin::mqtt::mqtt::{self, Qos};
use spin::mysql::mysql;
use spin::redis::redis;
use spin::variables::variables;
use wasmcloud::messaging::consumer;
use wasmcloud::secrets2_1_0::{reveal, store as secrets};

wit_bindgen::generate!({
    path: "../../../runtime/wit",
    world: "test:spin/juggler",
    generate_all,
    inline: "
        package test:spin;

        interface probe {
            store: async func(label: string) -> string;
            /// Reads a key so many times at once, and counts the successes.
            read-at-once: async func(reads: u32) -> u32;
            read-often: async func(key: string, reads: u32) -> u32;
            servers: async func() -> list<string>;
            settings: async func(name: string) -> string;
            models: func(model: string) -> string;
            request: func(subject: string, body: string) -> result<string, string>;
        }

        world juggler {
            import fermyon:spin/llm@2.0.0;
            import spin:key-value/key-value@3.0.0;
            import spin:mqtt/mqtt@3.0.0;
            import spin:mysql/mysql@3.0.0;
            import spin:redis/redis@3.0.0;
            import spin:variables/variables@3.0.0;
            import wasmcloud:messaging/consumer@0.2.0;
            import wasmcloud:secrets/reveal@2.1.0;
            include fermyon:spin-cron/spin-cron@2.0.0;
            export spin:redis/inbound-redis@3.0.0;
            export probe;
        }
    ",
});

struct Juggler;
export!(Juggler);

impl exports::test::spin::probe::Guest for Juggler {
    async fn store(label: String) -> String {
        use_store(label).await.unwrap_or_else(|error| error.to_string())
    }

    async fn read_at_once(reads: u32) -> u32 {
        let Ok(store) = Store::open("slow".into()).await else { return 0 };
        let mut pending: Vec<_> = (0..reads).map(|_| Box::pin(store.get("a".into()))).collect();
        let mut successes = 0;
        poll_fn(|context| {
            pending.retain_mut(|read| {
                read.as_mut()
                    .poll(context)
                    .map(|read| successes += u32::from(read.is_ok()))
                    .is_pending()
            });
            if pending.is_empty() { Poll::Ready(successes) } else { Poll::Pending }
        })
        .await
    }

    async fn read_often(key: String, reads: u32) -> u32 {
        let Ok(store) = Store::open("default".into()).await else { return 0 };
        let mut successes = 0;
        for _ in 0..reads {
            successes += u32::from(store.get(key.clone()).await.is_ok());
        }
        successes
    }

    async fn servers() -> Vec<String> {
        let mysql = mysql::Connection::open("mysql://db".into()).await;
        vec![
            format!("{:?}", use_redis().await),
            format!("{:?}", use_mqtt().await),
            format!("{mysql:?}"),
        ]
    }

    async fn settings(name: String) -> String {
        let secret = match secrets::get(name.clone()).await {
            Ok(secret) => Ok(reveal::reveal(&secret).await),
            Err(error) => Err(error),
        };
        format!("{:?} {secret:?}", variables::get(name).await)
    }

    fn models(model: String) -> String {
        let inferred = llm::infer(&model, "rain?", None)
            .map(|all| (all.text, all.usage.prompt_token_count, all.usage.generated_token_count));
        let embedded = llm::generate_embeddings(&model, &["rain".into()])
            .map(|all| (all.embeddings, all.usage.prompt_token_count));
        format!("{inferred:?} {embedded:?}")
    }

    fn request(subject: String, body: String) -> Result<String, String> {
        let reply = consumer::request(&subject, body.as_bytes(), 20_000)?;
        Ok(String::from_utf8_lossy(&reply.body).into())
    }
}

/// Stores the message under the key `message`.
impl exports::spin::redis::inbound_redis::Guest for Juggler {
    async fn handle_message(message: Vec<u8>) -> Result<(), redis::Error> {
        if message.is_empty() {
            return Err(redis::Error::Other("it is empty".into()));
        }
        redis::Connection::open(String::new()).await?.set("message".into(), message).await
    }
}

/// Publishes the time of the event on the subject `tick`.
impl Guest for Juggler {
    fn handle_cron_event(Metadata { timestamp }: Metadata) -> Result<(), Error> {
        let (subject, body) = ("tick".into(), timestamp.to_string().into());
        consumer::publish(&consumer::BrokerMessage { subject, body, reply_to: None })
            .map_err(Error::Other)
    }
}

async fn use_store(label: String) -> Result<String, key_value::Error> {
    let store = Store::open(label).await?;
    let (keys, end) = store.get_keys().await;
    let keys = keys.collect().await;
    end.await?;
    store.set("a".into(), vec![1]).await?;
    let before = (store.exists("a".into()).await?, store.get("a".into()).await?);
    store.delete("a".into()).await?;
    Ok(format!("{} keys, {before:?}, {:?}", keys.len(), store.get("a".into()).await?))
}

async fn use_redis() -> Result<i64, redis::Error> {
    let connection = redis::Connection::open("redis://cache".into()).await?;
    connection.publish("orders:new".into(), b"7".into()).await?;
    connection.incr("visits".into()).await
}

async fn use_mqtt() -> Result<(), mqtt::Error> {
    let connection =
        mqtt::Connection::open("mqtt://broker".into(), String::new(), String::new(), 30).await?;
    connection.publish("hall/1".into(), b"21".into(), Qos::AtMostOnce).await
}
