//! The `async` interfaces of Spin and wasmCloud, Spin's triggers, and its models.

use std::future::ready;
use std::sync::{Arc, LazyLock};

use futures::future::BoxFuture;
use wattle_contracts::call::CallError;
use wattle_contracts::id::{ComponentId, ContractId};
use wattle_runtime::value::inference::{
    Embeddings, Finish, Generation, InferenceError, InferenceReply, InferenceRequest,
};
use wattle_runtime::{Actor, CallContext, Component, Limits, Remote, TimerFiring};

use super::{adapted, message};
use crate::common::{Link, Node, actor, actor_with, component, context, engine, guest_bytes};

static JUGGLER: LazyLock<Component> = LazyLock::new(|| adapted(&engine(), &guest_bytes("juggler")));

fn juggler() -> (Arc<Node>, Arc<Actor>) {
    let node = Node::new();
    let juggler = actor(&JUGGLER, "shop/juggler", &node);
    (node, juggler)
}

/// The result of a function, without quotes and escapes.
async fn call(juggler: &Actor, function: &str, arguments: &str) -> String {
    super::call(juggler, function, arguments).await.replace(['"', '\\'], "")
}

#[tokio::test]
async fn a_store_streams_its_keys_within_the_memory_limit() {
    let node = Node::new();
    let limits = Limits { memory: 4 << 20, reuse: 100, ..Limits::default() };
    let juggler = actor_with(&JUGGLER, "shop/juggler", &node, limits).unwrap();
    let used = async || call(&juggler, "store", r#""default""#).await;
    let fill = |keys: u32| {
        let keys = (0..keys).map(|number| (format!("{number:0500}"), Vec::new()));
        node.store.values.lock().unwrap().extend(keys);
    };
    assert_eq!(used().await, "0 keys, (true, Some([1])), None");
    assert_eq!(call(&juggler, "store", r#""secret""#).await, "Error::AccessDenied");
    fill(1500);
    // Each listing returns its memory to the reused instance.
    for _ in 0..8 {
        assert_eq!(used().await, "1500 keys, (true, Some([1])), None");
    }
    fill(10_000);
    assert!(used().await.contains("raise `limits.memory`"));
}

#[tokio::test(start_paused = true)]
async fn operations_run_concurrently_up_to_the_limit() {
    assert_eq!(call(&juggler().1, "read-at-once", "70").await, "64");
}

#[tokio::test]
async fn the_store_may_be_another_component_for_wasi_0_3() {
    let denying = r#"(component
        (import "wasi:clocks/types@0.3.0" (instance))
        (core module $m
            (memory (export "memory") 1)
            (data (i32.const 0) "\01\00\00\00\02\00\00\00\10\00\00\00\06\00\00\00closed")
            (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 64))
            (func (export "open") (param i32 i32) (result i32) (i32.const 0)))
        (core instance $m (instantiate $m))
        (type $resource (resource (rep i32)))
        (export $bucket "bucket" (type $resource))
        (type $cases (variant (case "no-such-store") (case "access-denied") (case "other" string)))
        (export $error "error" (type $cases))
        (func $open (param "identifier" string) (result (result (own $bucket) (error $error)))
            (canon lift (core func $m "open") (memory (core memory $m "memory")) (realloc (core func $m "realloc"))))
        (instance $store (export "open" (func $open)))
        (export "wasi:keyvalue/store@0.2.0-draft" (instance $store)))"#;
    let (node, juggler) = juggler();
    let denying = component(JUGGLER.engine(), &wat::parse_str(denying).unwrap());
    node.store.component.set(actor(&denying, "shop/store", &Node::new())).unwrap();
    assert_eq!(call(&juggler, "store", r#""default""#).await, "Error::Other(closed)");
}

#[tokio::test]
async fn redis_and_mqtt_are_served_and_mysql_returns_an_error() {
    let (node, juggler) = juggler();
    let said = call(&juggler, "servers", "").await;
    assert!(said.starts_with("[Ok(1), Ok(()), Err(Error::Other(nodes don't support"), "{said}");
    let expected = [("orders.new".into(), b"7".to_vec()), ("hall.1".into(), b"21".to_vec())];
    assert_eq!(*node.published.lock().unwrap(), expected);
}

#[tokio::test]
async fn variables_and_secrets_are_served() {
    let (_, juggler) = juggler();
    for (name, expected) in [
        ("greeting", "Ok(hello) Err(SecretsError::NotFound)"),
        ("token", "Ok(sésame) Ok(SecretValue::String(sésame))"),
        ("no_such", "Err(Error::Undefined(no_such)) Err(SecretsError::NotFound)"),
        ("no-such", "Err(Error::InvalidName(no-such)) Err(SecretsError::NotFound)"),
    ] {
        assert_eq!(call(&juggler, "settings", &format!("{name:?}")).await, expected);
    }
}

#[tokio::test]
async fn the_triggers_of_spin_receive_messages_and_timers() {
    let (node, juggler) = juggler();
    juggler.handle_message(context(), message("orders", "7")).await.unwrap();
    assert_eq!(node.store.values.lock().unwrap()["message"], b"7");
    let error = juggler.handle_message(context(), message("orders", "")).await.unwrap_err();
    assert!(error.message.ends_with("did not handle the message: it is empty"), "{error}");
    let firing = TimerFiring { timer: "nightly".into(), planned: 86_400_000, attempt: 1 };
    juggler.handle_timer(context(), firing).await.unwrap();
    assert_eq!(*node.published.lock().unwrap(), [("tick".into(), b"86400".to_vec())]);
}

/// A provider with the model `small`, which repeats its prompt.
struct Models;

impl Remote for Models {
    fn call<'a>(
        &'a self,
        _: CallContext,
        _: &'a ComponentId,
        _: &'a ContractId,
        function: &'a str,
        arguments: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, CallError>> {
        let (model, request) = InferenceRequest::read(function, &arguments).unwrap();
        let reply = match request {
            _ if model != "small" => Err(InferenceError::NoSuchModel(model)),
            InferenceRequest::Generate { mut messages, .. } => {
                let (text, finish) = (messages.remove(0).text, Finish::Stop);
                Ok(InferenceReply::Generation(Generation {
                    text,
                    finish,
                    model,
                    read: 1,
                    written: 2,
                }))
            }
            _ => Ok(InferenceReply::Embeddings(Embeddings {
                vectors: vec![vec![0.5]],
                model,
                tokens: 3,
            })),
        };
        Box::pin(ready(Ok(InferenceReply::write(&reply))))
    }
}

#[tokio::test]
async fn the_models_of_spin_are_those_of_the_link() {
    let (node, juggler) = juggler();
    let said = call(&juggler, "models", r#""small""#).await;
    assert!(said.starts_with("Err(Error::RuntimeError(not-linked"), "{said}");
    node.link("wattle:inference/models@0.1.0", Link::Remote(Arc::new(Models)));
    assert_eq!(call(&juggler, "models", r#""small""#).await, "Ok((rain?, 1, 2)) Ok(([[0.5]], 3))");
    let said = call(&juggler, "models", r#""large""#).await;
    assert_eq!(said, "Err(Error::ModelNotSupported) Err(Error::ModelNotSupported)");
}
