//! The verdict on a run with stubs.

use wattle_sim::explore::{ExplorationPlan, failing_without_faults};
use wattle_sim::{Options, RunOutcome, RunResult, Scenario, run};

const MESH: &str = r#"
name = "plants"
run = "150s"
mesh.gossip = "stand-in"
nodes = [
    { group = "hq", labels = { cell = "hq" } },
    { group = "north", labels = { cell = "north", role = "plant" } },
    { group = "south", labels = { cell = "south", role = "plant" } },
]
[[app]]
manifest = "app.toml"
on = "hq"
"#;

const APP: &str = r#"
app = "factory"
[component.analysis]
wasm = "analysis.wasm"
on = { role = "plant" }
per = "cell"
[component.office]
wasm = "office.wasm"
on = { cell = "hq" }
[[subscribe]]
component = "analysis"
subjects = ["sensors.>"]
[[http]]
component = "analysis"
[[timer]]
component = "office"
name = "report"
every = "20s"
"#;

fn scenario(more: &str) -> Scenario {
    Scenario::parse("s.toml", &format!("{MESH}{more}"), &|name| Ok((name.into(), APP.into())))
        .unwrap_or_else(|error| panic!("{error}"))
}

fn outcome(more: &str) -> RunOutcome {
    run(&scenario(more), &Options::default(), |_| {})
}

/// Asserts the result of a run, and that one of its reasons has all of `parts`.
#[track_caller]
pub(crate) fn ends(outcome: &RunOutcome, result: RunResult, parts: &[&str]) {
    let verdict = &outcome.verdict;
    let has_parts = |reason: String| parts.iter().all(|part| reason.contains(part));
    assert_eq!(verdict.result, result, "{verdict:#?}");
    assert!(verdict.reasons.iter().map(ToString::to_string).any(has_parts), "{verdict:#?}");
}

fn publish(on: &str, subject: &str) -> String {
    format!("[[publish]]\non = '{on}'\nsubject = '{subject}'\nevery = '5s'\n")
}

#[test]
fn a_message_from_a_site_reaches_its_subscriber_and_one_from_the_office_those_of_all_sites() {
    for (on, sites) in [("north", 1), ("hq", 2)] {
        let outcome = outcome(&publish(on, "sensors.oven"));
        assert!(outcome.has_passed(), "{:#?}", outcome.verdict);
        assert!(outcome.counts.published > 10, "{:?}", outcome.counts);
        assert_eq!(outcome.counts.handled, sites * outcome.counts.published);
    }
}

#[test]
fn a_step_without_an_effect_fails_the_run_by_its_name() {
    let call =
        "[[call]]\nfrom = 'factory/office'\ncontract = 'a:b/c'\nfunction = 'f'\nevery = '5s'\n";
    for (step, name, why) in [
        (publish("north", "sensor.oven"), "publish sensor.oven at north", "nothing subscribes"),
        (publish("north", "sensors.a") + "start = '2min'\n", "publish sensors.a", "never made"),
        (call.into(), "call factory/office f at hq", "attempts failed"),
        (format!("{call}on = 'north'\n"), "call factory/office f", "runs on none of its nodes"),
        ("[[request]]\nat = '5s'\n".into(), "request GET / at 5s", "only attempt failed"),
        (
            "[[app]]\nmanifest = 'app.toml'\nat = '1h'\n".into(),
            "apply factory at 3600s",
            "never made",
        ),
        ("[[fault]]\nat = '1h'\ncut = 'north'\n".into(), "fault cut north", "never began"),
        (
            "[[edit]]\non = 'south'\nevery = '5s'\n[[fault]]\nat = '15s'\nfull-disk = 'south'\n"
                .into(),
            "edit at south",
            "attempts failed",
        ),
    ] {
        ends(&outcome(&step), RunResult::Failed, &[&format!("failed: {name}: "), why]);
    }
}

#[test]
fn a_route_that_never_succeeds_at_one_site_fails_the_run() {
    let more = "fails-on = 'south'\n[[request]]\nevery = '1s'\n[expect]\noff = ['placement']\n";
    let outcome = outcome(more);
    ends(&outcome, RunResult::Failed, &["failed: request GET / at south: all "]);
    // The office has no instance, so its failures don't count.
    ends(&outcome, RunResult::Failed, &["expected: app factory at south"]);
    assert_eq!(outcome.verdict.reasons.len(), 2, "{:#?}", outcome.verdict);
}

#[test]
fn messages_that_never_arrive_fail_the_run() {
    let cut = "[[fault]]\nat = '18s'\ncut = 'south'\n";
    let outcome = outcome(&(publish("hq", "sensors.oven") + cut));
    ends(&outcome, RunResult::Failed, &["subscription factory/factory at south", "no message"]);
}

#[test]
fn a_handler_that_always_fails_fails_the_run_unless_that_is_expected() {
    for (component, name) in
        [("office", "timer factory/report"), ("analysis", "subscription factory/factory at north")]
    {
        let load = publish("north", "sensors.oven");
        let broken = format!("{load}[component.'factory/{component}']\nfails = '100%'\n");
        ends(&outcome(&broken), RunResult::Failed, &[&format!("failed: {name}: ")]);

        let expect = format!("[expect]\nfailures = ['{name}']\n");
        ends(&outcome(&(broken + &expect)), RunResult::Passed, &[&format!("expected: {name}: ")]);
        ends(
            &outcome(&(load + &expect)),
            RunResult::Failed,
            &[name, "nothing of that name has failed"],
        );
    }
}

#[test]
fn an_app_that_does_not_serve_at_the_end_fails_the_run() {
    let outcome = outcome("change.component.office.on.cell = 'nowhere'\nfails-on = 'south'\n");
    ends(
        &outcome,
        RunResult::Failed,
        &["failed: app factory", "factory/office waits for a machine"],
    );
}

#[test]
fn a_site_that_is_cut_off_until_the_end_is_judged_by_its_own_view() {
    let outcome = outcome("[[fault]]\nat = '40s'\ncut = 'north'\n");
    assert!(outcome.has_passed(), "{:#?}", outcome.verdict);
}

#[test]
fn a_scenario_whose_work_fails_is_not_worth_exploring() {
    let plan = ExplorationPlan { first: 1, seeds: 1, jobs: 1, code: None, broken: None };
    let failing = |subject| failing_without_faults(&scenario(&publish("north", subject)), &plan);
    assert!(failing("sensors.oven").is_none());
    ends(&failing("sensor.oven").unwrap().outcome, RunResult::Failed, &["publish sensor.oven"]);
}

#[test]
fn the_factory_of_the_reference_passes() {
    let page = include_str!("../../../docs/reference/scenario-scripts.md");
    let block = |kind: &str| page.split(kind).nth(1).unwrap().split("```").next().unwrap();
    let read = |name: &str| Ok((name.into(), block("```toml\n").into()));
    let scenario = Scenario::parse("factory.toml", block("```toml scenario\n"), &read).unwrap();
    let outcome = run(&scenario, &Options::default(), |_| {});
    assert!(outcome.has_passed() && outcome.counts.handled > 10, "{:#?}", outcome.verdict);
}
