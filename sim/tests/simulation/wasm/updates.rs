//! New versions of real components, and those that can't be run here.

use super::*;

/// The path of the guests. Versions are identified by file path, so each version spells it differently.
fn guests(version: &str) -> String {
    let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target");
    target.join(version).join("guests").display().to_string()
}

/// A scenario that declares these manifests in turn.
fn declaring(manifests: &[String], more: &str) -> Scenario {
    let app = |number: usize| {
        format!("[[app]]\nmanifest = \"{number}\"\nat = \"{}s\"\n", 10 + 20 * number)
    };
    let apps: String = (0..manifests.len()).map(app).collect();
    let text = format!(
        "name = \"versions\"\nrun = \"3min\"\n[[nodes]]\ngroup = \"n\"\ncount = 3\n{apps}{more}"
    );
    let read =
        |name: &str| Ok((name.to_owned(), manifests[name.parse::<usize>().unwrap()].clone()));
    Scenario::parse("s.toml", &text, &read).unwrap_or_else(|error| panic!("{error}"))
}

/// Updates a guest on all nodes with these component and update settings. Returns the failure, if any, and the
/// number of executed calls.
fn updated(guest: &str, component: &str, update: &str) -> (Option<String>, u64) {
    let manifest = |version: &str, component: &str, update: &str| {
        format!(
            "app = \"a\"\n[component.web]\nwasm = \"{}/{guest}.wasm\"\nreplicas = 3\n{component}\n\
             [[http]]\ncomponent = \"web\"\n[update]\n{update}\n",
            guests(version)
        )
    };
    let scenario = declaring(&[manifest("", "", ""), manifest(".", component, update)], "");
    let code = Some(Code::load(&scenario).unwrap_or_else(|error| panic!("{error}")));
    let outcome = run(&scenario, &Options { code, ..Options::default() }, |_| {});
    assert!(outcome.is_good(), "{:?}", outcome.first_breach());
    (outcome.failed_updates.get("a").cloned(), outcome.counts.executed)
}

#[test]
fn a_new_version_that_fails_its_probe_or_does_not_start_is_rolled_back() {
    assert_eq!(updated("streamer", "", "probe = \"/status/200\""), (None, 3));

    let (why, _) = updated("streamer", "", "probe = \"/status/503\"");
    let why = why.unwrap();
    let answered = "the request for /status/503 was answered with 503 Service Unavailable";
    assert!(why.starts_with("web on n/") && why.ends_with(answered), "{why}");

    let (why, _) = updated("counter", "limits = { memory = \"64KiB\" }", "");
    let why = why.unwrap();
    assert!(why.contains("a/web failed in its initialization") && why.contains("memory"), "{why}");
}

#[test]
fn the_first_version_runs_only_if_it_can_be_instantiated_which_counts_as_no_call() {
    let runs = |limits: &str| {
        let manifest =
            format!("app = 'a'\n[component.web]\nwasm = '{}/counter.wasm'\n{limits}", guests(""));
        let scenario = declaring(&[manifest], "");
        let code = Some(Code::load(&scenario).unwrap_or_else(|error| panic!("{error}")));
        let outcome = run(&scenario, &Options { code, ..Options::default() }, |_| {});
        assert_eq!(outcome.counts.executed, 0);
        outcome.placements.last_key_value().unwrap().1.iter().any(|runs| !runs.is_empty())
    };
    assert!(runs(""));
    assert!(!runs("limits = { memory = '64KiB' }"));
}

#[test]
fn a_component_that_cannot_run_is_stubbed_and_so_are_its_callers() {
    let folder = guests("");
    let manifest = format!(
        "app = \"a\"\n[component.pricing]\nwasm = \"/nowhere/pricing.wasm\"\n[component.basket]\n\
         wasm = \"{folder}/basket.wasm\"\n[component.echo]\nwasm = \"{folder}/echo.wasm\"\n{SHOP}"
    );
    let manifests = [manifest];
    let scenario = declaring(&manifests, "");
    assert!(Code::load(&scenario).is_err());
    let (code, impossible) = Code::load_possible(&scenario, |_| None).unwrap();
    let told: Vec<String> = impossible.iter().map(|(id, why)| format!("{id}: {why}")).collect();
    assert_eq!(told, ["a/basket: it calls `pricing`", "a/pricing: its file is not here"]);
    assert_eq!(format!("{code:?}"), "{\"a/echo\"}");

    // A scenario that marks those as stubs runs the others.
    let made_up = impossible.keys().map(|id| format!("[component.\"{id}\"]\nmade-up = true\n"));
    let scenario = declaring(&manifests, &made_up.collect::<String>());
    assert_eq!(format!("{:?}", Code::load(&scenario).unwrap()), "{\"a/echo\"}");
}
