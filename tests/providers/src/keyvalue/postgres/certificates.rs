//! TLS modes, private authorities and client certificates, against one server.

use std::process::Command;

use wattle_node_providers::error::BackendError;
use wattle_tests::authority::TestAuthority;
use wattle_tests::requirement::left_out;

use super::*;

/// `wattle` logs in with a password, and each of the others in the way that its name says.
const RULES: &str = "host all wattle all scram-sha-256\n\
                     hostssl all by_certificate all cert map=certificates\n\
                     hostssl all only_encrypted all md5\n\
                     hostnossl all only_plain all password\n";

/// Checks a provider that logs in as `user` at `host`, with URL parameters and further settings.
async fn check(
    server: &TestServer,
    (user, host): (&str, &str),
    parameters: &str,
    settings: &[(&str, &str)],
) -> Result<(), BackendError> {
    let url = format!(
        "postgres://{user}@{host}:{}/postgres?hostaddr=127.0.0.1&{parameters}",
        server.port
    );
    server.databases(&[&[(URL, &*url)], settings].concat()).check().await
}

async fn restart_with(server: &mut TestServer, certificate: &str, key: &str) {
    server.write("data/server.crt", certificate);
    server.write("data/server.key", key);
    server.stop();
    server.go_on().await;
}

#[track_caller]
fn fails(outcome: Result<(), BackendError>, part: &str) {
    let why = outcome.unwrap_err().to_string();
    assert!(why.contains(part), "{why}");
}

#[tokio::test]
async fn certificates_are_checked_as_libpq_checks_them() {
    let Some(mut server) = TestServer::start().await else { return };
    let (local, other) = (("wattle", "localhost"), ("wattle", "other.example"));
    fails(check(&server, local, "sslmode=require", &[]).await, "does not support TLS");
    fails(check(&server, local, "channel_binding=require", &[]).await, "channel binding");

    let authority = TestAuthority::new();
    server.write("data/ca.crt", &authority.certificate);
    server.write("data/pg_hba.conf", RULES);
    server.write("data/pg_ident.conf", "certificates /^(wattle|localhost)$ by_certificate\n");
    server.write("data/postgresql.auto.conf", "ssl = on\nssl_ca_file = 'ca.crt'\n");
    let users = "CREATE USER by_certificate; CREATE USER only_plain PASSWORD 'secret'; \
                 SET password_encryption = md5; CREATE USER only_encrypted PASSWORD 'secret'";
    server.client().await.batch_execute(users).await.unwrap();
    restart_with(&mut server, &authority.server.certificate, &authority.server.key).await;

    check(&server, local, "sslmode=require&channel_binding=require", &[]).await.unwrap();
    for (user, mode) in [("only_encrypted", "allow"), ("only_plain", "prefer")] {
        check(&server, (user, "localhost"), &format!("sslmode={mode}"), &[]).await.unwrap();
    }
    fails(check(&server, ("only_plain", "localhost"), "sslmode=require", &[]).await, "pg_hba");

    let settings = authority.settings();
    let (trusted, foreign) = (&settings[..1], TestAuthority::new());
    fails(check(&server, local, "sslmode=verify-ca", &[]).await, "must trust the authority");
    check(&server, local, "", trusted).await.unwrap();
    check(&server, other, "sslmode=verify-ca", trusted).await.unwrap();
    fails(check(&server, other, "", trusted).await, "must name the host");
    for mode in ["sslmode=prefer", "sslmode=require"] {
        fails(check(&server, local, mode, &foreign.settings()[..1]).await, "must trust");
    }

    let certified = ("by_certificate", "localhost");
    check(&server, certified, "", &settings).await.unwrap();
    fails(check(&server, certified, "", trusted).await, "client certificate");

    recipes_of_the_manual(&mut server).await;
}

/// `openssl x509 -req` without extensions gives version 1, and `openssl req -x509` an authority's certificate.
async fn recipes_of_the_manual(server: &mut TestServer) {
    let folder = tempfile::tempdir().unwrap();
    let key = "-nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=localhost";
    let script = format!(
        "openssl req -x509 {key} -out root.crt -keyout root.key && \
         openssl req -x509 {key} -out foreign.crt -keyout foreign.key && \
         openssl req {key}/O=shop -out leaf.csr -keyout leaf.key && \
         openssl x509 -req -in leaf.csr -CA root.crt -CAkey root.key -set_serial 2 -out leaf.crt"
    );
    let made = Command::new("sh").args(["-c", &script]).current_dir(folder.path()).output();
    if !made.unwrap().status.success() {
        left_out("certificates of version 1 on PostgreSQL", "this machine has no OpenSSL");
        return;
    }
    let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    let (root, foreign) = (read("root.crt"), read("foreign.crt"));
    let (local, other) = (("wattle", "localhost"), ("wattle", "other.example"));
    server.write("data/ca.crt", &root);
    for name in ["leaf", "root"] {
        restart_with(server, &read(&format!("{name}.crt")), &read(&format!("{name}.key"))).await;
        for version in ["TLSv1.2", "TLSv1.3"] {
            let parameters = format!("channel_binding=require&ssl_max_protocol_version={version}");
            check(server, local, &parameters, &[]).await.unwrap();
        }
        check(server, local, "", &[("authority", &root)]).await.unwrap();
        fails(check(server, other, "", &[("authority", &root)]).await, "NotValidForName");
        // It has the same name as the real authority.
        fails(check(server, local, "", &[("authority", &foreign)]).await, "must trust");
    }
    let (certificate, key) = (read("leaf.crt"), read("leaf.key"));
    let settings = [("authority", &*root), ("certificate", &certificate), ("key", &key)];
    check(server, ("by_certificate", "localhost"), "", &settings).await.unwrap();
}
