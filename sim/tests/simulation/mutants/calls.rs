//! Faults in the authorization, the retries and the draining of calls, each in a small scenario that passes without it.

use wattle_sim::mutant::Mutant;
use wattle_sim::run::Counts;
use wattle_sim::{Fidelity, Options, RunOutcome, Scenario, run};

/// The mutants that these tests catch.
pub(super) const MUTANTS: [Mutant; 6] = [
    Mutant::IgnoreGrants,
    Mutant::IgnoreEgressGrants,
    Mutant::NeverRetry,
    Mutant::RetryProcessed,
    Mutant::CutCalls,
    Mutant::KeepDrained,
];

/// A web front on the node `front`, which calls `quote` of the prices on the nodes `back`.
struct Shop {
    backs: u32,
    /// The function that the link grants.
    granted: &'static str,
    /// Whether the web front runs on the node of the prices instead.
    is_local: bool,
    /// Whether requests come to the gateway of `front` instead.
    by_gateway: bool,
    /// The duration of a call.
    takes: &'static str,
    /// Further tables of the scenario.
    tables: String,
    fidelity: Fidelity,
    seed: u64,
}

impl Default for Shop {
    fn default() -> Self {
        Self {
            backs: 1,
            granted: "quote",
            is_local: false,
            by_gateway: false,
            takes: "5ms",
            tables: String::new(),
            fidelity: Fidelity::Pipes,
            seed: 1,
        }
    }
}

impl Shop {
    fn run(&self, broken: Option<Mutant>) -> RunOutcome {
        let Self { backs, granted, takes, tables, .. } = self;
        let web = if self.is_local { "back" } else { "front" };
        let app = format!(
            r#"
            app = "shop"
            component.web = {{ wasm = "web.wasm", on = {{ role = "{web}" }} }}
            component.pricing = {{ wasm = "pricing.wasm", on = {{ role = "back" }}, replicas = {backs} }}
            http = [{{ path = "/", component = "pricing" }}]

            [[link]]
            from = "web"
            contract = "example:shop/pricing"
            to = "pricing"
            functions = ["{granted}"]
            "#
        );
        let load = if self.by_gateway {
            "[[request]]\npath = \"/\"\non = \"front\""
        } else {
            "[[call]]\nfrom = \"shop/web\"\ncontract = \"example:shop/pricing\"\nfunction = \"quote\""
        };
        let text = format!(
            r#"
            name = "calls"
            run = "5min"
            nodes = [
                {{ group = "front", labels = {{ role = "front" }} }},
                {{ group = "back", count = {backs}, labels = {{ role = "back" }} }},
            ]
            app = [{{ manifest = "shop.toml" }}]
            component."shop/pricing".takes = "{takes}"

            {load}
            every = "500ms"
            deadline = "10s"
            start = "30s"

            {tables}
            "#
        );
        let read = |name: &str| Ok((name.to_owned(), app.clone()));
        let scenario = Scenario::parse("calls.toml", &text, &read).unwrap();
        let (seed, fidelity) = (Some(self.seed), self.fidelity);
        run(&scenario, &Options { seed, broken, fidelity, ..Options::default() }, |_| {})
    }

    /// Asserts that every call is answered, and that some are not with `mutant`.
    fn loses_calls_only_with(&self, mutant: Mutant) {
        let whole = self.run(None);
        assert!(whole.is_good(), "{:#?}", whole.first_breach());
        let Counts { calls, answered, .. } = whole.counts;
        assert!(calls > 0 && answered == calls, "{answered} of {calls}");
        let Counts { calls, answered, .. } = self.run(Some(mutant)).counts;
        println!("{answered} of {calls} calls are answered with {mutant:?}");
        assert!(answered < calls);
    }
}

/// Gracefully restarts the nodes `back` one after the other, at this second.
fn restart(second: u32) -> String {
    format!("[[fault]]\nat = \"{second}s\"\nfor = \"4s\"\nleave = \"back\"\neach = \"20s\"\n")
}

#[test]
fn a_call_that_its_link_does_not_grant_is_refused_at_both_ends() {
    let is_answered = |granted, is_local, broken| {
        let counts = Shop { granted, is_local, ..Shop::default() }.run(broken).counts;
        assert!(counts.calls > 0);
        counts.answered > 0
    };
    for is_local in [false, true] {
        assert!(is_answered("quote", is_local, None));
        assert!(!is_answered("price", is_local, None));
        assert!(is_answered("price", is_local, Some(Mutant::IgnoreGrants)));
        // Only the caller's end checks a local call. Any other is still refused where it arrives.
        assert_eq!(is_answered("price", is_local, Some(Mutant::IgnoreEgressGrants)), is_local);
    }
}

#[test]
fn calls_and_requests_wait_for_a_restart_unless_they_are_never_retried() {
    for by_gateway in [false, true] {
        let shop = Shop { by_gateway, tables: restart(60), ..Shop::default() };
        shop.loses_calls_only_with(Mutant::NeverRetry);
    }
}

#[test]
fn a_retry_of_a_call_that_may_have_run_is_seen() {
    let tables = "[[fault]]\nat = \"60s\"\nfor = \"20s\"\ncrash = \"back\"\neach = \"40s\"".into();
    let shop = Shop { backs: 2, takes: "2s", tables, ..Shop::default() };
    assert!(shop.run(None).is_good());
    let broken = shop.run(Some(Mutant::RetryProcessed));
    assert_eq!(
        broken.first_breach().map(|breach| breach.oracle.to_string()),
        Some("calls-once".into())
    );
}

#[test]
fn a_node_that_leaves_finishes_its_calls_unless_it_cuts_them_off() {
    let shop = Shop { backs: 2, takes: "3s", tables: restart(60), ..Shop::default() };
    shop.loses_calls_only_with(Mutant::CutCalls);
}

/// A node that restarts dials its peer twice: at the address that it was given, and as a node that it remembers. If datagrams
/// are reordered, the two nodes may see different connections as the newer one, and each drains the other's choice. The last
/// one once stayed, and all calls on it were refused until the next restart. About one seed in a hundred shows that.
#[test]
fn a_drained_connection_that_stays_in_use_after_a_restart_is_seen() {
    let restarts: String = (40..220).step_by(30).map(restart).collect();
    let links = "[mesh.links]\nlatency = \"5ms\"\njitter = \"10ms\"\nreorder = \"100%\"";
    let (tables, fidelity) = (format!("{links}\n{restarts}"), Fidelity::Quic);
    let mut shops =
        (1..=1000).map(|seed| Shop { tables: tables.clone(), fidelity, seed, ..Shop::default() });
    let found = shops.find(|shop| {
        let counts = shop.run(Some(Mutant::KeepDrained)).counts;
        counts.answered < counts.calls
    });
    found.expect("no seed detects the mutant").loses_calls_only_with(Mutant::KeepDrained);
}
