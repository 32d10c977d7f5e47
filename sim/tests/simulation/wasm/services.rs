//! Real services in virtual time.

use wattle_sim::RunResult;

use super::*;
use crate::verdicts::ends;

const PLC: &str = r#"
[[nodes]]
group = "spare"
labels = { at = "poller" }
[outside."plc.example"]
reply = [{ request-hex = "?? ?? 00 00 00 06 ?? 03 *", body-hex = "?? ?? 0000 0005 ?? 03 02 002a" }]
"#;

/// A run of the guest `poller` in this `mode`, on one of two nodes.
fn played(mode: &str, more: &str) -> RunOutcome {
    let app = format!(
        "service = true\nconfig = {{ mode = '{mode}', peer = 'plc.example' }}\nlimits = {{ time = '20ms' }}\n\
         [provider.plc]\ncontract = 'wasi:sockets'\nhosts = ['plc.example:502']\n\
         [[link]]\nfrom = 'poller'\ncontract = 'wasi:sockets'\nto = 'plc'\n"
    );
    let scenario = scenario(&["poller"], &app, &format!("{PLC}{more}"));
    let code = Some(Code::load(&scenario).unwrap());
    run(&scenario, &Options { code, ..Options::default() }, |_| {})
}

#[test]
fn a_service_polls_a_scripted_device_through_an_outage_and_the_run_is_deterministic() {
    let polls = |outcome: &RunOutcome| outcome.outside["plc.example"]["tcp 502"].answered;
    let calm = played("modbus", "");
    assert!(calm.has_passed(), "{:#?}", calm.verdict);
    assert!(
        (150..180).contains(&polls(&calm)),
        "one replica polls once a second: {}",
        polls(&calm)
    );

    let outage = "[[fault]]\nat = '40s'\nfor = '20s'\nrefuse = 'plc.example'\n";
    let outcome = played("modbus", outage);
    assert!(outcome.has_passed(), "{:#?}", outcome.verdict);
    // The outage, and at most the longest restart delay. A poll takes a little over a second.
    let missed = polls(&calm) - polls(&outcome);
    assert!((15..50).contains(&missed), "{missed}");
    let again = std::thread::spawn(|| played("modbus", outage)).join().unwrap();
    assert_eq!(outcome.trace, again.trace);
}

#[test]
fn a_service_that_exits_or_spins_fails_the_run() {
    for (mode, reason) in [("exit", "exited with status 0"), ("spin", "20ms without waiting")] {
        ends(&played(mode, ""), RunResult::Failed, &["component a/poller", reason]);
    }
}
