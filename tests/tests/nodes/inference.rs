//! Inference: a component on one node, and its models behind another.

use std::convert::Infallible;
use std::net::SocketAddr;

use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::AUTHORIZATION;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, Up, paths, requirement};

/// The vocabulary of the server's embedding model: a vector counts each word in a text.
const WORDS: [&str; 3] = ["salt", "sleep", "sky"];

/// Starts a server with the OpenAI protocol that requires its API key.
async fn serve_models() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let connection =
                http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(answer));
            tokio::spawn(connection);
        }
    });
    address
}

async fn answer(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let asked: Value = serde_json::from_slice(&body).unwrap_or_default();
    let is_known = head.headers.get(AUTHORIZATION).is_some_and(|key| key == "Bearer secret");
    let (status, answer) = match (is_known, head.uri.path()) {
        (false, _) => (401, json!({ "error": { "message": "who are you?" } })),
        (true, "/v1/embeddings") => {
            let texts = asked["input"].as_array().unwrap().iter().enumerate();
            let vector = |text: &Value| {
                WORDS.map(|word| text.as_str().unwrap().matches(word).count()).to_vec()
            };
            let data: Vec<Value> = texts
                .map(|(index, text)| json!({ "index": index, "embedding": vector(text) }))
                .collect();
            (200, json!({ "data": data, "model": asked["model"] }))
        }
        (true, "/v1/chat/completions") => {
            let message =
                json!({ "role": "assistant", "content": asked["messages"][0]["content"] });
            let choices = [json!({ "message": message, "finish_reason": "stop" })];
            (200, json!({ "choices": choices, "model": asked["model"] }))
        }
        (true, _) => (404, Value::Null),
    };
    let answer = Full::new(Bytes::from(answer.to_string()));
    Ok(Response::builder().status(status).body(answer).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_component_has_its_models_behind_another_node() {
    let (mesh, server) = (TestMesh::new().await, serve_models().await);
    let [compute, uplink] = Up::start_all([mesh.node("compute"), mesh.node("uplink")]).await;
    meet(&[&compute, &uplink], PATIENCE).await;
    // Only one node may reach the server, and the component is on the other one.
    let text = ManifestText::of_example("librarian")
        .on("component.librarian", "compute")
        .on("provider.models", "uplink")
        .with("localhost:11434", &server.to_string());
    let manifest = text.clone().write(&mesh, "library.toml").await;
    compute.apply(&manifest).await.ok();
    let ask = async || {
        let texts = r#"["Cats sleep a lot.", "Rivers carry salt.", "The sky is blue."]"#;
        let arguments = format!("\"Why is there salt in the sea?\", {texts}");
        let said = compute.call("library/librarian", "ask", &arguments).await;
        said.unwrap_or_else(|failure| format!("{failure:?}"))
    };
    let says = async |part: &str| {
        eventually(&format!("the component says {part}"), PATIENCE, async || {
            let said = ask().await;
            holds(said.contains(part), said)
        })
        .await;
    };
    // The component receives each of these errors, and keeps running.
    says("err(\"the server at http://").await;
    let key = mesh.write("key", "secret\n");
    let key = key.to_str().unwrap();
    compute.verb(["secret", "put", "library/models", "api_key", "--file", key]).await.ok();
    says("ok(\"Answer in one sentence, and from this text alone: Rivers carry salt.\")").await;

    let narrow = text.and("functions = [\"embed\"]\n").write(&mesh, "narrow.toml").await;
    compute.apply(&narrow).await.ok();
    says("may not call `generate`").await;
}

/// The embedding model runs in the node `uplink`, and the text model on a server.
const BOTH: &str = r#"
functions = ["generate"]
name = "large"

[provider.small]
contract = "wattle:inference"
backend = "onnx"
settings = { model = "minilm" }
on = { name = "uplink" }

[[link]]
from = "librarian"
contract = "wattle:inference"
to = "small"
functions = ["embed"]
name = "small"
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signed_model_goes_along_with_its_app_to_the_node_that_runs_it() {
    let test = "a_signed_model_goes_along_with_its_app_to_the_node_that_runs_it";
    let published = paths::in_repository("target/models/all-MiniLM-L6-v2");
    if !published.is_dir() {
        return requirement::left_out(test, "`cargo xtask setup` downloads the model");
    }
    let (mesh, server) = (TestMesh::new().await, serve_models().await);
    let [compute, uplink] = Up::start_all([mesh.node("compute"), mesh.node("uplink")]).await;
    meet(&[&compute, &uplink], PATIENCE).await;
    let model = mesh.folder().join("minilm");
    std::os::unix::fs::symlink(published, &model).unwrap();
    mesh.publisher().sign_beside(&model).await;
    let text = ManifestText::of_example("librarian")
        .on("component.librarian", "compute")
        .with("localhost:11434", &server.to_string())
        .and(BOTH);
    let applied = compute.apply(&text.write(&mesh, "library.toml").await).await;
    if applied.stderr.contains("does not include the backend `onnx`") {
        return requirement::left_out(test, "this binary was built without `onnx`");
    }
    applied.ok();
    let key = mesh.write("key", "secret\n");
    let key = key.to_str().unwrap();
    compute.verb(["secret", "put", "library/models", "api_key", "--file", key]).await.ok();
    let texts = r#"["Cats sleep a lot.", "Rivers carry salt.", "The sky is blue."]"#;
    let arguments = format!("\"Why is the sea not sweet?\", {texts}");
    eventually("the model finds the text", PATIENCE, async || {
        let said = compute.call("library/librarian", "ask", &arguments).await;
        let said = said.unwrap_or_else(|failure| format!("{failure:?}"));
        holds(said.contains("from this text alone: Rivers carry salt."), said)
    })
    .await;
}

#[tokio::test]
async fn apply_fails_if_a_model_cannot_be_loaded() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("compute").start().await;
    let model = mesh.folder().join("broken");
    std::fs::create_dir(&model).unwrap();
    for file in ["model.onnx", "config.json", "tokenizer.json"] {
        std::fs::write(model.join(file), "{}").unwrap();
    }
    mesh.publisher().sign_beside(&model).await;

    let app = "app = \"library\"\n[provider.small]\ncontract = \"wattle:inference\"\nbackend = \"onnx\"\n\
               settings = { model = \"broken\" }\non = { name = \"compute\" }\n";
    let why = node.apply(&mesh.write("app.toml", app)).await.refused();
    if why.contains("does not include the backend `onnx`") {
        let test = "apply_fails_if_a_model_cannot_be_loaded";
        return requirement::left_out(test, "this binary was built without `onnx`");
    }
    assert!(why.contains("library/small can't start on"), "{why}");
}
