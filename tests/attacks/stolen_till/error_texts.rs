//! The errors at the office, which may quote any shop's data.

use wattle_contracts::wire;
use wattle_tests::manifest::ManifestText;
use wattle_tests::requirement::left_out;
use wattle_tests::servers::Postgres;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::Chain;

const AT_OFFICE: &str = "on = { cell = \"hq\" }";

/// The words of both components when their link does not grant a bucket.
const OWN_WORDS: &str = "access denied";

fn counter(bucket: &str) -> ManifestText {
    ManifestText::of_example("counter")
        .with("bucket = \"visits\"", &format!("bucket = \"{bucket}\""))
        .with("replicas = 1", AT_OFFICE)
        .with("[provider.counts]", &format!("[provider.counts]\n{AT_OFFICE}"))
        .with("to = \"counts\"", "to = \"counts\"\nbuckets = [\"visits\"]")
        .and("\n[update]\nprobe = \"/peek\"\n")
}

fn failing_timer() -> ManifestText {
    ManifestText::of_example("timers")
        .with("replicas = 2", AT_OFFICE)
        .with("[provider.pages]", &format!("[provider.pages]\n{AT_OFFICE}"))
        .with("to = \"pages\"", "to = \"pages\"\nbuckets = [\"other\"]")
        .with("every = \"1min\"", "every = \"2s\"")
}

/// Waits until a record at the thief has `text`, and checks that none has `secret`.
async fn gets_only(chain: &Chain, text: &str, secret: &str) {
    eventually(&format!("the thief reads `{text}`"), PATIENCE, async || {
        let records = chain.liar.mesh.records();
        let bytes: Vec<u8> = records.iter().flat_map(|it| wire::encode(it).unwrap()).collect();
        let held = String::from_utf8_lossy(&bytes);

        assert!(!held.contains(secret), "the thief reads `{secret}`");
        holds(held.contains(text), "no record has it")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_errors_of_the_offices_apps_stay_at_the_office() {
    let chain = &Chain::start().await;
    let Chain { mesh, office, .. } = chain;
    let apply = async |manifest: ManifestText| {
        let file = manifest.write(mesh, "app.toml").await;
        chain.as_admin(office, &["apply", file.to_str().unwrap()]).await
    };

    apply(counter("visits")).await.ok();
    let why = apply(counter("other")).await.refused();
    assert!(why.contains("/peek has failed; see: wattle logs counter"), "{why}");
    gets_only(chain, "see: wattle logs counter", OWN_WORDS).await;
    let log = chain.as_admin(office, &["logs", "counter", "--here"]).await.ok();
    assert!(log.lines().any(|it| it.contains("503") && it.contains(OWN_WORDS)), "{log}");

    apply(failing_timer()).await.ok();
    eventually("the timer has failed", PATIENCE, async || {
        // The report gets this reason after the last attempt, over a minute later.
        let log = office.process().log();
        let mut failures = log.lines().filter(|it| it.contains("a timer has failed; trying again"));
        holds(
            failures.any(|it| it.contains("see: wattle logs timers") && !it.contains(OWN_WORDS)),
            &log,
        )
    })
    .await;
    let log = chain.as_admin(office, &["logs", "timers", "--here"]).await.ok();
    assert!(log.contains(OWN_WORDS), "{log}");

    // This failure is in the office's summary.
    let schema = mesh.folder().join("schema");
    std::fs::create_dir(&schema).unwrap();
    mesh.write("schema/0001_first.sql", "DELETE FROM ledger;");
    mesh.publisher().sign_beside(&schema).await;

    let store = "[provider.books]\ncontract = 'wattle:sql'\nmigrations = 'schema'";
    let why =
        apply(ManifestText::new(format!("app = 'books'\n{store}\n{AT_OFFICE}"))).await.refused();
    assert!(why.contains("no such table"), "{why}");
    gets_only(chain, "migration failed: run `wattle status`", "no such table").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_that_postgres_quotes_in_a_migration_stays_at_the_office() {
    let chain = &Chain::start().await;
    let Chain { mesh, office, .. } = chain;
    let Some(postgres) = Postgres::start(mesh.folder()).await else {
        let test = "a_value_that_postgres_quotes_in_a_migration_stays_at_the_office";
        return left_out(test, "this machine has no PostgreSQL server");
    };
    let apply = async |more: &str| {
        let server = format!("backend = 'postgres'\nsettings = {{ url = '{}' }}", postgres.url());
        let store = format!("[provider.books]\ncontract = 'wattle:sql'\n{server}\n{AT_OFFICE}");
        let file = mesh.write("app.toml", format!("app = 'books'\n{store}\n{more}"));
        chain.as_admin(office, &["apply", file.to_str().unwrap()]).await
    };

    apply("").await.ok();
    let password = mesh.write("password", "secret\n");
    let put = ["secret", "put", "books/books", "password", "--file", password.to_str().unwrap()];
    chain.as_admin(office, &put).await.ok();

    let schema = mesh.folder().join("schema");
    std::fs::create_dir(&schema).unwrap();
    mesh.write("schema/0001_first.sql", "SELECT ('card-' || 4711)::integer;");
    mesh.publisher().sign_beside(&schema).await;

    let why = apply("migrations = 'schema'").await.refused();
    assert!(why.contains("see: wattle logs books") && !why.contains("card-4711"), "{why}");
    gets_only(chain, "migration failed", "card-4711").await;
    let log = chain.as_admin(office, &["logs", "books", "--here"]).await.ok();
    assert!(log.contains("card-4711"), "{log}");
}
