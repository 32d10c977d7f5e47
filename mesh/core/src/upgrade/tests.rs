use std::time::Duration;

use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use wattle_contracts::id::{CellName, Digest, NodeId, PublisherKey};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    Hlc, OfflineSite, Record, ReleaseFile, ReleaseVersion, Upgrade, UpgradePlace, UpgradeState,
};

use super::*;
use crate::bundles::{Route, files_of};
use crate::deployment::{StoreStatus, VoterCondition};
use crate::time::Time;

pub(super) const ID: Hlc = Hlc { millis: 7, counter: 0 };
pub(super) const DEADLINE: u32 = 8;

/// The second after which no more faults begin, and the last one.
const CALM: u64 = 60;
const END: u64 = 300;

fn version(text: &str) -> ReleaseVersion {
    text.parse().unwrap()
}

fn release(text: &str) -> Release {
    let digest = Digest::of(text.as_bytes());
    Release { version: version(text), digest, checksum: digest }
}

pub(super) fn upgrade(text: &str) -> Upgrade {
    let publisher = PublisherKey::from_bytes([1; 32]);
    Upgrade {
        version: version(text),
        programs: [("x86_64".into(), ReleaseFile { digest: release(text).digest, publisher })]
            .into(),
        cells: [].into(),
        is_forced: false,
        healthy_seconds: 2,
        deadline_seconds: DEADLINE,
        pilots: [].into(),
        window: None,
    }
}

fn trial(text: &str) -> Trial {
    Trial {
        upgrade: ID,
        release: release(text),
        fallback: version("0.3.0"),
        baseline: Baseline::default(),
        healthy_seconds: 2,
        deadline_seconds: DEADLINE,
        starts: 0,
        obstacle: None,
    }
}

fn running(release: Option<&Release>) -> UpgradingNode {
    UpgradingNode {
        version: release.map_or(version("0.3.0"), |release| release.version.clone()),
        digest: release.map(|release| release.digest),
        processor: "x86_64",
        is_opted_out: false,
    }
}

/// A machine of a cell whose nodes all vote in one store.
struct Machine {
    id: NodeId,
    programs: Programs,
    /// Whether the new program hangs here.
    is_broken: bool,
    /// The second at which its process starts, or has started.
    start: u64,
    process: Option<(Option<Release>, Turns, Proof)>,
    /// Its reports, each with the second at which the others get it.
    reports: Vec<(u64, Step)>,
}

/// The state and the place in a report.
type Step = (UpgradeState, Option<UpgradePlace>);

impl Machine {
    fn is_alive(&self) -> bool {
        self.process.as_ref().is_some_and(|(release, ..)| release.is_none() || !self.is_broken)
    }

    fn seen(&self, second: u64) -> Peer {
        let report = self.reports.iter().rfind(|(arrival, _)| *arrival <= second);
        Peer {
            node: self.id,
            is_alive: self.is_alive(),
            is_neighbour: true,
            is_confined: false,
            report: report.map(|(_, (state, _))| (ID, *state)),
            place: report.and_then(|(_, (_, place))| place.clone()),
        }
    }

    /// Runs for one second, and returns the state to report.
    fn step(&mut self, second: u64, upgrade: &Upgrade, around: &Surroundings) -> Option<Step> {
        let now = Time::since_start(Duration::from_secs(second.checked_sub(self.start)?));
        let (running_release, turns, proof) = self.process.get_or_insert_with(|| {
            let turns = Turns::new(self.id, ID, upgrade, second * 1000);
            (self.programs.launch(&version("0.3.0"), false), turns, Proof::default())
        });
        if let Some(trial) = self.programs.trial() {
            if proof.observe(now, trial, !self.is_broken) {
                self.programs.prove();
            } else if now.elapsed().as_secs() >= DEADLINE.into() {
                self.programs.fail("it hangs");
                (self.process, self.start) = (None, second + 1);
            }
            return (!self.is_broken).then_some((UpgradeState::OnTrial, None));
        }
        let node = running(running_release.as_ref());
        if let Standing::Final(state, _) = self.programs.standing(&node, ID, upgrade) {
            return Some((state, None));
        }
        let turn = turns.next(now, around);
        let place = Some(turns.place().clone());
        match turn {
            Turn::Wait(_) => return Some((UpgradeState::Waiting, place)),
            Turn::Claim => {}
            Turn::Switch => {
                self.programs.begin(trial("0.4.0"));
                (self.process, self.start) = (None, second + 2);
            }
        }
        Some((UpgradeState::Switching, place))
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn nodes_switch_one_by_one_and_a_failure_stops_the_rest(
        seed in any::<u64>(),
        broken in prop::collection::vec(prop::bool::weighted(0.15), 1..=5),
        has_power_cuts in any::<bool>(),
    ) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let machine = |(number, is_broken): (u8, bool)| Machine {
            id: NodeId::from_bytes([number; 32]),
            programs: Programs::default(),
            is_broken,
            start: 0,
            process: None,
            reports: Vec::new(),
        };
        let mut cell: Vec<Machine> = (0..).zip(broken).map(machine).collect();
        let (all, upgrade) = (cell.len(), upgrade("0.4.0"));
        // Only a peer that comes and goes makes the order depend on timely reports.
        let max_delay = if has_power_cuts { 1 } else { 10 };
        for (second, me) in (0..END).flat_map(|second| (0..all).map(move |me| (second, me))) {
            if has_power_cuts && second < CALM && rng.random_bool(0.03) {
                (cell[me].process, cell[me].start) = (None, second + rng.random_range(1..30));
            }
            let others = cell.iter().filter(|other| other.id != cell[me].id);
            let peers: Vec<Peer> = others.map(|other| other.seen(second)).collect();
            let working = peers.iter().filter(|peer| peer.is_alive).count();
            let status = StoreStatus::new(cell.iter().map(|one| {
                (one.id, if one.is_alive() { VoterCondition::Sound } else { VoterCondition::Down })
            }));
            let has_failed = peers.iter().any(|peer| peer.report == Some((ID, UpgradeState::RolledBack)));
            let around = Surroundings {
                gate: if has_failed { Gate::Failed } else { Gate::Open },
                votes: vec![Vote { store: "shop/orders".into(), is_foreign: false, status }],
                is_busy: second < CALM && rng.random_bool(0.1),
                peers,
                ..Surroundings::default()
            };
            let was_on_trial = cell[me].programs.trial().is_some();
            if let Some(state) = cell[me].step(second, &upgrade, &around)
                && cell[me].reports.last().is_none_or(|last| last.1 != state)
            {
                cell[me].reports.push((second + rng.random_range(0..=max_delay), state));
            }
            if !was_on_trial && cell[me].programs.trial().is_some() {
                prop_assert_eq!(cell.iter().filter(|one| one.programs.trial().is_some()).count(), 1);
                prop_assert!(cell.iter().all(|one| one.programs.failure(ID).is_none()));
                let has_no_majority = 2 * (working + 1) <= all;
                prop_assert!(2 * working > all || (all <= 2 && working == all - 1) || has_no_majority);
                prop_assert!(!around.is_busy);
            }
        }
        let failures = cell.iter().filter(|one| one.programs.failure(ID).is_some()).count();
        prop_assert!(failures <= 1);
        prop_assert!(failures == 0 || has_power_cuts || cell.iter().any(|one| one.is_broken));
        for one in &cell {
            prop_assert!(one.is_alive() && one.programs.trial().is_none());
            prop_assert!(failures == 1 || one.reports.last().unwrap().1.0 == UpgradeState::Done);
        }
    }
}

/// The step of node 1 at `second`, given what it knows of node 0.
fn turn_at(turns: &mut Turns, second: u64, is_alive: bool, state: Option<UpgradeState>) -> Turn {
    let report = state.map(|state| (ID, state));
    let place = report.map(|_| UpgradePlace { ticket: Some(1), ..UpgradePlace::default() });
    let node = NodeId::from_bytes([0; 32]);
    let peers =
        vec![Peer { node, is_alive, is_neighbour: true, is_confined: false, report, place }];
    let around = Surroundings { peers, ..Surroundings::default() };
    turns.next(Time::since_start(Duration::from_secs(second)), &around)
}

fn turns_of_node_1() -> Turns {
    Turns::new(NodeId::from_bytes([1; 32]), ID, &upgrade("0.4.0"), 0)
}

#[test]
fn a_peer_that_disappears_before_its_claim_arrives_keeps_its_turn_for_one_trial() {
    let waiting = Some(UpgradeState::Waiting);
    for (was_alive, state) in [(true, None), (true, waiting), (false, waiting)] {
        let mut turns = turns_of_node_1();
        if was_alive {
            assert_eq!(turn_at(&mut turns, 90, true, state), Turn::Wait(Delay::Turn));
        }
        let delay = if was_alive { Delay::Turn } else { Delay::Absent };
        assert_eq!(turn_at(&mut turns, 100, was_alive, state), Turn::Wait(delay));
        let end = 100 + u64::from(DEADLINE) + 60;
        for second in 101..=end {
            assert_eq!(turn_at(&mut turns, second, false, state), Turn::Wait(Delay::Absent));
        }
        assert_eq!(turn_at(&mut turns, end + 1, false, state), Turn::Claim);
    }
}

#[test]
fn a_dead_peer_that_has_finished_or_never_took_part_delays_nothing() {
    for state in [None, Some(UpgradeState::Done)] {
        let mut turns = turns_of_node_1();
        assert_eq!(turn_at(&mut turns, 100, false, state), Turn::Claim);
        assert_eq!(turn_at(&mut turns, 102, false, state), Turn::Switch);
    }
}

#[test]
fn a_live_peer_that_never_answers_holds_a_node_up_for_a_minute() {
    let mut turns = turns_of_node_1();
    for second in 100..160 {
        assert_eq!(turn_at(&mut turns, second, true, None), Turn::Wait(Delay::Turn));
    }
    assert_eq!(turn_at(&mut turns, 160, true, None), Turn::Claim);
}

#[test]
fn the_office_gets_its_turn_although_some_shop_has_always_just_lost_a_till() {
    let mut turns = turns_of_node_1();
    let node = |number| NodeId::from_bytes([number; 32]);
    let goes = |second: &u64| {
        let status = StoreStatus::of_working([(node(1), true), (node(2), true), (node(3), false)]);
        let vote =
            Vote { store: format!("chain/shop of {}", second / 10), is_foreign: true, status };
        let around = Surroundings { votes: vec![vote], ..Surroundings::default() };
        turns.next(Time::since_start(Duration::from_secs(*second)), &around) == Turn::Claim
    };
    assert_eq!((0..1000).find(goes), Some(5 * (u64::from(DEADLINE) + 60) + 1));
}

#[test]
fn a_trial_survives_one_power_cut_and_is_rolled_back_after_two() {
    let (mut programs, installed) = (Programs::default(), version("0.3.0"));
    programs.begin(trial("0.4.0"));
    programs.prove();
    programs.begin(trial("0.5.0"));
    let starts = [(); 3].map(|()| programs.launch(&installed, false).unwrap());
    assert_eq!(starts, ["0.5.0", "0.5.0", "0.4.0"].map(release));
    assert!(programs.failure(ID).unwrap().contains("interrupted"));
}

#[test]
fn a_newly_installed_program_wins_unless_it_is_older() {
    let mut programs = Programs::default();
    programs.begin(trial("0.4.0"));
    assert_eq!(programs.launch(&version("0.4.1"), false), Some(release("0.4.0")));
    programs.prove();
    assert_eq!(programs.launch(&version("0.4.1"), true), None);
    for (installed, is_replaced) in [("0.4.1", true), ("0.3.9", true), ("0.4.0", false)] {
        assert_eq!(programs.launch(&version(installed), false).is_some(), is_replaced);
    }
}

#[test]
fn the_fallback_of_a_trial_is_the_program_that_its_rollback_starts() {
    for proven in [None, Some("0.4.1")] {
        for installed in ["0.3.0", "0.4.0", "0.4.2"].map(version) {
            let mut programs = Programs::default();
            if let Some(proven) = proven {
                programs.begin(trial(proven));
                programs.prove();
            }
            programs.begin(trial("0.5.0"));
            programs.launch(&version("0.4.0"), false);
            assert_eq!(programs.launch(&installed, false), Some(release("0.5.0")));
            let fallback = programs.fallback().cloned();

            programs.fail("it exited");
            let started = programs.launch(&installed, false).map_or(installed, |it| it.version);
            assert_eq!((fallback, programs.fallback()), (Some(started), None));
        }
    }
}

#[test]
fn a_version_only_rises_unless_it_is_forced() {
    let state = |node: &UpgradingNode, text, is_forced| match Programs::default().standing(
        node,
        ID,
        &Upgrade { is_forced, ..upgrade(text) },
    ) {
        Standing::Due(_) => UpgradeState::Waiting,
        Standing::Final(state, _) => state,
    };
    let node = running(Some(&release("0.4.0")));
    assert_eq!(state(&node, "0.3.9", false), UpgradeState::Done);
    assert_eq!(state(&node, "0.3.9", true), UpgradeState::Waiting);
    assert_eq!(state(&node, "0.4.0", true), UpgradeState::Done);
    let other = UpgradingNode { processor: "aarch64", ..node.clone() };
    assert_eq!(state(&other, "0.5.0", false), UpgradeState::Unable);
    let opted_out = UpgradingNode { is_opted_out: true, ..node };
    assert_eq!(state(&opted_out, "0.5.0", true), UpgradeState::OptedOut);
}

#[test]
fn a_bundle_has_only_the_programs_that_its_site_may_need() {
    let (mut upgrade, arm) = (upgrade("0.4.0"), Digest::of(b"arm"));
    let file = ReleaseFile { digest: arm, publisher: PublisherKey::from_bytes([1; 32]) };
    upgrade.programs.insert("aarch64".into(), file);
    let files = |upgrade: &Upgrade, processor: Option<&str>| {
        let office: CellName = "hq".parse().unwrap();
        let site = ("ship".parse().unwrap(), OfflineSite::new(office.clone()));
        let mut route = Route::new(&office, site, &|_: &_| None);
        route.processors = processor.map(|processor| [processor.to_owned()].into());
        let key = SigningKey::from_seed([6; 32]).unwrap();
        files_of(&route, &Record::sign(&key, Upgrade::key(), ID, upgrade.to_body()).unwrap())
    };
    assert_eq!((files(&upgrade, None).len(), files(&upgrade, Some("aarch64"))), (2, vec![arm]));
    upgrade.cells.insert("hq".parse().unwrap());
    assert!(files(&upgrade, None).is_empty());
}
