//! Models on a server with an OpenAI-compatible API.

pub(crate) mod server;

use wattle_node_providers::backends::Settings;
use wattle_runtime::value::inference::InferenceError;
use wattle_runtime::value::inference::InferenceRequest as Request;
use wattle_tests::authority::TestAuthority;

use self::server::KEY;
use crate::backends::OPENAI;
use crate::inference::{Can, conforms, cosine, embed, models as opened, question, texts};
use crate::test_server::TestServer;

fn settings(url: &str, key: &str, model: &str) -> Settings {
    let url = format!("{url}/v1");
    [("url", &*url), ("api_key", key), ("model", model), ("embedding_model", "words")]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
}

#[tokio::test]
async fn an_openai_compatible_server_passes_the_conformance_suite() {
    let server = server::start().await;
    let models = opened(&OPENAI, &settings(&server.url, KEY, "parrot"));
    conforms("`openai`: a mock", &*models, &[(Can::Embed, "words"), (Can::Generate, "parrot")])
        .await;
}

#[tokio::test]
async fn requests_that_a_server_has_not_started_are_retried_and_refusals_are_distinguished() {
    let server = server::start().await;
    let open = |key: &str, model: &str| opened(&OPENAI, &settings(&server.url, key, model));
    let refuse = |count, status| {
        let mut kept = server.kept.lock().unwrap();
        kept.refuses = (count, status);
        std::mem::take(&mut kept.requests)
    };
    let models = open(KEY, "parrot, newer-parrot, gone");
    for status in [429, 503] {
        refuse(3, status);
        let found = embed(&*models, &["a b", "a b c d"]).await;
        assert!((cosine(&found.vectors[0], &found.vectors[1]) - 0.5f32.sqrt()).abs() < 0.2);
        assert_eq!(refuse(0, 200), 4, "{status}");
    }
    let ask = async |model: &str| models.ask(model, question("One two three", Some(2))).await;
    refuse(99, 429);
    assert!(matches!(ask("parrot").await, Err(InferenceError::Busy(_))));
    // The server may have done the work and charged for it, so there is no retry.
    refuse(1, 500);
    let error = ask("parrot").await.unwrap_err();
    assert!(matches!(&error, InferenceError::Failed(why) if why.contains("Try again later.")));
    assert_eq!(refuse(0, 200), 1);
    // This model has another name for the token limit.
    assert!(ask("newer-parrot").await.is_ok());
    let gone = ask("gone").await.unwrap_err();
    assert!(
        matches!(&gone, InferenceError::NoSuchModel(why) if why.contains("`gone`")),
        "{gone:?}"
    );

    let stranger = open("other-key", "parrot");
    let why = stranger.check().await.unwrap_err().to_string();
    assert!(why.contains("Incorrect API key") && !why.contains("other-key"), "{why}");
    let refused = stranger.ask("default", Request::Embed(texts(&["a"]))).await.unwrap_err();
    assert!(matches!(refused, InferenceError::Refused(_)), "{refused:?}");
}

#[tokio::test]
async fn the_health_check_needs_the_functions_and_the_key_but_no_list_of_models() {
    let server = server::start().await;
    let check = async |url: &str, key: &str, model: &str| {
        opened(&OPENAI, &settings(url, key, model)).check().await.map_err(|error| error.to_string())
    };
    let why = check(&format!("{}/wrong", server.url), KEY, "parrot").await.unwrap_err();
    assert!(why.contains("404") && why.contains("`url`"), "{why}");
    for list in [(404, ""), (200, "<html>"), (200, "{}")] {
        server.kept.lock().unwrap().list = Some(list);
        check(&server.url, KEY, "parrot").await.unwrap();
        assert!(check(&server.url, "other-key", "parrot").await.unwrap_err().contains("401"));
        assert!(check(&server.url, KEY, "gone").await.unwrap_err().contains("`gone`"));
    }

    // With a list, the functions are only probed again after a refusal.
    let models = opened(&OPENAI, &settings(&server.url, KEY, "parrot"));
    models.check().await.unwrap();
    server.kept.lock().unwrap().refuses = (99, 401);
    models.check().await.unwrap();
    models.ask("default", question("Why?", None)).await.unwrap_err();
    assert!(models.check().await.unwrap_err().to_string().contains("401"));
    server.kept.lock().unwrap().refuses = (0, 200);
    models.check().await.unwrap();
}

#[tokio::test]
async fn a_server_with_a_private_authority_gets_the_client_certificate() {
    let authority = TestAuthority::new();
    let server = TestServer::start_with(Some(authority.acceptor()), server::answer).await;
    let open = |tls: &[(&str, &str)]| {
        let mut settings = settings(&server.url, KEY, "parrot");
        settings.extend(tls.iter().map(|(name, value)| ((*name).into(), (*value).into())));
        opened(&OPENAI, &settings)
    };
    let all = authority.settings();
    assert_eq!(embed(&*open(&all), &["a"]).await.vectors.len(), 1);
    open(&all[..1]).check().await.unwrap_err();
    open(&all[1..]).check().await.unwrap_err();
    assert_eq!(server.kept.lock().unwrap().requests, 1);
}
