//! A rehearsal as a scenario, which is run with one seed after the other.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use indicatif::ProgressBar;
use rand::RngExt as _;
use wattle_contracts::id::ComponentId;
use wattle_contracts::manifest::{Manifest, quoted};
use wattle_sim::explore::{self, FailingSeed};
use wattle_sim::rng::Seeded;
use wattle_sim::scenario::{Declared, Fault};
use wattle_sim::wasm::Code;
use wattle_sim::{Options, RunOutcome, RunResult, Scenario, Verdict, oracle};

use super::outcome::{RehearsalOutcome, Rehearsed};
use super::{DECLARED_AT, Topology};
use crate::sim::from_mesh::parse;
use crate::sim::{apart, bar, stores};

/// The default number of rehearsals, and the mesh size up to which it applies. A larger mesh gets fewer, so that they
/// still take only seconds.
const USUAL_SEEDS: usize = 10;
const USUAL_NODES: usize = 10;

/// The start of a fault, in milliseconds: from just before the new version is declared until the rollout has had time
/// to finish.
const FAULT_AT_MILLIS: RangeInclusive<u64> = 28_000..=50_000;
/// The duration of a fault, in milliseconds. It may end long before the update's deadline, or after it.
const FAULT_MILLIS: RangeInclusive<u64> = 2_000..=90_000;
/// The length of a run: until twice the deadline after the declaration, plus two minutes. By then the update has
/// ended everywhere, and the result is checked.
const RUN: Duration = Duration::from_secs(285);

/// The invariants that an update must keep. The others are about load, and a rehearsal has none.
const INVARIANTS: [&str; 3] = ["converge", "records-kept", "one-version"];
/// The scenario's file.
const SCENARIO: &str = "mesh.toml";

/// The reasons why a component may fail in a rehearsal but not in the mesh.
const REHEARSAL_DIFFERENCES: &str =
    "in a rehearsal, stores are empty, and each secret or node value is replaced by its name";

/// A scenario without its faults, and the manifests that it names.
pub(super) struct Script {
    text: String,
    manifests: BTreeMap<String, String>,
    /// The components that are stubs, with the reason if the operator should see it.
    stubs: BTreeMap<ComponentId, Option<String>>,
}

impl Script {
    pub(super) fn new(app: &str, mesh: &str, topology: &Topology) -> Self {
        let name = quoted(&format!("An update of {app} in the mesh {mesh}"));
        let run = RUN.as_secs();
        // The gossip implementation makes no difference to an update, and the stand-in takes half the time.
        let nodes = topology.nodes_and_links("gossip = \"stand-in\"\n");
        let text = format!(
            "name = {name}\nabout = \"Written by `wattle app plan --rehearse`.\"\nrun = \"{run}s\"\n{nodes}\n[expect]\n{}",
            expected()
        );
        Self { text, manifests: BTreeMap::new(), stubs: BTreeMap::new() }
    }

    /// Declares an app, at the default time if none is given. The last one is the new version.
    pub(super) fn declare(&mut self, file: String, manifest: &Manifest, at: Option<Duration>) {
        self.text += &format!("\n[[app]]\nmanifest = {}\n", quoted(&file));
        self.text += &at.map(|at| format!("at = \"{}s\"\n", at.as_secs())).unwrap_or_default();
        self.manifests.insert(file, manifest.to_string());
    }

    /// Replaces all versions of a component with a stub.
    pub(super) fn make_up(&mut self, component: ComponentId, why: Option<String>) {
        self.stubs.insert(component, why);
    }

    /// Runs once without faults, so that only the new version can fail, and then with faults for each seed.
    pub(super) fn rehearse(mut self, seeds: Option<u64>) -> Result<Rehearsed> {
        let code = self.load()?;
        let scenario = self.with(&[])?;
        let new = scenario.apps.last();
        let mut notes = self.notes(new.filter(|_| code.is_some()));
        let baseline = code.as_ref().map(|code| run_without_faults(&scenario, code));
        let has_run_code = baseline.as_ref().is_some_and(|run| run.counts.executed > 0);
        let doubts: Vec<String> = baseline.iter().flat_map(|run| doubts(&run.verdict)).collect();
        let failure = new
            .zip(baseline)
            .and_then(|(new, run)| run.failed_updates.get(new.app.name.as_str()).cloned());
        if failure.is_some() || !doubts.is_empty() {
            notes.push(REHEARSAL_DIFFERENCES.into());
        }
        let untested = untested(&scenario);
        let outcome = match failure {
            // The app has disabled automatic rollback, so mixed versions are expected.
            Some(why) if new.is_some_and(|new| new.update.is_manual) => {
                RehearsalOutcome::Stops { why }
            }
            failure => match self.explore(&scenario, seeds, code, failure)? {
                RehearsalOutcome::Safe { rehearsals } if !has_run_code => {
                    RehearsalOutcome::Inconclusive { rehearsals, untested: Vec::new(), doubts }
                }
                RehearsalOutcome::Safe { rehearsals }
                    if !untested.is_empty() || !doubts.is_empty() =>
                {
                    RehearsalOutcome::Inconclusive { rehearsals, untested, doubts }
                }
                outcome => outcome,
            },
        };
        Ok(Rehearsed { outcome, notes })
    }

    /// Loads the real components that can run here. The others become stubs.
    fn load(&mut self) -> Result<Option<Code>> {
        let scenario = self.with(&[])?;
        let spinner = ProgressBar::new_spinner().with_message("compiling the components");
        spinner.enable_steady_tick(Duration::from_millis(100));
        let loaded = apart(|| Code::load_possible(&scenario, stores::create));
        spinner.finish_and_clear();
        let (code, impossible) = loaded?;
        self.stubs.extend(impossible.into_iter().map(|(id, why)| (id, Some(why))));
        Ok((!code.is_empty()).then_some(code))
    }

    /// The differences from the real mesh. `new` is the new version, if real components run.
    fn notes(&self, new: Option<&Declared>) -> Vec<String> {
        let stubs = self.stubs.iter().filter_map(|(id, why)| Some((id, why.as_ref()?)));
        let stubs: Vec<String> = stubs.map(|(id, why)| format!("`{id}` ({why})")).collect();
        let stubs = (!stubs.is_empty()).then(|| format!("stubs: {}", stubs.join(", ")));
        let is_asked = |new: &Declared| new.update.probe.is_some() || new.app.http.is_empty();
        let unasked = new
            .filter(|new| !is_asked(new))
            .map(|_| "the new version was started, but not probed: [update] has no `probe`".into());
        stubs.into_iter().chain(unasked).collect()
    }

    /// Searches for a seed that violates an invariant. `failure` is the reason why the new version fails anyway, if it
    /// does.
    fn explore(
        &self,
        scenario: &Scenario,
        seeds: Option<u64>,
        code: Option<Code>,
        failure: Option<String>,
    ) -> Result<RehearsalOutcome> {
        let seeds = seeds.unwrap_or_else(|| usual_seeds(scenario.nodes.len()));
        let mut texts: BTreeMap<u64, [String; 2]> = BTreeMap::new();
        let mut faults: BTreeMap<u64, Vec<Fault>> = BTreeMap::new();
        for seed in 1..=seeds {
            let drawn = draw(scenario, seed);
            faults.insert(seed, self.with(&drawn)?.faults);
            texts.insert(seed, drawn);
        }
        let jobs = std::thread::available_parallelism().map_or(1, usize::from);
        let wasm = if code.is_some() { " --wasm" } else { "" };
        let plan = explore::ExplorationPlan { first: 1, seeds, jobs, code, broken: None };
        let bar = bar(seeds, "{wide_bar} {pos} of {len} rehearsals")?;
        let of = |seed: u64| faults.get(&seed).cloned().unwrap_or_default();
        let found =
            apart(|| explore::explore_faults(scenario, &plan, of, |done| bar.set_position(done)));
        bar.finish_and_clear();
        let Some(found) = found else {
            return Ok(match failure {
                Some(why) => RehearsalOutcome::GoesBack { why, rehearsals: seeds },
                None => RehearsalOutcome::Safe { rehearsals: seeds },
            });
        };
        let texts = texts.get(&found.seed).into_iter().flatten().zip(1..);
        let needed = texts.filter(|(_, number)| found.kept.contains(number));
        let file = self.write(needed.map(|(text, _)| text.as_str()).collect())?;
        Ok(RehearsalOutcome::Unsafe {
            seed: found.seed,
            sequence: sequence(&found),
            replay: format!("wattle sim run {}{wasm} --seed {}", file.display(), found.seed),
        })
    }

    /// The scenario with these faults.
    fn with(&self, faults: &[String]) -> Result<Scenario> {
        parse(Path::new(SCENARIO), &self.text_with(&faults.concat()), &self.manifests)
    }

    fn text_with(&self, faults: &str) -> String {
        let stubs = self.stubs.keys().map(|id| quoted(&id.to_string()));
        let stubs = stubs.map(|id| format!("\n[component.{id}]\nmade-up = true\n"));
        self.text.clone() + &stubs.collect::<String>() + faults
    }

    /// Writes the scenario with these faults into a new folder, which is kept.
    fn write(&self, faults: String) -> Result<PathBuf> {
        let folder = tempfile::Builder::new().prefix("wattle-rehearsal-").tempdir();
        let folder = folder.context("can't create a folder for the scenario")?.keep();
        let scenario = self.text_with(&faults);
        let manifests = self.manifests.iter().map(|(name, text)| (name.as_str(), text));
        for (name, text) in manifests.chain([(SCENARIO, &scenario)]) {
            let path = folder.join(name);
            std::fs::write(&path, text)
                .with_context(|| format!("can't write {}", path.display()))?;
        }
        Ok(folder.join(SCENARIO))
    }
}

/// The expectations and their deadlines, in the syntax of a scenario.
fn expected() -> String {
    let off = oracle::NAMES.iter().filter(|name| !INVARIANTS.contains(name));
    let off: Vec<String> = off.map(|name| quoted(name)).collect();
    format!("converge = \"60s\"\nplace = \"60s\"\noff = [{}]\n", off.join(", "))
}

/// The stubs on which the verdict depends: those that the update changes, and those that use SQL.
fn untested(scenario: &Scenario) -> Vec<ComponentId> {
    let [.., Declared { app: old, .. }, Declared { app: new, .. }] = scenario.apps.as_slice()
    else {
        return Vec::new();
    };
    let matters = |id: &&ComponentId| {
        let Some(spec) = new.components.get(&id.name).filter(|_| id.app == new.name) else {
            return false;
        };
        let mut links = new.links.iter().filter(|link| link.from == id.name);
        old.components.get(&id.name).is_none_or(|old| old.digest != spec.digest)
            || links.any(|link| {
                (link.contract.namespace(), link.contract.package()) == ("wattle", "sql")
            })
    };
    scenario.made_up.iter().filter(matters).cloned().collect()
}

/// The work that never succeeded in a run without faults, and the attempts that could not be simulated.
fn doubts(verdict: &Verdict) -> Vec<String> {
    let failing = verdict.work.iter().filter(|work| work.tried > 0 && work.succeeded == 0);
    let failing =
        failing.map(|work| format!("`{}` never succeeded, even without faults", work.name));
    let unsimulated = verdict.reasons.iter().filter(|it| it.result == RunResult::Inconclusive);
    failing.chain(unsimulated.map(|it| format!("{}: {}", it.name, it.text))).collect()
}

/// Runs the scenario with the real components and without faults.
fn run_without_faults(scenario: &Scenario, code: &Code) -> RunOutcome {
    let options = Options { code: Some(code.clone()), ..Options::default() };
    apart(|| wattle_sim::run(scenario, &options, |_| {}))
}

/// The number of rehearsals that take a few seconds in a mesh of this size.
fn usual_seeds(nodes: usize) -> u64 {
    let seeds = USUAL_SEEDS * USUAL_NODES / nodes.max(USUAL_NODES);
    u64::try_from(seeds.max(2)).unwrap_or(2)
}

/// The faults of a seed, in the syntax of a scenario: a partition of a group or a node, and a crash.
fn draw(scenario: &Scenario, seed: u64) -> [String; 2] {
    let mut rng = Seeded::new(seed);
    let nodes: Vec<&String> = scenario.nodes.iter().map(|node| &node.name).collect();
    // A single group can't be partitioned from anything.
    let groups = scenario.groups.keys().filter(|_| scenario.groups.len() > 1);
    let parts: Vec<&String> = groups.chain(nodes.iter().copied()).collect();
    let mut fault = |kind: &str, whom: &[&String]| {
        let whom = whom.get(rng.random_range(0..whom.len().max(1)));
        let whom = quoted(whom.map_or("all", |name| name.as_str()));
        let (at, time) = (rng.random_range(FAULT_AT_MILLIS), rng.random_range(FAULT_MILLIS));
        format!("\n[[fault]]\nat = \"{at}ms\"\nfor = \"{time}ms\"\n{kind} = {whom}\n")
    };
    [fault("cut", &parts), fault("crash", &nodes)]
}

/// The events up to and including the first violation.
fn sequence(found: &FailingSeed) -> Vec<String> {
    let faults = found.faults.iter().map(|fault| {
        (fault.at, format!("{} for {:?}", fault.text, fault.lasts.unwrap_or_default()))
    });
    let breach = found.outcome.first_breach();
    let breach =
        breach.map(|breach| (Duration::from_micros(breach.at_micros), breach.text.clone()));
    let declared = (DECLARED_AT, "the new version is declared".to_owned());
    let mut all: Vec<(Duration, String)> = faults.chain([declared]).chain(breach).collect();
    all.sort_by_key(|(at, _)| *at);
    all.into_iter().map(|(at, what)| format!("at {at:?}: {what}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three nodes, and an app with a second version, which has this in its table `[update]`.
    fn script(expect: &str, files: [&str; 2], update: &str) -> Script {
        let text = "name = \"s\"\nrun = \"285s\"\nmesh.gossip = \"stand-in\"\n[[nodes]]\ngroup = \"a\"\ncount = 2\n\
                    [[nodes]]\ngroup = \"b\"\n[expect]\n";
        let (manifests, stubs) = (BTreeMap::new(), BTreeMap::new());
        let mut script = Script { text: format!("{text}{expect}\n"), manifests, stubs };
        let [old, new] = files;
        for (name, file, at) in [("old", old, None), ("new", new, Some(DECLARED_AT))] {
            let text = format!(
                "app = \"shop\"\n[component.web]\nwasm = \"{file}\"\nreplicas = 3\n[[http]]\ncomponent = \"web\"\n\
                 [update]\ndeadline = \"1min\"\n{update}\n"
            );
            let manifest = Manifest::parse(name, &text).unwrap();
            script.declare(format!("{name}.toml"), &manifest, at);
        }
        script
    }

    #[test]
    fn an_unsafe_result_comes_with_a_command_that_reproduces_it() {
        let files = ["nowhere/old.wasm", "nowhere/new.wasm"];
        let said = script(&expected(), files, "").rehearse(Some(2)).unwrap().to_string();
        let verdict = "inconclusive: none of the app's code ran\nin 2 rehearsals, each with a ";
        assert!(said.starts_with(verdict) && !said.contains("safe"), "{said}");
        assert!(said.ends_with("note: stubs: `shop/web` (its file is not here)\n"), "{said}");

        // No node can be as quiet as this.
        let found = script("bytes = \"1B/s\"", files, "").rehearse(Some(2)).unwrap();
        let RehearsalOutcome::Unsafe { seed, sequence, replay } = &found.outcome else {
            panic!("{found}")
        };
        let words: Vec<&str> = replay.split(' ').collect();
        let ["wattle", "sim", "run", file, "--seed", given] = words.as_slice() else {
            panic!("{replay}")
        };
        assert_eq!(*given, seed.to_string());
        let file = Path::new(file);
        let scenario = Scenario::load(file).unwrap();
        let options = Options { seed: Some(*seed), ..Options::default() };
        let again = apart(|| wattle_sim::run(&scenario, &options, |_| {}));
        let breach = again.first_breach().unwrap();
        assert!(sequence.iter().any(|line| line.ends_with(&breach.text)), "{found}{breach:?}");
        std::fs::remove_dir_all(file.parent().unwrap()).unwrap();
    }

    /// Uses a guest whose response the request determines.
    #[test]
    fn a_new_version_that_fails_by_itself_is_foreseen() {
        let files = [guest("", "streamer"), guest(".", "streamer")];
        let rehearse = |update: &str| rehearse(&files, update);
        assert!(rehearse("probe = \"/status/200\"").starts_with("safe: 1 rehearsal with a "));

        let bad = "probe = \"/status/503\"";
        let why = "the request for /status/503 was answered with 503 Service Unavailable\n";
        let said = rehearse(bad);
        assert!(said.starts_with("the new version would be rolled back: web on "), "{said}");
        assert!(said.contains(why) && said.contains("\nin 1 rehearsal with a partition"), "{said}");
        let said = rehearse(&format!("{bad}\nrevert = \"manual\""));
        assert!(
            said.contains("and the update would stop: web on ") && said.contains(why),
            "{said}"
        );
    }

    fn guest(folder: &str, name: &str) -> String {
        let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target");
        format!("{}/{folder}/guests/{name}.wasm", target.display())
    }

    fn rehearse(files: &[String; 2], rest: &str) -> String {
        let script = script(&expected(), files.each_ref().map(String::as_str), rest);
        script.rehearse(Some(1)).unwrap().to_string()
    }

    /// A provider with these settings, and a link to it from the component `from`.
    fn store(from: &str, contract: &str, settings: &str) -> String {
        format!(
            "[provider.data]\ncontract = \"{contract}\"\n{settings}\n\
             [[link]]\nfrom = \"{from}\"\ncontract = \"{contract}\"\nto = \"data\"\n"
        )
    }

    #[test]
    fn a_probe_that_uses_blobs_passes_only_if_the_link_grants_the_container() {
        let files = [guest("", "album"), guest(".", "album")];
        let rest = format!("probe = \"/\"\n{}", store("web", "wasi:blobstore", ""));
        let said = rehearse(&files, &rest);
        assert!(said.starts_with("safe: ") && !said.contains("stubs: "), "{said}");
        let said = rehearse(&files, &format!("{rest}containers = [\"other\"]\n"));
        assert!(
            said.starts_with("the new version would be rolled back") && said.contains("500"),
            "{said}"
        );
    }

    #[test]
    fn an_app_whose_timer_fails_in_both_versions_is_not_safe() {
        let files = [guest("", "hello"), guest(".", "hello")];
        let with_link = |options: &str| {
            let poller = format!(
                "[component.poller]\nwasm = \"{}\"\n\
                 [[timer]]\nname = \"poll\"\ncomponent = \"poller\"\nevery = \"10s\"\n",
                guest("", "diary")
            );
            rehearse(&files, &(poller + &store("poller", "wasi:keyvalue", "") + options))
        };
        let said = with_link("");
        assert!(said.starts_with("safe: "), "{said}");
        let said = with_link("buckets = [\"misspelt\"]\n");
        assert!(said.starts_with("inconclusive: `timer shop/poll` never succeeded"), "{said}");
    }

    #[cfg(feature = "sqlite")]
    #[test]
    fn a_new_version_whose_sql_fails_is_rolled_back() {
        let folder = tempfile::tempdir().unwrap();
        let migrating = |name: &str, statement: &str| {
            let text =
                include_str!("migration.wat").replace("STATEMENT", &format!("{statement:<100}"));
            let file = folder.path().join(name);
            std::fs::write(&file, wat::parse_str(text).unwrap()).unwrap();
            file.display().to_string()
        };
        let old = migrating("old.wasm", "SELECT 1");
        let good = migrating("good.wasm", "CREATE TABLE IF NOT EXISTS orders (id integer)");
        let bad = migrating("bad.wasm", "ALTER TABLE missing ADD COLUMN total integer");
        let rest = store("web", "wattle:sql", "");
        let said = rehearse(&[old.clone(), good], &rest);
        assert!(said.starts_with("safe: ") && !said.contains("stubs: "), "{said}");
        let said = rehearse(&[old, bad], &rest);
        assert!(said.starts_with("the new version would be rolled back: web on "), "{said}");
    }

    #[test]
    fn an_app_on_postgres_is_never_safe() {
        let postgres =
            "backend = \"postgres\"\nsettings = { url = \"postgres://db.example/shop\" }";
        let note = "(it uses `data`, whose backend `postgres` can't be simulated)";
        let files = [guest("", "guestbook"), guest(".", "guestbook")];
        let said = rehearse(&files, &store("web", "wattle:sql", postgres));
        assert!(said.starts_with("inconclusive: none of the app's code ran\n"), "{said}");
        assert!(said.contains(note) && !said.contains("safe"), "{said}");

        // Another component runs, and passes its probe.
        let files = [guest("", "hello"), guest(".", "hello")];
        let book = format!("[component.book]\nwasm = \"{}\"\n", guest("", "guestbook"));
        let said = rehearse(&files, &(book + &store("book", "wattle:sql", postgres)));
        assert!(said.starts_with("inconclusive: `shop/book` did not run\n"), "{said}");
        assert!(said.contains(note) && !said.contains("safe"), "{said}");
    }
}
