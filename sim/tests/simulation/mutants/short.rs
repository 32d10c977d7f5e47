//! Scenarios of a few minutes, each with the one kind of fault that exposes some mutants.

use wattle_sim::mutant::Mutant;
use wattle_sim::{Options, Scenario, run};

const MESH: &str = r#"
[mesh.links]
latency = "5ms"
jitter = "10ms"
loss = "1%"
[[nodes]]
group = "east"
count = 3
labels = { site = "east" }
[[nodes]]
group = "west"
count = 2
labels = { site = "west" }
[expect]
bytes = "60kB/s"
"#;

/// The web front runs in the west and the prices in the east, so that calls travel.
const SHOP: &str = r#"
app = "shop"
component.web = { wasm = "web.wasm", replicas = 2, on = { site = "west" } }
component.pricing = { wasm = "pricing.wasm", replicas = 2, on = { site = "east" } }
component.ledger = { wasm = "ledger.wasm", on = { site = "east" } }
component.anywhere = { wasm = "anywhere.wasm" }
link = [{ from = "web", contract = "example:shop/pricing", to = "pricing" }]
subscribe = [{ component = "ledger", subjects = ["orders.>"] }]
timer = [{ component = "pricing", every = "20s", during_partition = "majority" }]
update = { deadline = "10s" }
"#;

/// Both sides take changes and place components.
const PARTITION: &str = r#"
run = "3min"
app = [{ manifest = "shop.toml" }]
edit = [{ every = "700ms", keys = 200 }]
fault = [{ at = "30s", for = "80s", cut = "west" }]
"#;

/// Calls and deliveries are under way when connections break.
const INTERRUPTIONS: &str = r#"
run = "220s"
app = [{ manifest = "shop.toml" }]
component."shop/pricing".takes = "900ms"
component."shop/ledger".takes = "400ms"
call = [
    { from = "shop/web", contract = "example:shop/pricing", function = "quote", every = "600ms", deadline = "3s" },
    { from = "shop/web", contract = "example:shop/pricing", function = "quote", every = "600ms", deadline = "15s" },
]
publish = [{ on = "west", subject = "orders.placed", every = "700ms" }]
fault = [
    { at = "30s", for = "10s", cut = "west" },
    { at = "60s", for = "10s", cut = "west" },
    { at = "90s", for = "10s", crash = "east", each = "20s" },
]
"#;

/// Few keys are edited at the same time, and all nodes that know of the deletes crash.
const CRASH: &str = r#"
run = "150s"
edit = [{ on = "east", every = "150ms", keys = 40, deletes = "40%" }, { every = "100ms", keys = 2, until = "45s" }]
fault = [
    { at = "45s", for = "30s", cut = "west" },
    { at = "60s", for = "15s", crash = "east" },
]
"#;

/// No partition, but the highest packet loss that the mesh must tolerate.
const LOSS: &str = r#"
run = "5min"
app = [{ manifest = "shop.toml" }]
fault = [{ at = "20s", for = "270s", degrade = "all", loss = "10%" }]
"#;

/// The second node by rank can't start the new web front.
const FAILING_UPDATE: &str = r#"
run = "4min"
app = [{ manifest = "shop.toml" }, { manifest = "next.toml", at = "40s", fails-on = "west/0" }]
"#;

/// Each site has a till and a store. The sites elect their homes at once, and the new till fails in the last wave.
pub(super) const SITES: &str = r#"
run = "4min"
app = [
    { manifest = "chain.toml" },
    { manifest = "chain.toml", at = "60s", fails-on = "east/1", change.component.till.wasm = "till-2.wasm" },
]
fault = [{ at = "8s", for = "20s", cut = "east/1" }]
"#;

const CHAIN: &str = r#"
app = "chain"
component.till = { wasm = "till.wasm", per = "site", replicas = "all", uses = ["stock"] }
provider.stock = { contract = "wasi:keyvalue", per = "site" }
"#;

pub(super) fn scenario(text: &str) -> Scenario {
    let read = |name: &str| {
        let web = if name == "next.toml" { "web-2.wasm" } else { "web.wasm" };
        let app = if name == "chain.toml" { CHAIN } else { SHOP };
        Ok((name.to_owned(), app.replace("web.wasm", web)))
    };
    Scenario::parse("short.toml", &format!("name = \"short\"{text}{MESH}"), &read).unwrap()
}

/// The short scenario in which `mutant` violates the invariant of `oracle`, if there is one.
pub(super) fn exposing(mutant: Mutant, oracle: &str) -> Option<Scenario> {
    use Mutant::*;
    Some(scenario(match mutant {
        NoReconciliation | NoRedial | NeedMajority | NeverStop => PARTITION,
        LoseMessages | HandleAgain | RepeatEverything | NoDeadline => INTERRUPTIONS,
        SkipSync | OlderWins | ForgetTombstones => CRASH,
        SilenceIsDeath | Chatter | RunAlone => LOSS,
        NeverGoBack if oracle == "one-version" => FAILING_UPDATE,
        NeverGoBack | ElectAlone => SITES,
        _ => return None,
    }))
}

#[test]
fn each_short_scenario_passes_without_a_mutant() {
    for text in [PARTITION, INTERRUPTIONS, CRASH, LOSS, FAILING_UPDATE, SITES] {
        let options = Options { seed: Some(1), ..Options::default() };
        let outcome = run(&scenario(text), &options, |_| {});
        assert!(outcome.is_good(), "{text}{:#?}", outcome.first_breach());
    }
}
