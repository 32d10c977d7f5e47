//! The steps of a sequence, and how a seed draws them.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

/// Number of machines. Steps name them by index.
pub(super) const MACHINES: usize = 3;

/// Number of steps in a sequence.
const LENGTH: usize = 10;

/// Values of `replicas`.
const REPLICAS: [&str; 5] = ["1", "2", "3", "\"0..2\"", "\"1..3\""];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Declares a new version with `wattle deploy`, or else with `wattle apply`.
    Deploy {
        is_healthy: bool,
        pause: bool,
        as_project: bool,
    },
    /// Applies the last manifest again, which resumes a paused update or repeats a failed one.
    Repeat,
    Revert,
    /// Declares the running version with other `replicas`.
    Scale(&'static str),
    /// Sends no request until a component with `"0..2"` has stopped.
    Idle,
    MoveStore {
        to: usize,
    },
    Backup,
    /// Replaces the data folder with the machine's last backup.
    Restore,
    Restart {
        is_killed: bool,
    },
    /// Unplugs the machine, or ends the partition that there is.
    Partition,
    /// Sets the machine's clock wrong by some hours, or corrects the one that is wrong.
    Clock {
        hours: i64,
    },
}

/// A step, with the machine on which it happens.
#[derive(Debug, Clone, Copy)]
pub(super) struct Turn {
    pub(super) step: Step,
    pub(super) machine: usize,
    /// Whether the step waits until the nodes have found each other again after an earlier fault.
    pub(super) settles_first: bool,
}

#[derive(Debug)]
pub(super) struct Sequence {
    pub(super) seed: u64,
    /// Whether the last machine is a cell of its own.
    pub(super) has_two_cells: bool,
    pub(super) replicas: &'static str,
    pub(super) turns: Vec<Turn>,
}

impl Sequence {
    pub(super) fn draw(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let replicas = REPLICAS.choose(&mut rng).unwrap();
        let turn = |_| Turn {
            step: Step::draw(&mut rng),
            machine: rng.random_range(0..MACHINES),
            settles_first: rng.random_bool(0.6),
        };
        let turns = (0..LENGTH).map(turn).collect();
        Self { seed, has_two_cells: seed.is_multiple_of(2), replicas, turns }
    }
}

impl Step {
    fn draw(rng: &mut SmallRng) -> Self {
        match rng.random_range(0..30) {
            0..8 => Self::Deploy {
                is_healthy: rng.random_bool(0.55),
                pause: rng.random_bool(0.3),
                as_project: rng.random(),
            },
            8 => Self::Repeat,
            9..12 => Self::Revert,
            12..14 => Self::Scale(REPLICAS.choose(rng).unwrap()),
            14 => Self::Idle,
            15..17 => Self::MoveStore { to: rng.random_range(0..MACHINES) },
            17 => Self::Backup,
            18..20 => Self::Restore,
            20..23 => Self::Restart { is_killed: rng.random() },
            23..27 => Self::Partition,
            _ => Self::Clock { hours: *[-26, -2, 2, 26].choose(rng).unwrap() },
        }
    }
}
