//! The tracker and the notifier, through the ledger that a sender drives.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use wattle_mesh_core::alerts::{Change, Ledger, Notification, Silences};
use wattle_mesh_core::problems::Standing::{Down, Stopped, Up};
use wattle_mesh_core::problems::{Condition, MeshFacts, Standing, Survey, Tracker};
use wattle_mesh_core::time::Time;

use super::{at, node, shops};

/// A sender and its webhook.
#[derive(Default)]
struct Office {
    ledger: Ledger,
    /// The ledger as it was saved and copied at its last revision.
    saved: String,
    sender: usize,
    second: u64,
    silences: Silences,
    is_webhook_down: bool,
    received: Vec<Notification>,
}

impl Office {
    fn run(&mut self, seconds: u64, facts: &MeshFacts) {
        let survey = Survey::of_nodes(facts);
        let me = node(1000 + self.sender);
        for _ in 0..seconds {
            self.second += 1;
            let moment = at(self.second);
            let before = self.ledger.revision().clone();
            self.ledger.observe(me, moment, &survey, &self.silences);
            if let Some(next) = self.ledger.notifier().next().cloned()
                && self.ledger.may_send(moment.0)
            {
                if self.is_webhook_down {
                    self.ledger.failed(me, moment, "refused".into());
                } else {
                    self.received.push(next);
                    self.ledger.delivered(me);
                }
            }
            if *self.ledger.revision() != before {
                self.saved = serde_json::to_string(&self.ledger).unwrap();
            }
        }
    }

    /// The sender crashes, and it or a neighbour goes on with what was saved.
    fn hand_over(&mut self, sender: usize) {
        self.ledger = serde_json::from_str(&self.saved).unwrap_or_default();
        self.ledger.take_over();
        self.sender = sender;
    }

    /// The delivered changes of each problem: `s` for a start, `w` for a worsening, and `e` for an end.
    fn told(&self) -> BTreeMap<String, String> {
        let mut told = BTreeMap::<String, String>::new();
        for change in self.received.iter().flat_map(|one| &one.changes) {
            told.entry(change.incident().problem.id.to_string()).or_default().push(match change {
                Change::Started(_) => 's',
                Change::Worsened(_) => 'w',
                Change::Ended(_) => 'e',
            });
        }
        told
    }

    fn told_of(&self, id: &str) -> String {
        self.told().remove(id).unwrap_or_default()
    }
}

const SILENT: &str = "site-silent/shop-0";

fn with_disk(standing: Standing, condition: Condition) -> MeshFacts {
    let mut facts = shops([standing]);
    facts.nodes.get_mut(&node(0)).unwrap().conditions.insert(condition);
    facts
}

#[test]
fn three_hundred_sites_that_fall_silent_within_seconds_give_one_notification() {
    let mut office = Office::default();
    for wave in 1..=10 {
        office.run(1, &shops((0..300).map(|shop| if shop < 30 * wave { Down } else { Up })));
    }
    office.run(60, &shops([Down; 300]));
    office.run(60, &shops([Up; 300]));

    let sizes: Vec<usize> = office.received.iter().map(|one| one.changes.len()).collect();
    assert_eq!(sizes, [300, 300]);
}

#[test]
fn metered_sites_that_are_missed_over_fifty_seconds_give_one_notification_or_two() {
    for (count, expected) in [(300, &[300][..]), (5, &[1, 4]), (1, &[1])] {
        let mut office = Office::default();
        for second in 0..150 {
            let is_missed = |shop: u64| shop * 50 / count <= second;
            let mut facts = shops((0..count).map(|shop| if is_missed(shop) { Down } else { Up }));
            facts.nodes.values_mut().for_each(|node| node.is_metered = true);
            office.run(1, &facts);
            assert!(count > 5 || second < 25 || !office.received.is_empty());
        }
        let sizes: Vec<usize> = office.received.iter().map(|one| one.changes.len()).collect();
        assert_eq!(sizes, expected);
    }
}

#[test]
fn a_line_that_flaps_all_day_gives_few_notifications() {
    for minutes in [1, 4, 15] {
        let mut office = Office::default();
        while office.second < 24 * 3600 {
            office.run(60, &shops([Down]));
            office.run(minutes * 60, &shops([Up]));
        }
        office.run(1900, &shops([Up]));
        let told = office.told_of(SILENT);
        assert!(told.len() <= 8 && told.ends_with("se"), "{minutes}: {told}");
    }
}

#[test]
fn a_blip_and_a_planned_restart_give_nothing_unless_they_last() {
    let mut office = Office::default();
    for (standing, seconds) in [(Down, 15), (Up, 5), (Stopped, 100), (Up, 5)] {
        office.run(seconds, &shops([standing]));
    }
    assert_eq!(office.received, []);

    office.run(130, &shops([Stopped]));
    assert_eq!(office.told_of(SILENT), "s");
}

#[test]
fn a_silence_that_was_noticed_late_is_not_held_again() {
    let mut facts = shops([Down]);
    facts.nodes.get_mut(&node(0)).unwrap().last_contact = Some(at(0).1);
    let mut office = Office { second: 50, ..Office::default() };
    office.run(6, &facts);
    assert_eq!(office.received[0].changes[0].incident().start, at(0).1);
}

#[test]
fn a_node_that_has_just_started_waits_for_the_sites_to_reconnect() {
    let mut facts = shops([Down]);
    facts.nodes.get_mut(&node(0)).unwrap().last_contact = Some(at(0).1);
    let survey = Survey::of_nodes(&facts);
    let mut tracker = Tracker::default();
    let mut starts = |uptime: u64| {
        tracker.handle(Time::since_start(Duration::from_secs(uptime)), at(500 + uptime).1, &survey)
    };
    assert_eq!((1..200).find(|uptime| starts(*uptime)), Some(90));
}

#[test]
fn a_problem_stays_open_while_its_site_is_silent() {
    let disk = format!("low-disk/{}", node(0).short());
    let mut office = Office::default();
    office.run(20, &with_disk(Up, Condition::DiskLow));
    office.run(7200, &shops([Down]));
    assert_eq!(office.told_of(&disk), "s");

    office.run(60, &with_disk(Up, Condition::DiskFull));
    office.run(60, &with_disk(Up, Condition::DiskLow));
    office.run(60, &shops([Up]));
    assert_eq!((office.told_of(&disk), office.told_of(SILENT)), ("swe".into(), "se".into()));
}

#[test]
fn a_silenced_problem_starts_only_if_it_outlasts_the_silence() {
    let silences = [(SILENT.parse().unwrap(), at(1000).1)].into_iter().collect();
    let mut office = Office { silences, ..Office::default() };
    office.run(300, &shops([Down]));
    office.run(300, &shops([Up]));
    office.run(390, &shops([Down]));
    assert_eq!(office.received, []);

    office.run(20, &shops([Down]));
    assert_eq!(office.told_of(SILENT), "s");
}

#[test]
fn a_webhook_that_was_down_gets_the_incidents_that_it_has_missed_in_order() {
    let mut office = Office { is_webhook_down: true, ..Office::default() };
    for standing in [Down, Up, Down] {
        office.run(200, &shops([standing]));
        office.hand_over(office.sender + 1);
    }
    assert_eq!(office.ledger.failure().unwrap().why, "refused");

    office.is_webhook_down = false;
    office.run(70, &shops([Down]));
    assert_eq!((office.told_of(SILENT), office.ledger.failure()), ("ses".into(), None));
}

#[test]
fn the_queue_of_a_dead_webhook_is_bounded_and_leaves_no_start_without_its_end() {
    let mut office = Office { is_webhook_down: true, ..Office::default() };
    for shop in 0..300 {
        office.run(30, &shops((0..300).map(|other| if other == shop { Down } else { Up })));
    }
    office.run(60, &shops([Up; 300]));
    assert_eq!(office.ledger.notifier().waiting(), 256);

    office.is_webhook_down = false;
    office.run(400, &shops([Up; 300]));
    assert!(office.told().len() > 100 && office.told().values().all(|told| told == "se"));
}

#[test]
fn after_two_senders_were_apart_everything_that_either_has_started_ends() {
    let mut one = Office::default();
    let mut other = Office { sender: 1, ..Office::default() };
    one.run(60, &shops([Down, Up]));
    other.run(60, &shops([Up, Down]));

    one.ledger.absorb(node(1000), other.ledger.clone());
    assert!(one.ledger.revision().covers(other.ledger.revision()));
    one.run(60, &shops([Up, Up]));
    assert_eq!((one.told_of(SILENT), one.told_of("site-silent/shop-1")), ("se".into(), "e".into()));

    // The outdated copy of a node that returns changes nothing.
    one.ledger.absorb(node(1000), other.ledger);
    one.run(60, &shops([Up, Up]));
    assert_eq!(one.received.len(), 2);
}

#[test]
fn a_node_that_was_cut_off_neither_reports_all_sites_nor_drops_what_waits() {
    for is_sender_again in [false, true] {
        let mut connected = Office { is_webhook_down: true, ..Office::default() };
        let mut cut_off = Office { is_webhook_down: true, sender: 1, ..Office::default() };
        connected.run(60, &shops([Down, Up, Up]));
        connected.run(60, &shops([Up; 3]));
        cut_off.run(120, &shops([Down; 3]));

        let (mut office, other) =
            if is_sender_again { (cut_off, connected) } else { (connected, cut_off) };
        office.ledger.absorb(node(1000 + office.sender), other.ledger);
        office.is_webhook_down = false;
        office.run(120, &shops([Up; 3]));
        assert_eq!(office.told(), BTreeMap::from([(SILENT.to_owned(), "se".to_owned())]));
    }
}

#[test]
fn a_sender_whose_requests_fail_for_a_minute_gives_way_until_the_others_have_had_their_turn() {
    let site = "hq".parse().unwrap();
    let all = || (0..3).map(|number| node(1000 + number));
    let mut office = Office { is_webhook_down: true, ..Office::default() };
    let ranked = office.ledger.senders(&site, all());

    let mut minutes = Vec::new();
    for expected in ranked.iter().cycle().take(8) {
        assert_eq!(office.ledger.senders(&site, all())[0], *expected);
        office.hand_over(all().position(|node| node == *expected).unwrap());
        let begun = office.second;
        while office.ledger.senders(&site, all())[0] == *expected {
            office.run(1, &shops([Down]));
        }
        minutes.push((office.second - begun) / 60);
    }
    assert!(
        minutes[0] == 1 && minutes[1] <= 2 && minutes.is_sorted() && minutes[5] > 10,
        "{minutes:?}"
    );

    // The one that gets through keeps the turn, and nothing is lost or repeated.
    office.is_webhook_down = false;
    office.hand_over(all().position(|node| node == ranked[2]).unwrap());
    office.run(600, &shops([Up]));
    assert_eq!(office.ledger.senders(&site, all())[0], ranked[2]);
    assert_eq!(office.ledger.senders(&site, [ranked[1]]), [ranked[1]]);
    assert_eq!(office.told_of(SILENT), "se");
}

#[derive(Debug, Clone)]
struct Step {
    down: [bool; 3],
    seconds: u64,
    is_webhook_down: bool,
    next_sender: Option<usize>,
    is_first_silenced: bool,
}

fn steps(seconds: impl Strategy<Value = u64>) -> impl Strategy<Value = Vec<Step>> {
    let step = (any::<[bool; 3]>(), seconds, any::<[bool; 2]>(), prop::option::of(0usize..3));
    let step =
        step.prop_map(|(down, seconds, [is_webhook_down, is_first_silenced], next_sender)| Step {
            down,
            seconds,
            is_webhook_down,
            next_sender,
            is_first_silenced,
        });
    prop::collection::vec(step, 1..12)
}

/// Runs `steps`, and then lets everything recover.
fn play(steps: &[Step]) -> Office {
    let mut office = Office::default();
    for step in steps {
        let silence = step.is_first_silenced.then(|| (SILENT.parse().unwrap(), at(1 << 30).1));
        office.silences = silence.into_iter().collect();
        office.is_webhook_down = step.is_webhook_down;
        step.next_sender.into_iter().for_each(|sender| office.hand_over(sender));
        office.run(step.seconds, &shops(step.down.map(|is_down| if is_down { Down } else { Up })));
    }
    office.is_webhook_down = false;
    office.run(2000, &shops([Up; 3]));
    office
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn starts_and_ends_alternate_whatever_fails_when(steps in steps(1u64..120)) {
        let office = play(&steps);
        for told in office.told().values() {
            prop_assert_eq!(told, &"se".repeat(told.len() / 2));
        }
        for change in office.received.iter().flat_map(|one| &one.changes) {
            let incident = change.incident();
            prop_assert!(incident.end.is_none_or(|end| end >= incident.start));
        }
        prop_assert_eq!(office.ledger.notifier().firing().count(), 0);
    }

    #[test]
    fn each_lasting_outage_is_told_exactly_once(steps in steps(Just(1900))) {
        let office = play(&steps);
        for shop in 1..3 {
            let states: Vec<bool> = steps.iter().map(|step| step.down[shop]).collect();
            let outages = states.chunk_by(|a, b| a == b).filter(|run| run[0]).count();
            prop_assert_eq!(office.told_of(&format!("site-silent/shop-{shop}")), "se".repeat(outages));
        }
    }

    #[test]
    fn a_reader_sees_exactly_the_present_problems_without_an_end(steps in steps(1u64..120)) {
        let mut tracker = Tracker::default();
        let mut second = 0;
        for step in steps {
            second += step.seconds;
            let survey = Survey::of_nodes(&shops(step.down.map(|down| if down { Down } else { Up })));
            tracker.handle(at(second).0, at(second).1, &survey);

            let present = tracker.list().into_iter().filter(|incident| incident.end.is_none());
            prop_assert_eq!(present.map(|it| &it.problem).collect::<Vec<_>>(), survey.problems());
        }
    }
}
