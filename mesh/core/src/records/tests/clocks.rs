//! Nodes whose wall clocks are wrong.

use wattle_contracts::record::{ClockCorrection, ConfigRecord};

use super::*;

const HOUR: u64 = 3_600_000;

fn config(name: u8) -> RecordKey {
    RecordKey::Config(format!("app/component/k{name}").parse().unwrap())
}

fn value(number: u64) -> RecordBody {
    RecordBody::Config(ConfigRecord { value: number.to_string() })
}

/// A node with a wall clock of its own.
struct Machine {
    seed: u8,
    records: Records,
    /// The error of its clock, in milliseconds.
    offset: i64,
}

/// Nodes that all reach each other.
struct World {
    machines: Vec<Machine>,
    /// Real time since [`WALL`], in milliseconds.
    elapsed: u64,
}

impl World {
    fn new(count: u8) -> Self {
        let machine = |seed| Machine { seed, records: empty(Limits::default()), offset: 0 };
        let mut world = Self { machines: (1..=count).map(machine).collect(), elapsed: 0 };
        (0..count).for_each(|number| world.restart(number.into()));
        world
    }

    fn restart(&mut self, number: usize) {
        let machine = &mut self.machines[number];
        let me = NodeId::from_bytes(key(machine.seed).public());
        let all: Vec<Stored> = machine.records.iter().map(|one| verified(one)).collect();
        machine.records = Records::load(me, Limits::default(), all, &mut Vec::new());
        machine.records.peer_up(Time::ZERO, node(7), &mut Vec::new());
    }

    fn moment(&self, number: usize) -> Moment {
        let wall = (WALL.0 + self.elapsed).saturating_add_signed(self.machines[number].offset);
        (Time::since_start(Duration::from_millis(self.elapsed)), UnixMillis(wall))
    }

    /// Writes a record that the node signs, or an operator beside it.
    fn write(&mut self, number: usize, by_operator: bool, (about, body): (RecordKey, RecordBody)) {
        let (now, wall) = self.moment(number);
        let Machine { seed, records, .. } = &mut self.machines[number];
        let record = if by_operator {
            records.causal_context(wall, &about).sign(&key(9), about, body)
        } else {
            records.sign(wall, &key(*seed), about, body)
        };
        records.put(now, wall, record.unwrap(), &mut rng(), &mut Vec::new()).unwrap();
    }

    /// Lets some seconds pass, in each of which every node offers every other one the records that it lacks.
    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.elapsed += 1200;
            for number in 0..self.machines.len() {
                let (now, wall) = self.moment(number);
                let all = self.machines.iter().flat_map(|machine| machine.records.iter());
                let own = &self.machines[number].records;
                let news = all.filter(|one| own.version(&one.key) < Some(one.version));
                let news = push(news.map(|one| Record::clone(one)).collect());
                let records = &mut self.machines[number].records;
                records.handle(now, wall, node(7), news, &mut rng(), &mut Vec::new());
                records.tick(now, wall, &mut rng(), &mut Vec::new());
                if let Some(correction) = records.due_correction(now, wall) {
                    let record = correction.to_record(records.me);
                    self.write(number, false, record);
                }
            }
        }
    }

    fn values(&self, name: u8) -> Vec<Option<RecordBody>> {
        let of = |machine: &Machine| Some(machine.records.get(&config(name))?.body.clone());
        self.machines.iter().map(of).collect()
    }
}

fn verified(record: &Record) -> Stored {
    Stored { is_verified: true, ..stored(record.clone()) }
}

#[test]
fn a_change_by_a_fast_clock_spreads_after_the_correction_and_never_returns() {
    let mut world = World::new(2);
    world.machines[0].offset = 2 * HOUR as i64;
    world.write(0, true, (config(0), value(1)));
    world.run(5);
    assert_eq!(world.values(0), [Some(value(1)), None]);
    world.machines[0].offset = 0;
    world.restart(0);
    world.run(5);
    assert_eq!(world.values(0), [Some(value(1)), Some(value(1))]);

    world.write(1, false, (config(0), value(2)));
    world.write(0, false, (config(1), value(3)));
    let untouched = world.machines[0].records.version(&config(1)).unwrap();
    assert_eq!(untouched.at.millis, WALL.0 + world.elapsed, "other keys have real dates");
    for later in [0, 3 * HOUR] {
        world.elapsed += later;
        world.run(1);
        assert_eq!(world.values(0), [Some(value(2)), Some(value(2))]);
    }
}

#[test]
fn a_correction_covers_only_its_range_and_no_date_that_has_no_successor() {
    let mut world = World::new(1);
    let me = world.machines[0].records.me;
    let correction =
        ClockCorrection { from: UnixMillis(WALL.0 + 2 * HOUR), until: UnixMillis(u64::MAX) };
    world.write(0, false, correction.to_record(me));
    let records = &mut world.machines[0].records;
    let dates = [HOUR, 2 * HOUR, u64::MAX - WALL.0];
    hear(records, push((0..).zip(dates).map(|(app, millis)| record(2, app, millis)).collect()));
    assert_eq!([0, 1, 2].map(|app| records.get(&about(app)).is_some()), [false, true, false]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// However clocks jump, also across restarts: no change is refused, all nodes agree once the
    /// clocks are right, and the change that is made then stays when real time passes the wrong
    /// dates.
    #[test]
    fn nodes_agree_and_take_changes_as_soon_as_their_clocks_are_right(
        steps in prop::collection::vec((0u8..5, 0usize..3, 0u8..2, -5i64..=5), 1..20),
    ) {
        let mut world = World::new(3);
        for (count, (what, number, name, hours)) in (0u64..).zip(steps) {
            match what {
                0 => world.machines[number].offset = hours * HOUR as i64,
                1 => world.restart(number),
                2 => world.run(2),
                _ => world.write(number, what == 3, (config(name), value(count))),
            }
            world.elapsed += 1000;
        }
        let newest = |world: &World, name| {
            world.machines.iter().map(|one| one.records.version(&config(name))).max().unwrap()
        };
        let written = [0, 1].map(|name| newest(&world, name));
        world.machines.iter_mut().for_each(|machine| machine.offset = 0);
        world.run(5);
        for machine in &world.machines {
            prop_assert_eq!([0, 1].map(|name| machine.records.version(&config(name))), written);
        }
        world.write(0, true, (config(0), value(99)));
        for later in [0, 6 * HOUR] {
            world.elapsed += later;
            world.run(1);
            prop_assert_eq!(world.values(0), vec![Some(value(99)); 3]);
        }
    }
}
