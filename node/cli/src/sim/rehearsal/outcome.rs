//! The result of a rehearsal, as text and as JSON.

use std::fmt;

use serde::Serialize;
use wattle_contracts::id::ComponentId;

use crate::output;

/// The result of a rehearsal.
#[derive(Debug, Serialize)]
pub(crate) struct Rehearsed {
    #[serde(flatten)]
    pub(crate) outcome: RehearsalOutcome,
    /// The differences from the real mesh.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) notes: Vec<String>,
}

/// The predicted outcome of the update.
#[derive(Debug, Serialize)]
#[serde(tag = "outcome", rename_all = "kebab-case")]
pub(crate) enum RehearsalOutcome {
    /// There was nothing to rehearse.
    Skipped { why: &'static str },
    /// All nodes ran the same version after every rehearsal.
    Safe { rehearsals: u64 },
    /// Like `Safe`, but too little of the app's code ran or succeeded to judge the new version itself.
    Inconclusive {
        rehearsals: u64,
        /// The components that had to run and did not. Both lists are empty if none of the app's code ran.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        untested: Vec<ComponentId>,
        /// The work that never succeeded, and the attempts that could not be simulated.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        doubts: Vec<String>,
    },
    /// All nodes rolled back: the new version fails even without faults.
    GoesBack { why: String, rehearsals: u64 },
    /// The new version fails, and the app leaves the rollback to the operators.
    Stops { why: String },
    /// A promise was broken in one rehearsal.
    Unsafe {
        seed: u64,
        /// The events, in order.
        sequence: Vec<String>,
        /// The command that replays the run.
        replay: String,
    },
}

impl From<RehearsalOutcome> for Rehearsed {
    fn from(outcome: RehearsalOutcome) -> Self {
        Self { outcome, notes: Vec::new() }
    }
}

impl fmt::Display for Rehearsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.outcome, output::notes(&self.notes))
    }
}

impl fmt::Display for RehearsalOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = |rehearsals: &u64| match *rehearsals {
            1 => "1 rehearsal".to_owned(),
            more => format!("{more} rehearsals, each"),
        };
        match self {
            Self::Skipped { why } => writeln!(f, "not rehearsed: {why}"),
            Self::Safe { rehearsals } => writeln!(
                f,
                "safe: {} with a partition and a crash; afterwards every node ran the same version",
                each(rehearsals)
            ),
            Self::Inconclusive { rehearsals, untested, doubts } => {
                let names: Vec<String> = untested.iter().map(|id| format!("`{id}`")).collect();
                let stubs =
                    (!names.is_empty()).then(|| format!("{} did not run", names.join(", ")));
                let doubts = doubts.iter().map(|doubt| output::shown(doubt));
                let why =
                    stubs.into_iter().chain(doubts).reduce(|all, one| format!("{all}; {one}"));
                let why = why.unwrap_or_else(|| "none of the app's code ran".into());
                writeln!(
                    f,
                    "inconclusive: {why}\nin {} with a partition and a crash, every node ran the same version afterwards",
                    each(rehearsals)
                )
            }
            Self::GoesBack { why, rehearsals } => writeln!(
                f,
                "the new version would be rolled back: {why}\n\
                 in {} with a partition and a crash, every node ran the same version afterwards",
                each(rehearsals)
            ),
            Self::Stops { why } => {
                writeln!(f, "the new version would fail, and the update would stop: {why}")
            }
            Self::Unsafe { seed, sequence, replay } => {
                writeln!(f, "not safe: with seed {seed}, this is what happens:")?;
                sequence.iter().try_for_each(|line| writeln!(f, "  {line}"))?;
                writeln!(f, "to replay it in full: {replay}")
            }
        }
    }
}
