//! Updates that are judged by the sales of a shop. Version 2 is the update. `cargo xtask updates` runs more seeds.

use std::ops::{Range, RangeInclusive};

use wattle_contracts::record::{Handler, HttpRoute};
use wattle_mesh_core::outcomes::Tally;

use super::values::{set, taxed};
use super::*;

const HOUR: u64 = 3600;

fn seeds() -> RangeInclusive<u64> {
    let Ok(chosen) = std::env::var("WATTLE_MODEL_SEEDS") else { return 1..=6 };
    let (first, last) = chosen.split_once('-').unwrap_or((&chosen, &chosen));
    first.parse().unwrap()..=last.parse().unwrap()
}

fn shop(version: u64) -> App {
    with_route(chain(version, 1))
}

fn with_route(mut app: App) -> App {
    app.http.push(HttpRoute::from_pattern("till".parse().unwrap(), "/..."));
    app
}

fn sale() -> Handler {
    Handler::Route { address: "/".into(), is_write: true }
}

/// The values of `first` with which the north is no pilot, and is one.
fn with_and_without_pilot() -> [LabelSelector; 2] {
    [LabelSelector::new(), cell("north")]
}

/// The state of a site that waits because of a failure in the north.
fn waiting_state(first: &LabelSelector) -> SiteUpdate {
    if first.is_empty() { SiteUpdate::Halted } else { SiteUpdate::Withheld }
}

/// The sales of the shop `north`.
struct Trade {
    mesh: Chain,
    /// The seconds between two samples, and the calls in each.
    rate: (u64, u64),
    /// The handlers that get them, all with the same results.
    handlers: Vec<Handler>,
    /// The nodes that get them.
    tills: RangeInclusive<usize>,
    /// The variant that has the fault: version 2, with a tax rate if it reads one.
    faulty: u64,
    /// The share of the calls that it fails by itself.
    fault: f64,
    /// The share of the calls that fail in every version.
    shared_fault: f64,
    /// The times at which all calls fail, in seconds since the mesh began.
    outages: Vec<Range<u64>>,
    /// The calls that version 2 has failed by itself.
    lost: u64,
}

const EACH_MINUTE: (u64, u64) = (60, 1);
const HUNDRED_A_SECOND: (u64, u64) = (1, 100);

impl Trade {
    fn new(seed: u64, first: LabelSelector, rate: (u64, u64), fault: f64) -> Self {
        let mut mesh = Chain::new(seed, first);
        mesh.policy.deadline_millis = UpdatePolicy::default().deadline_millis;
        mesh.deploy(shop(1), ALL, 10);
        Self {
            mesh,
            rate,
            handlers: vec![sale()],
            tills: 1..=2,
            faulty: 2,
            fault,
            shared_fault: 0.0,
            outages: Vec::new(),
            lost: 0,
        }
    }

    /// A chain whose version 2 was rolled back for good in the north, because it fails with the tax rate 19. The south has
    /// not heard of it.
    fn with_wrong_tax(first: LabelSelector) -> Self {
        let mut trade = Self { faulty: 1902, ..Self::new(1, first, (1, 1), 1.0) };
        trade.mesh.deploy(with_route(taxed(1)), ALL, 30);
        trade.mesh.cut.insert("south");
        trade.mesh.deploy(with_route(taxed(2)), ALL, 10);
        trade.sell_until(60, |trade| trade.north() == [1901; 2]);
        trade.sell(900);
        assert_eq!(trade.north(), [1901; 2]);
        trade
    }

    /// The same chain earlier: the second trial has begun, and has had no calls. The second till has missed the rollback.
    fn on_second_trial(first: LabelSelector) -> Self {
        let mut trade = Self { faulty: 1902, tills: 1..=1, ..Self::new(1, first, (1, 1), 1.0) };
        trade.mesh.deploy(with_route(taxed(1)), ALL, 30);
        trade.mesh.cut.insert("south");
        trade.mesh.stop(2);
        trade.mesh.deploy(with_route(taxed(2)), ALL, 10);
        trade.sell_until(60, |trade| trade.north()[0] == 1901);
        trade.sell_until(900, |trade| trade.north()[0] == 1902);
        trade.mesh.start(2);
        trade.mesh.run(30);
        trade
    }

    /// A pilot with one till, whose version 1 has had successes, then failures, and then successes.
    fn with_record(pause: u64, (first, failures, last): (u64, u64, u64), fault: f64) -> Self {
        let mut trade = Self { tills: 1..=1, ..Self::new(1, cell("north"), (pause, 1), fault) };
        trade.mesh.stop(2);
        trade.sell(first * pause);
        trade.outages.push(trade.now()..trade.now() + failures * pause);
        trade.sell((failures + last) * pause);
        trade
    }

    fn now(&self) -> u64 {
        (self.mesh.wall().0 - BEGINNING) / 1000
    }

    fn sell(&mut self, seconds: u64) {
        let (pause, calls) = self.rate;
        for _ in 0..seconds.div_ceil(pause) {
            let till = self.mesh.rng.random_range(self.tills.clone());
            let is_out = self.outages.iter().any(|outage| outage.contains(&self.now()));
            let fault =
                if self.mesh.nodes[till].serving == Some(self.faulty) { self.fault } else { 0.0 };
            let mut sample = Tally::default();
            for _ in 0..calls {
                let is_out = is_out
                    || (self.shared_fault > 0.0 && self.mesh.rng.random_bool(self.shared_fault));
                let is_lost = !is_out && self.mesh.rng.random_bool(fault);
                self.lost += u64::from(is_lost);
                sample += Tally::of(!is_out && !is_lost);
            }

            if self.mesh.nodes[till].serving.is_some() {
                self.handlers.iter().for_each(|handler| self.mesh.count(till, handler, sample));
            }
            self.mesh.idle(pause);
        }
    }

    /// Sells until `is_reached`, which must take less than `seconds`.
    #[track_caller]
    fn sell_until(&mut self, seconds: u64, is_reached: impl Fn(&Self) -> bool) {
        let end = self.now() + seconds;
        while !is_reached(self) {
            assert!(self.now() < end, "{:?}, {:?}", self.mesh.state("north"), self.mesh.versions());
            self.sell(1);
        }
    }

    fn north(&self) -> [u64; 2] {
        [self.mesh.versions()[1], self.mesh.versions()[2]]
    }

    fn is_rolled_back_for_good(&self) -> bool {
        let is_final = |why: &str| why.contains("in the second trial");
        self.north() == [1, 1] && self.mesh.state("north").reason().is_some_and(is_final)
    }
}

#[test]
fn every_bad_update_is_rolled_back_at_any_rate() {
    for (seed, rate) in seeds().flat_map(|seed| [(seed, EACH_MINUTE), (seed, HUNDRED_A_SECOND)]) {
        println!("seed {seed}, {rate:?}");
        let mut trade = Trade::new(seed, LabelSelector::new(), rate, 1.0);
        let before = trade.mesh.rng.random_range(0..20) * rate.0;
        trade.sell(before);
        trade.mesh.deploy(shop(2), ALL, 0);

        // It may be night, with the tills switched off. An outage may hide the fault for a while.
        if trade.mesh.rng.random_bool(0.5) {
            trade.mesh.idle(10 * HOUR);
            [1, 2].into_iter().for_each(|till| trade.mesh.start(till));
            trade.mesh.run(10);
        }
        if trade.mesh.rng.random_bool(0.3) {
            let length = trade.mesh.rng.random_range(1..20) * rate.0;
            trade.outages.push(trade.now()..trade.now() + length);
        }

        trade.sell_until(3 * HOUR, Trade::is_rolled_back_for_good);
        let lost = trade.lost;
        trade.sell(30 * rate.0);
        assert!(trade.is_rolled_back_for_good() && trade.lost == lost);
        assert_eq!(trade.mesh.versions()[3..], [2; 4], "the shops without sales keep it");
    }
}

#[test]
fn no_good_update_stays_rolled_back_after_an_outage_at_any_rate() {
    for (seed, rate) in seeds().flat_map(|seed| [(seed, EACH_MINUTE), (seed, HUNDRED_A_SECOND)]) {
        println!("seed {seed}, {rate:?}");
        let mut trade = Trade::new(seed, cell("north"), rate, 0.0);
        // The outage begins around the update, and may end at any moment of a rollback.
        let start = trade.now() + trade.mesh.rng.random_range(5..15) * rate.0;
        let longest = if seed % 2 == 0 { 12 } else { 200 };
        let end = start + trade.mesh.rng.random_range(3..longest) * rate.0;
        trade.outages.push(start..end);
        trade.sell(10 * rate.0);
        trade.mesh.deploy(shop(2), ALL, 0);

        trade.sell(end.saturating_sub(trade.now()) + 5 * rate.0);
        trade.sell_until(HOUR, |trade| trade.mesh.versions()[1..] == [2; 6]);
        trade.sell(60 * rate.0);
        assert_eq!((trade.north(), trade.mesh.state("north")), ([2, 2], SiteUpdate::Done));
    }
}

#[test]
fn a_version_that_fails_half_of_its_calls_is_rolled_back() {
    let mut trade = Trade::new(1, LabelSelector::new(), (1, 10), 0.5);
    trade.sell(10);
    trade.mesh.deploy(shop(2), ALL, 0);
    trade.sell_until(HOUR, Trade::is_rolled_back_for_good);
}

#[test]
fn an_outage_that_has_ended_does_not_excuse_the_next_version() {
    let mut trade = Trade { tills: 1..=1, ..Trade::new(1, LabelSelector::new(), (1, 1), 1.0) };
    trade.outages.push(trade.now()..trade.now() + 150);
    trade.sell(160);
    trade.mesh.deploy(shop(2), ALL, 0);
    trade.sell_until(30, |trade| trade.lost > 0 && trade.north() == [1, 1]);
}

#[test]
fn an_outage_between_the_two_trials_does_not_excuse_the_second() {
    let mut trade = Trade { tills: 1..=1, ..Trade::new(1, LabelSelector::new(), (1, 1), 1.0) };
    trade.mesh.deploy(shop(2), ALL, 10);
    trade.sell_until(60, |trade| trade.north() == [1, 1]);
    trade.outages.push(trade.now() + 20..trade.now() + 590);
    trade.sell_until(630, Trade::is_rolled_back_for_good);
}

#[test]
fn a_regression_stops_the_rollout_without_a_pilot_and_an_outage_only_delays_it() {
    for fault in [1.0, 0.0] {
        let mut trade = Trade::new(1, LabelSelector::new(), (1, 1), fault);
        trade.mesh.cut.insert("south");
        trade.mesh.deploy(shop(2), ALL, 10);
        if fault == 0.0 {
            trade.outages.push(trade.now()..trade.now() + 60);
        }
        trade.sell_until(60, |trade| trade.north() == [1, 1]);
        trade.mesh.run(5);
        assert_eq!(trade.mesh.state("south"), SiteUpdate::Halted);

        trade.sell(900);
        trade.mesh.cut.clear();
        trade.sell(30);
        let has_tried = trade.mesh.nodes[3..5].iter().any(|node| node.tried.contains(&2));
        assert_eq!(has_tried, fault == 0.0);
    }
}

#[test]
fn a_halt_that_a_dead_till_has_reported_ends_when_the_version_is_deployed_again() {
    let mut trade = Trade::new(1, LabelSelector::new(), (1, 1), 1.0);
    trade.mesh.cut.insert("south");
    trade.mesh.deploy(shop(2), ALL, 10);
    trade.sell_until(60, |trade| trade.north() == [1, 1]);
    trade.mesh.run(5);
    [1, 2].into_iter().for_each(|till| trade.mesh.stop(till));
    trade.mesh.cut.clear();
    trade.mesh.run(30);
    assert_eq!(trade.mesh.versions()[3..5], [1, 1]);

    trade.mesh.deploy(shop(2), ALL, 30);
    assert_eq!(trade.mesh.versions()[3..5], [2, 2]);
}

#[test]
fn a_corrected_value_ends_a_halt_only_once_the_handler_has_succeeded() {
    for first in with_and_without_pilot() {
        let mut trade = Trade::with_wrong_tax(first);
        trade.mesh.cut.clear();
        set(&mut trade.mesh, "north", ("tax", "20"), 180);
        assert_eq!(trade.mesh.versions()[1..5], [2002, 2002, 1901, 1901]);
        let summary = trade.mesh.summary();
        assert!(summary.contains("north") && summary.contains("there, deploy again"), "{summary}");

        trade.sell(90);
        assert_eq!(trade.mesh.versions()[3..5], [1902; 2]);
    }
}

#[test]
fn a_halt_ends_with_the_judging_of_a_corrected_value() {
    for first in with_and_without_pilot() {
        let waiting = waiting_state(&first);
        let mut trade = Trade::with_wrong_tax(first);
        trade.mesh.cut.clear();
        set(&mut trade.mesh, "north", ("tax", "20"), 60);
        trade.mesh.idle(PROBATION_TIME.as_secs() - HOUR);
        assert_eq!(trade.mesh.state("south"), waiting);
        trade.mesh.idle(2 * HOUR);
        assert_eq!(trade.mesh.versions()[3..5], [1902; 2]);
    }
}

#[test]
fn no_time_ends_the_halt_of_a_version_that_fails_with_every_value() {
    let mut trade = Trade::with_wrong_tax(LabelSelector::new());
    set(&mut trade.mesh, "north", ("tax", "20"), 60);
    set(&mut trade.mesh, "north", ("tax", "21"), 60);
    trade.outages.push(trade.now()..u64::MAX);
    trade.sell(60);
    trade.mesh.idle(PROBATION_TIME.as_secs() + HOUR);
    assert_eq!((trade.north(), trade.mesh.state("south")), ([2102; 2], SiteUpdate::Halted));
}

#[test]
fn a_changed_value_that_does_not_help_leaves_the_halt() {
    for first in with_and_without_pilot() {
        let mut trade = Trade { faulty: 2002, ..Trade::with_wrong_tax(first) };
        trade.mesh.cut.clear();
        set(&mut trade.mesh, "north", ("tax", "20"), 180);
        trade.sell(1500);
        assert_eq!(trade.mesh.versions()[1..5], [2001, 2001, 1901, 1901]);

        // The successes of the previous version prove nothing for the next try.
        set(&mut trade.mesh, "north", ("tax", "21"), 180);
        assert_eq!(trade.north(), [2102; 2]);
        assert!(trade.mesh.nodes[3..5].iter().all(|node| !node.tried.contains(&1902)));
    }
}

#[test]
fn the_successes_at_one_till_end_the_halt_that_a_dead_one_has_reported() {
    let cases = with_and_without_pilot().map(|first| [(first.clone(), false), (first, true)]);
    for (first, is_replaced) in cases.into_iter().flatten() {
        let waiting = waiting_state(&first);
        let mut trade = Trade { tills: 1..=1, ..Trade::with_wrong_tax(first) };
        trade.mesh.stop(2);
        set(&mut trade.mesh, "north", ("tax", "20"), 60);
        if is_replaced {
            trade.mesh.replace(1);
            trade.mesh.run(30);
        }
        assert_eq!(trade.mesh.state("south"), waiting, "{is_replaced}");

        trade.sell(60);
        set(&mut trade.mesh, "north", ("tax", "21"), 60);
        trade.mesh.cut.clear();
        trade.mesh.run(60);
        assert_eq!(trade.mesh.versions()[1..5], [2102, 0, 1902, 1902]);
    }
}

#[test]
fn one_deployment_overrules_a_dead_till_of_a_pilot_that_has_corrected_its_value() {
    let mut trade = Trade { tills: 1..=1, ..Trade::with_wrong_tax(cell("north")) };
    trade.mesh.stop(2);
    trade.mesh.cut.clear();
    set(&mut trade.mesh, "north", ("tax", "20"), 180);
    assert_eq!(trade.mesh.versions()[1..5], [2002, 0, 1901, 1901]);

    trade.mesh.deploy(with_route(taxed(2)), ALL, 0);
    trade.sell(120);
    assert_eq!(trade.mesh.versions()[1..5], [2002, 0, 1902, 1902]);
}

#[test]
fn a_halt_lasts_until_the_second_trial_is_passed() {
    for fault in [1.0, 0.0] {
        let mut trade = Trade::new(1, LabelSelector::new(), EACH_MINUTE, 1.0);
        trade.mesh.cut.insert("south");
        trade.mesh.deploy(shop(2), ALL, 30);
        trade.sell_until(HOUR, |trade| trade.north() == [1, 1]);
        trade.mesh.run(5);
        trade.mesh.cut.clear();
        trade.fault = fault;
        trade.sell_until(HOUR, |trade| trade.north() == [2, 2]);
        trade.mesh.run(30);
        assert_eq!(trade.mesh.state("south"), SiteUpdate::Halted);

        trade.sell(HOUR);
        let has_tried = trade.mesh.nodes[3..5].iter().any(|node| node.tried.contains(&2));
        assert_eq!(has_tried, fault == 0.0);
    }
}

#[test]
fn a_value_that_changes_during_a_second_trial_does_not_release_the_version() {
    for first in with_and_without_pilot() {
        let mut trade = Trade::on_second_trial(first);
        trade.mesh.cut.clear();
        set(&mut trade.mesh, "north", ("tax", "20"), 180);
        assert_eq!(trade.mesh.versions()[1..5], [2002, 2002, 1901, 1901]);
        trade.sell(90);
        assert_eq!(trade.mesh.versions()[3..5], [1902; 2]);
    }
}

#[test]
fn a_version_that_is_deployed_again_during_its_second_trial_is_still_judged() {
    for first in with_and_without_pilot() {
        let mut trade = Trade::on_second_trial(first);
        trade.mesh.deploy(with_route(taxed(2)), ALL, 30);
        trade.sell_until(60, |trade| trade.north() == [1901; 2]);
    }
}

#[test]
fn a_bad_value_that_arrives_with_a_good_version_does_not_hold_it_back() {
    for first in with_and_without_pilot() {
        let mut trade = Trade { faulty: 6602, ..Trade::new(1, first, EACH_MINUTE, 1.0) };
        trade.mesh.deploy(with_route(taxed(1)), ALL, 30);
        trade.mesh.cut.insert("south");
        trade.mesh.deploy(with_route(taxed(2)), ALL, 0);
        set(&mut trade.mesh, "north", ("tax", "66"), 0);
        trade.sell_until(HOUR, |trade| trade.north() == [6602; 2]);
        trade.sell_until(HOUR, |trade| trade.north() == [1901; 2]);

        trade.mesh.cut.clear();
        trade.sell_until(3 * HOUR, |trade| trade.mesh.versions()[1..5] == [1902; 4]);
    }
}

#[test]
fn a_machine_that_joins_during_a_second_trial_judges_the_version_too() {
    let mut trade = Trade { tills: 1..=1, ..Trade::new(1, LabelSelector::new(), EACH_MINUTE, 1.0) };
    trade.mesh.deploy(shop(2), ALL, 30);
    trade.sell_until(HOUR, |trade| trade.north() == [1, 1]);
    trade.sell_until(HOUR, |trade| trade.north() == [2, 2]);
    trade.mesh.replace(2);
    trade.mesh.run(30);
    trade.tills = 2..=2;
    trade.sell_until(HOUR, Trade::is_rolled_back_for_good);
}

#[test]
fn a_version_that_returns_late_is_still_judged_in_its_second_trial() {
    let mut trade = Trade::new(1, LabelSelector::new(), (1, 1), 1.0);
    trade.mesh.deploy(shop(2), ALL, 10);
    trade.mesh.idle(PROBATION_TIME.as_secs() - 24 * HOUR);
    trade.sell_until(60, |trade| trade.north() == [1, 1]);
    trade.sell(20);
    trade.mesh.idle(PROBATION_TIME.as_secs() - 24 * HOUR);
    assert_eq!(trade.north(), [2, 2]);
    trade.sell_until(60, Trade::is_rolled_back_for_good);
}

#[test]
fn a_pilot_with_regular_calls_waits_for_them_and_no_other_site_gets_a_bad_version() {
    for (rate, tills) in
        [((1, 2), 1..=2), ((10, 1), 1..=2), (EACH_MINUTE, 1..=1), (EACH_MINUTE, 2..=2)]
    {
        let mut trade = Trade { tills, ..Trade::new(1, cell("north"), rate, 1.0) };
        trade.sell(30 * rate.0);
        trade.mesh.deploy(shop(2), ALL, 0);
        trade.sell_until(HOUR, Trade::is_rolled_back_for_good);
        assert!(trade.mesh.nodes[3..].iter().all(|node| !node.tried.contains(&2)), "{rate:?}");
        assert_eq!(trade.mesh.state("south"), SiteUpdate::Withheld);
    }
}

#[test]
fn earlier_failures_at_a_pilot_do_not_let_a_failing_version_pass() {
    let records = [(0, 1, 19), (0, 4, 16), (0, 10, 10), (0, 4, 4), (0, 4, 1), (30, 1, 0)];
    for (pause, record) in [1, 10, 60].into_iter().flat_map(|pause| records.map(|it| (pause, it))) {
        println!("{pause} s, {record:?}");
        let mut trade = Trade::with_record(pause, record, 1.0);
        trade.mesh.deploy(shop(2), ALL, 0);
        trade.sell_until(HOUR, |trade| trade.lost > 0 && trade.north()[0] == 1);
        let state = trade.mesh.state("north");
        assert!(state.reason().is_some_and(|why| why.contains("one more trial")), "{state:?}");
        assert!(trade.mesh.nodes[3..].iter().all(|node| !node.tried.contains(&2)));
    }
}

#[test]
fn an_outage_at_a_quiet_pilot_with_earlier_failures_does_not_outlast_the_deadline() {
    for record in [(0, 4, 4), (0, 4, 1), (30, 1, 0)] {
        println!("{record:?}");
        let mut trade = Trade::with_record(60, record, 0.0);
        trade.outages.push(trade.now()..trade.now() + HOUR);
        trade.mesh.deploy(shop(2), ALL, 0);
        trade.sell_until(HOUR, |trade| trade.mesh.versions()[3..] == [2; 4]);
    }
}

#[test]
fn the_summary_tells_a_pilots_second_trial_from_its_silence() {
    let mut trade = Trade::with_record(60, (10, 0, 0), 1.0);
    trade.mesh.deploy(shop(2), ALL, 0);
    trade.sell_until(HOUR, |trade| trade.lost > 0 && trade.north()[0] == 1);
    trade.sell_until(HOUR, |trade| trade.north()[0] == 2);
    assert_eq!(trade.mesh.state("north"), SiteUpdate::Updating);
    let summary = trade.mesh.summary();
    assert!(summary.ends_with("which tries it again after a failure"), "{summary}");

    trade.mesh.stop(1);
    trade.mesh.run(30);
    let summary = trade.mesh.summary();
    assert!(summary.contains("no contact with") && !summary.contains("tries"), "{summary}");
}

#[test]
fn a_version_that_fails_as_often_as_the_previous_one_does_not_stay_rolled_back() {
    let cases =
        [((1, 5), 0.3), ((1, 5), 0.6), ((1, 5), 0.9), (EACH_MINUTE, 0.3), (EACH_MINUTE, 0.6)];
    for (seed, (rate, shared_fault)) in seeds().flat_map(|seed| cases.map(|case| (seed, case))) {
        println!("seed {seed}, {rate:?}, {shared_fault}");
        let mut trade = Trade { shared_fault, ..Trade::new(seed, cell("north"), rate, 0.0) };
        trade.sell(120 * rate.0);
        trade.mesh.deploy(shop(2), ALL, 0);

        // Long enough for a second trial. A final rollback would last.
        trade.sell(700 + 60 * rate.0);
        trade.sell_until(HOUR, |trade| trade.north() == [2, 2]);
    }
}

#[test]
fn a_device_that_turns_unreliable_with_the_update_does_not_keep_it_rolled_back() {
    for paths in [&[][..], &["/orders/...", "/returns/..."]] {
        let wide = |version| {
            let mut app = shop(version);
            let route = |path: &&str| HttpRoute::from_pattern("till".parse().unwrap(), path);
            app.http.extend(paths.iter().map(route));
            app
        };
        let mut trade = Trade::with_record(60, (0, 0, 0), 0.0);
        let writes = |handler: &Handler| matches!(handler, Handler::Route { is_write: true, .. });
        trade.handlers = wide(1).handlers().map(|(_, handler)| handler).filter(writes).collect();
        assert_eq!(trade.handlers.len(), paths.len() + 1);
        trade.mesh.deploy(wide(1), ALL, 0);
        trade.sell(150 * 60);
        trade.mesh.deploy(wide(2), ALL, 0);

        // The previous version gets the successes that follow the first failures, and then its share of both.
        let minutes = |from: u64, to: u64| trade.now() + from * 60..trade.now() + to * 60;
        let later = (0..40).map(|round| minutes(8 + round * 5, 10 + round * 5));
        trade.outages = [minutes(0, 3)].into_iter().chain(later).collect();
        trade.sell_until(HOUR, |trade| trade.north()[0] == 2);
        trade.sell_until(HOUR, |trade| trade.north()[0] == 1);
        trade.sell(2 * HOUR);
        assert_eq!(trade.north()[0], 2, "{paths:?}, {:?}", trade.mesh.state("north"));
    }
}

#[test]
fn a_version_that_is_not_rolled_back_is_not_excused_by_its_own_failures() {
    let mut trade = Trade::with_record(10, (4, 0, 0), 0.0);
    trade.mesh.policy.is_manual = true;
    trade.mesh.deploy(shop(2), ALL, 0);
    trade.sell_until(HOUR, |trade| trade.north()[0] == 2);

    // Half of its calls fail, and the successes in a row end each stop.
    let start = trade.now();
    trade.outages = (0..40).map(|round| start + round * 80..start + round * 80 + 40).collect();
    let is_stopped = |trade: &Trade| trade.mesh.state("north").reason().is_some();
    for _ in 0..3 {
        trade.sell_until(600, is_stopped);
        trade.sell_until(600, |trade| !is_stopped(trade));
    }
}

#[test]
fn earlier_failures_of_a_daily_handler_do_not_let_a_failing_version_outlast_its_judging() {
    let mut trade = Trade::with_record(24 * HOUR, (1, 2, 1), 1.0);
    trade.mesh.deploy(shop(2), ALL, 30);
    trade.sell(2 * 24 * HOUR);
    trade.rate = EACH_MINUTE;
    trade.sell(60);
    assert_eq!((trade.lost, trade.north()[0]), (3, 1));
}

#[test]
fn a_handler_is_not_judged_after_its_successes_or_after_some_days_even_across_a_restart() {
    for has_sold in [true, false] {
        let mut trade = Trade::new(1, LabelSelector::new(), (1, 5), 0.0);
        trade.mesh.deploy(shop(2), ALL, 10);
        if has_sold {
            trade.sell(30);
        } else {
            trade.mesh.idle(PROBATION_TIME.as_secs() + HOUR);
        }

        [1, 2].into_iter().for_each(|till| trade.mesh.start(till));
        trade.fault = 1.0;
        trade.sell(60);
        assert!(trade.lost > 0 && trade.mesh.failures.is_empty(), "{:?}", trade.mesh.failures);
    }
}

#[test]
fn a_till_that_missed_the_return_does_not_roll_its_shop_back_again() {
    let mut trade = Trade::new(1, LabelSelector::new(), (1, 5), 0.0);
    trade.mesh.deploy(shop(2), ALL, 10);
    trade.outages.push(trade.now()..trade.now() + 60);
    while trade.north() != [1, 1] {
        trade.mesh.count(1, &sale(), Tally::of(false));
        trade.mesh.run(1);
    }

    trade.mesh.stop(2);
    trade.sell_until(60, |trade| trade.north()[0] == 2);
    trade.mesh.deploy(shop(3), ALL, 10);
    trade.mesh.nodes[2].refuses.insert(3);
    trade.mesh.start(2);
    trade.mesh.run(60);
    assert_eq!(trade.north(), [2, 2], "the rollback of version 3 goes to the one that ran");
}

#[test]
fn a_pilots_till_that_dies_during_a_provisional_rollback_does_not_hold_up_the_others() {
    let mut trade = Trade { tills: 1..=1, ..Trade::new(1, cell("north"), (1, 5), 0.0) };
    trade.mesh.cut.insert("south");
    trade.mesh.deploy(shop(2), ALL, 30);
    trade.outages.push(trade.now()..trade.now() + 100);
    trade.sell_until(60, |trade| trade.north() == [1, 1]);
    trade.mesh.run(5);
    assert_eq!(trade.mesh.state("south"), SiteUpdate::Withheld);

    trade.mesh.stop(2);
    trade.mesh.cut.clear();
    trade.sell_until(HOUR, |trade| trade.mesh.versions()[3..] == [2; 4]);
}

#[test]
fn a_site_that_returns_during_the_second_trial_at_the_pilot_does_not_take_the_version() {
    let mut trade = Trade::new(1, cell("north"), EACH_MINUTE, 1.0);
    trade.mesh.cut.insert("south");
    trade.mesh.deploy(shop(2), ALL, 30);
    trade.sell_until(HOUR, |trade| trade.north() == [1, 1]);
    trade.sell_until(HOUR, |trade| trade.north() == [2, 2]);
    trade.mesh.cut.clear();
    trade.sell_until(HOUR, Trade::is_rolled_back_for_good);
    assert!(trade.mesh.nodes[3..5].iter().all(|node| !node.tried.contains(&2)));
}

#[test]
fn a_shop_with_a_till_of_an_older_release_makes_no_provisional_rollback() {
    for (older, is_judged) in [(2, false), (3, true)] {
        let mut trade = Trade::new(1, LabelSelector::new(), (1, 1), 1.0);
        trade.mesh.older.push(older);
        trade.mesh.deploy(shop(2), ALL, 10);
        trade.sell(30);
        assert_eq!(trade.north() == [1, 1], is_judged);
    }
}

#[test]
fn the_other_sites_wait_for_the_time_and_the_successes_of_a_pilot() {
    let mut trade = Trade::new(1, cell("north"), (1, 1), 0.0);
    trade.mesh.policy.pilot_time_millis = Some(HOUR * 1000);
    trade.mesh.policy.pilot_successes = 50;
    let waits =
        |trade: &Trade| trade.mesh.versions()[3..].iter().all(|one| *one == trade.north()[0] - 1);

    trade.mesh.deploy(shop(2), ALL, 10);
    trade.sell(100);
    trade.mesh.idle(HOUR / 2);
    [1, 2].into_iter().for_each(|till| trade.mesh.start(till));
    trade.mesh.idle(HOUR / 2 - 200);
    assert!(waits(&trade), "{:?}", trade.mesh.versions());
    trade.mesh.idle(200);
    assert_eq!(trade.mesh.versions()[1..], [2; 6]);

    trade.mesh.deploy(shop(3), ALL, 10);
    trade.mesh.idle(2 * HOUR);
    trade.sell(45);
    assert!(waits(&trade), "{:?}", trade.mesh.versions());
    trade.sell(25);
    assert_eq!(trade.mesh.versions()[1..], [3; 6]);
}
