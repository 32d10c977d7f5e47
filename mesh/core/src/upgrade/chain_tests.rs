//! An upgrade of an office and its shops, second by second. The office votes in the store of every shop, and a shop holds
//! only its own reports and the office's.

use std::ops::Range;
use std::time::Duration;

use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{
    Hlc, Upgrade, UpgradeOutcome, UpgradePlace, UpgradeReport, UpgradeState, Window,
};
use wattle_contracts::trust::UnixMillis;

use super::tests::{DEADLINE, ID, upgrade};
use super::*;
use crate::deployment::StoreStatus;
use crate::time::Time;

/// The index of the office's site, and of its only node.
const OFFICE: usize = 0;

/// The time of a restart and of a proof, in seconds.
const RESTART: u64 = 3;
const PROOF: u64 = 4;

const END: u64 = 3600;
const NEVER: u64 = u64::MAX;

/// Time zones, each with its offset in minutes.
const ZONES: [(&str, u64); 3] = [("UTC", 0), ("Asia/Kathmandu", 345), ("Europe/Berlin", 60)];

/// The window opens every ten minutes, for three.
const WINDOW: (&str, u64) = ("*/10 * * * *", 180);

/// Midnight in UTC, on a day in January 2027.
const MIDNIGHT: u64 = 20_830 * 86_400_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trouble {
    None,
    /// The program arrives in this second.
    Slow(u64),
    Dark,
    DeadTill,
    /// The release hangs here.
    Broken,
}

struct Site {
    cell: CellName,
    nodes: Range<usize>,
    trouble: Trouble,
    zone: (&'static str, u64),
    opening: Opening,
}

struct Node {
    id: NodeId,
    site: usize,
    is_off: bool,
    /// `None` if it runs version 0.3.
    turns: Option<Turns>,
    /// The second in which version 0.3 has claimed its turn.
    claimed: Option<u64>,
    switched: Option<u64>,
    /// Its reports, each with the second in which the others get it.
    reports: Vec<(u64, UpgradeReport)>,
}

struct Chain {
    rng: SmallRng,
    upgrade: Upgrade,
    max_delay: u64,
    second: u64,
    sites: Vec<Site>,
    nodes: Vec<Node>,
    /// The office's statements, each with the second in which the shops get it.
    outcomes: Vec<(u64, UpgradeOutcome)>,
}

impl Chain {
    /// A chain with these shops, each with its number of tills.
    fn new(seed: u64, upgrade: Upgrade, shops: &[(usize, Trouble)]) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut sites = Vec::new();
        let mut nodes = Vec::new();
        for (site, (count, trouble)) in [(1, Trouble::None)].iter().chain(shops).enumerate() {
            sites.push(Site {
                cell: cell(site),
                nodes: nodes.len()..nodes.len() + count,
                trouble: *trouble,
                zone: ZONES[rng.random_range(0..ZONES.len())],
                opening: Opening::Now,
            });
            for number in 0..*count {
                let id = NodeId::from_bytes(rng.random());
                nodes.push(Node {
                    id,
                    site,
                    is_off: *trouble == Trouble::Dark
                        || (*trouble, number) == (Trouble::DeadTill, 0),
                    turns: Some(Turns::new(id, ID, &upgrade, 0)),
                    claimed: None,
                    switched: None,
                    reports: Vec::new(),
                });
            }
        }
        Self { rng, upgrade, max_delay: 8, second: 0, sites, nodes, outcomes: Vec::new() }
    }

    /// Runs until `is_over`, and returns whether that came in time. Every switch is checked.
    fn run(&mut self, is_over: impl Fn(&Self) -> bool) -> bool {
        while !is_over(self) && self.second < END {
            if self.second.is_multiple_of(60) {
                let wall = self.wall();
                let reports = self.reports_at(OFFICE);
                for site in &mut self.sites {
                    let zone = Some(site.zone.0);
                    site.opening =
                        Opening::of(ID, &self.upgrade, &reports, None, &site.cell, zone, wall);
                }
            }
            for node in 0..self.nodes.len() {
                self.step(node);
            }
            self.state_outcome();
            self.second += 1;
        }
        is_over(self)
    }

    fn wall(&self) -> UnixMillis {
        UnixMillis(MIDNIGHT + self.second * 1000)
    }

    fn step(&mut self, me: usize) {
        if !self.is_alive(me) {
            return;
        }
        if let Some(state) = self.state_after_switch(me) {
            return self.report(me, state, None);
        }

        let around = self.surroundings(me);
        let second = self.second;
        let node = &mut self.nodes[me];
        let turn = match &mut node.turns {
            Some(turns) => turns.next(Time::since_start(Duration::from_secs(second)), &around),
            None => node.turn_of_0_3(second, &around),
        };
        let place = node.turns.as_ref().map(|turns| turns.place().clone());
        match turn {
            Turn::Wait(_) => self.report(me, UpgradeState::Waiting, place),
            Turn::Claim => self.report(me, UpgradeState::Switching, place),
            Turn::Switch => {
                self.check_switch(me, &around);
                self.nodes[me].switched = Some(second);
            }
        }
    }

    fn check_switch(&self, me: usize, around: &Surroundings) {
        let site = &self.sites[self.nodes[me].site];
        let is_under_way =
            |node: usize| self.state_after_switch(node).is_some_and(|it| it.has_turn());
        assert!(!self.visible_to(me).any(is_under_way), "two peers switch together");

        for vote in &around.votes {
            // Two voters can spare none, and a shop with a dead till holds the office up only for a while.
            let is_excused = vote.status.voters().count() <= 2
                || (vote.is_foreign && self.second > u64::from(DEADLINE) + 60 && {
                    let shop: usize = vote.store.parse().unwrap();
                    self.sites[shop].trouble == Trouble::DeadTill
                });
            let is_lost = vote.status.serves() && !vote.status.can_spare(self.nodes[me].id);
            assert!(!is_lost || is_excused, "store {} loses its majority", vote.store);
        }

        if self.upgrade.window.is_some() {
            let local_second = self.second + site.zone.1 * 60;
            assert!(local_second % 600 < WINDOW.1, "a switch outside the window");
        }
        if !self.upgrade.pilots.contains(&site.cell) {
            let mut pilots = self.sites.iter().filter(|it| self.upgrade.pilots.contains(&it.cell));
            assert!(pilots.all(|pilot| self.is_done(pilot)), "a switch before the pilot's proof");
        }

        // The news takes two hops, and the office may be restarting.
        let news_time = u64::from(DEADLINE) + 2 * self.max_delay + RESTART + 2;
        let broken = self.nodes.iter().filter(|it| self.sites[it.site].trouble == Trouble::Broken);
        let first_failure = broken.filter_map(|node| node.switched).min();
        assert!(
            first_failure.is_none_or(|at| self.second <= at + news_time),
            "no rollback stops it"
        );
    }

    fn state_after_switch(&self, node: usize) -> Option<UpgradeState> {
        let age = self.second - self.nodes[node].switched?;
        Some(match self.sites[self.nodes[node].site].trouble {
            Trouble::Broken if age >= DEADLINE.into() => UpgradeState::RolledBack,
            Trouble::Broken => UpgradeState::Switching,
            _ if age < RESTART => UpgradeState::Switching,
            _ if age < RESTART + PROOF => UpgradeState::OnTrial,
            _ => UpgradeState::Done,
        })
    }

    fn is_alive(&self, node: usize) -> bool {
        !self.nodes[node].is_off && self.state_after_switch(node) != Some(UpgradeState::Switching)
    }

    fn is_done(&self, site: &Site) -> bool {
        site.nodes.clone().all(|node| self.state_after_switch(node) == Some(UpgradeState::Done))
    }

    /// Whether every site has finished, unless its own trouble prevents that.
    fn is_finished(&self) -> bool {
        self.sites.iter().all(|site| match site.trouble {
            Trouble::Dark | Trouble::DeadTill | Trouble::Slow(NEVER) => true,
            _ => self.is_done(site),
        })
    }

    /// The nodes that `me` sees, including itself.
    fn visible_to(&self, me: usize) -> impl Iterator<Item = usize> + use<> {
        let others = match me {
            OFFICE => 1..self.nodes.len(),
            _ => self.sites[self.nodes[me].site].nodes.clone(),
        };
        [OFFICE].into_iter().chain(others)
    }

    fn seen_by(&self, me: usize) -> Vec<Seen<'_>> {
        let seen = self.visible_to(me).map(|node| Seen {
            node: self.nodes[node].id,
            cell: &self.sites[self.nodes[node].site].cell,
            is_alive: self.is_alive(node),
            last_contact: self.nodes[node].switched.map(|_| self.wall()),
        });
        seen.collect()
    }

    fn reports_at(&self, me: usize) -> Reports {
        let has_arrived = |from: usize, at: u64| from == me || at <= self.second;
        let mut reports = Reports::default();
        for index in self.visible_to(me) {
            let node = &self.nodes[index];
            if let Some(last) = node.reports.iter().rposition(|(at, _)| has_arrived(index, *at)) {
                let report = node.reports[last].1.clone();
                reports.add_report(node.id, version(last), report, index != OFFICE);
            }
        }
        if let Some((_, outcome)) = self.outcomes.iter().rfind(|(at, _)| has_arrived(OFFICE, *at)) {
            reports.add_outcome(self.nodes[OFFICE].id, outcome.clone());
        }
        reports
    }

    fn surroundings(&self, me: usize) -> Surroundings {
        let node = &self.nodes[me];
        let site = &self.sites[node.site];
        let shops = if me == OFFICE { 1..self.sites.len() } else { node.site..node.site + 1 };
        let vote = |shop: usize| {
            let voters = self.sites[shop].nodes.clone().chain([OFFICE]);
            let status =
                StoreStatus::of_working(voters.map(|it| (self.nodes[it].id, self.is_alive(it))));
            Vote { store: shop.to_string(), is_foreign: me == OFFICE, status }
        };
        let votes: Vec<Vote> = shops.map(vote).collect();

        let reports = self.reports_at(me);
        let is_fetching = matches!(site.trouble, Trouble::Slow(arrival) if self.second < arrival);
        Surroundings {
            gate: reports.gate(ID, &self.upgrade, &site.cell),
            missing_program: is_fetching.then(|| "it is fetching the program".into()),
            opening: site.opening.clone(),
            peers: reports.peers(node.id, &site.cell, &self.upgrade, &self.seen_by(me), &votes),
            votes,
            ..Surroundings::default()
        }
    }

    fn report(&mut self, me: usize, state: UpgradeState, place: Option<UpgradePlace>) {
        let node = &mut self.nodes[me];
        if node.reports.last().is_some_and(|(_, last)| (last.state, &last.place) == (state, &place))
        {
            return;
        }
        let report = UpgradeReport {
            upgrade: ID,
            state,
            reason: None,
            version: self.upgrade.version.clone(),
            processor: String::new(),
            cell: self.sites[node.site].cell.clone(),
            name: None,
            place,
        };
        node.reports.push((self.second + self.rng.random_range(0..=self.max_delay), report));
    }

    fn state_outcome(&mut self) {
        if !self.is_alive(OFFICE) {
            return;
        }
        let office = self.nodes[OFFICE].id;
        let reports = self.reports_at(OFFICE);
        let outcome =
            reports.outcome_to_state(office, ID, &self.upgrade, &self.seen_by(OFFICE), self.wall());
        if let Some(outcome) = outcome {
            self.outcomes.push((self.second + self.rng.random_range(0..=self.max_delay), outcome));
        }
    }
}

impl Node {
    /// The rule of version 0.3: a node waits until all live peers with a lower id have finished.
    fn turn_of_0_3(&mut self, second: u64, around: &Surroundings) -> Turn {
        let goes_first = |peer: &Peer| match peer.report {
            Some((_, state)) if state.has_turn() => true,
            Some((_, state)) if state.is_final() => false,
            _ => peer.is_alive && peer.node < self.id,
        };
        let waits = around.missing_program.is_some()
            || around.peers.iter().any(goes_first)
            || around.votes.iter().any(|vote| !vote.status.allows_restart(self.id));
        if waits {
            self.claimed = None;
            return Turn::Wait(Delay::Turn);
        }
        if second < *self.claimed.get_or_insert(second) + 2 { Turn::Claim } else { Turn::Switch }
    }
}

/// The version of a node's report with this number.
fn version(number: usize) -> Hlc {
    Hlc { counter: number.try_into().unwrap(), ..ID }
}

fn cell(site: usize) -> CellName {
    format!("site-{site}").parse().unwrap()
}

/// An upgrade, whose pilot is the first shop.
fn planned(has_pilot: bool, has_window: bool) -> Upgrade {
    let (cron, open_seconds) = WINDOW;
    let window = Window { cron: cron.into(), open_seconds, zone: None, latest_seconds: None };
    Upgrade {
        pilots: has_pilot.then(|| cell(1)).into_iter().collect(),
        window: has_window.then_some(window),
        ..upgrade("0.4.0")
    }
}

/// A shop that finishes, perhaps after a long download.
fn working_shop() -> impl Strategy<Value = (usize, Trouble)> {
    (1..=3usize, prop_oneof![Just(Trouble::None), (1..120u64).prop_map(Trouble::Slow)])
}

fn any_shop() -> impl Strategy<Value = (usize, Trouble)> {
    let lasting =
        prop::sample::select(vec![Trouble::Slow(NEVER), Trouble::Dark, Trouble::DeadTill]);
    prop_oneof![working_shop(), (1..=3usize, lasting)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn every_reachable_site_finishes_after_the_pilot_and_in_its_window_whatever_the_others_do(
        seed in any::<u64>(),
        first in working_shop(),
        others in prop::collection::vec(any_shop(), 1..6),
        has_pilot in any::<bool>(),
        has_window in prop::bool::weighted(0.3),
    ) {
        let shops = [vec![first], others].concat();
        let mut chain = Chain::new(seed, planned(has_pilot, has_window), &shops);
        prop_assert!(chain.run(Chain::is_finished));
    }

    #[test]
    fn a_rollback_in_one_shop_stops_the_shops_that_have_not_begun(
        seed in any::<u64>(),
        tills in 1..=3usize,
        others in prop::collection::vec(working_shop(), 1..4),
        has_pilot in any::<bool>(),
    ) {
        let shops = [vec![(tills, Trouble::Broken), (2, Trouble::Slow(250))], others].concat();
        let mut chain = Chain::new(seed, planned(has_pilot, false), &shops);
        chain.run(|chain| chain.second == 300);

        let switched = |site: usize| {
            chain.nodes.iter().filter(|node| node.site == site && node.switched.is_some()).count()
        };
        prop_assert_eq!((switched(1), switched(2)), (1, 0));
    }

    #[test]
    fn nodes_of_version_0_3_take_turns_with_the_others(
        seed in any::<u64>(),
        shops in prop::collection::vec(working_shop(), 1..6),
    ) {
        let mut chain = Chain::new(seed, planned(false, false), &shops);
        // Version 0.3 itself relies on a claim that arrives before its node stops.
        chain.max_delay = 1;
        for node in &mut chain.nodes {
            node.turns.take_if(|_| chain.rng.random_bool(0.5));
        }
        prop_assert!(chain.run(Chain::is_finished));
    }
}

#[test]
fn the_office_finds_its_turn_among_300_shops_that_become_ready_one_after_the_other() {
    let shops: Vec<_> = (0..300).map(|shop| (2, Trouble::Slow(shop))).collect();
    let mut chain = Chain::new(1, planned(false, false), &shops);
    chain.sites[OFFICE].trouble = Trouble::Slow(30);

    assert!(chain.run(|chain| chain.is_done(&chain.sites[OFFICE])));
    assert!(chain.second < 90, "{}", chain.second);
}

#[test]
fn a_late_pilot_does_not_use_up_the_latest_time_of_the_other_sites() {
    let mut upgrade = planned(true, true);
    upgrade.window.as_mut().unwrap().latest_seconds = Some(60);
    let at = |second: u64| UnixMillis(MIDNIGHT + second * 1000);
    let mut reports = Reports::default();
    let outcome =
        UpgradeOutcome { upgrade: ID, piloted_at: Some(at(300)), failure: None, failed_at: None };
    reports.add_outcome(NodeId::from_bytes([0; 32]), outcome);

    let opening =
        |site, zone| Opening::of(ID, &upgrade, &reports, None, &cell(site), zone, at(310));
    assert_eq!(opening(1, Some("UTC")), Opening::Now);
    assert_eq!(opening(2, Some("UTC")), Opening::At(at(360)));

    // Without a time zone, only the latest time ends the wait.
    assert_eq!(opening(1, None), Opening::Now);
    assert_eq!(opening(2, None), Opening::NoZone);
}

#[test]
fn only_a_later_report_of_a_node_withdraws_a_rollback_that_a_hub_has_stated() {
    let mut chain = Chain::new(1, planned(false, false), &[(1, Trouble::None), (1, Trouble::None)]);
    chain.max_delay = 0;
    chain.report(1, UpgradeState::Switching, None);
    chain.report(1, UpgradeState::RolledBack, None);
    chain.state_outcome();
    chain.report(1, UpgradeState::Waiting, None);

    let gate_with_report = |number: usize| {
        let mut reports = chain.reports_at(2);
        let node = &chain.nodes[1];
        reports.add_report(node.id, version(number), node.reports[number].1.clone(), true);
        reports.gate(ID, &chain.upgrade, &cell(2))
    };
    assert_eq!([0, 1, 2].map(gate_with_report), [Gate::Failed, Gate::Failed, Gate::Open]);
}

#[test]
fn a_withdrawn_rollback_that_a_dead_hub_has_stated_does_not_hide_the_next_one() {
    let mut chain = Chain::new(1, planned(false, false), &[(1, Trouble::None), (1, Trouble::None)]);
    chain.max_delay = 0;
    chain.report(1, UpgradeState::RolledBack, None);
    chain.state_outcome();
    chain.report(1, UpgradeState::Waiting, None);
    chain.report(2, UpgradeState::RolledBack, None);

    let (reports, other_hub) = (chain.reports_at(OFFICE), NodeId::from_bytes([255; 32]));
    let outcome = reports.outcome_to_state(other_hub, ID, &chain.upgrade, &[], chain.wall());
    assert_eq!(outcome.unwrap().failure.unwrap().0, chain.nodes[2].id);
}

#[test]
fn a_till_of_the_pilot_that_is_switched_off_in_line_holds_the_others_up_for_one_trial() {
    let mut chain = Chain::new(1, planned(true, false), &[(2, Trouble::None)]);
    chain.max_delay = 0;
    chain.report(1, UpgradeState::Done, None);
    let in_line = UpgradePlace { ticket: Some(1), ..UpgradePlace::default() };
    chain.report(2, UpgradeState::Waiting, Some(in_line));

    let is_proven = |last_contact: Option<UnixMillis>, wall: UnixMillis| {
        let node = chain.nodes[2].id;
        let off = Seen { node, cell: &chain.sites[1].cell, is_alive: false, last_contact };
        let reports = chain.reports_at(OFFICE);
        reports.outcome_to_state(chain.nodes[OFFICE].id, ID, &chain.upgrade, &[off], wall).is_some()
    };
    let trial = trial_time(&chain.upgrade);
    for last_contact in [Some(chain.wall()), None] {
        let end = last_contact.unwrap_or(ID.written()).plus(trial);
        assert!(!is_proven(last_contact, end));
        assert!(is_proven(last_contact, end.plus(Duration::from_secs(1))));
    }
}
