//! Seeded years of a chain: an office, a few shops and a ship, whose steps come in random order and meet faults.
//!
//! The machines run the real records, rights, roster, rollouts, upgrade turns and outboxes, and the operator's commands take
//! the real decisions of `mesh::core::roster`. This module is their driver, with a model of each site's store. After the
//! last step the faults end, the operator finishes what was interrupted, and the oracles judge the result.

mod machine;
mod network;
mod operator;
mod oracles;
mod sales;
mod store;
mod updates;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
use wattle_contracts::control::RecordMessage;
use wattle_contracts::id::{CellName, NodeId, SiteName};
use wattle_contracts::key::remembered::Remembered;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::outbox::Inbox;
use wattle_mesh_core::roster::Descriptions;

use self::machine::{Machine, Power};
use self::network::Stick;
use self::oracles::{Oracle, Violation};
use self::sales::Sale;
use self::store::Store;
use self::updates::Variant;
use crate::rng::Seeded;
use crate::simulated_mesh::clock::BEGINNING;
use crate::stores::seeds;

const STEPS: usize = 40;

/// The seeds that have found a fault. They join the sample of the tests.
const REGRESSIONS: [u64; 8] = [108, 119, 185, 571, 770, 1212, 1542, 1897];

/// The time that one round of all machines takes.
const ROUND: Duration = Duration::from_secs(5);

/// The number of the office's only machine.
const OFFICE: usize = 0;

/// Time zones without summer time, each with the hours to add to UTC, modulo 24. The office is in the first.
const ZONES: [(&str, u64); 3] = [("UTC", 0), ("Asia/Tokyo", 9), ("America/Lima", 19)];

const HOUR_MILLIS: u64 = 3_600_000;

/// An injected bug. Each is in this driver, so the shipped code contains none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mutant {
    RevokesBeforeDrain,
    RebuildsEmpty,
    ForgetsHandled,
    KeepsFormerLabels,
    StickCarriesAll,
    ForgetsClosedIds,
    AppClockIsWrong,
    UpgradeIgnoresWindow,
    AppClockStands,
    WaitsForDarkSite,
    NamesStayAtOffice,
}

/// A shop or the ship, as it really is, whatever any machine knows.
struct Shop {
    name: SiteName,
    /// Its place in [`ZONES`].
    zone: usize,
    /// The tax rate that was set last. It begins with the site's id.
    tax: Option<String>,
    is_ship: bool,
    has_line: bool,
    is_closed: bool,
    is_abandoned: bool,
    /// Whether it has burnt, and its store has not continued since.
    needs_rebuild: bool,
    store: Store,
    /// The variants that it has begun in a window, or as its first installation.
    begun: BTreeSet<Variant>,
    /// The sites whose values a moved till may have brought here on its disk.
    brought: BTreeSet<CellName>,
}

struct Run {
    rng: Seeded,
    mutant: Option<Mutant>,
    /// Whether the mesh is hardened once its first shops are open.
    hardens: bool,
    /// The time on all wall clocks.
    wall: UnixMillis,
    machines: Vec<Machine>,
    /// The labels of each machine at its last contact with the office.
    descriptions: Descriptions,
    shops: BTreeMap<CellName, Shop>,
    /// The connected pairs of machines, the lower number first.
    links: BTreeSet<(usize, usize)>,
    /// The messages about records that are on their way, each with its sender and its receiver.
    wire: VecDeque<(usize, NodeId, RecordMessage)>,
    sticks: Vec<Stick>,
    /// The probability with which a message or a reply is lost.
    loss: f64,
    /// The number of records that the current command writes before it is interrupted.
    writes_left: usize,
    /// The newest version of the app.
    version: u64,
    /// The acknowledged sales.
    sales: Vec<Sale>,
    /// The office's books: the number of each sale that has arrived, with the subject of its message.
    books: Vec<(usize, String)>,
    inbox: Inbox,
    log: Vec<String>,
    violation: Option<Violation>,
}

impl Run {
    fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        Self {
            rng: Seeded::new(seed),
            mutant,
            hardens: seed % 4 == 2 && mutant.is_none() && !REGRESSIONS.contains(&seed),
            wall: BEGINNING,
            machines: Vec::new(),
            descriptions: Descriptions::default(),
            shops: BTreeMap::new(),
            links: BTreeSet::new(),
            wire: VecDeque::new(),
            sticks: Vec::new(),
            loss: 0.0,
            writes_left: usize::MAX,
            version: 0,
            sales: Vec::new(),
            books: Vec::new(),
            inbox: Inbox::default(),
            log: Vec::new(),
            violation: None,
        }
    }

    /// Runs the year, and returns it with its first violation.
    fn run(mut self) -> Self {
        self.join(&office_cell());
        self.rounds(1);
        self.deploy();
        for name in ["North", "0042", operator::SHIP] {
            self.open(name);
        }
        if self.hardens {
            self.harden();
        }
        self.rounds(4);

        // Each seed has its own mix of faults, since one fault can hide the effect of another.
        let [outages, crashes, interruptions, losses] = [0.7; 4].map(|p| self.rng.random_bool(p));
        self.loss = if losses { 0.1 } else { 0.0 };
        for _ in 0..STEPS {
            self.disturb(outages, crashes);
            self.sell();

            let is_interrupted = interruptions && self.rng.random_bool(0.25);
            self.writes_left =
                if is_interrupted { self.rng.random_range(0..3) } else { usize::MAX };
            self.step();

            let rounds = self.rng.random_range(0..4);
            self.rounds(rounds);
            if self.violation.is_some() {
                return self;
            }
        }

        self.heal();
        self
    }

    /// Takes one step of the year.
    fn step(&mut self) {
        let Some(site) = self.shops.keys().choose(&mut self.rng).cloned() else { return };
        let name = operator::NAMES[self.rng.random_range(0..operator::NAMES.len())];
        match self.rng.random_range(0..100) {
            0..14 => {
                let zone = self.rng.random_range(0..ZONES.len());
                let hour = if self.rng.random_bool(0.7) { updates::WINDOW.start } else { 12 };
                self.skip_to(hour, zone);
            }
            14..18 => self.burn(&site),
            18..26 => self.carry_stick(),
            _ if self.machines[OFFICE].power != Power::On => {}
            26..34 => self.open(name),
            34..40 => self.staff(&site),
            40..50 => self.set_values(&site),
            50..57 => self.deploy(),
            57..62 => self.replace_till(&site),
            62..72 => self.move_till(&site),
            72..77 => self.rename(&site, name),
            77..87 => self.rebuild(&site),
            87..94 => {
                let abandons = self.rng.random_bool(0.15);
                self.close(&site, abandons);
            }
            94..96 => self.drop_copy(&site),
            _ => {
                let pilot = self.rng.random_bool(0.5).then_some(site);
                self.upgrade(pilot);
            }
        }
    }

    /// Ends some outages and begins others. The ship leaves its port in every seed.
    fn disturb(&mut self, outages: bool, crashes: bool) {
        for (id, shop) in &mut self.shops {
            let fails = if shop.is_ship { 0.3 } else { 0.1 * f64::from(u8::from(outages)) };
            if self.rng.random_bool(if shop.has_line { fails } else { 0.2 }) {
                shop.has_line = !shop.has_line;
                self.log.push(format!("{id} has a line: {}", shop.has_line));
            }
        }

        for number in 0..self.machines.len() {
            match self.machines[number].power {
                Power::On if crashes && self.rng.random_bool(0.05) => self.stop(number, Power::Off),
                Power::Off if self.rng.random_bool(0.25) => self.start(number),
                _ => {}
            }
        }
        self.relink();
    }

    fn rounds(&mut self, count: usize) {
        for _ in 0..count {
            self.wall = self.wall.plus(ROUND);
            self.relink();
            for number in self.running() {
                self.step_records(number);
            }

            self.step_stores();
            for number in self.running() {
                self.step_app(number);
                self.deliver_receipts(number);
                self.report_drain(number);
                self.step_upgrade(number);
                self.follow_binding(number);
            }
            self.flush();
        }
    }

    /// Sets all wall clocks forward to the next full `hour` in a time zone. No timeout runs meanwhile.
    fn skip_to(&mut self, hour: u64, zone: usize) {
        let hours = 1 + (hour + 23 - self.local_hour(zone)) % 24;
        self.wall = UnixMillis((self.wall.0 / HOUR_MILLIS + hours) * HOUR_MILLIS);
        self.log.push(format!("it is {hour}:00 in {}: {}", ZONES[zone].0, self.wall.0));
    }

    fn local_hour(&self, zone: usize) -> u64 {
        (self.wall.0 / HOUR_MILLIS + ZONES[zone].1) % 24
    }

    fn zone_of(&self, site: &CellName) -> usize {
        self.shops.get(site).map_or(0, |shop| shop.zone)
    }

    fn shop(&mut self, site: &CellName) -> &mut Shop {
        self.shops.get_mut(site).unwrap()
    }

    fn number_of(&self, node: NodeId) -> usize {
        self.machines.iter().position(|machine| machine.id == node).unwrap()
    }

    fn running(&self) -> Vec<usize> {
        (0..self.machines.len()).filter(|it| self.machines[*it].power == Power::On).collect()
    }

    fn is_broken(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }
}

fn office_cell() -> CellName {
    "hq".parse().unwrap()
}

#[test]
fn a_year_of_steps_in_any_order_loses_no_sale_and_leaves_no_site_behind() {
    let failed = |seed| Some((seed, Run::new(seed, None).run().violation?));
    let is_sample = std::env::var_os("WATTLE_MODEL_SEEDS").is_none();
    let all = seeds(7).chain(REGRESSIONS.into_iter().filter(|_| is_sample));
    let found: Vec<_> = Remembered::default().during(|| all.filter_map(failed).collect());
    let Some((seed, _)) = found.first() else { return };

    let story = Run::new(*seed, None).run().story();
    let all: String = found.iter().map(|(seed, why)| format!("seed {seed}: {why:?}\n")).collect();
    panic!("{story}\n{all}repeat the first with: cargo xtask chain --seeds {seed}");
}

/// The search for each begins at a seed that is known to catch it, and that passes without it.
#[test]
fn each_oracle_catches_its_mutant() {
    use Mutant::*;
    let known = [
        (RevokesBeforeDrain, Oracle::Books, 2),
        (RebuildsEmpty, Oracle::Store, 11),
        (ForgetsHandled, Oracle::BookedOnce, 2),
        (KeepsFormerLabels, Oracle::OwnSite, 1),
        (StickCarriesAll, Oracle::Privacy, 3),
        (ForgetsClosedIds, Oracle::Ids, 9),
        (AppClockIsWrong, Oracle::Window, 1),
        (UpgradeIgnoresWindow, Oracle::Window, 2),
        (AppClockStands, Oracle::Newest, 1),
        (WaitsForDarkSite, Oracle::Unblocked, 4),
        (NamesStayAtOffice, Oracle::Roster, 1),
    ];
    for (mutant, oracle, first) in known {
        let is_caught = |seed: &u64| {
            let violation = Run::new(*seed, Some(mutant)).run().violation;
            violation.is_some_and(|found| found.oracle == oracle)
        };
        let seed = Remembered::default().during(|| (first..first + 100).find(is_caught));
        println!("{mutant:?}: seed {}", seed.unwrap_or_else(|| panic!("{mutant:?} survives")));
    }
}
