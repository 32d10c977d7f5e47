//! The store and the steps of a schedule, and how a seed draws them.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

/// The names of the nodes. Steps refer to them by index.
pub(super) const NODES: [&str; 4] = ["a", "b", "c", "d"];

/// The only node of the second site. Without `per`, it is a node like the others.
pub(super) const SOUTH: usize = 3;

/// Number of steps in a schedule, apart from [`Step::Save`].
const LENGTH: usize = 5;

#[derive(Debug)]
pub(super) struct Schedule {
    pub(super) seed: u64,
    pub(super) store: Declaration,
    pub(super) turns: Vec<Turn>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Turn {
    pub(super) step: Step,
    /// The node that the step affects, or through which its commands run.
    pub(super) node: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Runs a command. With a delay, another node is killed that long after its start.
    Change(Change, Option<Duration>),
    /// Restarts the node with or without the label that `on` selects.
    Relabel,
    /// Removes the app, and applies it again.
    Redeclare,
    /// Like [`Self::Redeclare`], with `wattle store rm` in between.
    Delete,
    /// A replica misses writes, and then continues while all others are down.
    TakeOver,
    Save(Medium),
    /// Replaces the node's data folder with the one that was saved last.
    PutBack(Medium),
    /// Deletes a replica's folder. Only SQL stores have one.
    LoseFolder,
    /// Freezes the disk of the leader, or of an `each-side` replica.
    Hang,
    Kill {
        count: usize,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Replicas(Replicas),
    /// Selects the other pool of nodes.
    On,
    /// Declares two replicas, and this node as their tiebreaker.
    Tiebreaker(usize),
    Move,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Medium {
    Backup,
    /// A copy of the stopped node's folder.
    Image,
}

/// The store as its manifest describes it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Declaration {
    pub(super) kind: Kind,
    pub(super) is_per_site: bool,
    pub(super) replicas: Replicas,
    /// The nodes with the label `pool-0` or `pool-1`, or else all.
    pub(super) pool: Option<usize>,
    pub(super) tiebreaker: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Sql,
    KeyValue,
    EachSide,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Replicas {
    Removed,
    Count(u32),
    All,
}

impl Schedule {
    pub(super) fn draw(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let kind = [Kind::Sql, Kind::KeyValue, Kind::EachSide, Kind::Sql][(seed % 4) as usize];
        let store = Declaration {
            kind,
            is_per_site: seed.is_multiple_of(3),
            replicas: Replicas::Count(rng.random_range(2..=3)),
            pool: Some(0),
            tiebreaker: None,
        };

        let mut turns = Vec::new();
        for _ in 0..LENGTH {
            let step = Step::draw(&mut rng, kind);
            let node = rng.random_range(0..NODES.len());
            if let Step::PutBack(medium) = step {
                let earlier = rng.random_range(0..=turns.len() / 2);
                turns.insert(earlier, Turn { step: Step::Save(medium), node });
            }
            turns.push(Turn { step, node });
        }
        Self { seed, store, turns }
    }
}

impl Step {
    fn draw(rng: &mut SmallRng, kind: Kind) -> Self {
        let has_leader = kind != Kind::EachSide;
        let delay = Duration::from_millis(rng.random_range(0..600));
        let kill = rng.random_bool(0.3).then_some(delay);
        let change = |change| Self::Change(change, kill);

        match rng.random_range(0..26) {
            0..2 => change(Change::Replicas(Replicas::Count(rng.random_range(1..=3)))),
            2..4 if has_leader => change(Change::Replicas(Replicas::Removed)),
            2..4 => change(Change::Replicas(Replicas::All)),
            4..6 => change(Change::On),
            6..8 if has_leader => change(Change::Tiebreaker(rng.random_range(0..NODES.len()))),
            8..10 if has_leader => change(Change::Move),
            10..12 => Self::Relabel,
            12 => Self::Redeclare,
            13..15 => Self::Delete,
            15..17 => Self::TakeOver,
            17..19 => Self::PutBack(Medium::Backup),
            19..21 => Self::PutBack(Medium::Image),
            21..23 if kind == Kind::Sql => Self::LoseFolder,
            23 => Self::Hang,
            24..26 => Self::Kill { count: rng.random_range(1..=NODES.len()) },
            _ => Self::draw(rng, kind),
        }
    }
}

impl Declaration {
    /// The values of `--site` for its instances. Steps that need a replica take one of the first.
    pub(super) fn sites(&self) -> &'static [Option<&'static str>] {
        if self.is_per_site { &[Some("shop=north"), Some("shop=south")] } else { &[None] }
    }

    /// The index of the instance that `node` uses.
    pub(super) fn site_of(&self, node: usize) -> usize {
        usize::from(self.is_per_site && node == SOUTH)
    }

    /// The start of the manifest's section for a store with this contract.
    pub(super) fn section(&self, name: &str) -> String {
        let contract = if self.kind == Kind::Sql { "wattle:sql" } else { "wasi:keyvalue" };
        format!("[provider.{name}]\ncontract = \"{contract}\"")
    }

    pub(super) fn manifest(&self) -> String {
        let mode = if self.kind == Kind::EachSide { "each-side" } else { "majority" };
        let replicas = match self.replicas {
            Replicas::Removed => None,
            Replicas::Count(count) => Some(count.to_string()),
            Replicas::All => Some("\"all\"".to_owned()),
        };

        let mut lines = vec!["app = \"shop\"".to_owned(), self.section("data")];
        lines.extend(self.is_per_site.then(|| "per = \"shop\"".to_owned()));
        lines.extend(self.pool.map(|pool| format!("on = {{ pool-{pool} = \"true\" }}")));
        lines.extend(replicas.map(|it| format!("replicas = {it}\nduring_partition = \"{mode}\"")));
        lines
            .extend(self.tiebreaker.map(|it| format!("tiebreaker = {{ name = {:?} }}", NODES[it])));
        lines.join("\n")
    }
}
