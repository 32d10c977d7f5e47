//! The nodes' statements about themselves, decoded once.

use wattle_contracts::audit::Head;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_contracts::wire::{RELEASE_0_3, VERSION};

use crate::statement::{AboutStatement, Load, Runs, Topic};
use crate::timers::TimerNotes;
use crate::versions;

/// A node's statements about itself. Each has its default value until a readable one arrives.
#[derive(Debug, Clone, Default)]
pub struct Statements {
    /// Its description and addresses.
    pub about: AboutStatement,
    /// Its components and artifacts.
    pub runs: Runs,
    /// Its load.
    pub load: Option<Box<Load>>,
    /// The head of its audit log.
    pub audit: Option<Box<Head>>,
    /// The notes on its timers.
    pub timers: Option<TimerNotes>,
}

impl Statements {
    /// Whether the node runs a release before 0.3.
    pub(super) fn is_before_0_3(&self) -> bool {
        let about = &self.about.about;
        let reads = about.labels.get(versions::LABEL).and_then(|text| text.parse().ok());
        !about.version.is_empty() && reads.unwrap_or(VERSION) < RELEASE_0_3
    }

    /// Decodes a new statement.
    pub(super) fn take(&mut self, statement: &SignedStatement) {
        match &*statement.topic {
            topic if topic == Topic::About.name() => {
                self.about = statement.decode().unwrap_or_default();
            }
            topic if topic == Topic::Runs.name() => {
                self.runs = statement.decode().unwrap_or_default();
            }
            topic if topic == Topic::Load.name() => {
                self.load = statement.decode().ok().map(Box::new);
            }
            topic if topic == Topic::Audit.name() => {
                self.audit = statement.decode().ok().map(Box::new);
            }
            topic if topic == Topic::Timers.name() => self.timers = statement.decode().ok(),
            _ => {}
        }
    }
}
