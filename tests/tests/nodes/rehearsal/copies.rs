//! Read-only copies in the simulator: the catalogue of the example `retail`.

use std::fs;

use serde_json::Value;
use wattle_tests::command::wattle;
use wattle_tests::project::copy_retail;

/// The office's component runs on the tills too, where it tries to write.
const CHAIN: &str = r#"
name = "copies"
mesh.gossip = "stand-in"
nodes = [
    { group = "hq", labels = { cell = "hq" } },
    { group = "north", count = 2, labels = { cell = "north", role = "till" } },
]

[[app]]
manifest = "app.toml"
on = "hq"
change.component.office = { per = "cell", on.cell = ["hq", "north"], secrets.password.from_node = "password" }
change.provider.books.writers.cell = ["hq", "north"]
change.http = [{ component = "till" }, { component = "office", path = "/office" }]
"#;

/// The login `office:password`.
const LOGIN: &str = "headers.authorization = 'Basic b2ZmaWNlOnBhc3N3b3Jk'";

/// Runs [`CHAIN`] between these parts of a scenario.
async fn simulate(head: &str, tail: &str, flags: &[&str]) -> Value {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("retail");
    copy_retail(&project);

    let later = project.join("later/catalogue");
    fs::create_dir_all(&later).unwrap();
    fs::copy(project.join("catalogue/sql/catalogue/001_prices.sql"), later.join("001_prices.sql"))
        .unwrap();
    fs::write(later.join("002_milk.sql"), "INSERT INTO prices VALUES ('milk', 90)").unwrap();

    let file = project.join("scenario.toml");
    fs::write(&file, [head, CHAIN, tail].concat()).unwrap();
    wattle([&["sim", "run", "--json", file.to_str().unwrap()], flags].concat()).await.json()
}

/// Checks the status of each request, which has its second, its node and its path.
async fn responds(head: &str, tail: &str, requests: &[(u32, &str, &str, u16)]) {
    let tables = requests.iter().map(|(at, on, path, _)| {
        format!(
            "\n[[request]]\nat = '{at}s'\non = '{on}'\nmethod = 'POST'\npath = '{path}'\n{LOGIN}"
        )
    });
    let refused = requests.iter().filter(|(.., status)| *status != 200);
    let refused: Vec<_> =
        refused.map(|(at, _, path, _)| format!("request POST {path} at {at}s")).collect();
    let head = format!("{head}\nexpect.failures = {refused:?}");
    let run = simulate(&head, &(tail.to_owned() + &tables.collect::<String>()), &["--wasm"]).await;
    let responses = &run["single_responses"];
    for (index, request) in requests.iter().enumerate() {
        assert_eq!(responses[index.to_string()]["status"], request.3, "{request:?}: {responses}");
    }
}

#[tokio::test]
async fn a_copy_refuses_writes_freezes_without_a_source_and_catches_up_from_a_neighbour() {
    let faults = r#"
run = "5min"
fault = [
    { at = "50s", for = "25s", crash = "north/1" },
    { at = "70s", for = "70s", cut = "north" },
    { at = "100s", for = "2s", crash = "north" },
]"#;
    let (_, app) = CHAIN.split_once("[[app]]").unwrap();
    let update = format!("[[app]]{app}at = '175s'\nchange.provider.catalogue.migrations = 'later'");
    let requests = [
        (40, "north/0", "/office/price/tea/1", 503),
        (45, "north/1", "/sell/tea", 404),
        (60, "hq", "/office/price/tea/200", 200),
        (80, "hq", "/office/price/jam/100", 200),
        (95, "north/1", "/sell/tea", 200),
        (130, "north/0", "/sell/tea", 200),
        (135, "north/0", "/sell/jam", 404),
        (170, "north/0", "/sell/jam", 200),
        (171, "north/1", "/sell/jam", 200),
        (200, "north/1", "/sell/milk", 200),
    ];
    responds(faults, &update, &requests).await;
}

#[tokio::test]
async fn the_copies_of_an_offline_site_change_only_with_a_courier() {
    // The site takes bundles at about 35 s, 95 s and 155 s.
    let courier =
        "run = '7min'\ncourier = [{ site = 'north', via = 'hq', every = '1min', travel = '10s' }]";
    let requests = [
        (85, "hq", "/office/price/tea/200", 200),
        (135, "north/0", "/sell/tea", 404),
        (165, "north/0", "/sell/tea", 200),
    ];
    // The office's component at the offline site could never reach its inbox.
    responds(courier, "change.subscribe = []", &requests).await;
}

#[tokio::test]
async fn a_stub_reads_its_copy_in_a_partition_and_can_not_write() {
    let only_catalogue = "change.component.till.uses = ['sales']";
    for (function, is_answered) in [("query", true), ("execute", false)] {
        let failures = if is_answered { "" } else { "'call chain/till execute'" };
        let head = format!(
            "run = '3min'\nexpect.failures = [{failures}]\nfault = [{{ at = '40s', for = '60s', cut = 'north' }}]\n\
             call = [{{ from = 'chain/till', contract = 'wattle:sql', function = '{function}', every = '2s', start = '35s' }}]"
        );
        let counts = &simulate(&head, only_catalogue, &[]).await["counts"];
        let calls = counts["calls"].as_u64().unwrap();
        assert!(
            calls > 20 && counts["answered"] == if is_answered { calls } else { 0 },
            "{counts}"
        );
    }
}

#[tokio::test]
async fn each_commit_of_a_replicated_store_wakes_its_outbox() {
    // At the till that does not lead, the message travels with the commit.
    let requests = format!(
        "\n[[request]]\nat = '40s'\non = 'hq'\nmethod = 'POST'\npath = '/office/price/tea/200'\n{LOGIN}\n\
         [[request]]\nstart = '60s'\nevery = '4s'\non = 'north/0'\nmethod = 'POST'\npath = '/sell/tea'\n\
         [[request]]\nstart = '62s'\nevery = '4s'\non = 'north/1'\nmethod = 'POST'\npath = '/sell/tea'"
    );
    let run = simulate("run = '150s'", &requests, &["--wasm"]).await;

    let sales = run["responses"]["200"].as_u64().unwrap() - 1;
    let samples = run["samples"].as_array().unwrap();
    let published = samples.iter().map(|sample| sample["published"].as_u64().unwrap());
    let largest_burst =
        published.clone().zip(published.skip(1)).map(|(one, next)| next.saturating_sub(one)).max();
    assert!(sales > 10 && run["counts"]["handled"] == sales, "{sales} sales: {}", run["counts"]);
    assert!(largest_burst <= Some(2), "{largest_burst:?}");
}
