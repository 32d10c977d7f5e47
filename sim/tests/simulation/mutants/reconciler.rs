//! A fault in reconciliation, in a small scenario that passes without it.

use wattle_sim::mutant::Mutant;
use wattle_sim::{Options, Scenario, run};

/// Two of three nodes can't start the app. `place` is shorter than the timeout of a replica that reports nothing.
const SCENARIO: &str = r#"
name = "Replicas that fail to start"
run = "2min"

[[nodes]]
group = "broken"
count = 2

[[nodes]]
group = "good"
count = 1

[[app]]
manifest = "shop.toml"
at = "15s"
fails-on = "broken"

[expect]
place = "20s"
"#;

/// Enough components that some are placed on a broken node.
fn manifest() -> String {
    let component = |name| format!("[component.{name}]\nwasm = \"{name}.wasm\"\n");
    format!("app = \"shop\"\n{}", ["web", "basket", "pricing", "stock"].map(component).concat())
}

#[test]
fn another_node_takes_over_a_replica_that_fails_to_start_unless_the_failure_is_hidden() {
    let read = |name: &str| Ok((name.to_owned(), manifest()));
    let scenario = Scenario::parse("failing.toml", SCENARIO, &read).unwrap();
    let placement = |broken| {
        let outcome = run(&scenario, &Options { broken, ..Options::default() }, |_| {});
        assert_eq!(outcome.is_good(), broken.is_none(), "{:#?}", outcome.verdicts);
        outcome.verdicts.into_iter().find(|verdict| verdict.oracle == "placement").unwrap()
    };
    assert!(placement(None).checked > 0);
    let breaches = placement(Some(Mutant::HideFailedStarts)).breaches;
    assert!(breaches[0].text.contains("runs on 0 of 1 nodes"), "{breaches:#?}");
}
