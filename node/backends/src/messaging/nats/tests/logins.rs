//! Logins, TLS and JetStream domains, on both contracts.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use nkeys::KeyPair;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa};

use super::*;

/// Asserts that both contracts work with these settings.
async fn works(server: &Server, settings: &[(&str, &str)]) {
    let store = server.store(settings);
    eventually(async || store.check().await).await;
    assert_eq!(ask(&*store, Op::Set("a".into(), vec![1])).await, KeyValueReply::Done);
    assert_eq!(ask(&*store, Op::ListKeys(None)).await, KeyValueReply::Keys(vec!["a".into()], None));
    assert_eq!(ask(&*store, Op::Delete("a".into())).await, KeyValueReply::Done);
    let broker = server.broker(settings);
    let mut node = Node::connect(&broker, &["live"], &[]).await;
    broker.publish(Outgoing { id: None, ..durable("live", 1) }).await.unwrap();
    node.receives(&["live"]).await;
    node.close().await;
}

/// Asserts that the checks of both contracts fail with `part`, and reveal no setting.
async fn is_refused(server: &Server, settings: &[(&str, &str)], part: &str) {
    for kind in [&KIND, &KEY_VALUE] {
        let why = server.open(kind, settings).check().await.unwrap_err().to_string();
        assert!(
            why.contains(part) && settings.iter().all(|(_, value)| !why.contains(value)),
            "{why}"
        );
    }
}

fn jwt(issuer: &KeyPair, subject: &KeyPair, mut nats: Value) -> String {
    nats["version"] = 2.into();
    let encode = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let header = encode(json!({ "typ": "JWT", "alg": "ed25519-nkey" }));
    let (iss, sub) = (issuer.public_key(), subject.public_key());
    let claims = encode(
        json!({ "jti": sub, "iat": 1, "iss": iss, "sub": sub, "name": "test", "nats": nats }),
    );
    let signature = issuer.sign(format!("{header}.{claims}").as_bytes()).unwrap();
    format!("{header}.{claims}.{}", URL_SAFE_NO_PAD.encode(signature))
}

fn user_jwt(account: &KeyPair, user: &KeyPair, is_bearer: bool) -> String {
    let claims =
        json!({ "type": "user", "subs": -1, "data": -1, "payload": -1, "bearer_token": is_bearer });
    jwt(account, user, claims)
}

#[tokio::test]
async fn a_server_in_operator_mode_accepts_creds_files_and_jwts() {
    let (operator, user) = (KeyPair::new_operator(), KeyPair::new_user());
    let [system, account] = [(); 2].map(|()| KeyPair::new_account());
    let limits = json!({
        "subs": -1, "data": -1, "payload": -1, "conn": -1, "imports": -1, "exports": -1, "wildcards": true,
        "mem_storage": -1, "disk_storage": -1, "streams": -1, "consumer": -1,
    });
    let config = format!(
        "{JETSTREAM}\noperator: \"{}\"\nsystem_account: {system_key}\nresolver: MEMORY\n\
         resolver_preload {{ {system_key}: \"{}\", {}: \"{}\" }}",
        jwt(&operator, &operator, json!({ "type": "operator" })),
        jwt(&operator, &system, json!({ "type": "account" })),
        account.public_key(),
        jwt(&operator, &account, json!({ "type": "account", "limits": limits })),
        system_key = system.public_key(),
    );
    let Some(server) = Server::start(&config).await else { return };
    let (token, seed) = (user_jwt(&account, &user, false), user.seed().unwrap());
    let creds = format!(
        "-----BEGIN NATS USER JWT-----\r\n{token}\r\n------END NATS USER JWT------\r\n\r\n\
         -----BEGIN USER NKEY SEED-----\r\n{seed}\r\n------END USER NKEY SEED------"
    );
    works(&server, &[("creds", &creds)]).await;
    works(&server, &[("jwt", &token), ("seed", &seed)]).await;
    works(&server, &[("jwt", &user_jwt(&account, &user, true))]).await;
    is_refused(&server, &[("jwt", &token)], "login was refused").await;
    let other = KeyPair::new_user().seed().unwrap();
    is_refused(&server, &[("jwt", &token), ("seed", &other)], "login was refused").await;
}

#[tokio::test]
async fn a_login_is_never_replaced_by_the_default_user() {
    let (user, stranger) = (KeyPair::new_user(), KeyPair::new_user());
    let (seed, strange_seed) = (user.seed().unwrap(), stranger.seed().unwrap());
    let config = format!(
        "{JETSTREAM}\nno_auth_user: guest\nauthorization {{ timeout: 30, users = [{{user: guest, password: guest}}, \
         {{user: ann, password: word}}, {{nkey: {}}}] }}",
        user.public_key()
    );
    let Some(server) = Server::start(&config).await else { return };
    works(&server, &[("seed", &seed)]).await;
    let token = user_jwt(&KeyPair::new_account(), &user, false);
    let logins: [&[(&str, &str)]; 4] = [
        &[("username", "ann")],
        &[("seed", &strange_seed)],
        &[("jwt", &token), ("seed", &seed)],
        &[("token", "t0ken")],
    ];
    for login in logins {
        is_refused(&server, login, "login was refused").await;
    }
    let Some(server) = Server::start(&restricted("publish: \">\"")).await else { return };
    is_refused(&server, &[("seed", &seed)], "does not use NKeys").await;
}

#[tokio::test]
async fn a_private_authority_a_client_certificate_and_a_token_are_used() {
    let authority_key = rcgen::KeyPair::generate().unwrap();
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "authority");
    let authority = CertifiedIssuer::self_signed(authority, authority_key).unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let certificate = certificate.signed_by(&key, &authority).unwrap();
    let (authority, certificate, key) = (authority.pem(), certificate.pem(), key.serialize_pem());
    let folder = tempfile::tempdir().unwrap();
    let mut config = format!(
        "{JETSTREAM}\nauthorization {{ token: t0ken, timeout: 30 }}\ntls {{\nverify: true\ntimeout: 30\n"
    );
    for (name, pem) in [("ca_file", &authority), ("cert_file", &certificate), ("key_file", &key)] {
        fs::write(folder.path().join(name), pem).unwrap();
        config += &format!("{name}: \"{}\"\n", folder.path().join(name).display());
    }
    let Some(server) = Server::start(&(config + "}")).await else { return };
    let settings = [
        ("authority", &*authority),
        ("token", "t0ken"),
        ("certificate", &certificate),
        ("key", &key),
    ];
    works(&server, &settings).await;
    is_refused(&server, &settings[1..], "UnknownIssuer").await;
    is_refused(&server, &settings[..2], "NATS at").await;
    is_refused(&server, &[settings[0], settings[2], settings[3]], "login was refused").await;

    // TLS settings are never ignored in favour of plain text.
    let Some(server) = Server::start(JETSTREAM).await else { return };
    is_refused(&server, &settings[..1], "NATS at").await;
}

#[tokio::test]
async fn a_domain_reaches_jetstream_across_a_leaf_node() {
    let port = ports::tcp().port();
    let config = |domain: &str, leaf: &str| {
        format!(
            "server_name: {domain}\njetstream {{ store_dir: \"FOLDER\", domain: {domain} }}\nleafnodes {{ {leaf} }}"
        )
    };
    let listen = format!("listen: \"127.0.0.1:{port}\"");
    let Some(hub) = Server::start(&config("hub", &listen)).await else { return };
    let remote = format!("remotes = [{{ url: \"nats://127.0.0.1:{port}\" }}]");
    let Some(leaf) = Server::start(&config("ship", &remote)).await else { return };
    let admin = hub.admin().await;
    admin.stream("s", json!({})).await;
    works(&leaf, &[("domain", "hub")]).await;
    admin.api("STREAM.INFO.KV_wattle_shop_data", Value::Null).await;
    fails_with(leaf.store(&[("domain", "elsewhere")]).check().await, "`domain`");

    let broker = leaf.broker(&[("domain", "hub"), ("stream", "s")]);
    let mut node = Node::connect(&broker, &["s.*"], &[]).await;
    broker.publish(durable("s.a", 1)).await.unwrap();
    node.receives(&["s.a"]).await;
    drop(hub);
    let outcome = broker.publish(durable("s.a", 1)).await;
    assert!(matches!(outcome, Err(NotPublished::Away(_))), "{outcome:?}");
}

#[tokio::test]
async fn the_documented_permissions_suffice() {
    let bucket = "KV_wattle_shop_data";
    let mut api = vec!["STREAM.INFO.s".to_owned(), format!("CONSUMER.CREATE.{bucket}")];
    api.extend(["INFO", "CREATE", "DELETE", "MSG.NEXT"].map(|verb| format!("CONSUMER.{verb}.s.>")));
    api.extend(
        ["INFO", "CREATE", "PURGE", "MSG.GET"].map(|verb| format!("STREAM.{verb}.{bucket}")),
    );
    api.extend(["DELETE", "MSG.NEXT"].map(|verb| format!("CONSUMER.{verb}.{bucket}.>")));
    let others = ["live", "s.>", "$JS.ACK.s.>", "$KV.wattle_shop_data.>"].map(String::from);
    let publish: Vec<_> = api.iter().map(|api| format!("$JS.API.{api}")).chain(others).collect();
    let config = restricted(&format!("publish: {publish:?}, subscribe: [\"_INBOX.>\", live]"));
    let Some(server) = Server::start(&config).await else { return };
    works(&server, &[]).await;
    let admin = server.admin().await;
    admin.stream("s", json!({})).await;
    let broker = server.broker(&[("stream", "s")]);
    Node::connect(&broker, &["s.a"], &[]).await.close().await;
    let mut node = Node::connect(&broker, &["s.*"], &["s.a"]).await;
    broker.publish(durable("s.b", 1)).await.unwrap();
    node.receives(&["s.b"]).await;
    assert_eq!(node.problem(), "");
    assert_eq!(admin.filters("s").await, ["s.*"]);
}
