//! The example `retail`, as `docs/start/sites.md` walks through it: on nodes in network namespaces, and in the simulator.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use serde_json::Value;
use wattle_tests::clock::Clock;
use wattle_tests::command::{Answer, wattle};
use wattle_tests::network::{Network, Place, Shape};
use wattle_tests::project::copy_retail;
use wattle_tests::requirement::{networks, programs};
use wattle_tests::servers::Tinyproxy;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use crate::machine::Machine;

/// The headers of a request with the login `office:password`.
const LOGGED_IN: &str = "host: localhost\r\nauthorization: Basic b2ZmaWNlOnBhc3N3b3Jk";

/// The head office, with the project that is deployed from it.
pub(crate) struct Office {
    pub(crate) machine: Machine,
    folder: PathBuf,
}

impl Office {
    pub(crate) async fn start(folder: &Path, place: Place) -> Self {
        copy_retail(&folder.join("retail"));
        let mut machine = Machine::new(folder, "office", "office", place);
        machine.up(&["--name", "office", "--label", "cell=hq"]).await;

        let password = folder.join("password");
        fs::write(&password, "password").unwrap();
        machine
            .wattle(&[
                "secret",
                "put",
                "chain/office",
                "password",
                "--file",
                password.to_str().unwrap(),
            ])
            .await
            .ok();
        Self { machine, folder: folder.into() }
    }

    /// Invites a till into the shop `cell`, and starts it.
    async fn add_till(&self, name: &'static str, cell: &str, place: Place) -> Machine {
        self.join_till(Machine::new(&self.folder, name, "office", place), cell).await
    }

    /// Invites the machine `till` into the shop `cell`, and starts it.
    pub(crate) async fn join_till(&self, till: Machine, cell: &str) -> Machine {
        self.invite(till, &["--labels", &format!("cell={cell},role=till")], &[]).await
    }

    /// Starts a machine in the place of the dead till `old`.
    async fn replace_till(&self, name: &'static str, old: &str, place: Place) -> Machine {
        eventually(&format!("the office misses {old}"), PATIENCE, async || {
            let node = node_named(&self.machine, old).await;
            holds(node["standing"] == "unreachable", node)
        })
        .await;
        let data = self.machine.data();
        let invite = ["--replaces", old, "--data", data.to_str().unwrap()];
        let till = Machine::new(&self.folder, name, "office", place);
        self.invite(till, &invite, &["--replaces", old]).await
    }

    /// Runs `wattle invite` here, and `wattle up` on a new machine, each with its flags.
    pub(crate) async fn invite(&self, mut till: Machine, invite: &[&str], up: &[&str]) -> Machine {
        let office = self.machine.place.join_address();
        let invitation =
            self.machine.run(&[&["invite", "--join", &office], invite].concat()).await.ok();
        let token = invitation.split_whitespace().find(|word| word.starts_with("wattle-invite:"));
        till.up(&[up, &["--name", till.name, "--invite", token.unwrap()]].concat()).await;
        till
    }

    /// Deploys the project with this tax rate.
    pub(crate) async fn deploy(&self, tax_percent: &str) -> Answer {
        let (project, key) = (self.folder.join("retail"), "tax-percent = \"");
        let manifest = fs::read_to_string(project.join("app.toml")).unwrap();
        let (head, rest) = manifest.split_once(key).unwrap();
        let (_, tail) = rest.split_once('"').unwrap();
        fs::write(project.join("app.toml"), format!("{head}{key}{tax_percent}\"{tail}")).unwrap();
        self.machine.wattle(&["deploy", project.to_str().unwrap()]).await
    }

    /// Waits until the row of `site` in `wattle status` contains `part`.
    pub(crate) async fn shows(&self, site: &str, part: &str) {
        eventually(&format!("{site} is shown with `{part}`"), PATIENCE, async || {
            let status = self.machine.wattle(&["status", "chain"]).await.stdout;
            let mut rows = status.lines().filter(|row| row.trim_start().starts_with(site));
            holds(rows.any(|row| row.contains(part)), &status)
        })
        .await;
    }

    /// The first value of a query on the database of a shop.
    pub(crate) async fn query(&self, cell: &str, query: &str) -> String {
        self.sql(cell, query).await.ok().lines().nth(1).unwrap().into()
    }

    /// Waits until the database of a shop can be queried.
    async fn reaches(&self, cell: &str) {
        eventually(&format!("the office reaches {cell}"), PATIENCE, async || {
            let answer = self.sql(cell, "SELECT 1").await;
            holds(answer.code == Some(0) && !answer.stderr.contains("read-only copy"), answer)
        })
        .await;
    }

    async fn sql(&self, cell: &str, query: &str) -> Answer {
        self.machine.wattle(&["sql", "chain/shop", "--cell", cell, "--csv", query]).await
    }
}

/// Sends a request until it succeeds, and returns the body.
pub(crate) async fn succeeds(machine: &Machine, method: &str, path: &str) -> String {
    eventually(&format!("{} answers {path}", machine.name), PATIENCE, async || {
        let (status, body) = machine.request_with(method, path, LOGGED_IN).await;
        if status == 200 { Ok(body) } else { Err(format!("{status} {body}")) }
    })
    .await
}

/// Sells tea until it costs `cents`.
async fn sells_tea_for(till: &Machine, cents: u32) {
    eventually(&format!("tea costs {cents} at {}", till.name), PATIENCE, async || {
        let receipt = succeeds(till, "POST", "/sell/tea").await;
        holds(receipt.ends_with(&format!(" tea {cents}\n")), receipt)
    })
    .await;
}

/// Waits until `asked` lists the node `name`, and returns that entry.
async fn node_named(asked: &Machine, name: &str) -> Value {
    eventually(&format!("{} lists {name}", asked.name), PATIENCE, async || {
        let nodes: Value = asked.wattle(&["nodes", "--json"]).await.json();
        let node = nodes["nodes"].as_array().unwrap().iter().find(|node| node["name"] == name);
        node.cloned().ok_or_else(|| nodes.to_string())
    })
    .await
}

/// Waits until `till` knows `voters` reachable voters of its shop's database and a leader. Returns whether it leads.
pub(crate) async fn leads(till: &Machine, voters: usize) -> bool {
    let id = node_named(till, till.name).await["id"].clone();
    eventually(&format!("{} knows {voters} voters", till.name), PATIENCE, async || {
        let listed = till.wattle(&["store", "ls", "--cell", "south", "--json"]).await;
        let rows: Vec<Value> = serde_json::from_str(&listed.stdout).unwrap_or_default();
        let shop = rows.iter().find(|row| row["store"] == "chain/shop" && row["role"] == "leader");
        let members = shop.and_then(|row| row["replication"]["members"].as_array());
        let is_voting = |one: &&Value| one["voter"] == true && one["reachable"] == true;
        let count = members.map(|all| all.iter().filter(is_voting).count());
        holds(count == Some(voters), &listed).map(|()| shop.unwrap()["node"] == id)
    })
    .await
}

/// Sells a few teas, and adds the ids of their receipts to `sold`.
async fn sell(till: &Machine, sold: &mut Vec<String>) {
    for _ in 0..3 {
        let receipt = succeeds(till, "POST", "/sell/tea").await;
        sold.push(receipt.split(' ').next().unwrap().into());
    }
}

#[tokio::test]
async fn a_shop_outlives_its_leading_till_its_line_and_both_and_the_books_equal_its_receipts() {
    let test =
        "a_shop_outlives_its_leading_till_its_line_and_both_and_the_books_equal_its_receipts";
    if !networks(test) || !Clock::is_available(test) {
        return;
    }
    let folder = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
    let mut network = Network::new();
    network.lay_link();
    let office = Office::start(folder.path(), network.place()).await;
    let one = office.add_till("south-1", "south", network.place_behind_link()).await;
    let other = office.add_till("south-2", "south", network.place_behind_link()).await;
    office.deploy("19").await.ok();
    succeeds(&office.machine, "POST", "/office/price/tea/200").await;
    let mut sold = Vec::new();
    sell(&one, &mut sold).await;
    sell(&other, &mut sold).await;

    // The line is cut, so that sales are waiting when the leader dies. Then it returns.
    let (mut leader, second) = if leads(&one, 3).await { (one, other) } else { (other, one) };
    network.unplug_link();
    sell(&leader, &mut sold).await;
    sell(&second, &mut sold).await;
    leader.stop(Signal::KILL).await;
    network.plug_link();
    eventually("the office gets the waiting sales without a new one", PATIENCE, async || {
        let books = succeeds(&office.machine, "GET", "/office").await;
        let count = books.split(' ').nth(1).and_then(|count| count.parse::<usize>().ok());
        holds(count >= Some(sold.len()), books)
    })
    .await;
    sell(&second, &mut sold).await;

    let third = office.replace_till("south-3", leader.name, network.place_behind_link()).await;
    sell(&third, &mut sold).await;

    // Without the line and the leader, the last till has no majority until it takes over.
    let (mut leader, last) = if leads(&third, 3).await { (third, second) } else { (second, third) };
    network.unplug_link();
    sell(&leader, &mut sold).await;
    leader.stop(Signal::KILL).await;
    assert_ne!(last.request("POST", "localhost", "/sell/tea").await.0, 200);
    last.wattle(&["store", "take-over", "chain/shop", "--cell", "south", "--yes"]).await.ok();
    sell(&last, &mut sold).await;
    network.plug_link();

    // A request that has timed out may have sold too, so the receipts are counted in the shop.
    eventually("the books equal the receipts", PATIENCE, async || {
        let receipts = succeeds(&last, "GET", "/").await;
        let books = succeeds(&office.machine, "GET", "/office").await;
        holds(books == receipts, format!("{books} against {receipts}"))
    })
    .await;
    let query = ["sql", "chain/books", "--csv", "SELECT receipt FROM sales"];
    let booked = office.machine.wattle(&query).await.ok();
    for receipt in sold {
        assert_eq!(booked.matches(&receipt).count(), 1, "{receipt} in {booked}");
    }
}

#[tokio::test]
async fn a_shop_that_is_closed_while_it_is_cut_off_still_delivers_its_last_sales() {
    let test = "a_shop_that_is_closed_while_it_is_cut_off_still_delivers_its_last_sales";
    if !networks(test) || !Clock::is_available(test) {
        return;
    }
    let folder = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
    let mut network = Network::new();
    network.lay_link();
    let office = Office::start(folder.path(), network.place()).await;
    let till = office.add_till("south-1", "south", network.place_behind_link()).await;
    let spare = Machine::new(folder.path(), "south-2", "office", network.place_behind_link());
    let spare = office.invite(spare, &["--labels", "cell=south"], &[]).await;
    office.deploy("19").await.ok();
    succeeds(&office.machine, "POST", "/office/price/tea/200").await;
    let run = async |args: &[&str]| office.machine.wattle(args).await;
    eventually("the office has a copy", PATIENCE, async || {
        let listed = run(&["store", "ls", "chain", "--site", "south"]).await;
        holds(listed.stdout.lines().any(|row| row.ends_with("tiebreaker")), listed)
    })
    .await;
    eventually("the shop has the price", PATIENCE, async || {
        let fetched = run(&["store", "history", "chain/catalogue", "--verify"]).await;
        holds(fetched.code == Some(0), fetched)
    })
    .await;

    network.unplug_link();
    office.shows("south", "no contact").await;
    let close = ["site", "close", "south", "--yes", "--json"];
    assert_eq!(run(&close).await.json::<Value>()["state"], "closing");
    let status = run(&["status", "chain"]).await.ok();
    assert!(!status.contains("south"), "{status}");
    let remove = ["store", "rm", "chain/shop", "--site", "south", "--yes"];
    assert!(run(&remove).await.refused().contains("still closing"));
    let mut sold = Vec::new();
    sell(&till, &mut sold).await;

    // The revocation of one machine says nothing about the others, even in the words of a closing.
    run(&["access", "revoke", spare.name, "--reason", "its site was closed"]).await.ok();
    assert_eq!(run(&close).await.json::<Value>()["state"], "closing");

    network.plug_link();
    eventually("the closing is finished", PATIENCE, async || {
        let answer = run(&close).await;
        holds(answer.stdout.contains("\"closed\""), answer)
    })
    .await;
    assert_eq!(till.request("POST", "localhost", "/sell/tea").await.0, 404);
    eventually("the till warns that its writes go nowhere", PATIENCE, async || {
        let answer = till.wattle(&["sql", "chain/shop", "SELECT 1"]).await;
        holds(answer.stderr.contains("warning: this node was revoked"), answer)
    })
    .await;
    let booked = run(&["sql", "chain/books", "--csv", "SELECT receipt FROM sales"]).await.ok();
    assert!(sold.iter().all(|receipt| booked.contains(receipt)), "{sold:?} in {booked}");

    let copy = office.sql("south", "SELECT count(*) FROM receipts").await;
    assert!(copy.stderr.contains("read-only copy from south, taken"), "{copy:?}");
    assert_eq!(copy.ok().lines().nth(1), Some(sold.len().to_string().as_str()));
    assert!(office.sql("south", "DELETE FROM receipts").await.refused().contains("read-only"));

    let file = folder.path().join("south.backup").display().to_string();
    for read in [["sql", "chain/shop", "SELECT 1"], ["backup", "chain/shop", &file]] {
        let command = [&["store"][..], &read, &["--site", "south", "--json"]].concat();
        let outcome: Value = run(&command).await.json();
        assert_eq!(outcome["office_copy"]["cell"], "south", "{outcome}");
        assert!(outcome["office_copy"]["age_ms"].is_u64(), "{outcome}");
    }

    let spare = [&remove[..], &["--copies"]].concat();
    assert!(run(&spare).await.refused().contains("no spare copy"));
    run(&remove).await.ok();
    assert!(!run(&["store", "ls"]).await.ok().contains("south"));
}

#[tokio::test]
async fn a_shop_sells_while_it_is_cut_off_catches_up_and_every_sale_is_booked_once() {
    let test = "a_shop_sells_while_it_is_cut_off_catches_up_and_every_sale_is_booked_once";
    if !networks(test) || !Clock::is_available(test) {
        return;
    }
    let folder = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
    let mut network = Network::new();
    network.lay_link();
    let office = Office::start(folder.path(), network.place()).await;
    let north = office.add_till("north-1", "north", network.place()).await;
    let south = office.add_till("south-1", "south", network.place_behind_link()).await;
    let second = office.add_till("south-2", "south", network.place_behind_link()).await;
    office.deploy("19").await.ok();
    succeeds(&office.machine, "POST", "/office/price/tea/200").await;
    for till in [&north, &south, &second] {
        sells_tea_for(till, 238).await;
    }
    assert_eq!(north.request("GET", "localhost", "/office").await.0, 404);
    assert_eq!(office.machine.request("POST", "localhost", "/office/price/tea/1").await.0, 401);

    // A new shop needs no deployment, and gets the prices by itself.
    let east = office.add_till("east-1", "east", network.place()).await;
    sells_tea_for(&east, 238).await;

    // South misses an update with a migration, a new price, and a broken version.
    network.unplug_link();
    office.shows("south", "no contact").await;
    let project = folder.path().join("retail");
    let migration = "sql/002_by_day.sql";
    fs::copy(project.join("rehearsal").join(migration), project.join("till").join(migration))
        .unwrap();
    let updated = office.deploy("20").await;
    assert!(format!("{}{}", updated.stdout, updated.stderr).contains("south"), "{updated:#?}");
    updated.ok();
    succeeds(&office.machine, "POST", "/office/price/tea/300").await;
    let broken = office.deploy("twenty").await;
    assert!(broken.code == Some(1) && broken.stderr.contains("north"), "{broken:#?}");
    for (till, cents) in [(&north, 360), (&east, 360), (&south, 238), (&second, 238)] {
        sells_tea_for(till, cents).await;
    }

    network.plug_link();
    for till in [&south, &second] {
        sells_tea_for(till, 360).await;
    }
    office.reaches("south").await;
    let has_index = "SELECT count(*) FROM sqlite_schema WHERE name = 'by_day'";
    let mut receipts = String::new();
    for (cell, till) in [("east", &east), ("north", &north), ("south", &south)] {
        assert_eq!(office.query(cell, has_index).await, "1", "{cell}");
        receipts += &succeeds(till, "GET", "/").await;
    }
    eventually("the books equal the receipts", PATIENCE, async || {
        let books = succeeds(&office.machine, "GET", "/office").await;
        holds(books == receipts, format!("{books} against {receipts}"))
    })
    .await;
}

#[tokio::test]
async fn shops_behind_a_proxy_and_on_a_slow_lossy_line_join_sell_and_are_updated() {
    let test = "shops_behind_a_proxy_and_on_a_slow_lossy_line_join_sell_and_are_updated";
    if !networks(test) || !Clock::is_available(test) || !programs(test, &["tinyproxy"]) {
        return;
    }
    let folder = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
    let mut network = Network::new();
    let office = Office::start(folder.path(), network.place()).await;
    let (proxy_place, slow) = (network.place(), network.place());
    let proxy = Tinyproxy::start(folder.path(), &proxy_place).await;
    let mut north = Machine::new(folder.path(), "north-1", "office", network.place());
    north.place.line().only_to(proxy.address());
    north.proxy = Some(proxy.url());
    slow.line().shape(Shape::new(256, 200, 2));
    let (north, south) =
        tokio::join!(office.join_till(north, "north"), office.add_till("south-1", "south", slow));
    assert_eq!(node_named(&office.machine, north.name).await["transport"], "tcp");

    for (tax_percent, cents) in [("19", 238), ("20", 240)] {
        office.deploy(tax_percent).await.ok();
        succeeds(&office.machine, "POST", "/office/price/tea/200").await;
        tokio::join!(sells_tea_for(&north, cents), sells_tea_for(&south, cents));
    }
    eventually("the books equal the receipts", PATIENCE, async || {
        let receipts = succeeds(&north, "GET", "/").await + &succeeds(&south, "GET", "/").await;
        let books = succeeds(&office.machine, "GET", "/office").await;
        holds(books == receipts, format!("{books} against {receipts}"))
    })
    .await;
}

#[tokio::test]
async fn the_scenario_of_the_example_holds_with_its_real_components() {
    let folder = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
    let project = folder.path().join("retail");
    copy_retail(&project);
    let scenario = project.join("rehearsal/scenario.toml");
    let run: Value =
        wattle(["sim", "run", "--wasm", "--json", scenario.to_str().unwrap()]).await.json();
    for oracle in ["one-per-site", "no-failed-version", "messages-kept"] {
        let verdicts = run["verdicts"].as_array().unwrap();
        let verdict = verdicts.iter().find(|verdict| verdict["oracle"] == oracle).unwrap();
        assert!(verdict["checked"].as_u64() > Some(0), "{verdict}");
    }
    assert!(run["responses"]["200"].as_u64() > Some(50), "{}", run["responses"]);
}
