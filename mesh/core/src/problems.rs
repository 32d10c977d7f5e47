//! The one list of everything that needs an operator.
//!
//! [`Survey::of`] derives it from the [health](crate::health) of all apps and from [facts](MeshFacts) about nodes, with one
//! problem for each cause. A [`Tracker`] gives the problems of successive surveys a start and an end, and
//! [`alerts`](crate::alerts) sends those to webhooks.

mod conditions;
mod facts;
mod kind;
mod survey;
mod tracker;

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, CellName, Digest, NodeId};
use wattle_contracts::record::StoreSite;
use wattle_contracts::trust::UnixMillis;

pub use self::conditions::{Condition, ConditionAnnouncer, Conditions, LOW_DISK_BYTES, Sample};
pub use self::facts::{CertificateState, MeshFacts, NodeFacts, Standing};
pub use self::kind::{ProblemKind, Subject};
pub use self::survey::Survey;
pub use self::tracker::{Incident, Tracker};

/// The time for which a node or a site that has announced its stop may stay away.
const PLANNED_STOP: Duration = Duration::from_secs(120);

/// The advice for a site whose machines were all revoked.
pub(crate) const VACANCY_ADVICE: &str =
    "replace them (see: wattle help lost-site), or close the site";

/// Maximum length of an id, in bytes. It is the name of a silence's record.
const MAX_ID_BYTES: usize = 200;

/// Maximum length of a site's part of an id, in bytes.
const MAX_SITE_BYTES: usize = 80;

/// One thing that needs an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// Its id.
    pub id: ProblemId,
    /// Its kind.
    pub kind: ProblemKind,
    /// Its severity.
    pub severity: Severity,
    /// The site, app and node at which its cause lies.
    pub subject: Subject,
    /// The name of that site for people.
    pub site_name: Option<String>,
    /// The apps that suffer from it.
    pub affects: BTreeSet<AppName>,
    /// One sentence. It is built from names alone, and never has the error of an app.
    pub text: String,
    /// Its beginning, if a single survey tells that.
    pub since: Option<UnixMillis>,
    /// Whether it is the absence of nodes that have announced their stop.
    pub is_planned: bool,
    /// Whether it is the silence of a site on a metered line.
    #[serde(default)]
    pub is_metered: bool,
    /// Whether it is the silence of a site whose machines were all revoked. It keeps the id, so that a fire is one
    /// incident until the site is rebuilt or closed.
    #[serde(default)]
    pub is_vacancy: bool,
}

impl Problem {
    /// The advice, with its command.
    pub fn advice(&self) -> String {
        if self.is_vacancy { VACANCY_ADVICE.into() } else { self.kind.advice(&self.subject) }
    }

    /// The time for which it must last before it has started.
    fn hold(&self) -> Duration {
        if self.is_planned { PLANNED_STOP } else { self.kind.hold() }
    }

    /// Whether healthy operation passes through it, so that it is not even listed before it has started.
    fn is_routine(&self) -> bool {
        self.is_planned || self.kind.is_routine()
    }
}

/// The urgency of a problem, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Work is not getting done, or nobody knows whether it is.
    Critical,
    /// Work gets done, but something needs an operator.
    Warning,
}

impl Severity {
    /// Its name in the API, metrics and alerts.
    pub fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

/// The stable id of a problem: its kind and the ids of what it is about, such as `app-failing/chain/north`.
///
/// All nodes derive the same id, and it is one word in a shell.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct ProblemId(String);

/// A text that is not the id of a problem.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "that is not the id of a problem, such as site-silent/north: `wattle status` lists the ids"
)]
pub struct InvalidProblemId;

impl ProblemId {
    fn new(kind: ProblemKind, parts: impl IntoIterator<Item = String>) -> Self {
        Self(parts.into_iter().fold(kind.name().to_owned(), |id, part| format!("{id}/{part}")))
    }

    /// The id of the problem that the webhook `name` gets no alerts.
    pub fn of_destination(name: &str) -> Self {
        Self::new(ProblemKind::AlertsFailing, [name.to_owned()])
    }

    /// The id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ProblemId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for ProblemId {
    type Err = InvalidProblemId;

    fn from_str(text: &str) -> Result<Self, InvalidProblemId> {
        let (kind, rest) = text.split_once('/').ok_or(InvalidProblemId)?;
        let is_valid = ProblemKind::ALL.iter().any(|known| known.name() == kind)
            && text.len() <= MAX_ID_BYTES
            && rest.split('/').all(|part| !part.is_empty() && part.chars().all(is_plain));
        if is_valid { Ok(Self(text.into())) } else { Err(InvalidProblemId) }
    }
}

impl TryFrom<String> for ProblemId {
    type Error = InvalidProblemId;

    fn try_from(text: String) -> Result<Self, InvalidProblemId> {
        text.parse()
    }
}

fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-_.=".contains(c)
}

/// A site as a part of an id. A label other than `cell` may have any text, which a hash then stands for.
fn site_part(site: &StoreSite) -> String {
    let StoreSite { label, value } = site;
    let text = if label == CellName::LABEL { value.clone() } else { format!("{label}={value}") };
    if (1..=MAX_SITE_BYTES).contains(&text.len()) && text.chars().all(is_plain) {
        return text;
    }
    format!("site={}", NodeId::from_bytes(*Digest::of(text.as_bytes()).as_bytes()).short())
}
