//! The names by which a verdict reports failures, and a scenario expects them.

use std::fmt;
use std::time::Duration;

use wattle_contracts::message::Group;

use super::{LoadKind, ScheduledLoad};

/// The first words of names.
const KINDS: [&str; 12] = [
    "apply",
    "update",
    "app",
    "call",
    "request",
    "publish",
    "edit",
    "subscription",
    "timer",
    "fault",
    "component",
    "outside",
];

/// The name of a step, subscription, timer or app, such as `timer factory/poll at north`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkName {
    /// Its kind and subject.
    pub what: String,
    /// Its site, or the time of a step that is made once.
    pub at: Option<String>,
}

/// Text that names no kind of work.
#[derive(Debug, thiserror::Error)]
#[error(
    "expected a name as the verdict prints it, such as \"timer factory/poll at north\"; it begins with one of {}",
    KINDS.join(", ")
)]
pub struct WorkNameError;

impl WorkName {
    pub(crate) fn new(kind: &str, subject: impl fmt::Display) -> Self {
        Self { what: format!("{kind} {subject}"), at: None }
    }

    pub(crate) fn subscription(group: &Group) -> Self {
        let at = group.site.as_ref().map(|site| site.value().to_owned());
        Self { at, ..Self::new("subscription", format_args!("{}/{}", group.app, group.name)) }
    }

    pub(crate) fn at_time(self, time: Duration) -> Self {
        Self { at: Some(format!("{time:?}")), ..self }
    }

    /// Whether it names `other`. A name without `at` covers all sites and times.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        self.what == other.what && (self.at.is_none() || self.at == other.at)
    }
}

impl std::str::FromStr for WorkName {
    type Err = WorkNameError;

    fn from_str(text: &str) -> Result<Self, WorkNameError> {
        if !text.split(' ').next().is_some_and(|kind| KINDS.contains(&kind)) {
            return Err(WorkNameError);
        }
        Ok(match text.split_once(" at ") {
            Some((what, at)) => Self { what: what.into(), at: Some(at.into()) },
            None => Self { what: text.into(), at: None },
        })
    }
}

impl fmt::Display for WorkName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)?;
        self.at.as_ref().map_or(Ok(()), |at| write!(f, " at {at}"))
    }
}

impl ScheduledLoad {
    pub(crate) fn name(&self) -> WorkName {
        let name = match &self.what {
            LoadKind::Call(plan) => {
                let component = plan.from.as_ref().or(plan.to.as_ref()).map(ToString::to_string);
                WorkName::new(
                    "call",
                    format_args!("{} {}", component.unwrap_or_default(), plan.function),
                )
            }
            LoadKind::Request(plan) => {
                let host = if plan.host() == "localhost" { "" } else { plan.host() };
                WorkName::new("request", format_args!("{} {host}{}", plan.method(), plan.path()))
            }
            LoadKind::Publish { subject, .. } => WorkName::new("publish", subject),
            LoadKind::Edit { .. } => WorkName { what: "edit".into(), at: None },
        };
        if self.every.is_some() { name } else { name.at_time(self.start) }
    }
}
