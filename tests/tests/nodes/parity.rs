//! Seeded schedules of partitions, kills and restarts have the same outcome on real processes and in the simulator, which both
//! read one scenario file. `cargo xtask parity` runs more of them than this test does by default.

mod observed;
mod outside;
mod real;
mod schedule;
mod steps;

use std::path::{Path, PathBuf};

use wattle_sim::mutant::Mutant;
use wattle_sim::wasm::Code;
use wattle_sim::{Options, Scenario};
use wattle_tests::requirement::networks;
use wattle_tests::seeds;

use self::observed::Observed;
use self::schedule::Schedule;

/// Faults in the simulator that each schedule must expose. A schedule that does not is too weak to be worth comparing.
const MUTANTS: [Mutant; 3] = [Mutant::NeverRetry, Mutant::CutCalls, Mutant::NeverStop];

/// The scenario of a seed, read from its file.
struct Case {
    file: PathBuf,
    scenario: Scenario,
    code: Code,
}

impl Case {
    /// Writes the files of `seed` below `target/tmp/FOLDER`, where they stay for `wattle sim run`.
    fn new(folder: &str, seed: u64) -> Self {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(folder).join(seed.to_string());
        let file = Schedule::draw(seed).write(&folder);
        let scenario = Scenario::load(&file).unwrap_or_else(|error| panic!("{error}"));
        let code = Code::load(&scenario).unwrap_or_else(|error| panic!("{error}"));
        Self { file, scenario, code }
    }

    fn simulate(&self, broken: Option<Mutant>) -> Observed {
        let options = Options { code: Some(self.code.clone()), broken, ..Options::default() };
        let outcome = wattle_sim::run(&self.scenario, &options, |_| {});
        assert!(broken.is_some() || outcome.is_good(), "{:?}", outcome.first_breach());
        Observed::simulated(&self.scenario, &outcome)
    }
}

fn compare(seed: u64) {
    let case = Case::new("parity", seed);
    let Case { file, scenario, .. } = &case;
    println!("seed {seed}: wattle sim run --wasm {}", file.display());
    let simulated = case.simulate(None);
    let real = seeds::block_on(real::run(scenario, &file.with_file_name(schedule::MANIFEST)));
    let differences = real.differences(&simulated, scenario);
    assert!(differences.is_empty(), "real, and simulated:\n{}", differences.join("\n"));

    let (failed, moved) = (real.failed(), real.served_after_move(scenario));
    assert!(failed > 0 && moved > 0, "{failed} requests failed, and {moved} needed a move");
    let exposed = MUTANTS.map(|mutant| {
        let count = real.differences(&case.simulate(Some(mutant)), scenario).len();
        assert!(count > 0, "the schedule does not expose {mutant:?}");
        format!("{mutant:?} {count}")
    });
    println!(
        "seed {seed}: {}\n  the same on both sides: {} responses ({failed} failures, {moved} from a moved component), {} \
         placements\n  at the end: {}\n  differences with a mutant: {}",
        scenario.about,
        real.responses.len(),
        real.placements.len(),
        real.placement_text(scenario.run, scenario),
        exposed.join(", "),
    );
}

#[test]
fn real_nodes_and_the_simulator_agree_on_responses_and_placement() {
    if networks("real_nodes_and_the_simulator_agree_on_responses_and_placement") {
        seeds::run_each(1..=3, 3, compare);
    }
}

#[test]
fn the_comparison_reports_each_response_and_placement_that_differs() {
    let case = Case::new("parity-differences", 1);
    let correct = case.simulate(None);
    let differences = |other: &Observed| correct.differences(other, &case.scenario);
    assert_eq!(differences(&correct), [""; 0]);

    let surplus = differences(&case.simulate(Some(Mutant::NeverStop)));
    assert!(surplus.iter().any(|line| line.contains("placement")), "{surplus:#?}");

    // Another count with the same status, and a missing response.
    let mut other = correct.clone();
    other.responses.insert(0, observed::Response::new(200, false, b"7\n"));
    other.responses.pop_last();
    assert_eq!(differences(&other).len(), 2, "{:#?}", differences(&other));
}
